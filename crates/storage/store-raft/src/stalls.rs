//! Detects logs that make no progress. The times are those of the caller's polls, so the write path does no work for them.

use std::time::Duration;

use klamm_model::ShardId;
use openraft::async_runtime::WatchReceiver as _;

use crate::{Replicas, SHARED_LOG_SHARD_ID};

impl Replicas {
    /// Returns the monotonic time since which one of the directories has completed none of its pending writes.
    pub fn stalled_since(&self) -> Option<Duration> {
        let waits = (0..).zip(&self.node.directories.all).filter_map(|(number, directory)| {
            let (log, durable) = (&directory.storage.log, directory.storage.log.durable());
            self.waits_since(
                ShardId(SHARED_LOG_SHARD_ID.0 - number),
                (durable < log.next_slot()).then_some(durable.0),
            )
        });
        waits.min()
    }

    /// Returns the groups that this broker leads and that commit none of their pending entries, each with the start of that wait.
    pub fn stalled_groups(&self) -> Vec<(ShardId, Duration)> {
        let stalled = self.node.running_groups().into_iter().filter_map(|group| {
            let (id, applied) = (ShardId(group.id), group.last_applied());
            let last = group.raft.metrics().borrow_watched().last_log_index;
            Some((
                id,
                self.waits_since(
                    id,
                    (group.is_leader() && group.is_in_contact() && last > Some(applied)).then_some(applied),
                )?,
            ))
        });
        stalled.collect()
    }

    fn waits_since(&self, log: ShardId, position: Option<u64>) -> Option<Duration> {
        let mut stalls = self.stalls.lock();
        let earlier = stalls.remove(&log).filter(|(earlier, _)| Some(*earlier) == position);
        Some(stalls.entry(log).or_insert(earlier.unwrap_or((position?, self.node.env.clock.monotonic()))).1)
    }
}
