//! The partitions of `__consumer_offsets` that this broker leads. A partition's log is built on the first read, is updated with each
//! durable record of its shard, and is dropped when it has no readers.
//!
//! Invariant: no offset is used twice. Each epoch of a shard has its own offset range, and within an epoch, a rebuilt log starts where the
//! previous one ended.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use klamm_cluster::Topic;
use klamm_env::{Clock, watch};
use klamm_group::{GroupChange, GroupId, Groups};
use klamm_model::{Epoch, Offset, ShardId};
use klamm_protocol::ErrorCode;
use klamm_shard::{Observer, ShardState};
use parking_lot::Mutex;

use super::{codec, log::CompactedLog};
use crate::{Coordinators, FetchService, GroupShard};

/// Each epoch has 2^40 offsets. The offsets of the first 8,192 epochs are exact in the 64-bit floats of JavaScript and Prometheus.
const OFFSET_BITS_PER_EPOCH: u32 = 40;
const EPOCH_MAX: u32 = (1 << (63 - OFFSET_BITS_PER_EPOCH)) - 2;
/// A log is dropped once a full interval of this length has passed without a read.
const IDLE_EVICTION_INTERVAL: Duration = Duration::from_secs(150);
/// The memory that a log may use for superseded records. Tombstones get the same amount again.
const SUPERSEDED_BYTES_MAX: usize = 8 << 20;
/// The size limit of a fetched batch. It is copied under the log's lock, which the shard's task may be waiting for.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// An empty log gets a tombstone for this group, because lag monitors become ready only after reading the record before the end offset.
const PLACEHOLDER_GROUP: &str = "__placeholder";

/// Returns the first offset of a leader epoch, which is also the end offset of the previous epoch.
pub(crate) fn epoch_start_offset(epoch: Epoch) -> Offset {
    i64::from(epoch.0.min(EPOCH_MAX)) << OFFSET_BITS_PER_EPOCH
}

/// The in-memory log of a `__consumer_offsets` partition that is being read.
pub(crate) struct DerivedLog {
    epoch: Epoch,
    clock: Arc<dyn Clock>,
    /// The log, and the state of the groups that it reflects.
    state: Mutex<(CompactedLog, Groups)>,
    appended: watch::Sender<()>,
}

impl DerivedLog {
    /// Builds a log from the shard's complete state, oldest change first, and subscribes it to further changes.
    async fn build(partition: &DerivedPartition, first: Offset, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (groups, empty) = (partition.shard.image().groups.clone(), Groups::default());
        let (mut records, now_ms) = (CompactedLog::new(first, SUPERSEDED_BYTES_MAX), clock.wall_ms());
        let mut changes = groups.changes_since(&empty);
        changes.sort_by_key(GroupChange::time_ms);
        for change in changes {
            records.append(codec::record(change, now_ms));
            tokio::task::coop::consume_budget().await;
        }
        if records.end() == first {
            records.append(codec::record(
                GroupChange::Ended { group: &GroupId::from(PLACEHOLDER_GROUP) },
                now_ms,
            ));
        }
        let state = Mutex::new((records, groups));
        let log = Arc::new(Self { epoch: partition.epoch, clock, state, appended: watch::Sender::new(()) });
        partition.shard.image.add_observer(&log);
        log
    }

    /// Returns the log end offset, which the next record will get.
    pub(crate) fn end(&self) -> Offset {
        self.state.lock().0.end()
    }

    /// Returns a receiver that is notified of each later append.
    pub(crate) fn watch_appends(&self) -> watch::Receiver<()> {
        self.appended.subscribe()
    }

    /// Returns the approximate number of bytes at or after offset `from`, capped at `enough`.
    pub(crate) fn available_bytes(&self, from: Offset, enough: u64) -> u64 {
        self.state.lock().0.available_bytes(from, enough)
    }

    /// Returns one batch with the records at or after offset `from`. With `at_least_one`, its first record may exceed `bytes_max`.
    pub(crate) fn read(&self, from: Offset, bytes_max: usize, at_least_one: bool) -> Option<Bytes> {
        let batch =
            self.state.lock().0.read(from, bytes_max.min(BATCH_BYTES_MAX), at_least_one, self.epoch)?;
        Some(batch.build().expect("it has a record, and is no larger than an entry of the journal"))
    }

    /// Returns the offset and timestamp of the first record at or after `time_ms`. If `time_ms` is None, finds the first record with the
    /// largest timestamp.
    pub(crate) fn find_by_time(&self, time_ms: Option<i64>) -> Option<(Offset, i64)> {
        self.state.lock().0.find_by_time(time_ms)
    }
}

impl Observer<Coordinators> for DerivedLog {
    fn observe(&self, state: &Coordinators) {
        let mut locked = self.state.lock();
        let (records, reflected) = &mut *locked;
        let (end, now_ms) = (records.end(), self.clock.wall_ms());
        for change in state.groups.changes_since(reflected) {
            records.append(codec::record(change, now_ms));
        }
        reflected.clone_from(&state.groups);
        let has_grown = records.end() > end;
        drop(locked);
        if has_grown {
            self.appended.send_replace(());
        }
    }
}

/// The cached state of a derived partition for one leader epoch.
struct CacheEntry {
    log: Option<Arc<DerivedLog>>,
    /// The offset at which the log starts when it is next built.
    next_start_offset: Offset,
    was_read: bool,
}

/// A cache entry behind an async lock, which the first reader holds while it builds the log.
type LockedCacheEntry = tokio::sync::Mutex<CacheEntry>;

/// A broker's cache of derived logs, by group shard.
#[derive(Default)]
pub(crate) struct DerivedLogCache(Mutex<BTreeMap<ShardId, (Epoch, Arc<LockedCacheEntry>)>>);

impl DerivedLogCache {
    /// Returns the cache entry for a shard and epoch, and creates it if needed. Returns None if the cache already has a later epoch.
    fn entry(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<LockedCacheEntry>> {
        let mut entries = self.0.lock();
        if entries.get(&shard).is_none_or(|(cached_epoch, _)| *cached_epoch < epoch) {
            let entry =
                CacheEntry { log: None, next_start_offset: epoch_start_offset(epoch), was_read: false };
            entries.insert(shard, (epoch, Arc::new(LockedCacheEntry::new(entry))));
        }
        entries
            .get(&shard)
            .filter(|(cached_epoch, _)| *cached_epoch == epoch)
            .map(|(_, entry)| Arc::clone(entry))
    }
}

async fn drop_when_idle(entry: Weak<LockedCacheEntry>) {
    loop {
        tokio::time::sleep(IDLE_EVICTION_INTERVAL).await;
        let Some(shared) = entry.upgrade() else { return };
        let mut locked = shared.lock().await;
        if std::mem::take(&mut locked.was_read) {
            continue;
        }
        let Some(log) = locked.log.take() else { return };
        // A log that a waiting fetch still holds keeps growing, so its end offset is not final and it must stay cached.
        match Arc::try_unwrap(log) {
            Ok(log) => {
                locked.next_start_offset = log.end();
                return;
            }
            Err(log) => locked.log = Some(log),
        }
    }
}

/// A partition of the derived topic that this broker leads.
pub(crate) struct DerivedPartition {
    shard_id: ShardId,
    pub(crate) shard: GroupShard,
    pub(crate) epoch: Epoch,
}

impl FetchService {
    /// Finds a partition of the derived topic that this broker leads. Fails unless the client's leader epoch is current or -1.
    pub(crate) fn locate_derived_partition(
        &self,
        topic: &Topic,
        index: i32,
        client_epoch: i32,
    ) -> Result<DerivedPartition, ErrorCode> {
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let shard_id = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.shard;
        let shard = self.local_shards.groups().get(&shard_id).cloned();
        let shard =
            shard.filter(|_| !self.local_shards.is_cut_off()).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let ShardState::Serving(epoch) = shard.shard.state() else {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        };
        if client_epoch > epoch.leader_epoch() {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        }
        if (0..epoch.leader_epoch()).contains(&client_epoch) {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        Ok(DerivedPartition { shard_id, shard, epoch })
    }

    /// Returns a partition's log, and builds it if it is not cached.
    pub(crate) async fn derived_log(
        &self,
        partition: &DerivedPartition,
    ) -> Result<Arc<DerivedLog>, ErrorCode> {
        let shared = self.derived_logs.entry(partition.shard_id, partition.epoch);
        let shared = shared.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let mut entry = shared.lock().await;
        entry.was_read = true;
        if let Some(log) = &entry.log {
            return Ok(Arc::clone(log));
        }
        let log = DerivedLog::build(partition, entry.next_start_offset, Arc::clone(&self.env.clock)).await;
        entry.log = Some(Arc::clone(&log));
        tokio::spawn(drop_when_idle(Arc::downgrade(&shared)));
        Ok(log)
    }
}
