//! Loads a shard: takes it over, restores the snapshot, and replays the rest of the journal.
//!
//! Invariant: the snapshot plus the rest of the journal equals the whole journal. A replayed Checkpoint entry must match the state that the
//! replay has reached at the checkpoint's slot.

mod evidence;

use std::collections::{BTreeMap, BTreeSet};

use klamm_machine::{Corrupt, Machine, PayloadReader, Record, ReplayContext};
use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{
    AcquireError, Claim, CompressedSegment, Entry, EntryKind, Fault, Item, Journal, Key, Ownership,
    ShardStore, StorageError, Tail, acquire_checked, flatten,
};

pub use self::evidence::Evidence;
use crate::{
    PositionedRecord, PublishedEntry, ServedBytes, TakeoverPermit, View,
    checkpoint::{Checkpoint, LoadError, RollPoint},
};

/// The number of bytes of the journal that one read requests.
pub(crate) const JOURNAL_READ_BYTES: usize = 4 << 20;

/// The state of a shard that has been taken over and loaded, and is ready to serve.
pub(crate) struct Loaded<M> {
    pub(crate) machine: M,
    pub(crate) ownership: Ownership,
    /// Complete files that are not sealed yet, or not covered by a checkpoint.
    pub(crate) boundaries: Vec<RollPoint<M>>,
    /// The first slot of the active file.
    pub(crate) file_start: Slot,
    /// The names of the chunks that any checkpoint in the journal refers to, from the head on.
    pub(crate) referenced_chunks: BTreeSet<String>,
    /// The slot of the checkpoint from which the shard was loaded.
    pub(crate) trimmed: Slot,
    /// The number of journal entries that were replayed.
    pub(crate) replayed: u64,
    /// The wall time of the last replayed entry other than a Takeover, in milliseconds.
    pub(crate) last_time_ms: i64,
}

/// The reason that a shard could not be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecoverError {
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    #[error(transparent)]
    Read(#[from] StorageError),
    #[error("snapshot: {0}")]
    Snapshot(#[from] LoadError),
    #[error("slot {0}: {1}")]
    Record(Slot, Corrupt),
    /// An earlier owner, which did not know yet that it was replaced, made its newest checkpoint the head.
    #[error("the head that was loaded from, slot {0}, was replaced meanwhile")]
    HeadReplaced(Slot),
    /// Another broker took the shard over after this broker's Takeover entry, and has already sealed its own entries.
    #[error("another owner took the shard over meanwhile; it has the slots below {0} in a segment already")]
    Replaced(Slot),
    #[error("slot {0}: the checkpoint differs from the state that replaying came to")]
    Diverged(Slot),
    /// A read replica found a durable entry gone or replaced, because the owner has trimmed the journal.
    #[error("slot {0} was trimmed before it was read")]
    Trimmed(Slot),
    /// The journal contradicts the [`Evidence`].
    #[error(
        "its journal is missing from slot {0} on, although the metadata or a snapshot shows that it was longer"
    )]
    EntriesLost(Slot),
}

impl RecoverError {
    /// Classifies the error.
    pub(crate) fn fault(&self) -> Fault {
        match self {
            Self::Acquire(error) => error.fault(),
            Self::Read(error) => error.fault(),
            Self::Snapshot(LoadError::Store(error)) => error.fault(),
            Self::Snapshot(LoadError::Corrupt(corrupt)) | Self::Record(_, corrupt) => {
                Fault::undecodable(corrupt.is_newer())
            }
            Self::HeadReplaced(_) | Self::Replaced(_) | Self::Trimmed(_) => Fault::Unavailable,
            Self::Diverged(_) => Fault::Damaged,
            Self::EntriesLost(_) => Fault::Absent,
        }
    }
}

/// Takes the shard over and loads it. All durable entries are published to `view`, so that readers see them.
pub(crate) async fn recover<M: Machine, V: View<M>>(
    store: &ShardStore,
    claim: Claim,
    permit: &TakeoverPermit,
    evidence: Evidence,
    view: &mut V,
) -> Result<Loaded<M>, RecoverError> {
    let evidence = evidence.with_snapshots(store).await?;
    let check = |tail: Tail| async move {
        evidence.check(&*store.journal, &tail).await?;
        if Some(tail.next.slot) < claim.only_at {
            return Err(RecoverError::EntriesLost(tail.next.slot));
        }
        permit.wait_until_granted().await;
        Ok(())
    };
    let ownership = acquire_checked(&*store.journal, claim, check).await?;
    let mut start = None;
    if let Some(head) = &ownership.head {
        let checkpoint = Checkpoint::decode(head.checkpoint.clone()).map_err(LoadError::from)?;
        if checkpoint.slot != head.slot {
            let what =
                Corrupt::Malformed("the head marker's checkpoint is of other slots than those below it");
            return Err(LoadError::from(what).into());
        }
        start = Some(checkpoint);
    }
    let mut referenced_chunks = BTreeSet::new();
    loop {
        match load(store, &ownership, start, &mut referenced_chunks, view).await? {
            LoadAttempt::Loaded(loaded) => return Ok(Loaded { referenced_chunks, ..loaded }),
            LoadAttempt::NewerCheckpoint(checkpoint) => start = Some(checkpoint),
        }
    }
}

/// The result of one attempt to load a shard from a checkpoint.
enum LoadAttempt<M> {
    Loaded(Loaded<M>),
    /// The journal has a newer checkpoint with a manifest, so loading must restart from that one. Its owner may not know yet that it was
    /// replaced, and may still make the checkpoint the head and delete the entries and segments that only earlier checkpoints need. There
    /// can be no later checkpoint, because no entry of that owner follows the Takeover.
    NewerCheckpoint(Checkpoint),
}

/// Loads the shard from the checkpoint `start`, or from the start of the journal if there is none.
async fn load<M: Machine, V: View<M>>(
    store: &ShardStore,
    ownership: &Ownership,
    start: Option<Checkpoint>,
    referenced_chunks: &mut BTreeSet<String>,
    view: &mut V,
) -> Result<LoadAttempt<M>, RecoverError> {
    let (mut machine, mut slot) = (M::default(), Slot(0));
    if let Some(checkpoint) = &start {
        let loaded = async {
            let machine: M = checkpoint.load(&*store.snapshots).await?;
            Ok::<_, LoadError>((machine, checkpoint.init_segment_store(store, ownership.epoch).await?))
        };
        let (restored, segments_result) = match loaded.await {
            Err(LoadError::Store(StorageError::Absent(_)))
                if store.journal.head().await? != ownership.head =>
            {
                return Err(RecoverError::HeadReplaced(checkpoint.slot));
            }
            loaded => loaded?,
        };
        segments_result?;
        (machine, slot) = (restored, checkpoint.slot);
        referenced_chunks.extend(checkpoint.names());
    } else {
        store.segments.begin(ownership.epoch, slot, Box::pin(futures_util::stream::empty())).await?;
    }
    let segments = store.segments.list_except(&[]).await?;
    check_segments(&*store.journal, ownership, slot, &segments).await?;
    let trimmed = slot;
    if planted(Bug::DropTailOnCheckpoint) && start.is_some() {
        slot = ownership.takeover;
    }
    let (below, above): (Vec<_>, Vec<_>) = segments.into_iter().partition(|info| info.slots.end <= slot);
    view.restore(&machine, &below);
    drop(below);

    // A crash between sealing and moving the head leaves sealed files above the head. The last of them gets its checkpoint now, because on
    // a full disk the next file's checkpoint may be far off.
    let sealed = above.last().map(|info| (info.slots.clone(), true));
    let unsealed = store.segments.unsealed().into_iter().map(|slots| (slots, false));
    let mut ends: BTreeMap<Slot, _> =
        unsealed.chain(sealed).map(|(slots, sealed)| (slots.end, (slots, sealed))).collect();
    let file_starts: Vec<Slot> =
        above.iter().map(|info| info.slots.end).chain(ends.keys().copied()).collect();
    let file_start = file_starts.iter().copied().max().unwrap_or(slot);
    let (mut boundaries, mut states, mut replayed, mut newer) = (Vec::new(), BTreeMap::new(), 0, None);
    let mut last_time_ms = i64::MIN;
    while slot <= ownership.takeover {
        let entries = store.journal.read(slot, JOURNAL_READ_BYTES).await?;
        if entries.is_empty() {
            let what = "it was there when the journal was scanned, and is gone".to_owned();
            return Err(StorageError::Damaged(Item::Slot(slot), what).into());
        }
        // Entries after this owner's Takeover belong to a successor. This owner notices that it was replaced when it appends.
        for entry in entries.into_iter().take_while(|entry| entry.header.key.slot <= ownership.takeover) {
            assert_eq!(entry.header.key.slot, slot, "entries are replayed without a gap");
            if file_starts.contains(&entry.header.key.slot) {
                states.insert(entry.header.key.slot, machine.clone());
            }
            if let Some((slots, sealed)) = ends.remove(&entry.header.key.slot) {
                let boundary_entry = Some((entry.header.key.epoch, entry.header.hash()));
                boundaries.push(RollPoint { slots, sealed, machine: machine.clone(), entry: boundary_entry });
            }
            slot = entry.header.key.slot.next();
            replayed += 1;
            if entry.header.kind != EntryKind::Takeover {
                last_time_ms = entry.header.time_ms;
            }
            if let Some(checkpoint) = replay(entry, &mut machine, view, &states)? {
                referenced_chunks.extend(checkpoint.names());
                if checkpoint.slot > trimmed && !checkpoint.segments.is_empty() {
                    newer = Some(checkpoint);
                }
            }
        }
    }
    if let Some(checkpoint) = newer {
        return Ok(LoadAttempt::NewerCheckpoint(checkpoint));
    }
    above.iter().for_each(|info| view.sealed(&info.decompress()));
    view.loaded();
    let (ownership, referenced_chunks) = (ownership.clone(), BTreeSet::new());
    Ok(LoadAttempt::Loaded(Loaded {
        machine,
        ownership,
        boundaries,
        file_start,
        referenced_chunks,
        trimmed,
        replayed,
        last_time_ms,
    }))
}

/// Checks that the segments are consistent with the loaded head, and with the journal up to this owner's Takeover. If they are not, either
/// another owner has changed them concurrently, or they are damaged.
async fn check_segments(
    journal: &dyn Journal,
    ownership: &Ownership,
    head: Slot,
    segments: &[CompressedSegment],
) -> Result<(), RecoverError> {
    let damaged =
        |info: &CompressedSegment, what| Err(StorageError::Damaged(Item::Segment(info.id), what).into());
    // A checkpoint is always at the end of a segment, so a segment that spans the head belongs to another checkpoint.
    if let Some(info) = segments.iter().find(|info| info.slots.start < head && head < info.slots.end) {
        if journal.head().await? != ownership.head {
            return Err(RecoverError::HeadReplaced(head));
        }
        let what = format!("it ends at slot {}, over the head marker of slot {head}", info.slots.end);
        return damaged(info, what);
    }
    // Replay ends at this owner's Takeover, and only durable entries are sealed, so no segment may extend past it.
    let (Key { slot: next, .. }, last) = (ownership.next, segments.iter().max_by_key(|info| info.slots.end));
    if let Some(info) = last.filter(|info| info.slots.end > next) {
        let end = info.slots.end;
        if journal.tail().await?.next != ownership.next {
            return Err(RecoverError::Replaced(end));
        }
        return damaged(info, format!("it ends at slot {end}, but the journal at {next}"));
    }
    Ok(())
}

/// Replays one entry into the machine and the view. If it is a Checkpoint entry, verifies it against `states` and returns the checkpoint.
pub(crate) fn replay<M: Machine, V: View<M>>(
    entry: Entry,
    machine: &mut M,
    view: &mut V,
    states: &BTreeMap<Slot, M>,
) -> Result<Option<Checkpoint>, RecoverError> {
    let Entry { header, payload } = entry;
    let slot = header.key.slot;
    let corrupt = |corrupt| RecoverError::Record(slot, corrupt);
    match header.kind {
        EntryKind::Takeover => {}
        EntryKind::Checkpoint => {
            let checkpoint = Checkpoint::decode(flatten(payload)).map_err(corrupt)?;
            // The release that wrote version 1 may have split or encoded its chunks differently, so their hashes can't be compared.
            let state = states.get(&checkpoint.slot).filter(|_| checkpoint.epoch != Epoch(0));
            if state.is_some_and(|state| !checkpoint.matches_state(state)) {
                return Err(RecoverError::Diverged(slot));
            }
            return Ok(Some(checkpoint));
        }
        EntryKind::Records => {
            let at = ReplayContext { slot, epoch: header.epoch, time_ms: header.time_ms };
            let payload = flatten(payload);
            let mut input = PayloadReader::new(payload.clone());
            let mut records = Vec::new();
            while input.remaining() > 0 {
                let start = payload.len() - input.remaining();
                let record = M::Record::decode(&mut input).map_err(corrupt)?;
                machine.replay(&record, at);
                let range =
                    record.served().map_or(start..start, |range| start + range.start..start + range.end);
                let served = ServedBytes { first: payload.slice(range.clone()), ..ServedBytes::default() };
                records.push(PositionedRecord {
                    record,
                    at: u32::try_from(range.start).expect("checked when written"),
                    served,
                });
            }
            view.publish(PublishedEntry { key: header.key, at, records: &records });
        }
    }
    Ok(None)
}
