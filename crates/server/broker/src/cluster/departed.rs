//! Brokers that ended a moment ago. Metadata names them a little longer, although Kafka does not: librdkafka gives the partitions of a
//! broker that is not named any more to nobody, and takes another second until it looks for their new leaders.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;
use parking_lot::Mutex;

use crate::cluster::nodes::Node;

/// For how long after the last time that it was there.
const NAMED: Duration = Duration::from_secs(5);

/// When each broker was there last.
#[derive(Default)]
pub(crate) struct Departed(Mutex<BTreeMap<BrokerId, (Node, Duration)>>);

impl Departed {
    /// The brokers that are there, and those that were until a moment ago.
    pub(crate) fn and(&self, live: Vec<Node>, now: Duration) -> Vec<Node> {
        let mut seen = self.0.lock();
        seen.extend(live.into_iter().map(|node| (node.id, (node, now))));
        seen.retain(|_, (_, at)| now < *at + NAMED);
        seen.values().map(|(node, _)| node.clone()).collect()
    }
}

#[test]
fn a_broker_is_named_a_little_longer() {
    let node = |id| Node { id, host: format!("h{id}"), port: 1, rack: None };
    let departed = Departed::default();
    let named = |live: &[BrokerId], at| {
        let told = departed.and(live.iter().copied().map(node).collect(), Duration::from_secs(at));
        told.iter().map(|node| node.id).collect::<Vec<_>>()
    };
    assert_eq!(named(&[1, 2], 0), [1, 2]);
    assert_eq!(named(&[1], 4), [1, 2]);
    assert_eq!(named(&[1], 5), [1]);
}
