//! Passes operators' requests to change the cluster, and refused callers, to the broker's audit trail.

use std::{net::SocketAddr, sync::OnceLock};

use klamm_model::BrokerId;
use parking_lot::Mutex;

/// The most requests that are buffered until there is a subscriber. Further ones are only logged.
const BACKLOG_MAX: usize = 64;

/// An operator's request to change the cluster.
#[derive(Debug)]
pub struct ChangeRequest {
    /// `init`, `join`, `remove`, `cancel-remove`, `replace-disk` or `recover-shards`.
    pub change: &'static str,
    /// The broker that is to be removed or replaced.
    pub broker: Option<BrokerId>,
    /// The caller's address.
    pub address: String,
    /// When the request arrived, in milliseconds since 1970.
    pub time_ms: i64,
}

type Subscriber = Box<dyn Fn(ChangeRequest) + Send>;
pub(crate) type RefusalSubscriber = Box<dyn Fn(SocketAddr, &str) + Send + Sync>;

/// Passes requests to a subscriber. `init` and `join` arrive before the broker can subscribe, so they wait in a backlog.
#[derive(Default)]
pub(crate) struct ChangeRequests {
    requests: Mutex<(Option<Subscriber>, Vec<ChangeRequest>)>,
    refusals: OnceLock<RefusalSubscriber>,
}

impl ChangeRequests {
    pub(crate) fn subscribe(&self, new: Subscriber) {
        let (subscriber, backlog) = &mut *self.requests.lock();
        backlog.drain(..).for_each(&new);
        *subscriber = Some(new);
    }

    pub(crate) fn subscribe_to_refusals(&self, subscriber: RefusalSubscriber) {
        self.refusals.get_or_init(|| subscriber);
    }

    pub(crate) fn report_refusal(&self, address: SocketAddr, why: &str) {
        if let Some(subscriber) = self.refusals.get() {
            subscriber(address, why);
        }
    }

    pub(crate) fn publish(&self, request: ChangeRequest) {
        match &mut *self.requests.lock() {
            (Some(subscriber), _) => subscriber(request),
            (None, backlog) if backlog.len() < BACKLOG_MAX => backlog.push(request),
            (None, _) => {}
        }
    }
}
