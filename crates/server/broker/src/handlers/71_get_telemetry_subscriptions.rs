//! GetTelemetrySubscriptions v0 (KIP-714): which figures a client should push, and how often.
//!
//! librdkafka logs a line when it gets its instance id, so it gets none until there is something to push. Kafka without a plugin for
//! client metrics does not advertise this API instead, but then a client that runs never learns of the first subscription.

use klamm_protocol::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, Uuid};

use crate::{
    observability::telemetry::{PUSH_BYTES_MAX, Client, Subscription},
    request::context::{Incoming, Stop},
};

/// Kafka's numbers of the codecs, the best first.
const CODECS: [i8; 4] = [4, 3, 1, 2];

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: GetTelemetrySubscriptionsRequest,
) -> Result<GetTelemetrySubscriptionsResponse<'a>, Stop> {
    let broker = &incoming.broker;
    let instance = match request.client_instance_id {
        Uuid::ZERO => Uuid(broker.env.entropy.bytes16()),
        known => known,
    };
    let client = client(incoming, instance);
    let subscription = Subscription::of(&broker.local_shards.image.load(), &client);
    let needs_id = !subscription.metrics.is_empty() || !is_librdkafka(&client.software.0, &client.software.1);
    Ok(GetTelemetrySubscriptionsResponse {
        client_instance_id: if needs_id { instance } else { request.client_instance_id },
        subscription_id: subscription.id,
        accepted_compression_types: CODECS.to_vec(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: PUSH_BYTES_MAX,
        delta_temporality: false,
        requested_metrics: subscription.metrics.into_iter().map(Into::into).collect(),
        ..Default::default()
    })
}

/// Wrappers of librdkafka report a name of their own, and most of them its version too.
fn is_librdkafka(name: &str, version: &str) -> bool {
    name.contains("rdkafka") || version.contains("rdkafka") || name.starts_with("confluent-kafka-")
}

/// The client that asks.
pub(super) fn client(incoming: &Incoming, instance: Uuid) -> Client<'_> {
    Client {
        instance,
        id: &incoming.client.name,
        software: incoming.login.software(),
        address: incoming.peer,
    }
}
