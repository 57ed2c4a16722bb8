//! Client telemetry (KIP-714). Subscriptions, which are configuration resources of the type `client-metrics`, define which clients push
//! which metrics and how often. Each client's latest push is cached in memory, and exported with the broker's own metrics.

mod otlp;
mod subscribing;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{Codec, DecompressCap, decompress};
use parking_lot::Mutex;

use crate::MonitoringService;

pub(crate) use self::subscribing::{Client, PUSH_BYTES_MAX, Subscription, check, rows};

/// The maximum number of clients whose metrics are cached. `METRICS_PER_CLIENT_MAX` limits the data points of each.
const CACHED_CLIENTS_MAX: usize = 1000;
const METRICS_PER_CLIENT_MAX: usize = 500;
/// The maximum decompressed size of a push.
const DECOMPRESSED_PUSH_BYTES_MAX: usize = 2 << 20;

/// A data point of a metric that a client pushed.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientMetric {
    /// The metric's name, such as `org.apache.kafka.producer.record.send.total`.
    pub name: String,
    /// The data point's attributes, as pairs of name and value.
    pub labels: Vec<(String, String)>,
    /// The value of the gauge or sum.
    pub value: f64,
}

struct CachedPush {
    client_id: Arc<str>,
    /// The monotonic time at which this push is evicted.
    expires_at: Duration,
    metrics: Vec<ClientMetric>,
}

/// The latest push of each client, by client instance id.
#[derive(Default)]
pub(crate) struct ClientTelemetryCache(Mutex<BTreeMap<[u8; 16], CachedPush>>);

impl ClientTelemetryCache {
    /// Decodes a client's push, and caches its metrics for three push intervals.
    pub(crate) fn push(
        &self,
        client: &Client<'_>,
        codec: Codec,
        payload: &bytes::Bytes,
        interval_ms: i32,
        now: Duration,
    ) -> Result<(), ErrorCode> {
        let plain = decompress(codec, payload, DecompressCap::of_bytes(DECOMPRESSED_PUSH_BYTES_MAX))
            .map_err(|_| ErrorCode::INVALID_RECORD)?;
        let metrics = otlp::read(&plain, METRICS_PER_CLIENT_MAX).ok_or(ErrorCode::INVALID_RECORD)?;
        let expires_at = now + 3 * Duration::from_millis(u64::from(interval_ms.unsigned_abs()));
        let mut pushes = self.0.lock();
        pushes.retain(|_, pushed| pushed.expires_at > now);
        if pushes.len() < CACHED_CLIENTS_MAX || pushes.contains_key(&client.instance.0) {
            pushes.insert(client.instance.0, CachedPush { client_id: client.id.into(), expires_at, metrics });
        }
        Ok(())
    }
}

impl MonitoringService {
    /// Returns the latest metrics of each client, with its client id and client instance id.
    pub fn client_metrics(&self) -> Vec<(Arc<str>, String, Vec<ClientMetric>)> {
        let now = self.env.clock.monotonic();
        let mut pushes = self.telemetry.0.lock();
        pushes.retain(|_, pushed| pushed.expires_at > now);
        let to_row = |(instance, pushed): (&[u8; 16], &CachedPush)| {
            (Arc::clone(&pushed.client_id), Uuid(*instance).to_string(), pushed.metrics.clone())
        };
        pushes.iter().map(to_row).collect()
    }
}
