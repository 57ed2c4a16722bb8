//! Walks through the files of a shard in order: verifies them, replays their entries, and records which batches are intact. This module
//! does no I/O.

use std::{ops::Range, path::Path};

use klamm_machine::{Record as _, ReplayContext};
use klamm_model::{Epoch, Slot};
use klamm_store::{EntryHash, Header};
use klamm_store_file::offline::{ListedFile, RawEntry, RawFile};

use super::{
    gaps::OffsetCoverage,
    sealed::{BatchRun, SealedFileScan, read_valid_batch},
    start::{ReplayStart, SalvagedSnapshot},
};
use crate::{
    RecoveryError,
    replay::{CommittedTransactions, LenientReplay},
    segment::{SalvagedSegment, index_entry_for},
    shards::{ShardState, decode_records},
};

/// The result of scanning one file: its end slot, its intact batches, and its damage.
struct FileScan {
    end: Slot,
    runs: Vec<BatchRun>,
    faults: Vec<String>,
}

/// The state of a walk through the journal files of one shard.
pub(super) struct JournalWalk<M> {
    pub(super) state: ShardState<M>,
    pub(super) segments: Vec<SalvagedSegment>,
    pub(super) coverage: OffsetCoverage,
    pub(super) found: Vec<String>,
    head: Option<(Slot, EntryHash)>,
    overlay: Option<SalvagedSnapshot>,
    /// A missing entry at or after this slot is reported as damage.
    first_required_slot: Slot,
    /// A missing entry at or after this slot means that the shard's state is incomplete.
    replay_from: Slot,
    /// The slot that is expected next. `hash` is the hash of the entry before it, if that is known.
    next: Slot,
    hash: Option<EntryHash>,
    /// True after a missing or damaged merged segment. Until then, a gap in the offsets is that of a compaction.
    has_lost_batches: bool,
}

impl<M: LenientReplay> JournalWalk<M> {
    /// Starts from the newest complete snapshot, or from an empty state. `initialize` prepares that state.
    pub(super) fn new(
        folder: &Path,
        start: ReplayStart,
        initialize: impl Fn(&mut M),
    ) -> Result<Self, RecoveryError> {
        let (first_required_slot, replay_from) = (start.first_required_slot(), start.replay_from());
        let restored = start.base.map(SalvagedSnapshot::restore::<M>).transpose();
        let restored = restored
            .map_err(|corrupt| RecoveryError::unreadable(folder.join("snapshots").display(), corrupt))?;
        let mut machine = restored.unwrap_or_default();
        initialize(&mut machine);
        Ok(Self {
            state: ShardState::new(machine),
            segments: Vec::new(),
            coverage: OffsetCoverage::default(),
            found: start.found,
            head: start.head.map(|head| (head.slot, head.hash)),
            overlay: start.overlay,
            first_required_slot,
            replay_from,
            next: first_required_slot.min(replay_from),
            hash: None,
            has_lost_batches: false,
        })
    }

    /// Verifies and replays the next file. `following` is the first slot of the file after it.
    pub(super) fn visit_file(
        &mut self,
        raw: &RawFile,
        following: Option<Slot>,
        commits: &mut CommittedTransactions,
    ) -> Result<(), RecoveryError> {
        let ListedFile { id, path, shard, .. } = &raw.listed;
        let skipped = self.skip_to(id.first);
        if let Some(slots) = &skipped {
            let (file, first, last) = (path.display(), slots.start, slots.end.0 - 1);
            self.found.push(format!(
                "{file}: the entries before it, slots {first} to {last}, are damaged or missing"
            ));
        }
        let FileScan { end, runs, mut faults } = match id.generation {
            0 => self.scan_journal_file(raw, following, commits)?,
            _ => self.scan_merged_segment(raw)?,
        };
        let mut overlaps = following.is_some_and(|following| end > following);
        let mut batches = Vec::new();
        for (stored_id, mut run) in runs {
            let (count, covered) = (run.len(), self.coverage.end(stored_id));
            run.retain(|batch| batch.base_offset >= covered);
            overlaps |= run.len() < count;
            if let Some((first, last)) = run.first().zip(run.last()) {
                self.coverage.add(stored_id, first.base_offset..last.last_offset + 1, self.segments.len());
            }
            batches.extend(run.into_iter().map(|batch| (stored_id, batch)));
        }
        if overlaps {
            faults.push("it overlaps another file".to_owned());
        }
        if !faults.is_empty() {
            self.found.push(format!("{}: {}", path.display(), faults.join("; ")));
        }
        let is_intact = faults.is_empty() && raw.listed.sealed_end().is_some();
        self.segments.push(SalvagedSegment {
            shard: *shard,
            listed: Some(raw.listed.clone()),
            slots: id.first..following.unwrap_or(end).min(end).max(id.first.next()),
            has_loss: skipped.is_some() || !faults.is_empty(),
            batches: (!is_intact).then_some(batches),
            fillers: Default::default(),
        });
        Ok(())
    }

    /// Finishes the walk. Returns the first unused slot, and whether the journal ends before its head, which means that it was truncated.
    pub(super) fn finish(&mut self, folder: &Path) -> Result<(Slot, bool), RecoveryError> {
        let is_truncated = self.head.is_some_and(|(slot, _)| self.next <= slot);
        if is_truncated {
            self.found
                .push(format!("{}: its last files are missing or empty", folder.join("journal").display()));
            self.state.mark_entries_lost();
        }
        self.merge_partial_snapshot(Slot(u64::MAX), folder)?;
        let end = self.segments.last().map_or(Slot(0), |last| last.slots.end);
        Ok((end.max(self.first_required_slot).max(self.replay_from), is_truncated))
    }

    /// Advances to `slot`. Returns the skipped slots that a broker would need.
    fn skip_to(&mut self, slot: Slot) -> Option<Range<Slot>> {
        if slot <= self.next {
            return None;
        }
        if slot > self.replay_from {
            self.state.mark_entries_lost();
        }
        let missing = self.next.max(self.first_required_slot)..slot;
        (self.next, self.hash) = (slot, None);
        (!missing.is_empty()).then_some(missing)
    }

    fn merge_partial_snapshot(&mut self, reached: Slot, path: &Path) -> Result<(), RecoveryError> {
        if let Some(snapshot) = self.overlay.take_if(|snapshot| snapshot.slot <= reached)
            && self.state.loss.is_some()
        {
            let overlaid = snapshot.overlay(&self.state.machine);
            self.state.machine =
                overlaid.map_err(|corrupt| RecoveryError::unreadable(path.display(), corrupt))?;
        }
        Ok(())
    }

    fn scan_journal_file(
        &mut self,
        raw: &RawFile,
        following: Option<Slot>,
        commits: &mut CommittedTransactions,
    ) -> Result<FileScan, RecoveryError> {
        let (first, sealed_end) = (raw.listed.id.first, raw.listed.sealed_end());
        let mut entries = raw.entries(following.is_none())?;
        entries
            .retain(|entry| sealed_end.into_iter().chain(following).all(|end| entry.header.key.slot < end));
        let end = sealed_end.or(entries.last().map(|last| last.header.key.slot.next())).unwrap_or(first);
        let (has_header, missing) = (raw.has_header()?, end.0 - first.0 - entries.len() as u64);
        let sealed = sealed_end.map(|_| SealedFileScan::read(raw)).transpose()?;
        let mut faults = sealed.as_ref().map(describe_damage).unwrap_or_default();
        faults.extend((!has_header).then(|| "its header is damaged".to_owned()));
        faults.extend((missing > 0).then(|| format!("damaged entries: {missing}")));
        faults.extend(
            (sealed.is_none() && first < self.first_required_slot)
                .then(|| "its trailer is damaged or cut off".to_owned()),
        );

        let is_replayed = first >= self.replay_from;
        let needs_records = is_replayed || sealed.as_ref().is_none_or(|sealed| !sealed.is_index_intact);
        let (mut runs, mut is_chained) = (Vec::<BatchRun>::new(), true);
        for entry in &entries {
            is_chained &= self.follow_chain(&entry.header);
            let context = self.state.observe_entry(&entry.header);
            if needs_records {
                runs.extend(self.replay_entry(&raw.listed, entry, context, commits)?);
            }
        }
        faults.extend((!is_chained).then(|| "an entry does not follow the one before it".to_owned()));
        self.skip_to(end);
        if following.is_none() && entries.is_empty() && !has_header {
            self.state.mark_entries_lost();
        }
        // A replayed state knows only the batches of intact entries. A snapshot knows all batches, so for a file that it covers, the index
        // may also recover batches from damaged entries.
        if let Some(sealed) = sealed.filter(|_| faults.is_empty() || !is_replayed) {
            runs.retain(|(stored_id, _)| !sealed.is_index_intact && !sealed.indexed.contains(stored_id));
            runs.extend(sealed.runs);
        }
        Ok(FileScan { end, runs, faults })
    }

    /// Advances to an entry. Returns false if its hash does not chain to the previous entry, or does not match the head.
    fn follow_chain(&mut self, header: &Header) -> bool {
        let slot = header.key.slot;
        if slot < self.next {
            return true;
        }
        self.skip_to(slot);
        let hash = header.hash();
        let fits = match self.head {
            Some((head, expected)) if head == slot => hash == expected,
            _ => self.hash.is_none_or(|previous| previous == header.previous),
        };
        if !fits && slot >= self.replay_from {
            self.state.mark_entries_lost();
        }
        (self.next, self.hash) = (slot.next(), Some(hash));
        fits
    }

    /// Replays an entry, unless the snapshot covers it. Returns the locations of its batches.
    fn replay_entry(
        &mut self,
        listed: &ListedFile,
        entry: &RawEntry,
        context: ReplayContext,
        commits: &mut CommittedTransactions,
    ) -> Result<Vec<BatchRun>, RecoveryError> {
        let RawEntry { header, payload, position } = entry;
        let all = decode_records::<M::Record>(header, payload);
        let all = all.map_err(|corrupt| RecoveryError::unreadable(listed.path.display(), corrupt))?;
        self.merge_partial_snapshot(header.key.slot, &listed.path)?;
        let is_covered = header.key.slot < self.replay_from;
        let (ShardState { machine, trace, .. }, mut runs) = (&mut self.state, Vec::new());
        for (start, record) in all {
            let counts = is_covered || machine.replay_leniently(&record, context, trace, commits);
            if let Some(((stored_id, batch), served)) =
                machine.stored_batch(&record).zip(record.served()).filter(|_| counts)
            {
                let position = (position + start + served.start) as u64;
                runs.push((stored_id, vec![index_entry_for(&batch, listed.id, position, header.time_ms)]));
            }
        }
        Ok(runs)
    }

    fn scan_merged_segment(&mut self, raw: &RawFile) -> Result<FileScan, RecoveryError> {
        let sealed = SealedFileScan::read(raw)?;
        let end = raw.listed.sealed_end().unwrap_or(raw.listed.id.first.next());
        if end > self.replay_from {
            let context = ReplayContext { slot: raw.listed.id.first, epoch: Epoch(0), time_ms: 0 };
            self.merge_partial_snapshot(context.slot, &raw.listed.path)?;
            let follows_hole = self.segments.last().is_some_and(|last| last.slots.end < raw.listed.id.first);
            self.has_lost_batches |= follows_hole || sealed.damaged_batches > 0;
            for (stored_id, run) in &sealed.runs {
                for batch in run.iter().filter_map(|batch| read_valid_batch(raw, batch)) {
                    if self.has_lost_batches {
                        self.state.machine.abort_before_gap(
                            *stored_id,
                            batch.header().base_offset,
                            &mut self.state.trace,
                        );
                    }
                    self.state.machine.replay_merged_batch(*stored_id, &batch, context);
                }
            }
        }
        // A merged segment has no entries to advance through, so skip to its end.
        self.skip_to(end);
        Ok(FileScan { end, faults: describe_damage(&sealed), runs: sealed.runs })
    }
}

fn describe_damage(sealed: &SealedFileScan) -> Vec<String> {
    let index = (!sealed.is_index_intact).then(|| "its index is damaged".to_owned());
    let batches =
        (sealed.damaged_batches > 0).then(|| format!("damaged batches: {}", sealed.damaged_batches));
    index.into_iter().chain(batches).collect()
}
