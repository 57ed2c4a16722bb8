//! Brokers that have just stopped. Unlike Kafka, Metadata responses keep listing them for a few seconds: once a broker is no longer listed,
//! librdkafka treats its partitions as leaderless, and waits another second before it looks up their new leaders.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;
use parking_lot::Mutex;

use crate::cluster::nodes::Node;

/// How long a broker stays listed after it was last seen live.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The recently live brokers, each with the time at which it was last seen live.
#[derive(Default)]
pub(crate) struct DepartedBrokers(Mutex<BTreeMap<BrokerId, (Node, Duration)>>);

impl DepartedBrokers {
    /// Records the `live` brokers, and returns them together with those that were live until recently.
    pub(crate) fn merge_with_live(&self, live: Vec<Node>, now: Duration) -> Vec<Node> {
        let mut seen = self.0.lock();
        seen.extend(live.into_iter().map(|node| (node.id, (node, now))));
        seen.retain(|_, (_, at)| now < *at + GRACE_PERIOD);
        seen.values().map(|(node, _)| node.clone()).collect()
    }
}

#[test]
fn stopped_broker_stays_listed_for_grace_period() {
    let node = |id| Node { id, host: format!("h{id}"), port: 1, rack: None };
    let departed = DepartedBrokers::default();
    let listed = |live: &[BrokerId], at| {
        let nodes =
            departed.merge_with_live(live.iter().copied().map(node).collect(), Duration::from_secs(at));
        nodes.iter().map(|node| node.id).collect::<Vec<_>>()
    };
    assert_eq!(listed(&[1, 2], 0), [1, 2]);
    assert_eq!(listed(&[1], 4), [1, 2]);
    assert_eq!(listed(&[1], 5), [1]);
}
