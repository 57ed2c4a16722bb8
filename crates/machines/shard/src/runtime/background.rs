//! Rolls journal files and makes checkpoints. A checkpoint takes these steps, of which at most one runs at a time:
//!
//! 1. The active file is rolled because of its size or age, or on request.
//! 2. Once the file is durable, a background job seals it and saves a snapshot of the state at its end.
//! 3. A Checkpoint entry that names the snapshot is appended.
//! 4. Once that entry is durable, a background job trims the journal.
//!
//! A failed job is retried until it succeeds.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use klamm_env::{Backoff, LogLimit};
use klamm_machine::Machine;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{AppendError, Bundled, EntryKind, Head, Key, SegmentInfo, ShardStore, StorageError};

use super::Owner;
use crate::{
    View,
    checkpoint::{Checkpoint, LazyChunks, RollPoint, delete_chunks_of_earlier_epochs},
    pipeline::EntryContent,
};

/// The delay before a failed seal, snapshot or trim is retried.
const JOB_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// The result of a background job.
pub(super) enum JobOutput {
    /// The snapshot chunks that earlier owners left behind are deleted.
    Swept,
    /// The file is sealed and its snapshot is saved. The segment is None if an earlier owner had already sealed the file.
    Sealed(Option<SegmentInfo>, Checkpoint),
    /// The journal now starts at this slot.
    Trimmed(Slot),
}

/// Writes the head marker, then deletes the entries and snapshot chunks that it supersedes. It is idempotent.
async fn trim(store: &ShardStore, head: &Head, checkpoint: &Checkpoint) -> Result<(), StorageError> {
    store.journal.trim(head.clone()).await?;
    checkpoint.sweep(&*store.snapshots).await
}

/// Deletes the incomplete snapshots of earlier owners. It is an owner's first job, because on a full disk each owner could otherwise
/// leave another one behind.
pub(super) async fn sweep_snapshots(
    shard: ShardId,
    epoch: Epoch,
    referenced: BTreeSet<String>,
    store: ShardStore,
) -> JobOutput {
    if let Err(error) = delete_chunks_of_earlier_epochs(&*store.snapshots, epoch, &referenced).await {
        tracing::warn!(shard = shard.0, %error, "old snapshot files were not removed; the next checkpoint removes them");
    }
    JobOutput::Swept
}

impl<M: Machine, V: View<M>> Owner<'_, M, V> {
    /// Rolls the active file if it has reached its limit of bytes or entries.
    pub(super) async fn roll_if_full(&mut self) -> Result<(), AppendError> {
        let entries = self.next.slot.0 - self.file_start.0;
        let has_many_entries =
            entries >= self.context.store.pace.file_entries_max && self.active_file_bundled() == Bundled::No;
        if has_many_entries || self.is_file_size_reached() { self.roll().await } else { Ok(()) }
    }

    /// A file with bundled entries has no limits of age and entries. It is rolled when their log closes.
    fn active_file_bundled(&self) -> Bundled {
        self.budget.bundled_from(Key { epoch: self.epoch, slot: self.file_start })
    }

    /// True if the active file has reached the size at which it is rolled.
    fn is_file_size_reached(&self) -> bool {
        let (store, file_bytes) = (&self.context.store, self.context.config.file_bytes);
        let bytes = store.segments.active_bytes();
        // A backlog that an earlier owner left is not in `bytes`.
        if store.is_shared && (bytes >= self.view.unsealed_bytes_max() || store.segments.room() == 0) {
            return true;
        }
        // A remote segment is built in memory, so it does not grow. On a full disk, only sealed files can be freed.
        let may_grow = || !store.is_shared && store.segments.room() == u64::MAX;
        bytes >= file_bytes && (bytes >= self.view.grown_file_bytes(file_bytes) || !may_grow())
    }

    /// Returns the bytes by which a remote journal's active file exceeds its share of the memory while the previous file is being sealed.
    pub(super) fn unsealed_excess_bytes(&self) -> Option<u64> {
        let store = &self.context.store;
        if !store.is_shared || self.boundaries.is_empty() {
            return None;
        }
        store.segments.active_bytes().checked_sub(self.view.unsealed_bytes_max())
    }

    /// The time until the active file is rolled because of its age. None if it has no age limit or can't be rolled now.
    pub(super) fn time_until_file_age_max(&self, now: Duration) -> Option<Duration> {
        let ShardStore { is_shared, segments, .. } = &self.context.store;
        // An outage of the object store leaves such a file, and there may be no further write.
        let is_backlog = *is_shared
            && (segments.room() == 0 || segments.active_bytes() / 2 >= self.context.config.file_bytes);
        let age_max = match self.active_file_bundled() {
            Bundled::No if is_backlog && self.context.store.pace.file_age_max.is_some() => Duration::ZERO,
            Bundled::No => self.context.store.pace.file_age_max?,
            Bundled::InOpenLog => return None,
            Bundled::InClosedLog => Duration::ZERO,
        };
        let age = now.saturating_sub(self.file_first_write?);
        (self.boundaries.is_empty() && self.file_start < self.next.slot).then(|| age_max.saturating_sub(age))
    }

    /// Rolls the active file although it is not full. An empty entry follows it, because a checkpoint needs an entry
    /// at its slot, and there may be no request for a long time.
    pub(super) async fn roll_aged_file(&mut self) -> Result<(), AppendError> {
        self.file_first_write = None;
        self.roll().await?;
        self.append_empty_entry().await;
        Ok(())
    }

    /// Starts the checkpoint that callers of [`crate::Shard::checkpoint`] wait for, once earlier ones are done.
    pub(super) async fn roll_if_requested(&mut self) -> Result<(), AppendError> {
        let context = self.context;
        let requests = &context.progress.checkpoint_requests;
        if requests.lock().is_empty() || self.in_flight.len() >= context.store.pace.in_flight_max {
            return Ok(());
        }
        // The reserve of a full disk is for entries that free space.
        if context.store.segments.room() == 0 {
            requests.lock().clear();
            return Ok(());
        }
        if self.boundaries.is_empty() {
            let requests = std::mem::take(&mut *requests.lock());
            self.roll().await?;
            if let Some(end) = self.boundaries.back().map(|boundary| boundary.slots.end) {
                self.checkpoint_waiters.extend(requests.into_iter().map(|request| (end, request)));
            }
        }
        if self.file_start == self.next.slot {
            self.append_empty_entry().await;
        }
        Ok(())
    }

    /// Lets a checkpoint start although the batch that rolled the file wrote nothing. A bundle log or a full backlog may be
    /// waiting for that checkpoint.
    pub(super) async fn follow_roll_with_entry(&mut self) {
        let store = &self.context.store;
        let is_awaited = self.budget.exists() || store.is_shared && store.segments.room() == 0;
        if is_awaited && self.boundaries.back().is_some_and(|boundary| boundary.entry.is_none()) {
            self.append_empty_entry().await;
        }
    }

    async fn append_empty_entry(&mut self) {
        let time_ms = self.entry_time_ms();
        self.append(EntryKind::Records, Vec::new(), EntryContent::Records(Vec::new()), Vec::new(), time_ms)
            .await;
    }

    /// Starts a new journal file, unless the active one is empty or an earlier one still waits for its checkpoint.
    async fn roll(&mut self) -> Result<(), AppendError> {
        if !self.boundaries.is_empty() || self.file_start == self.next.slot {
            return Ok(());
        }
        let at = self.next.slot;
        match self.context.store.segments.roll(at).await {
            Ok(()) => {}
            // The active file stays in use while it has space. The next batch retries the roll.
            Err(StorageError::Full(_)) => return Ok(()),
            Err(error) => return Err(AppendError::Io(at, error.to_string())),
        }
        self.boundaries.push_back(RollPoint {
            slots: self.file_start..at,
            sealed: false,
            machine: self.machine.clone(),
            entry: None,
        });
        self.file_start = at;
        self.file_first_write = None;
        Ok(())
    }

    /// Starts sealing the oldest rolled file, if no job is running, the file is durable, and an entry follows it.
    pub(super) fn start_seal_if_ready(&mut self) {
        if self.background_job.is_some() {
            return;
        }
        if self.in_flight.iter().any(|entry| matches!(entry.content, EntryContent::Checkpoint(_))) {
            return; // The next job is the trim for that checkpoint.
        }
        if let Some(boundary) = self.boundaries.front()
            && boundary.entry.is_some()
            && boundary.slots.end <= self.durable
        {
            self.start_seal(Duration::ZERO);
        }
    }

    /// Returns the store for the next job. It reuses a listing only if the active file has records, so that another checkpoint will follow.
    fn checkpoint_store(&self) -> ShardStore {
        let mut store = self.context.store.clone();
        if let Some(cache) = &self.listing_cache {
            if self.file_first_write.is_none() {
                cache.invalidate();
            }
            store.snapshots = Arc::clone(cache) as _;
        }
        store
    }

    /// Starts the job that, after `delay`, seals the oldest rolled file and saves its snapshot.
    fn start_seal(&mut self, delay: Duration) {
        let boundary = self.boundaries.front().expect("called for a boundary");
        let (slots, machine, epoch, store) =
            (boundary.slots.clone(), boundary.machine.clone(), self.epoch, self.checkpoint_store());
        let (shard, clock, log_limit) =
            (self.context.config.shard, Arc::clone(&self.context.env.clock), LogLimit::once_per_minute());
        let (previous, hashes) = (self.checkpoint.clone(), self.manifest_hashes.clone());
        let (state_cache, level) = (self.state_cache.clone(), self.view.format_level());
        let mut batches = (!boundary.sealed).then(|| self.view.batches(&slots));
        // A remote segment is a copy of the listed batches. A local one is the journal file itself.
        if let Some(batches) = batches.as_mut().filter(|_| !store.is_shared) {
            self.view.mark_orphans(&slots, batches);
        }
        self.background_job = Some(
            async move {
                tokio::time::sleep(delay).await;
                let end = slots.end;
                let info = match batches {
                    Some(batches) => Some(store.segments.seal(slots, batches).await?),
                    None => None,
                };
                loop {
                    let manifest = LazyChunks::new(store.segments.manifest(end), hashes.clone());
                    let (previous, snapshots) = (previous.as_ref(), &*store.snapshots);
                    match Checkpoint::save(state_cache.prepare(&machine, level), manifest, end, epoch, previous, snapshots).await {
                        Ok(checkpoint) => return Ok(JobOutput::Sealed(info, checkpoint)),
                        Err(error) if log_limit.allows(clock.monotonic()) => {
                            tracing::warn!(shard = shard.0, %error, "can't save a snapshot; trying again each second");
                        }
                        Err(_) => {}
                    }
                    tokio::time::sleep(JOB_BACKOFF.initial()).await;
                }
            }
            .boxed(),
        );
    }

    /// Starts the job that trims the journal to a checkpoint whose entry is durable.
    pub(super) fn start_trim(&mut self, checkpoint: Checkpoint) {
        let boundary = self.boundaries.pop_front().expect("each checkpoint has a boundary");
        assert_eq!(boundary.slots.end, checkpoint.slot, "checkpoints are made in order");
        assert!(
            (self.trimmed..self.durable).contains(&checkpoint.slot),
            "the head advances, to a durable entry"
        );
        let (key_epoch, hash) = boundary.entry.expect("a boundary is sealed only after an entry follows it");
        self.checkpoint = Some(checkpoint.clone());
        let store = self.checkpoint_store();
        let (shard, clock, log_limit) =
            (self.context.config.shard, Arc::clone(&self.context.env.clock), LogLimit::once_per_minute());
        let head = Head { slot: checkpoint.slot, key_epoch, hash, checkpoint: checkpoint.encode() };
        self.background_job = Some(
            async move {
                // No segment below the checkpoint can be deleted until this succeeds, and a full disk may get no later checkpoint.
                while let Err(error) = trim(&store, &head, &checkpoint).await {
                    if log_limit.allows(clock.monotonic()) {
                        tracing::warn!(shard = shard.0, %error, "can't trim the journal; trying again each second");
                    }
                    tokio::time::sleep(JOB_BACKOFF.initial()).await;
                }
                Ok(JobOutput::Trimmed(head.slot))
            }
            .boxed(),
        );
    }

    /// Starts the next step of a checkpoint after a background job has finished, or retries a failed seal.
    pub(super) async fn on_job_finished(&mut self, output: Result<JobOutput, StorageError>) {
        match output {
            Ok(JobOutput::Sealed(info, checkpoint)) => {
                info.iter().for_each(|info| self.view.sealed(info));
                let time_ms = self.entry_time_ms();
                let payload = vec![checkpoint.encode()];
                self.append(
                    EntryKind::Checkpoint,
                    payload,
                    EntryContent::Checkpoint(checkpoint),
                    Vec::new(),
                    time_ms,
                )
                .await;
            }
            Ok(JobOutput::Swept) => {}
            Ok(JobOutput::Trimmed(slot)) => {
                self.trimmed = slot;
                self.context.store.segments.head_moved(slot);
                self.cleaner.head_moved(self.context.config.sweep_grace);
                self.context.progress.set_last_checkpoint_time(self.now());
                for (_, waiter) in self.checkpoint_waiters.extract_if(.., |(end, _)| *end <= slot) {
                    let _ = waiter.send(());
                }
                if let Some(checkpoints) = self.checkpoint_log_limit.count(self.context.env.clock.monotonic())
                {
                    let shard = self.context.config.shard;
                    tracing::info!(shard = shard.0, slot = slot.0, checkpoints, "checkpoint made");
                }
            }
            Err(error) => {
                if self.seal_log_limit.allows(self.context.env.clock.monotonic()) {
                    let shard = self.context.config.shard;
                    tracing::warn!(shard = shard.0, %error, "can't seal a journal file; trying again each second");
                }
                self.start_seal(JOB_BACKOFF.initial());
            }
        }
    }
}
