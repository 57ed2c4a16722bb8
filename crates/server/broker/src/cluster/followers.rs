//! How far the other brokers know the cluster's state. A change of a topic is answered when they have it, so that no broker
//! denies a topic that another one has just created.

use std::{collections::BTreeMap, time::Duration};

use klamm_env::watch;
use klamm_model::{BrokerId, Slot};

/// How long a change waits for brokers that do not answer.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The slots of shard 0 below which each broker knows all entries.
#[derive(Default)]
pub struct Followers(watch::Sender<BTreeMap<BrokerId, Slot>>);

impl Followers {
    /// A broker has the state up to this slot; None if nobody waits for it any more.
    pub fn has(&self, broker: BrokerId, slot: Option<Slot>) {
        self.0.send_modify(|known| match slot {
            Some(slot) => drop(known.insert(broker, slot)),
            None => drop(known.remove(&broker)),
        });
    }

    /// Nobody waits for any broker now.
    pub(crate) fn clear(&self) {
        self.0.send_replace(BTreeMap::new());
    }

    /// Waits until all brokers have the state up to this slot.
    pub(crate) async fn have(&self, slot: Slot) {
        let mut known = self.0.subscribe();
        let all = known.wait_for(|known| known.values().all(|known| *known >= slot));
        // Whoever is late asks again when it finds something missing.
        let _ = tokio::time::timeout(WAIT_MAX, all).await;
    }
}
