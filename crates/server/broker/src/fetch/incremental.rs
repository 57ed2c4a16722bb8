//! The rules of an incremental fetch (KIP-227): how a request changes its session, and which partitions the response contains.

use std::{collections::HashSet, sync::Arc};

use klamm_model::{Bug, planted};
use klamm_protocol::FetchRequest;

use crate::{
    Broker,
    fetch::{
        racks::PreferredReplicas,
        read::PartitionResult,
        sessions::{FetchSession, PartitionKey, ReportedOffsets, RequestedPartition, RequestedPartitions},
    },
};

/// A session that a fetch is using. Dropping the guard returns the session to the broker, also if the fetch is cancelled while it waits.
pub(crate) struct SessionGuard<'a> {
    broker: &'a Broker,
    /// None only while the guard is dropped.
    session: Option<FetchSession>,
}

impl<'a> SessionGuard<'a> {
    pub(crate) fn new(broker: &'a Broker, session: FetchSession) -> Self {
        Self { broker, session: Some(session) }
    }

    pub(crate) fn partitions(&mut self) -> &mut RequestedPartitions {
        &mut self.session.as_mut().expect("only drop takes the session").partitions
    }

    /// Moves the partitions that returned records to the end, so that the next fetch serves the others first. `positions` must ascend.
    pub(crate) fn move_to_back(&mut self, positions: Vec<usize>) {
        let partitions = self.partitions();
        for (moved, position) in positions.into_iter().enumerate() {
            let last = partitions.len() - 1;
            partitions.move_index(position - moved, last);
        }
    }
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            self.broker.fetch_sessions.put_back(session, self.broker.env.clock.monotonic());
        }
    }
}

/// Adds or updates the requested partitions in a session, and removes those that the request lists as forgotten.
pub(crate) fn update_session_partitions(
    partitions: &mut RequestedPartitions,
    requested: RequestedPartitions,
    request: &FetchRequest<'_>,
) {
    for (key, new) in requested {
        let reported = partitions.get(&key).and_then(|existing| existing.reported);
        partitions.insert(key, RequestedPartition { reported, ..new });
    }
    let mut forgotten = HashSet::new();
    for topic in &request.forgotten_topics_data {
        let name: Arc<str> = Arc::from(&*topic.topic);
        for index in &topic.partitions {
            let key = PartitionKey { name: Arc::clone(&name), id: topic.topic_id, index: *index };
            if partitions.contains_key(&key) {
                forgotten.insert(key);
            }
        }
    }
    // Remove them in one pass. Removing them one by one would shift the remaining partitions each time.
    if !forgotten.is_empty() {
        partitions.retain(|key, _| !forgotten.contains(key));
    }
}

/// Whether a result has anything new for the client: an error, a redirect, records, or offsets that differ from those last reported.
pub(crate) fn has_partition_update(
    partition: &RequestedPartition,
    result: &PartitionResult,
    preferred: &PreferredReplicas,
) -> bool {
    if planted(Bug::SessionForgetsChange)
        && partition.reported.is_some_and(|reported| reported.log_start == result.log_start)
    {
        return false;
    }
    result.error.is_err()
        || preferred.contains_key(&result.position)
        || !result.pieces.is_empty()
        || partition.reported != Some(offsets_of(result))
}

/// Remembers the offsets that a response reports, for the session's next fetch to compare with.
pub(crate) fn record_reported_offsets(partitions: &mut RequestedPartitions, results: &[PartitionResult]) {
    for result in results {
        partitions[result.position].reported = result.error.is_ok().then_some(offsets_of(result));
    }
}

fn offsets_of(result: &PartitionResult) -> ReportedOffsets {
    ReportedOffsets { high_watermark: result.high_watermark, log_start: result.log_start }
}
