//! Counts the bytes and records that clients produce to and fetch from each topic.
//!
//! Invariant: at most [`TRACKED_TOPICS_MAX`] topics have their own counters, and all further topics share one set. Counting takes no lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;
use klamm_model::TopicId;
use parking_lot::Mutex;

use crate::MonitoringService;

const TRACKED_TOPICS_MAX: usize = 1000;
/// The name under which the shared overflow counters are reported. It is not a legal topic name.
const OVERFLOW_TOPIC: &str = "(others)";

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    In,
    Out,
    /// Produced records that were refused with INVALID_RECORD.
    Invalid,
}

/// A byte counter and a record counter for each `Direction`.
type Counters = [[AtomicU64; 2]; 3];

#[derive(Default)]
pub(crate) struct TopicTrafficCounters {
    topics: ArcSwap<BTreeMap<TopicId, Arc<Counters>>>,
    overflow: Counters,
    /// The totals of the deleted topics whose counters were freed. The lock is held while they are freed, so [`Self::totals`] never falls.
    freed: Mutex<[u64; 4]>,
}

/// The produce and fetch traffic of a topic on this broker since it started.
#[derive(Debug, Clone)]
pub struct TrafficMetrics {
    /// The topic's name, or `(others)` for the topics that share the overflow counters.
    pub topic: String,
    /// Bytes of the valid batches that producers sent.
    pub bytes_in: u64,
    /// The number of records in the valid batches that producers sent.
    pub records_in: u64,
    /// Bytes of the batches that were fetched.
    pub bytes_out: u64,
    /// The number of offsets that the fetched batches cover.
    pub records_out: u64,
    /// The number of records that were refused with INVALID_RECORD. A batch that is refused without per-record errors counts as one.
    pub records_invalid: u64,
}

impl TrafficMetrics {
    /// Whether this is the sum of the topics that have no counters of their own.
    pub fn is_overflow(&self) -> bool {
        self.topic == OVERFLOW_TOPIC
    }
}

/// Adds the bytes and records that were produced, and then those that were fetched, to `totals`.
fn add_to_totals(totals: &mut [u64; 4], counters: &Counters) {
    for (total, counter) in totals.iter_mut().zip(counters.as_flattened()) {
        *total += counter.load(Relaxed);
    }
}

impl TopicTrafficCounters {
    /// Returns the bytes and records that were produced, and then those that were fetched, in all topics including deleted ones.
    pub(crate) fn totals(&self) -> [u64; 4] {
        let freed = self.freed.lock();
        let mut totals = *freed;
        self.topics.load().values().for_each(|counters| add_to_totals(&mut totals, counters));
        add_to_totals(&mut totals, &self.overflow);
        totals
    }

    pub(crate) fn count(&self, topic: TopicId, direction: Direction, bytes: usize, records: i64) {
        let mut topics = self.topics.load();
        if topics.len() < TRACKED_TOPICS_MAX && !topics.contains_key(&topic) {
            self.topics.rcu(|topics| {
                let mut topics = BTreeMap::clone(topics);
                if topics.len() < TRACKED_TOPICS_MAX {
                    topics.entry(topic).or_default();
                }
                topics
            });
            topics = self.topics.load();
        }
        let [all_bytes, all_records] =
            &topics.get(&topic).map_or(&self.overflow, |own| own)[direction as usize];
        all_bytes.fetch_add(bytes as u64, Relaxed);
        all_records.fetch_add(records.max(0) as u64, Relaxed);
    }
}

impl MonitoringService {
    /// Returns the metrics of each topic that has had traffic. Also frees the counters of deleted topics.
    pub fn traffic_metrics(&self) -> Vec<TrafficMetrics> {
        let image = self.local_shards.image.load();
        let mut freed = self.requests.traffic.freed.lock();
        let topics = self.requests.traffic.topics.rcu(|topics| {
            let mut topics = BTreeMap::clone(topics);
            topics.retain(|id, _| image.topic(*id).is_some());
            topics
        });
        for (_, counters) in topics.iter().filter(|(id, _)| image.topic(**id).is_none()) {
            add_to_totals(&mut freed, counters);
        }
        drop(freed);
        let named =
            topics.iter().filter_map(|(id, counters)| Some((image.topic(*id)?.name.as_str(), &**counters)));
        let metrics = |(topic, counters): (&str, &Counters)| {
            let [[bytes_in, records_in], [bytes_out, records_out], [_, records_invalid]] =
                counters.each_ref().map(|pair| pair.each_ref().map(|one| one.load(Relaxed)));
            TrafficMetrics {
                topic: topic.to_owned(),
                bytes_in,
                records_in,
                bytes_out,
                records_out,
                records_invalid,
            }
        };
        named.chain([(OVERFLOW_TOPIC, &self.requests.traffic.overflow)]).map(metrics).collect()
    }
}

#[cfg(test)]
#[test]
fn topics_beyond_the_limit_share_counters() {
    let traffic = TopicTrafficCounters::default();
    for number in (0..TRACKED_TOPICS_MAX as u128 + 2).chain([0]) {
        traffic.count(TopicId(number.to_be_bytes()), Direction::In, 10, 1);
    }
    assert_eq!((traffic.topics.load().len(), traffic.overflow[0][0].load(Relaxed)), (TRACKED_TOPICS_MAX, 20));
}
