//! Deletes the objects of checks that were canceled, or whose store failed. Those of a killed process are left to the next full check.

use std::{sync::Arc, time::Duration};

use klamm_env::Backoff;
use object_store::path::Path;
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::sleep};

use crate::client::Client;

/// The delay before each attempt. An abandoned put may still arrive, and a failing store should get no extra load.
const DELETE_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(30));
/// The most objects that wait for their deletion. The oldest are kept, because later puts into an outage seldom arrive.
const LEFTOVERS_MAX: usize = 1000;

/// The objects that one store's checks may have left.
#[derive(Default)]
pub(crate) struct Leftovers(Arc<Mutex<Vec<Path>>>);

/// The objects of a running check. Dropping it schedules the deletion of those in `paths`.
pub(crate) struct Probe<'a> {
    pub(crate) leftovers: &'a Leftovers,
    pub(crate) client: &'a Client,
    pub(crate) paths: Vec<Path>,
}

impl Drop for Probe<'_> {
    fn drop(&mut self) {
        let mut waiting = self.leftovers.0.lock();
        let Some(runtime) = Handle::try_current().ok().filter(|_| !self.paths.is_empty()) else { return };
        if waiting.is_empty() {
            runtime.spawn(delete_leftovers(Arc::clone(&self.leftovers.0), self.client.clone()));
        }
        if waiting.len() < LEFTOVERS_MAX {
            waiting.append(&mut self.paths);
        }
    }
}

/// Runs while there are leftovers, and the store is open.
async fn delete_leftovers(leftovers: Arc<Mutex<Vec<Path>>>, client: Client) {
    loop {
        let due = leftovers.lock().clone();
        sleep(DELETE_BACKOFF.initial()).await;
        let is_deleted = client.delete_once(&due).await.is_ok();
        let mut waiting = leftovers.lock();
        if is_deleted {
            waiting.drain(..due.len());
        }
        if waiting.is_empty() || Arc::strong_count(&leftovers) == 1 {
            return;
        }
    }
}
