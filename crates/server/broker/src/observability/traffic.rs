//! Counts what clients write to and read from each topic.
//!
//! Invariant: at most [`TOPICS_MAX`] topics have counters of their own, and the others share one set. Counting takes no lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;
use klamm_model::TopicId;

use crate::Broker;

const TOPICS_MAX: usize = 1000;
/// No topic can have this name.
const OTHERS: &str = "(others)";

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    In,
    Out,
    /// Refused with INVALID_RECORD.
    Invalid,
}

/// Bytes and records, for each direction.
type Counters = [[AtomicU64; 2]; 3];

#[derive(Default)]
pub(crate) struct Traffic {
    topics: ArcSwap<BTreeMap<TopicId, Arc<Counters>>>,
    others: Counters,
}

/// What went in and out of a topic at this broker, since it started.
#[derive(Debug, Clone)]
pub struct TrafficFigures {
    /// The topic, or `(others)`.
    pub topic: String,
    /// Bytes of the valid batches that producers sent.
    pub bytes_in: u64,
    /// Their records.
    pub records_in: u64,
    /// Bytes of the batches that were fetched.
    pub bytes_out: u64,
    /// The offsets that these cover.
    pub records_out: u64,
    /// Records that were refused with INVALID_RECORD. A batch whose records are not named counts as one.
    pub records_invalid: u64,
}

impl TrafficFigures {
    /// Whether this is the sum of the topics that have no counters of their own.
    pub fn is_overflow(&self) -> bool {
        self.topic == OTHERS
    }
}

impl Traffic {
    pub(crate) fn count(&self, topic: TopicId, direction: Direction, bytes: usize, records: i64) {
        let mut topics = self.topics.load();
        if topics.len() < TOPICS_MAX && !topics.contains_key(&topic) {
            self.topics.rcu(|topics| {
                let mut topics = BTreeMap::clone(topics);
                if topics.len() < TOPICS_MAX {
                    topics.entry(topic).or_default();
                }
                topics
            });
            topics = self.topics.load();
        }
        let [all_bytes, all_records] =
            &topics.get(&topic).map_or(&self.others, |own| own)[direction as usize];
        all_bytes.fetch_add(bytes as u64, Relaxed);
        all_records.fetch_add(records.max(0) as u64, Relaxed);
    }
}

impl Broker {
    /// The traffic of the topics that had any. Deleted topics give their counters back here.
    pub fn traffic_figures(&self) -> Vec<TrafficFigures> {
        let image = self.local_shards.image.load();
        let topics = self.traffic.topics.rcu(|topics| {
            let mut topics = BTreeMap::clone(topics);
            topics.retain(|id, _| image.topic(*id).is_some());
            topics
        });
        let named =
            topics.iter().filter_map(|(id, counters)| Some((image.topic(*id)?.name.as_str(), &**counters)));
        let figures = |(topic, counters): (&str, &Counters)| {
            let [[bytes_in, records_in], [bytes_out, records_out], [_, records_invalid]] =
                counters.each_ref().map(|pair| pair.each_ref().map(|one| one.load(Relaxed)));
            TrafficFigures {
                topic: topic.to_owned(),
                bytes_in,
                records_in,
                bytes_out,
                records_out,
                records_invalid,
            }
        };
        named.chain([(OTHERS, &self.traffic.others)]).map(figures).collect()
    }
}

#[cfg(test)]
#[test]
fn further_topics_share_their_counters() {
    let traffic = Traffic::default();
    for number in (0..TOPICS_MAX as u128 + 2).chain([0]) {
        traffic.count(TopicId(number.to_be_bytes()), Direction::In, 10, 1);
    }
    assert_eq!((traffic.topics.load().len(), traffic.others[0][0].load(Relaxed)), (TOPICS_MAX, 20));
}
