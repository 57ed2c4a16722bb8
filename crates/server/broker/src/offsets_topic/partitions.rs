//! The partitions that this broker leads. A partition's log is built when it is first read, follows each durable record of its shard,
//! and is dropped when nobody reads it.
//!
//! Invariant: no offset is used twice. Each epoch of a shard has its own range, and within an epoch a log begins where the one
//! before it ended.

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
use crate::{Broker, Coordinators, GroupShard};

/// An epoch has 2^40 offsets. Those of the first 8,192 epochs are exact in the floats of JavaScript and Prometheus.
const EPOCH_SHIFT: u32 = 40;
const EPOCH_MAX: u32 = (1 << (63 - EPOCH_SHIFT)) - 2;
/// A log is dropped after a whole interval without a reader.
const IDLE_INTERVAL: Duration = Duration::from_secs(150);
/// What a log keeps of superseded records, and as much of tombstones.
const HISTORY_BYTES_MAX: usize = 8 << 20;
/// The shard's task may wait while a batch is copied.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// An empty log gets this group's tombstone. Monitors are ready only when they have read the record before the end offset.
const PLACEHOLDER_GROUP: &str = "__placeholder";

/// The first offset of an epoch, which is the end offset of the one before it.
pub(crate) fn first_offset(epoch: Epoch) -> Offset {
    i64::from(epoch.0.min(EPOCH_MAX)) << EPOCH_SHIFT
}

/// The log of a partition that is being read.
pub(crate) struct DerivedLog {
    epoch: Epoch,
    clock: Arc<dyn Clock>,
    /// The records, and the state that they describe.
    state: Mutex<(CompactedLog, Groups)>,
    appended: watch::Sender<()>,
}

impl DerivedLog {
    /// Begins with all of the shard's state, oldest first.
    async fn build(partition: &DerivedPartition, first: Offset, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (groups, nothing) = (partition.shard.image().groups.clone(), Groups::default());
        let (mut records, now_ms) = (CompactedLog::new(first, HISTORY_BYTES_MAX), clock.wall_ms());
        let mut changes = groups.changes_since(&nothing);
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

    /// The offset of the next record.
    pub(crate) fn end(&self) -> Offset {
        self.state.lock().0.end()
    }

    /// Tells of each append from now on.
    pub(crate) fn appends(&self) -> watch::Receiver<()> {
        self.appended.subscribe()
    }

    /// About how many bytes there are from an offset on, up to `enough`.
    pub(crate) fn available_bytes(&self, from: Offset, enough: u64) -> u64 {
        self.state.lock().0.available_bytes(from, enough)
    }

    /// One batch with the records from an offset on. With `at_least_one`, its first record may exceed `bytes_max`.
    pub(crate) fn read(&self, from: Offset, bytes_max: usize, at_least_one: bool) -> Option<Bytes> {
        let batch =
            self.state.lock().0.read(from, bytes_max.min(BATCH_BYTES_MAX), at_least_one, self.epoch)?;
        Some(batch.build().expect("it has a record, and is no larger than an entry of the journal"))
    }

    /// The offset and timestamp of the first record at or after a time; without one, of the first with the largest timestamp.
    pub(crate) fn find_by_time(&self, time_ms: Option<i64>) -> Option<(Offset, i64)> {
        self.state.lock().0.find_by_time(time_ms)
    }
}

impl Observer<Coordinators> for DerivedLog {
    fn observe(&self, state: &Coordinators) {
        let mut locked = self.state.lock();
        let (records, described) = &mut *locked;
        let (end, now_ms) = (records.end(), self.clock.wall_ms());
        for change in state.groups.changes_since(described) {
            records.append(codec::record(change, now_ms));
        }
        described.clone_from(&state.groups);
        let has_grown = records.end() > end;
        drop(locked);
        if has_grown {
            self.appended.send_replace(());
        }
    }
}

/// What is kept of a partition during one epoch.
struct CacheEntry {
    log: Option<Arc<DerivedLog>>,
    /// Where the next log begins.
    next_first: Offset,
    is_read: bool,
}

/// The first reader holds the lock while it builds the log.
type SharedEntry = tokio::sync::Mutex<CacheEntry>;

/// The logs of a broker.
#[derive(Default)]
pub(crate) struct DerivedLogs(Mutex<BTreeMap<ShardId, (Epoch, Arc<SharedEntry>)>>);

impl DerivedLogs {
    /// None if a later epoch was seen meanwhile.
    fn entry(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<SharedEntry>> {
        let mut entries = self.0.lock();
        if entries.get(&shard).is_none_or(|(known, _)| *known < epoch) {
            let entry = CacheEntry { log: None, next_first: first_offset(epoch), is_read: false };
            entries.insert(shard, (epoch, Arc::new(SharedEntry::new(entry))));
        }
        entries.get(&shard).filter(|(known, _)| *known == epoch).map(|(_, entry)| Arc::clone(entry))
    }
}

async fn drop_when_idle(entry: Weak<SharedEntry>) {
    loop {
        tokio::time::sleep(IDLE_INTERVAL).await;
        let Some(shared) = entry.upgrade() else { return };
        let mut locked = shared.lock().await;
        if std::mem::take(&mut locked.is_read) {
            continue;
        }
        let Some(log) = locked.log.take() else { return };
        // A log that a waiting fetch still holds goes on, and so its end is not final.
        match Arc::try_unwrap(log) {
            Ok(log) => {
                locked.next_first = log.end();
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

impl Broker {
    /// A partition of the derived topic, if the client's leader epoch is current or -1.
    pub(crate) fn locate_derived(
        &self,
        topic: &Topic,
        index: i32,
        client_epoch: i32,
    ) -> Result<DerivedPartition, ErrorCode> {
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let shard_id = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.shard;
        let shard = self.local_shards.groups().get(&shard_id).cloned();
        let shard = shard.filter(|_| !self.local_shards.is_cut_off()).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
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

    /// A partition's log, which is built if there is none.
    pub(crate) async fn derived_log(
        &self,
        partition: &DerivedPartition,
    ) -> Result<Arc<DerivedLog>, ErrorCode> {
        let shared = self.derived_logs.entry(partition.shard_id, partition.epoch);
        let shared = shared.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let mut entry = shared.lock().await;
        entry.is_read = true;
        if let Some(log) = &entry.log {
            return Ok(Arc::clone(log));
        }
        let log = DerivedLog::build(partition, entry.next_first, Arc::clone(&self.env.clock)).await;
        entry.log = Some(Arc::clone(&log));
        tokio::spawn(drop_when_idle(Arc::downgrade(&shared)));
        Ok(log)
    }
}
