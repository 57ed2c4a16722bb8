//! PushTelemetry v0 (KIP-714): receives the metrics that a client reports about itself.

use klamm_protocol::{ErrorCode, PushTelemetryRequest, PushTelemetryResponse, Uuid};
use klamm_records::Codec;

use super::get_telemetry_subscriptions::telemetry_client;
use crate::{
    MonitoringService,
    observability::telemetry::{PUSH_BYTES_MAX, Subscription},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle(
    incoming: &Routed<'_, MonitoringService>,
    request: PushTelemetryRequest<'_>,
) -> Result<PushTelemetryResponse, NoResponse> {
    let error_code = push(incoming, &request).err().unwrap_or(ErrorCode::NONE);
    Ok(PushTelemetryResponse { error_code, ..Default::default() })
}

fn push(
    incoming: &Routed<'_, MonitoringService>,
    request: &PushTelemetryRequest<'_>,
) -> Result<(), ErrorCode> {
    let (service, instance) = (&incoming.service, request.client_instance_id);
    if instance == Uuid::ZERO {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let client = telemetry_client(incoming, instance);
    let subscription = Subscription::of(&service.local_shards.image.load(), &client);
    if request.subscription_id != subscription.id {
        return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    }
    let codec = u8::try_from(request.compression_type)
        .ok()
        .and_then(|id| Codec::from_id(id).ok())
        .ok_or(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)?;
    if request.metrics.len() > PUSH_BYTES_MAX as usize {
        return Err(ErrorCode::TELEMETRY_TOO_LARGE);
    }
    // The final push of a terminating client is retained as long as any other, because many clients live for less than one scrape interval.
    let payload = incoming.frame.slice_ref(&request.metrics);
    service.telemetry.push(&client, codec, &payload, subscription.interval_ms, service.env.clock.monotonic())
}
