//! Walks through the files of a shard in order: verifies them, replays their entries, and notes which batches are left. Pure.

use std::{ops::Range, path::Path};

use klamm_machine::{Record as _, ReplayContext};
use klamm_model::{Epoch, Slot};
use klamm_store::{EntryHash, Header};
use klamm_store_file::offline::{ListedFile, RawEntry, RawFile};

use super::{
    gaps::Coverage,
    sealed::{Run, Sealed, valid},
    start::{Snapshot, Start},
};
use crate::{
    RecoveryError,
    replay::{Commits, Lenient},
    segment::{Segment, locate},
    shards::{ShardState, records},
};

/// What a file has left, and what is wrong with it.
struct Contents {
    end: Slot,
    runs: Vec<Run>,
    faults: Vec<String>,
}

/// A walk through the files of one shard.
pub(super) struct Walk<M> {
    pub(super) state: ShardState<M>,
    pub(super) segments: Vec<Segment>,
    pub(super) coverage: Coverage,
    pub(super) found: Vec<String>,
    head: Option<(Slot, EntryHash)>,
    overlay: Option<Snapshot>,
    /// A missing entry from here on is damage.
    needed: Slot,
    /// A missing entry from here on is a loss of state.
    replay_from: Slot,
    /// The slot that is expected next, and the hash of the entry before it if that is known.
    next: Slot,
    hash: Option<EntryHash>,
}

impl<M: Lenient> Walk<M> {
    /// Begins with the newest complete snapshot, or with nothing. `begin` prepares that state.
    pub(super) fn new(folder: &Path, start: Start, begin: impl Fn(&mut M)) -> Result<Self, RecoveryError> {
        let (needed, replay_from) = (start.needed(), start.replay_from());
        let restored = start.base.map(Snapshot::restore::<M>).transpose();
        let restored = restored
            .map_err(|corrupt| RecoveryError::unreadable(folder.join("snapshots").display(), corrupt))?;
        let mut machine = restored.unwrap_or_default();
        begin(&mut machine);
        Ok(Self {
            state: ShardState::new(machine),
            segments: Vec::new(),
            coverage: Coverage::default(),
            found: start.found,
            head: start.head.map(|head| (head.slot, head.hash)),
            overlay: start.overlay,
            needed,
            replay_from,
            next: needed.min(replay_from),
            hash: None,
        })
    }

    /// Takes in the next file. `following` is the first slot of the one after it.
    pub(super) fn file(
        &mut self,
        raw: &RawFile,
        following: Option<Slot>,
        commits: &mut Commits,
    ) -> Result<(), RecoveryError> {
        let ListedFile { id, path, shard, .. } = &raw.listed;
        let skipped = self.skip_to(id.first);
        if let Some(slots) = &skipped {
            let (file, first, last) = (path.display(), slots.start, slots.end.0 - 1);
            self.found.push(format!(
                "{file}: the entries before it, slots {first} to {last}, are damaged or missing"
            ));
        }
        let Contents { end, runs, mut faults } = match id.generation {
            0 => self.journal_file(raw, following, commits)?,
            _ => self.merged_segment(raw)?,
        };
        let mut overlaps = following.is_some_and(|following| end > following);
        let mut batches = Vec::new();
        for (stored, mut run) in runs {
            let (count, covered) = (run.len(), self.coverage.end(stored));
            run.retain(|batch| batch.base_offset >= covered);
            overlaps |= run.len() < count;
            if let Some((first, last)) = run.first().zip(run.last()) {
                self.coverage.add(stored, first.base_offset..last.last_offset + 1, self.segments.len());
            }
            batches.extend(run.into_iter().map(|batch| (stored, batch)));
        }
        if overlaps {
            faults.push("it overlaps another file".to_owned());
        }
        if !faults.is_empty() {
            self.found.push(format!("{}: {}", path.display(), faults.join("; ")));
        }
        let is_whole = faults.is_empty() && raw.listed.sealed_end().is_some();
        self.segments.push(Segment {
            shard: *shard,
            listed: Some(raw.listed.clone()),
            slots: id.first..following.unwrap_or(end).min(end).max(id.first.next()),
            has_loss: skipped.is_some() || !faults.is_empty(),
            batches: (!is_whole).then_some(batches),
            fillers: Default::default(),
        });
        Ok(())
    }

    /// Ends the walk. Returns the first slot that nothing has used, and whether the journal ends before its head.
    pub(super) fn finish(&mut self, folder: &Path) -> Result<(Slot, bool), RecoveryError> {
        let is_cut = self.head.is_some_and(|(slot, _)| self.next <= slot);
        if is_cut {
            self.found
                .push(format!("{}: its last files are missing or empty", folder.join("journal").display()));
            self.state.lose();
        }
        self.apply_overlay(Slot(u64::MAX), folder)?;
        let end = self.segments.last().map_or(Slot(0), |last| last.slots.end);
        Ok((end.max(self.needed).max(self.replay_from), is_cut))
    }

    /// Goes on at a slot. Returns the slots before it that are needed and missing.
    fn skip_to(&mut self, slot: Slot) -> Option<Range<Slot>> {
        if slot <= self.next {
            return None;
        }
        if slot > self.replay_from {
            self.state.lose();
        }
        let missing = self.next.max(self.needed)..slot;
        (self.next, self.hash) = (slot, None);
        (!missing.is_empty()).then_some(missing)
    }

    fn apply_overlay(&mut self, reached: Slot, place: &Path) -> Result<(), RecoveryError> {
        if let Some(snapshot) = self.overlay.take_if(|snapshot| snapshot.slot <= reached)
            && self.state.loss.is_some()
        {
            let overlaid = snapshot.overlay(&self.state.machine);
            self.state.machine =
                overlaid.map_err(|corrupt| RecoveryError::unreadable(place.display(), corrupt))?;
        }
        Ok(())
    }

    fn journal_file(
        &mut self,
        raw: &RawFile,
        following: Option<Slot>,
        commits: &mut Commits,
    ) -> Result<Contents, RecoveryError> {
        let (first, sealed_end) = (raw.listed.id.first, raw.listed.sealed_end());
        let mut entries = raw.entries(following.is_none())?;
        entries
            .retain(|entry| sealed_end.into_iter().chain(following).all(|end| entry.header.key.slot < end));
        let end = sealed_end.or(entries.last().map(|last| last.header.key.slot.next())).unwrap_or(first);
        let (has_header, missing) = (raw.has_header()?, end.0 - first.0 - entries.len() as u64);
        let sealed = sealed_end.map(|_| Sealed::read(raw)).transpose()?;
        let mut faults = sealed.as_ref().map(faults_of).unwrap_or_default();
        faults.extend((!has_header).then(|| "its header is damaged".to_owned()));
        faults.extend((missing > 0).then(|| format!("damaged entries: {missing}")));
        faults.extend(
            (sealed.is_none() && first < self.needed).then(|| "its trailer is damaged or cut off".to_owned()),
        );

        let is_replayed = first >= self.replay_from;
        let needs_records = is_replayed || sealed.as_ref().is_none_or(|sealed| !sealed.is_index_whole);
        let (mut runs, mut is_chained) = (Vec::<Run>::new(), true);
        for entry in &entries {
            is_chained &= self.link(&entry.header);
            let at = self.state.enter(&entry.header);
            if needs_records {
                runs.extend(self.entry(&raw.listed, entry, at, commits)?);
            }
        }
        faults.extend((!is_chained).then(|| "an entry does not follow the one before it".to_owned()));
        self.skip_to(end);
        if following.is_none() && entries.is_empty() && !has_header {
            self.state.lose();
        }
        // The state has only the batches that were replayed. A snapshot has all, so the index may also lead into damaged entries.
        if let Some(sealed) = sealed.filter(|_| faults.is_empty() || !is_replayed) {
            runs.retain(|(stored, _)| !sealed.is_index_whole && !sealed.indexed.contains(stored));
            runs.extend(sealed.runs);
        }
        Ok(Contents { end, runs, faults })
    }

    /// Moves on to an entry. False if it is of another history than the one before it.
    fn link(&mut self, header: &Header) -> bool {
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
            self.state.lose();
        }
        (self.next, self.hash) = (slot.next(), Some(hash));
        fits
    }

    /// Replays an entry unless the snapshot covers it. Returns its batches.
    fn entry(
        &mut self,
        listed: &ListedFile,
        entry: &RawEntry,
        at: ReplayContext,
        commits: &mut Commits,
    ) -> Result<Vec<Run>, RecoveryError> {
        let RawEntry { header, payload, position } = entry;
        let all = records::<M::Record>(header, payload);
        let all = all.map_err(|corrupt| RecoveryError::unreadable(listed.path.display(), corrupt))?;
        self.apply_overlay(header.key.slot, &listed.path)?;
        let is_covered = header.key.slot < self.replay_from;
        let (ShardState { machine, trace, .. }, mut runs) = (&mut self.state, Vec::new());
        for (start, record) in all {
            let counts = is_covered || machine.replay_leniently(&record, at, trace, commits);
            if let Some(((stored, batch), served)) =
                machine.stored_batch(&record).zip(record.served()).filter(|_| counts)
            {
                let position = (position + start + served.start) as u64;
                runs.push((stored, vec![locate(&batch, listed.id, position, header.time_ms)]));
            }
        }
        Ok(runs)
    }

    fn merged_segment(&mut self, raw: &RawFile) -> Result<Contents, RecoveryError> {
        let sealed = Sealed::read(raw)?;
        let end = raw.listed.sealed_end().unwrap_or(raw.listed.id.first.next());
        if end > self.replay_from {
            let at = ReplayContext { slot: raw.listed.id.first, epoch: Epoch(0), time_ms: 0 };
            self.apply_overlay(at.slot, &raw.listed.path)?;
            for (stored, run) in &sealed.runs {
                for batch in run.iter().filter_map(|batch| valid(raw, batch)) {
                    self.state.machine.replay_merged(*stored, &batch, at);
                }
            }
        }
        // It has no entries.
        self.skip_to(end);
        Ok(Contents { end, faults: faults_of(&sealed), runs: sealed.runs })
    }
}

fn faults_of(sealed: &Sealed) -> Vec<String> {
    let index = (!sealed.is_index_whole).then(|| "its index is damaged".to_owned());
    let batches =
        (sealed.damaged_batches > 0).then(|| format!("damaged batches: {}", sealed.damaged_batches));
    index.into_iter().chain(batches).collect()
}
