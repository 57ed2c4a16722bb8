//! The clients' open connections, so that the broker can list them, and close one that is idle or waits for a response.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::activity::Activity;
use crate::auth::sasl::Login;

/// The most closed connections that are remembered.
const CLOSED_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct Connections(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    last_id: u64,
    open: BTreeMap<u64, OpenConnection>,
    /// The last closed connections that had records or errors. Some clients connect anew for each request.
    closed: VecDeque<(Arc<Login>, Arc<Activity>)>,
}

struct OpenConnection {
    login: Arc<Login>,
    activity: Arc<Activity>,
    close: oneshot::Sender<&'static str>,
}

/// One connection's entry in [`Connections`]. Dropping it removes the entry.
pub(crate) struct Registration {
    id: u64,
    closed: oneshot::Receiver<&'static str>,
    connections: Arc<Connections>,
}

impl Connections {
    pub(crate) fn register(self: &Arc<Self>, login: &Arc<Login>, activity: &Arc<Activity>) -> Registration {
        let ((close, closed), mut registry) = (oneshot::channel(), self.0.lock());
        registry.last_id += 1;
        let id = registry.last_id;
        registry
            .open
            .insert(id, OpenConnection { login: Arc::clone(login), activity: Arc::clone(activity), close });
        Registration { id, closed, connections: Arc::clone(self) }
    }

    pub(crate) fn close_if(&self, reason: &'static str, condition: impl Fn(&Login) -> bool) {
        let closed = Vec::from_iter(self.0.lock().open.extract_if(.., |_, open| condition(&open.login)));
        closed.into_iter().for_each(|(_, open)| _ = open.close.send(reason));
    }

    /// Returns each connection's login, its activity, and whether it is open.
    pub(crate) fn list(&self) -> Vec<(Arc<Login>, Arc<Activity>, bool)> {
        let registry = self.0.lock();
        let open =
            registry.open.values().map(|open| (Arc::clone(&open.login), Arc::clone(&open.activity), true));
        open.chain(
            registry.closed.iter().map(|(login, activity)| (Arc::clone(login), Arc::clone(activity), false)),
        )
        .collect()
    }
}

impl Registration {
    pub(crate) fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        self.closed.poll_unpin(context).map(Result::unwrap_or_default)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut registry = self.connections.0.lock();
        if let Some(open) = registry.open.remove(&self.id).filter(|open| open.activity.is_notable()) {
            if registry.closed.len() == CLOSED_MAX {
                registry.closed.pop_front();
            }
            registry.closed.push_back((open.login, open.activity));
        }
    }
}
