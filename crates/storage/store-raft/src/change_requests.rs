//! Passes operators' requests to change the cluster to the broker's audit trail.

use klamm_model::BrokerId;
use parking_lot::Mutex;

/// The most requests that are buffered until there is a subscriber. Further ones are only logged.
const BACKLOG_MAX: usize = 64;

/// An operator's request to change the cluster.
#[derive(Debug)]
pub struct ChangeRequest {
    /// `init`, `join`, `remove` or `replace-disk`.
    pub change: &'static str,
    /// The broker that is to be removed or replaced.
    pub broker: Option<BrokerId>,
    /// The caller's address.
    pub address: String,
    /// When the request arrived, in milliseconds since 1970.
    pub time_ms: i64,
}

type Subscriber = Box<dyn Fn(ChangeRequest) + Send>;

/// Passes requests to a subscriber. `init` and `join` arrive before the broker can subscribe, so they wait in a backlog.
#[derive(Default)]
pub(crate) struct ChangeRequests(Mutex<(Option<Subscriber>, Vec<ChangeRequest>)>);

impl ChangeRequests {
    pub(crate) fn subscribe(&self, new: Subscriber) {
        let (subscriber, backlog) = &mut *self.0.lock();
        backlog.drain(..).for_each(&new);
        *subscriber = Some(new);
    }

    pub(crate) fn publish(&self, request: ChangeRequest) {
        match &mut *self.0.lock() {
            (Some(subscriber), _) => subscriber(request),
            (None, backlog) if backlog.len() < BACKLOG_MAX => backlog.push(request),
            (None, _) => {}
        }
    }
}
