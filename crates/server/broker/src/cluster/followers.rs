//! Tracks how far the other brokers have read the metadata journal. The response to a topic change waits until they all have the change, so
//! that no broker reports a topic as unknown that another has just created.

use std::{collections::BTreeMap, time::Duration};

use klamm_env::watch;
use klamm_model::{BrokerId, Slot};

/// The maximum time that a change waits for unresponsive brokers.
const PROPAGATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// For each other broker, the slot of shard 0 below which it has all entries.
#[derive(Default)]
pub struct MetadataFollowers(watch::Sender<BTreeMap<BrokerId, Slot>>);

impl MetadataFollowers {
    /// Records that a broker has the metadata up to this slot. None stops tracking the broker, so that changes no longer wait for it.
    pub fn set_progress(&self, broker: BrokerId, slot: Option<Slot>) {
        self.0.send_modify(|slots| match slot {
            Some(slot) => drop(slots.insert(broker, slot)),
            None => drop(slots.remove(&broker)),
        });
    }

    /// Stops tracking all brokers.
    pub(crate) fn clear(&self) {
        self.0.send_replace(BTreeMap::new());
    }

    /// Waits, for at most `PROPAGATION_WAIT_MAX`, until all tracked brokers have the metadata up to this slot.
    pub(crate) async fn await_propagation(&self, slot: Slot) {
        let mut slots = self.0.subscribe();
        let caught_up = slots.wait_for(|slots| slots.values().all(|reached| *reached >= slot));
        // A timeout is ignored: a client of a lagging broker retries when it finds something missing.
        let _ = tokio::time::timeout(PROPAGATION_WAIT_MAX, caught_up).await;
    }
}
