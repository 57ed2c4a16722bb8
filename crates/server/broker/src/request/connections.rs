//! The clients' open connections, so that the broker can close one that is idle or waits for a response.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Default)]
pub(crate) struct Connections(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    last_id: u64,
    open: BTreeMap<u64, oneshot::Sender<&'static str>>,
}

/// One connection's entry in [`Connections`]. Dropping it removes the entry.
pub(crate) struct Registration {
    id: u64,
    closed: oneshot::Receiver<&'static str>,
    connections: Arc<Connections>,
}

impl Connections {
    pub(crate) fn register(self: &Arc<Self>) -> Registration {
        let ((close, closed), mut registry) = (oneshot::channel(), self.0.lock());
        registry.last_id += 1;
        let id = registry.last_id;
        registry.open.insert(id, close);
        Registration { id, closed, connections: Arc::clone(self) }
    }

    pub(crate) fn close_all(&self, reason: &'static str) {
        let open = std::mem::take(&mut self.0.lock().open);
        open.into_values().for_each(|close| _ = close.send(reason));
    }
}

impl Registration {
    pub(crate) fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        self.closed.poll_unpin(context).map(Result::unwrap_or_default)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.0.lock().open.remove(&self.id);
    }
}
