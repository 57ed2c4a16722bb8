//! The Raft log of one group, implemented as an index of the group's records in the shared log.
//!
//! Each record in the shared log starts with its group's id. At startup, the records are replayed in order to rebuild the index.

mod append;
pub(crate) mod forced;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use klamm_env::MemoryLease;
use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter};
use klamm_model::Slot;
use klamm_store::{Key, Name, Value, Written};
use openraft::{
    AsyncRuntime as _, EntryPayload, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::{TypeConfigExt as _, alias::InstantOf},
};
use parking_lot::Mutex;
use rand::Rng as _;

use crate::{
    cluster::NO_DISK,
    codec::RaftFormat,
    command::{Command, ValueName},
    election_floor::ElectionFloor,
    election_pace::ElectionPace,
    log::{DurableCallback, SharedLog},
    pieces::Location,
    runtime::Runtime,
    state::State,
    types::{Entry, LogId, SnapshotMeta, Types, Vote, value_bytes_of},
    wire,
};

const VOTE_RECORD_TAG: u8 = 1;
const ENTRIES_RECORD_TAG: u8 = 2;
const TRUNCATION_RECORD_TAG: u8 = 3;
const PURGE_RECORD_TAG: u8 = 4;
const SNAPSHOT_RECORD_TAG: u8 = 5;
/// A record with the bytes of values that the state refers to.
const VALUES_RECORD_TAG: u8 = 6;
/// A record that marks the replica as deleted. It retains the vote, because the replica may be recreated.
const TOMBSTONE_RECORD_TAG: u8 = 7;
/// A record with one part of a snapshot that is too large for a single record.
const SNAPSHOT_PART_RECORD_TAG: u8 = 8;
/// A record with the last part of such a snapshot, and all other fields of a [`SNAPSHOT_RECORD_TAG`] record.
const SNAPSHOT_END_RECORD_TAG: u8 = 9;

/// The most bytes of recent entries that each group caches in memory, so that replicas that keep up need no disk reads.
const ENTRY_CACHE_BYTES_MAX: usize = 16 << 20;
/// The smallest limit of a group's entry cache, however small its share of the broker's memory is.
const ENTRY_CACHE_BYTES_MIN: usize = 2 << 20;
/// The approximate size limit of one message to a replica.
pub(crate) const REPLICATION_MESSAGE_BYTES: usize = 4 << 20;
/// The approximate size limit of a record with several entries, or with part of a snapshot.
const RECORD_BYTES_MAX: usize = 8 << 20;

/// Smaller entries get no outline, so that the outlines take less than 1 % of the log's size.
const OUTLINED_ENTRY_BYTES_MIN: usize = 32 << 10;

/// A Raft entry's id and its position in the shared log.
#[derive(Debug, Clone)]
struct IndexedEntry {
    log_id: LogId,
    slot: Slot,
    /// The start of the entry's bytes in the payload at `slot`.
    start: usize,
    end: usize,
    /// The entry itself, while it is cached.
    entry: Option<Entry>,
    /// A large entry without its value, if this process found it at its start. Starting Raft and applying it then need no second read.
    outline: Option<Box<Entry>>,
}

/// A snapshot that is stored in the shared log: the group's state after a given entry.
#[derive(Debug, Clone)]
pub(crate) struct SavedSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: Arc<State>,
    /// The slot of the snapshot's first record in the shared log.
    pub(crate) slot: Slot,
}

/// The in-memory index of one group's vote, entries and snapshot in the shared log.
#[derive(Debug, Default)]
pub(crate) struct GroupIndex {
    vote: Option<Vote>,
    purged: Option<LogId>,
    /// The slot of the last purge record that this process appended.
    pub(crate) purge_slot: Option<Slot>,
    entries: BTreeMap<u64, IndexedEntry>,
    /// The total size of the cached entries. No entry below the index `recent_from` is cached.
    recent_bytes: usize,
    recent_from: u64,
    /// Charges `recent_bytes` to the broker's memory pool.
    pub(crate) memory: Option<MemoryLease>,
    pub(crate) saved_snapshot: Option<SavedSnapshot>,
    /// During the replay of a multipart snapshot: the slot of its first record, and the state read so far.
    partial_snapshot: Option<(Slot, State)>,
    /// The slot of the group's first record, which is needed until there is a snapshot.
    first_slot: Option<Slot>,
    /// Whether the replica has been deleted, so that only its vote remains.
    pub(crate) is_deleted: bool,
    /// Whether the replica was deleted and has received no entries or snapshot since. It must not vote, because it could elect a candidate
    /// that lacks entries.
    pub(crate) is_blank: bool,
    /// The id of the replica's last entry when it was deleted. While it catches up again, it votes for no candidate with a shorter log, not
    /// even for itself.
    pub(crate) last_log_id_before_deletion: Option<LogId>,
    election_floor: ElectionFloor,
    /// Whether a read failed because a newer release wrote the entry. The flag is needed because `openraft` keeps only the text of a
    /// storage error.
    pub(crate) has_newer_entry: bool,
    /// The election delays that result from how long the last vote took to save.
    pub(crate) pace: ElectionPace,
    /// A lower limit than [`REPLICATION_MESSAGE_BYTES`], while a replica's disk is short of space.
    pub(crate) message_bytes_max: Option<usize>,
    /// When another replica last requested a read barrier from this one.
    pub(crate) last_remote_read: Option<InstantOf<Types>>,
    /// Notified after entries were appended.
    pub(crate) appended: Arc<tokio::sync::Notify>,
    /// The tokens of `acks=1` puts in flight, each signaled when the next put under its key is written. A put removes its token when it
    /// completes.
    pub(crate) early_acks: BTreeMap<Key, Written>,
}

/// One group's Raft log storage, on top of the shared log.
#[derive(Clone)]
pub(crate) struct GroupLog {
    pub(crate) group: u32,
    /// The number of this replica's disk, which is its Raft node id.
    pub(crate) disk: u64,
    pub(crate) log: Arc<SharedLog>,
    pub(crate) index: Arc<Mutex<GroupIndex>>,
    /// Serializes snapshot saves, so that their parts don't interleave. It becomes true when the replica is deleted, and a snapshot that
    /// was still being built is then dropped.
    pub(crate) saving: Arc<tokio::sync::Mutex<bool>>,
}

/// Splits a record of the shared log into its group's id and a reader of the remaining bytes.
pub(crate) fn split_group_id(record: Bytes) -> Result<(u32, PayloadReader), Corrupt> {
    let mut input = PayloadReader::new(record);
    Ok((input.u32()?, input))
}

/// Returns the key and the value if this Raft entry puts a journal entry.
pub(crate) fn as_journal_put(entry: &Entry) -> Option<(Key, &Value)> {
    match &entry.payload {
        EntryPayload::Normal(Command::Put { name: ValueName::Journal(Name::Entry(key)), value }) => {
            Some((*key, value))
        }
        _ => None,
    }
}

impl GroupIndex {
    /// Returns the index of a replica whose records are lost. It may have had the entries up to `last`, and voted in that entry's term.
    pub(crate) fn of_lost_replica(last: LogId) -> Self {
        let vote = Some(Vote::new(**last.committed_leader_id(), NO_DISK));
        Self { vote, last_log_id_before_deletion: Some(last), ..Self::default() }
    }

    /// Returns the slot of the entry with this index, unless it is purged.
    pub(crate) fn slot_of(&self, index: u64) -> Option<Slot> {
        self.entries.get(&index).map(|indexed| indexed.slot)
    }

    /// Applies a record of the shared log to the index.
    pub(crate) fn replay(&mut self, slot: Slot, mut record: PayloadReader) -> Result<(), Corrupt> {
        let input = &mut record;
        let record_bytes = input.remaining() + 4;
        self.first_slot.get_or_insert(slot);
        self.is_deleted = false;
        match input.u8()? {
            VOTE_RECORD_TAG => self.vote = Some(RaftFormat::get::<Vote>(input)?),
            ENTRIES_RECORD_TAG => {
                for _ in 0..input.u32()? {
                    let start = record_bytes - input.remaining();
                    let entry = RaftFormat::get::<Entry>(input)?;
                    let (log_id, end) = (entry.log_id, record_bytes - input.remaining());
                    let outline = (value_bytes_of(&entry) >= OUTLINED_ENTRY_BYTES_MIN)
                        .then(|| Box::new(without_value(entry)));
                    self.entries.insert(
                        log_id.index(),
                        IndexedEntry { log_id, slot, start, end, entry: None, outline },
                    );
                    self.is_blank = false;
                }
            }
            TRUNCATION_RECORD_TAG => drop(self.entries.split_off(&input.u64()?)),
            PURGE_RECORD_TAG => self.purge(RaftFormat::get::<Option<LogId>>(input)?),
            kind @ (SNAPSHOT_RECORD_TAG | SNAPSHOT_END_RECORD_TAG) => {
                self.vote = RaftFormat::get(input)?;
                let purged = RaftFormat::get::<Option<LogId>>(input)?;
                self.purge(purged);
                let meta = RaftFormat::get::<SnapshotMeta>(input)?;
                // Ignore parts that are left over from an interrupted snapshot.
                let parts = self.partial_snapshot.take().filter(|_| kind == SNAPSHOT_END_RECORD_TAG);
                let (slot, mut state) = parts.unwrap_or((slot, State::default()));
                state.read_part(input)?;
                self.record_snapshot(SavedSnapshot { meta, state: Arc::new(state), slot });
            }
            SNAPSHOT_PART_RECORD_TAG => {
                if input.u8()? == 0 {
                    self.partial_snapshot = Some((slot, State::default()));
                }
                let (_, state) = self
                    .partial_snapshot
                    .as_mut()
                    .ok_or(Corrupt::Malformed("a snapshot without its beginning"))?;
                state.read_part(input)?;
            }
            VALUES_RECORD_TAG => {}
            TOMBSTONE_RECORD_TAG => {
                *self = self.to_tombstoned(RaftFormat::get::<Vote>(input)?, slot);
                // Release d0f5763 neither writes nor reads this field.
                if input.remaining() > 0 {
                    self.last_log_id_before_deletion = RaftFormat::get::<Option<LogId>>(input)?;
                }
            }
            _ => return Err(Corrupt::Unknown("an unknown kind of record in the log of the replicas")),
        }
        Ok(())
    }

    /// Returns the term of the replica's vote.
    pub(crate) fn term(&self) -> u64 {
        self.vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// Returns whether the replica has never had an entry or a snapshot. It may have voted.
    pub(crate) fn is_uninitialized(&self) -> bool {
        self.entries.is_empty() && self.purged.is_none() && self.saved_snapshot.is_none() && !self.is_blank
    }

    /// Returns the index of the last entry that is not purged.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.entries.last_key_value().map(|(index, _)| *index)
    }

    /// Returns the total size of the entries after `index`, or None if some of them are purged, so that a follower needs a snapshot.
    pub(crate) fn entry_bytes_after(&self, index: u64) -> Option<usize> {
        let sizes = self.entries.range(index + 1..).map(|(_, indexed)| indexed.end - indexed.start);
        self.purged.is_none_or(|purged| purged.index() <= index).then(|| sizes.sum())
    }

    /// Iterates over the entries from the index `from` on, and yields None for each one that is not cached.
    pub(crate) fn recent_entries(&self, from: u64) -> impl Iterator<Item = Option<&Entry>> {
        self.entries.range(from..).map(|(_, indexed)| indexed.entry.as_ref())
    }

    /// Returns the id of the last entry that the replica has, in its log or in its snapshot.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        let last = self.entries.last_key_value().map(|(_, indexed)| indexed.log_id);
        last.max(self.purged).max(self.snapshot_log_id())
    }

    /// Returns the id of the last entry that the replica has, or had when it was deleted.
    pub(crate) fn highest_log_id(&self) -> Option<LogId> {
        self.last_log_id().max(self.last_log_id_before_deletion)
    }

    /// Sets the floor of a replica that is about to start. The replica also moves to the floor's term, in which it may have voted. So it
    /// neither votes there again, nor follows an earlier leader.
    pub(crate) fn set_election_floor(&mut self, floor: ElectionFloor) {
        self.election_floor = floor;
        if self.term() < floor.term() {
            self.vote = Some(Vote::new(floor.term(), NO_DISK));
        }
    }

    /// Returns whether a candidate whose log ends at `last` has the entries that this replica may have lost, by a deletion or a rollback.
    /// The candidate may be this replica.
    pub(crate) fn may_elect(&self, last: Option<LogId>) -> bool {
        last >= self.last_log_id_before_deletion && self.election_floor.admits(last, Types::now())
    }

    /// Returns the index of the first entry that is neither in the snapshot nor in the log, although the replica has had it.
    pub(crate) fn first_missing_index(&self) -> Option<u64> {
        let first = self.snapshot_index().map_or(0, |index| index + 1);
        let last = self.last_index().max(self.purged.map(|purged| purged.index()))?;
        (first..=last).find(|index| !self.entries.contains_key(index))
    }

    fn to_tombstoned(&self, vote: Vote, slot: Slot) -> Self {
        let last_log_id_before_deletion = self.highest_log_id();
        let (vote, first_slot) = (Some(vote), Some(slot));
        Self {
            vote,
            first_slot,
            is_deleted: true,
            is_blank: true,
            last_log_id_before_deletion,
            ..Self::default()
        }
    }

    /// Records a snapshot that has become durable. The snapshot with the highest log id wins, and among equal ones the last. A local
    /// snapshot may be written after a newer one from the leader, and the entries between the two are gone.
    fn record_snapshot(&mut self, new: SavedSnapshot) {
        self.is_blank &= new.meta.last_log_id.is_none();
        let order = |saved: &SavedSnapshot| (saved.meta.last_log_id, saved.slot);
        if self.saved_snapshot.as_ref().is_none_or(|saved| order(saved) < order(&new)) {
            self.saved_snapshot = Some(new);
        }
    }

    fn purge(&mut self, up_to: Option<LogId>) {
        if let Some(up_to) = up_to {
            self.entries = self.entries.split_off(&(up_to.index() + 1));
            self.purged = self.purged.max(Some(up_to));
        }
    }

    fn cache_entry(&mut self, indexed: IndexedEntry) {
        self.is_blank = false;
        if self.recent_bytes == 0 {
            self.recent_from = indexed.log_id.index();
        }
        self.recent_bytes += indexed.end - indexed.start;
        self.entries.insert(indexed.log_id.index(), indexed);
        self.evict();
    }

    /// Evicts the oldest cached entries until the rest fit into this group's share of memory.
    pub(crate) fn evict(&mut self) {
        let share = self.memory.as_ref().map_or(ENTRY_CACHE_BYTES_MAX, MemoryLease::share);
        while self.recent_bytes > share.clamp(ENTRY_CACHE_BYTES_MIN, ENTRY_CACHE_BYTES_MAX) {
            let Some((index, oldest)) = self.entries.range_mut(self.recent_from..).next() else { break };
            self.recent_from = index + 1;
            if oldest.entry.take().is_some() {
                self.recent_bytes -= oldest.end - oldest.start;
            }
        }
        if let Some(lease) = &mut self.memory {
            lease.set(self.recent_bytes);
        }
    }

    /// Recomputes `recent_bytes` after entries were removed.
    fn recount_recent_bytes(&mut self) {
        let recent = self.entries.values().filter(|indexed| indexed.entry.is_some());
        self.recent_bytes = recent.map(|indexed| indexed.end - indexed.start).sum();
    }

    /// Returns the location of a put's value, which is the last `bytes` bytes of the entry at `index`.
    pub(crate) fn value_location(&self, index: u64, bytes: usize) -> Location {
        let indexed = self.entries.get(&index).expect("an entry is applied before it is purged");
        Location::Log { slot: indexed.slot, offset: (indexed.end - bytes) as u64 }
    }

    /// Returns the first slot of the shared log that the group's entries and snapshot need. The current state is not considered.
    pub(crate) fn first_needed_slot(&self) -> Option<Slot> {
        self.entries.values().map(|indexed| indexed.slot).chain(self.first_slot_of_snapshot()).min()
    }

    /// Returns the first slot of the shared log that the snapshot needs, or the group's first slot if there is no snapshot.
    fn first_slot_of_snapshot(&self) -> Option<Slot> {
        match &self.saved_snapshot {
            Some(saved) => {
                Some(saved.state.first_needed_slot().map_or(saved.slot, |slot| slot.min(saved.slot)))
            }
            None => self.first_slot,
        }
    }

    /// Returns the index of the last entry that is stored below the slot `horizon`. Later entries have later slots.
    pub(crate) fn last_index_below_slot(&self, horizon: Slot) -> Option<u64> {
        self.entries.iter().take_while(|(_, indexed)| indexed.slot < horizon).map(|(index, _)| *index).last()
    }

    /// Returns whether the snapshot needs a slot below `horizon`, or does not cover the entries stored there.
    pub(crate) fn needs_snapshot(&self, horizon: Slot) -> bool {
        self.first_slot_of_snapshot().is_some_and(|slot| slot < horizon)
            || self.last_index_below_slot(horizon) > self.snapshot_index()
    }

    /// Returns the index of the last entry that the snapshot covers.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.snapshot_log_id().map(|last| last.index())
    }

    pub(crate) fn snapshot_log_id(&self) -> Option<LogId> {
        self.saved_snapshot.as_ref().and_then(|saved| saved.meta.last_log_id)
    }
}

fn record(group: u32, kind: u8) -> PayloadWriter {
    let mut out = PayloadWriter::with_capacity(wire::SMALL_MESSAGE_BYTES);
    out.u32(group);
    out.u8(kind);
    out
}

fn noop_callback() -> DurableCallback {
    Box::new(|_| {})
}

impl GroupLog {
    /// Appends values that the state will refer to, and returns the location of each.
    pub(crate) async fn put_values(&self, values: Vec<Value>) -> io::Result<Vec<Location>> {
        let mut out = record(self.group, VALUES_RECORD_TAG);
        let mut starts = Vec::with_capacity(values.len());
        for value in values {
            starts.push(out.len() as u64);
            value.iter().for_each(|piece| out.shared(piece));
        }
        let slot = self.log.append(out.finish()).await?;
        Ok(starts.into_iter().map(|offset| Location::Log { slot, offset }).collect())
    }

    /// Deletes the replica's log and snapshot. The vote is retained, so that the replica can't vote twice in one term.
    pub(crate) async fn delete_replica(&self) -> io::Result<()> {
        *self.saving.lock().await = true;
        self.write_tombstone_if(|_| true, |index, vote, slot| *index = index.to_tombstoned(vote, slot))
            .await
            .map(drop)
    }

    /// Writes the tombstone of a deleted replica again, so that the old record can be trimmed. Does nothing if the replica has been
    /// recreated.
    pub(crate) async fn rewrite_tombstone(&self) -> io::Result<()> {
        self.write_tombstone_if(|index| index.is_deleted, |index, _, slot| index.first_slot = Some(slot))
            .await
            .map(drop)
    }

    /// Writes a tombstone if `is_due` returns true, and returns whether it did. `update` gets the vote and the record's slot.
    async fn write_tombstone_if(
        &self,
        is_due: impl FnOnce(&GroupIndex) -> bool,
        update: impl FnOnce(&mut GroupIndex, Vote, Slot),
    ) -> io::Result<bool> {
        let (sender, durable) = tokio::sync::oneshot::channel();
        let permit = self.log.reserve().await?;
        {
            let mut index = self.index.lock();
            if !is_due(&index) {
                return Ok(false);
            }
            let vote = index.vote.unwrap_or_else(|| Vote::new(0, 0));
            let mut out = record(self.group, TOMBSTONE_RECORD_TAG);
            RaftFormat::put(&mut out, &vote);
            RaftFormat::put(&mut out, &index.highest_log_id());
            let slot = permit.append(out.finish(), Box::new(|result| drop(sender.send(result))));
            update(&mut index, vote, slot);
        }
        durable.await.map_err(io::Error::other)?.map(|()| true)
    }

    /// Saves a snapshot. The group's earlier records can then be trimmed, except those that the snapshot refers to.
    pub(crate) async fn save(&self, meta: SnapshotMeta, state: Arc<State>) -> io::Result<()> {
        let is_forgotten = self.saving.lock().await;
        if *is_forgotten {
            return Ok(());
        }
        // An empty snapshot would replace the tombstone that keeps a blank replica from voting. Write the tombstone again instead.
        if meta.last_log_id.is_none()
            && self
                .write_tombstone_if(
                    |index| index.is_blank,
                    |index, _, slot| (index.first_slot, index.saved_snapshot) = (Some(slot), None),
                )
                .await?
        {
            return Ok(());
        }
        let (mut parts, mut first_slot) = (state.encode_parts(RECORD_BYTES_MAX), None);
        let last = parts.pop().expect("there is at least one");
        for part in parts {
            let mut out = record(self.group, SNAPSHOT_PART_RECORD_TAG);
            out.u8(first_slot.is_some().into());
            part.iter().for_each(|piece| out.shared(piece));
            let slot = self.log.append(out.finish()).await?;
            first_slot.get_or_insert(slot);
        }
        let (sender, durable) = tokio::sync::oneshot::channel();
        let permit = self.log.reserve().await?;
        let slot = {
            // Hold the lock until the record has its slot, so that no newer vote can be logged before it.
            let index = self.index.lock();
            let mut out = record(
                self.group,
                if first_slot.is_some() { SNAPSHOT_END_RECORD_TAG } else { SNAPSHOT_RECORD_TAG },
            );
            RaftFormat::put(&mut out, &index.vote);
            RaftFormat::put(&mut out, &index.purged);
            RaftFormat::put(&mut out, &meta);
            last.iter().for_each(|piece| out.shared(piece));
            permit.append(out.finish(), Box::new(|result| drop(sender.send(result))))
        };
        durable.await.map_err(io::Error::other)??;
        self.index.lock().record_snapshot(SavedSnapshot { meta, state, slot: first_slot.unwrap_or(slot) });
        Ok(())
    }

    async fn read_entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
        values: Values,
    ) -> io::Result<Vec<Entry>> {
        let found: Vec<IndexedEntry> = {
            let (index, mut bytes) = (self.index.lock(), 0);
            let fits = |indexed: &&IndexedEntry| {
                let fits = bytes == 0 || bytes + indexed.end - indexed.start <= bytes_max;
                bytes += indexed.end - indexed.start;
                fits
            };
            let range = (range.start_bound().cloned(), range.end_bound().cloned());
            if is_empty(range) {
                Vec::new()
            } else {
                index.entries.range(range).map(|(_, indexed)| indexed).take_while(fits).cloned().collect()
            }
        };
        let mut entries = Vec::with_capacity(found.len());
        let mut last: Option<(Slot, Bytes)> = None;
        for indexed in found {
            let outline = indexed.outline.filter(|_| values == Values::Dropped);
            if let Some(entry) = indexed.entry.or(outline.map(|outline| *outline)) {
                entries.push(entry);
                continue;
            }
            let payload = match last.take() {
                Some((slot, payload)) if slot == indexed.slot => payload,
                _ => {
                    let read = self.log.read(indexed.slot).await;
                    read.inspect_err(|error| {
                        self.index.lock().has_newer_entry |= crate::log::is_from_newer_release(error)
                    })?
                }
            };
            let mut input = PayloadReader::new(payload.slice(indexed.start..indexed.end));
            let entry = RaftFormat::get::<Entry>(&mut input)
                .inspect_err(|corrupt| self.index.lock().has_newer_entry |= corrupt.is_newer());
            entries.push(entry.map_err(io::Error::other)?);
            last = Some((indexed.slot, payload));
        }
        Ok(if values == Values::Dropped { entries.into_iter().map(without_value).collect() } else { entries })
    }
}

/// Whether the reader of entries needs the values that they put.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Values {
    Kept,
    Dropped,
}

fn without_value(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(command) = &mut entry.payload {
        command.drop_value();
    }
    entry
}

/// Returns whether a range is empty. `BTreeMap::range` panics if a range ends before it starts.
fn is_empty(range: (Bound<u64>, Bound<u64>)) -> bool {
    match range {
        (Bound::Included(start), Bound::Excluded(end)) => start >= end,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
        _ => false,
    }
}

impl RaftLogReader<Types> for GroupLog {
    /// `openraft` looks only for ids and memberships here, in 64 entries at a time. Replication uses [`Self::limited_get_log_entries`].
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        self.read_entries(range, usize::MAX, Values::Dropped).await
    }

    /// Reads the entries to apply, a few at a time and without their values. After a restart, hundreds of megabytes may be waiting, and
    /// `openraft` collects the whole stream.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (log, end) = (&*self, range.end_bound().cloned());
        let chunks = stream::try_unfold(range.start_bound().cloned(), move |start| async move {
            let entries = log.read_entries((start, end), REPLICATION_MESSAGE_BYTES, Values::Dropped).await?;
            let next = entries.last().map(|last| Bound::Excluded(last.log_id.index()));
            io::Result::Ok(next.map(|next| (stream::iter(entries.into_iter().map(Ok)), next)))
        });
        chunks.try_flatten().boxed()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let bytes_max = self.index.lock().message_bytes_max.unwrap_or(REPLICATION_MESSAGE_BYTES);
        self.read_entries(start..end, bytes_max, Values::Kept).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.index.lock().vote)
    }
}

impl RaftLogStorage<Types> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let index = self.index.lock();
        let last = index.entries.last_key_value().map(|(_, indexed)| indexed.log_id);
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: last.or(index.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if vote.committed && vote.leader_id.voted_for == self.disk {
            tracing::info!(shard = self.group, term = vote.leader_id.term, "this replica leads");
        }
        let started = Types::now();
        let mut out = record(self.group, VOTE_RECORD_TAG);
        RaftFormat::put(&mut out, vote);
        let (sender, durable) = tokio::sync::oneshot::channel();
        let permit = self.log.reserve().await?;
        {
            let mut index = self.index.lock();
            let slot = permit.append(out.finish(), Box::new(|result| drop(sender.send(result))));
            index.vote = Some(*vote);
            index.first_slot.get_or_insert(slot);
        }
        durable.await.map_err(io::Error::other)??;
        self.index.lock().pace = ElectionPace::after_vote(started, Runtime::thread_rng().next_u32() as u8);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.append_entries(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let next = last.map_or(0, |last| last.index() + 1);
        let mut out = record(self.group, TRUNCATION_RECORD_TAG);
        out.u64(next);
        let permit = self.log.reserve().await?;
        let mut index = self.index.lock();
        // There is no need to wait for the sync, because later records are written after this one.
        permit.append(out.finish(), noop_callback());
        index.entries.split_off(&next);
        index.recount_recent_bytes();
        Ok(())
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        let mut out = record(self.group, PURGE_RECORD_TAG);
        RaftFormat::put(&mut out, &Some(up_to));
        let permit = self.log.reserve().await?;
        let mut index = self.index.lock();
        index.purge_slot = Some(permit.append(out.finish(), noop_callback()));
        index.purge(Some(up_to));
        index.recount_recent_bytes();
        Ok(())
    }
}

#[test]
fn bytes_after_measures_lag_unless_entries_are_purged() {
    let mut index = GroupIndex::default();
    for number in 1..=4 {
        index.cache_entry(IndexedEntry {
            log_id: LogId::new_term_index(1, number),
            slot: Slot(number),
            start: 10,
            end: 110,
            entry: None,
            outline: None,
        });
    }
    index.purge(Some(LogId::new_term_index(1, 2)));
    assert_eq!(
        [1, 2, 3, 4].map(|matched| index.entry_bytes_after(matched)),
        [None, Some(200), Some(100), Some(0)]
    );
}
