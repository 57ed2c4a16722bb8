//! Brokers that have just stopped. Unlike Kafka, Metadata responses keep listing them for a few seconds: once a broker is no longer listed,
//! librdkafka treats its partitions as leaderless, and waits another second before it looks up their new leaders. Its
//! transactions can even hang, if that broker was their group's coordinator.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::{Broker, Cluster};
use klamm_model::BrokerId;
use parking_lot::Mutex;

/// How long a broker stays listed after it was last seen live.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The recently live brokers, each with the time at which it was last seen live.
#[derive(Default)]
pub struct DepartedBrokers(Mutex<BTreeMap<BrokerId, (Arc<Broker>, Duration)>>);

impl DepartedBrokers {
    /// Records the live brokers, and returns those that were live until recently. The member calls it regularly, because Metadata requests
    /// may be minutes apart.
    pub fn update(&self, image: &Cluster, now: Duration) -> Vec<Arc<Broker>> {
        let mut seen = self.0.lock();
        let live = image.brokers().filter(|broker| broker.is_live());
        seen.extend(live.map(|broker| (broker.registration.id, (Arc::clone(broker), now))));
        seen.retain(|_, (_, at)| now < *at + GRACE_PERIOD);
        let departed =
            seen.iter().filter(|(id, _)| image.broker(**id).is_none_or(|broker| !broker.is_live()));
        departed.map(|(_, (broker, _))| Arc::clone(broker)).collect()
    }
}
