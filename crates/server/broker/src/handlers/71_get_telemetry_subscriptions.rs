//! GetTelemetrySubscriptions v0 (KIP-714): returns the metrics that a client should push, and the push interval.
//!
//! librdkafka logs a line when it receives its instance id, so it gets none until there is something to push. Kafka avoids that line by not
//! advertising this API without a client metrics plugin, but then a running client never learns of the first subscription.

use klamm_protocol::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, Uuid};

use crate::{
    MonitoringService,
    observability::telemetry::{Client, PUSH_BYTES_MAX, Subscription},
    request::context::{Incoming, NoResponse, Routed},
};

/// Kafka's ids of the accepted compression codecs, in order of preference.
const ACCEPTED_CODEC_IDS: [i8; 4] = [4, 3, 1, 2];

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MonitoringService>,
    request: GetTelemetrySubscriptionsRequest,
) -> Result<GetTelemetrySubscriptionsResponse<'a>, NoResponse> {
    let service = &incoming.service;
    let instance = match request.client_instance_id {
        Uuid::ZERO => Uuid(service.env.entropy.bytes16()),
        known => known,
    };
    let client = telemetry_client(incoming, instance);
    let subscription = Subscription::of(&service.local_shards.image.load(), &client);
    let needs_id = !subscription.metrics.is_empty() || !is_librdkafka(&client.software.0, &client.software.1);
    Ok(GetTelemetrySubscriptionsResponse {
        client_instance_id: if needs_id { instance } else { request.client_instance_id },
        subscription_id: subscription.id,
        accepted_compression_types: ACCEPTED_CODEC_IDS.to_vec(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: PUSH_BYTES_MAX,
        delta_temporality: false,
        requested_metrics: subscription.metrics.into_iter().map(Into::into).collect(),
        ..Default::default()
    })
}

/// Returns whether a client is built on librdkafka. Its wrappers report their own name, and most of them also librdkafka's version.
fn is_librdkafka(name: &str, version: &str) -> bool {
    name.contains("rdkafka") || version.contains("rdkafka") || name.starts_with("confluent-kafka-")
}

/// Returns the identity of the requesting client, which subscriptions are matched against.
pub(super) fn telemetry_client(incoming: &Incoming, instance: Uuid) -> Client<'_> {
    Client {
        instance,
        id: &incoming.client.name,
        software: incoming.login.software(),
        address: incoming.peer,
    }
}
