//! Notifications for fetches that wait for data. A [`Waiter`] learns that one of its partitions changed, and lasts for one request.
//! A [`ChangeTracker`] learns which of them changed, and lasts for many requests.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::PartitionView;

/// The waiters and trackers of one partition.
#[derive(Default)]
pub(super) struct Waiters(Mutex<Registrations>);

#[derive(Default)]
struct Registrations {
    waiters: Vec<Arc<Notify>>,
    /// Each tracker, with its token for this partition. A change removes them, so a consumer that has left costs later appends nothing.
    trackers: Vec<(Arc<Changes>, usize)>,
}

impl Waiters {
    fn add_tracker(&self, changes: &Arc<Changes>, token: usize) {
        let trackers = &mut self.0.lock().trackers;
        // Most partitions have one consumer, and a vector would allocate for four.
        if trackers.is_empty() {
            trackers.reserve_exact(1);
        }
        trackers.push((Arc::clone(changes), token));
    }

    /// Notifies all waiters and trackers of the partition.
    pub(super) fn wake(&self) {
        let mut registrations = self.0.lock();
        registrations.waiters.iter().for_each(|waiter| waiter.notify_one());
        for (changes, token) in registrations.trackers.drain(..) {
            changes.tokens.lock().push(token);
            changes.notify.notify_one();
        }
    }
}

/// Waits for any of several partitions to change.
#[derive(Default)]
pub struct Waiter {
    notify: Arc<Notify>,
    partitions: Vec<Arc<PartitionView>>,
}

impl Waiter {
    /// Adds a partition to those that this waiter waits for.
    pub fn watch(&mut self, partition: Arc<PartitionView>) {
        partition.waiters.0.lock().waiters.push(Arc::clone(&self.notify));
        self.partitions.push(partition);
    }

    /// Returns true if the waiter watches exactly these partition views, in the order in which they were added. A reloaded shard or a
    /// recreated topic has new views, and the old ones never notify again.
    pub fn watches<'a>(&self, partitions: impl Iterator<Item = &'a Arc<PartitionView>>) -> bool {
        self.partitions.iter().map(Arc::as_ptr).eq(partitions.map(Arc::as_ptr))
    }

    /// Waits until one of the partitions has changed since it was watched, or since the last call.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        for partition in &self.partitions {
            partition.waiters.0.lock().waiters.retain(|other| !Arc::ptr_eq(other, &self.notify));
        }
    }
}

#[derive(Default)]
struct Changes {
    tokens: Mutex<Vec<usize>>,
    notify: Notify,
}

/// Reports which of many partitions have changed. The caller names each partition by a token, which is a small index.
#[derive(Default)]
pub struct ChangeTracker {
    changes: Arc<Changes>,
    /// The partition that each token is registered with. A strong reference would keep the records of a deleted topic in memory.
    registered: Vec<Weak<PartitionView>>,
}

impl ChangeTracker {
    /// Requests one report of the partition's next change. Call this before reading the partition's state, so that no change is missed.
    pub fn watch(&mut self, token: usize, partition: &Arc<PartitionView>) {
        if self.registered.len() <= token {
            self.registered.resize_with(token + 1, Weak::new);
        }
        if self.registered[token].as_ptr() != Arc::as_ptr(partition) {
            self.unregister(token);
            partition.waiters.add_tracker(&self.changes, token);
            self.registered[token] = Arc::downgrade(partition);
            // The partition may have been removed since the caller found it, and then never changes again.
            if partition.state.lock().dropped {
                partition.waiters.wake();
            }
        }
    }

    /// Returns the tokens of the partitions that have changed. These are no longer watched.
    pub fn take_changed(&mut self) -> Vec<usize> {
        let tokens = std::mem::take(&mut *self.changes.tokens.lock());
        for token in &tokens {
            self.registered[*token] = Weak::new();
        }
        tokens
    }

    /// Waits until [`Self::take_changed`] has a token to return.
    pub async fn changed(&self) {
        while self.changes.tokens.lock().is_empty() {
            self.changes.notify.notified().await;
        }
    }

    fn unregister(&self, token: usize) {
        if let Some(partition) = self.registered[token].upgrade() {
            let trackers = &mut partition.waiters.0.lock().trackers;
            trackers.retain(|(changes, other)| *other != token || !Arc::ptr_eq(changes, &self.changes));
        }
    }
}

impl Drop for ChangeTracker {
    fn drop(&mut self) {
        (0..self.registered.len()).for_each(|token| self.unregister(token));
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{PartitionId, TopicId};

    use super::*;
    use crate::partitions::state::PartitionState;

    fn partition() -> Arc<PartitionView> {
        let id = PartitionId { topic: TopicId([1; 16]), index: 0 };
        Arc::new(PartitionView::new(id, PartitionState::new(0, Vec::new())))
    }

    #[test]
    fn tracker_reports_one_change_for_each_watch() {
        let (mut tracker, idle, busy) = (ChangeTracker::default(), partition(), partition());
        tracker.watch(0, &idle);
        for _ in 0..2 {
            tracker.watch(5, &busy);
            tracker.watch(5, &busy);
            busy.waiters.wake();
            busy.waiters.wake();
            assert_eq!(tracker.take_changed(), [5]);
            busy.waiters.wake();
            assert!(tracker.take_changed().is_empty());
        }
    }

    #[test]
    fn tracker_reports_a_partition_that_was_removed_before_the_watch() {
        let (mut tracker, removed) = (ChangeTracker::default(), partition());
        removed.state.lock().dropped = true;
        tracker.watch(3, &removed);
        assert_eq!(tracker.take_changed(), [3]);
    }

    #[test]
    fn tracker_leaves_no_registration_behind() {
        let (mut tracker, old, new) = (ChangeTracker::default(), partition(), partition());
        tracker.watch(0, &old);
        tracker.watch(0, &new);
        assert_eq!(Arc::strong_count(&new), 1);
        drop(tracker);
        assert!([old, new].iter().all(|partition| partition.waiters.0.lock().trackers.is_empty()));
    }
}
