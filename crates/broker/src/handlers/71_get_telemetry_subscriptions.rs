//! GetTelemetrySubscriptions v0 (KIP-714): which figures a client should push, and how often.

use klamm_protocol::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, Uuid};

use crate::{
    observability::telemetry::{BYTES_MAX, Client, Subscription},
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
    let subscription = Subscription::of(&broker.parts.image.load(), &client(incoming, instance));
    Ok(GetTelemetrySubscriptionsResponse {
        client_instance_id: instance,
        subscription_id: subscription.id,
        accepted_compression_types: CODECS.to_vec(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: BYTES_MAX,
        delta_temporality: false,
        requested_metrics: subscription.metrics.into_iter().map(Into::into).collect(),
        ..Default::default()
    })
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
