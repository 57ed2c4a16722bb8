//! What clients tell of themselves (KIP-714). Subscriptions say which clients are asked, for what, and how often; they are configurations
//! of the kind `client-metrics`. What clients push last stays in memory, for whoever watches the broker.

mod otlp;
mod subscribing;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{Codec, DecompressCap, decompress};
use parking_lot::Mutex;

use crate::Broker;

pub(crate) use self::subscribing::{BYTES_MAX, Client, Subscription, check, rows};

/// So many clients are remembered, and so many figures of each.
const CLIENTS_MAX: usize = 1000;
const FIGURES_MAX: usize = 500;
/// What a push may have, uncompressed.
const INFLATED_BYTES_MAX: usize = 2 << 20;

/// A figure that a client told.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientFigure {
    /// Its name, such as `org.apache.kafka.producer.record.send.total`.
    pub name: String,
    /// What it is about.
    pub labels: Vec<(String, String)>,
    /// Its value.
    pub value: f64,
}

struct Pushed {
    client_id: Arc<str>,
    /// When it is forgotten, by the monotonic clock.
    until: Duration,
    figures: Vec<ClientFigure>,
}

/// What clients pushed last, by the ids that they have for this.
#[derive(Default)]
pub(crate) struct Telemetry(Mutex<BTreeMap<[u8; 16], Pushed>>);

impl Telemetry {
    /// Takes in what a client pushed. It is kept for three times the interval.
    pub(crate) fn push(
        &self,
        client: &Client<'_>,
        codec: Codec,
        payload: &bytes::Bytes,
        interval_ms: i32,
        now: Duration,
    ) -> Result<(), ErrorCode> {
        let plain = decompress(codec, payload, DecompressCap::of_bytes(INFLATED_BYTES_MAX))
            .map_err(|_| ErrorCode::INVALID_RECORD)?;
        let figures = otlp::read(&plain, FIGURES_MAX).ok_or(ErrorCode::INVALID_RECORD)?;
        let until = now + 3 * Duration::from_millis(u64::from(interval_ms.unsigned_abs()));
        let mut known = self.0.lock();
        known.retain(|_, pushed| pushed.until > now);
        if known.len() < CLIENTS_MAX || known.contains_key(&client.instance.0) {
            known.insert(client.instance.0, Pushed { client_id: client.id.into(), until, figures });
        }
        Ok(())
    }
}

impl Broker {
    /// What clients told last: each with its client id and the id that it has for this.
    pub fn client_figures(&self) -> Vec<(Arc<str>, String, Vec<ClientFigure>)> {
        let now = self.env.clock.monotonic();
        let mut known = self.telemetry.0.lock();
        known.retain(|_, pushed| pushed.until > now);
        let told = |(instance, pushed): (&[u8; 16], &Pushed)| {
            (Arc::clone(&pushed.client_id), Uuid(*instance).to_string(), pushed.figures.clone())
        };
        known.iter().map(told).collect()
    }
}
