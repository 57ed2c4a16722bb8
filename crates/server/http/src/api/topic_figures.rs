//! The records, sizes and rates of many topics at once, for sorting them. It takes one snapshot from each broker.

use std::collections::BTreeMap;

use klamm_broker::Principal;
use klamm_client::Topic;

use super::snapshots;
use crate::caller::Caller;

/// The sums over a topic's partitions. Each is None if a partition's leader did not report it.
#[derive(Clone, Copy, Default)]
pub(super) struct Figures {
    pub(super) records: Option<i64>,
    pub(super) bytes: Option<u64>,
    pub(super) records_per_second: Option<f64>,
}

/// Returns the figures of each of `topics`, which the caller must be authorized to describe.
pub(super) async fn measure(caller: &Caller, topics: &[&Topic]) -> Vec<Figures> {
    // A snapshot needs Describe on the cluster, which the caller may lack. Only the figures of `topics` are taken from it.
    let (app, principal, from) = (&caller.app, Principal::program(), caller.identity.address.ip());
    let members = app.broker.monitoring.topology(&principal, from).members;
    let now = app.env.clock.monotonic();
    let polled = snapshots::poll(&app.broker, &members, &principal, from).await;
    // During a handover two brokers can report a partition, which counts once.
    let mut partitions = BTreeMap::new();
    for topic in polled.values().flatten().flat_map(|snapshot| &snapshot.topics) {
        for (at, (index, (start, end))) in
            topic.indexes.iter().zip(topic.starts.iter().zip(&topic.ends)).enumerate()
        {
            partitions.insert((topic.name.as_str(), *index), (*start, *end, topic.sizes.get(at).copied()));
        }
    }
    let figures = |topic: &Topic| {
        let (mut records, mut ends, mut bytes) = (0i64, 0i64, Some(0));
        for partition in &topic.partitions {
            let (start, end, size) = *partitions.get(&(topic.name.as_str(), partition.index))?;
            (records, ends) = (records.saturating_add(end - start), ends.saturating_add(end));
            bytes = bytes.zip(size).map(|(sum, size)| sum + size);
        }
        Some(Figures {
            records: Some(records),
            bytes,
            records_per_second: app.topic_rates.measure(topic.id.0, now, ends),
        })
    };
    topics.iter().map(|topic| figures(topic).unwrap_or_default()).collect()
}
