//! The background work of a shard, one step at a time: seal a complete file, save a snapshot, trim the journal to its
//! checkpoint. A step that fails is tried again.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use klamm_env::LogLimit;
use klamm_machine::Machine;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{AppendError, EntryKind, Head, SegmentError, SegmentInfo, ShardStore};

use super::{Owner, RETRY};
use crate::{
    View,
    checkpoint::{Boundary, Checkpoint, Manifest, sweep_left_over},
    pipeline::Content,
};

/// Makes the head known, then deletes what it replaces. May be repeated.
async fn trim(store: &ShardStore, head: &Head, checkpoint: &Checkpoint) -> Result<(), String> {
    store.journal.trim(head.clone()).await.map_err(|error| error.to_string())?;
    checkpoint.sweep(&*store.snapshots).await.map_err(|error| error.to_string())
}

/// On a full disk each owner may leave a part of its first snapshot: it goes before there is another.
pub(super) async fn sweep(shard: ShardId, epoch: Epoch, named: BTreeSet<String>, store: ShardStore) -> Done {
    if let Err(error) = sweep_left_over(&*store.snapshots, epoch, &named).await {
        tracing::warn!(shard = shard.0, %error, "old snapshot files were not removed; the next checkpoint removes them");
    }
    Done::Swept
}

/// A step of background work that is done.
pub(super) enum Done {
    Swept,
    /// None: it was sealed before.
    Sealed(Option<SegmentInfo>, Checkpoint),
    Trimmed(Slot),
}

impl<M: Machine, V: View<M>> Owner<'_, M, V> {
    /// Begins a new file when the active one is complete, and no other waits to be sealed.
    pub(super) async fn roll_if_due(&mut self) -> Result<(), AppendError> {
        let entries = self.next.slot.0 - self.file_start.0;
        let is_full = self.has_file_size() || entries >= self.context.store.pace.file_entries_max;
        if is_full { self.roll().await } else { Ok(()) }
    }

    /// Whether the active file has the size at which it is sealed.
    fn has_file_size(&self) -> bool {
        let (store, file_bytes) = (&self.context.store, self.context.config.file_bytes);
        let bytes = store.segments.active_bytes();
        if store.is_shared && bytes >= self.view.unsealed_bytes_max() {
            return true;
        }
        // A remote segment is built in memory, so it does not grow. On a full disk, only sealed files can be freed.
        let may_grow = || !store.is_shared && store.segments.room() == u64::MAX;
        bytes >= file_bytes && (bytes >= self.view.grown_file_bytes(file_bytes) || !may_grow())
    }

    /// By how much the active file of a remote journal exceeds its share of the memory while the file before it is being sealed.
    pub(super) fn unsealed_excess_bytes(&self) -> Option<u64> {
        let store = &self.context.store;
        if !store.is_shared || self.boundaries.is_empty() {
            return None;
        }
        store.segments.active_bytes().checked_sub(self.view.unsealed_bytes_max())
    }

    /// How long the active file may still grow before it is sealed for its age.
    pub(super) fn file_ages_in(&self, now: Duration) -> Option<Duration> {
        let age_max = self.context.store.pace.file_age_max?;
        let age = now.saturating_sub(self.file_began?);
        (self.boundaries.is_empty() && self.file_start < self.next.slot).then(|| age_max.saturating_sub(age))
    }

    /// Seals the active file although it is small. An entry without records follows it, because a checkpoint needs an entry
    /// at its slot, and there may be no request for a long time.
    pub(super) async fn seal_aged(&mut self) -> Result<(), AppendError> {
        self.file_began = None;
        self.roll().await?;
        self.append_empty().await;
        Ok(())
    }

    /// Begins the checkpoint that callers of [`crate::Shard::checkpoint`] wait for, once earlier ones are done.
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
            self.append_empty().await;
        }
        Ok(())
    }

    async fn append_empty(&mut self) {
        let time_ms = self.entry_time_ms();
        self.append(EntryKind::Records, Vec::new(), Content::Records(Vec::new()), Vec::new(), time_ms).await;
    }

    async fn roll(&mut self) -> Result<(), AppendError> {
        if !self.boundaries.is_empty() || self.file_start == self.next.slot {
            return Ok(());
        }
        let at = self.next.slot;
        match self.context.store.segments.roll(at).await {
            Ok(()) => {}
            // The active file goes on as far as there is space; the next requests ask again.
            Err(SegmentError::Full(_)) => return Ok(()),
            Err(error) => return Err(AppendError::Io(at, error.to_string())),
        }
        self.boundaries.push_back(Boundary {
            slots: self.file_start..at,
            sealed: false,
            machine: self.machine.clone(),
            entry: None,
        });
        self.file_start = at;
        self.file_began = None;
        Ok(())
    }

    pub(super) fn start_background(&mut self) {
        if self.background.is_some() {
            return;
        }
        if self.in_flight.iter().any(|entry| matches!(entry.content, Content::Checkpoint(_))) {
            return; // its trim is next
        }
        if let Some(boundary) = self.boundaries.front()
            && boundary.entry.is_some()
            && boundary.slots.end <= self.durable
        {
            self.seal(Duration::ZERO);
        }
    }

    fn seal(&mut self, wait: Duration) {
        let boundary = self.boundaries.front().expect("called for a boundary");
        let (slots, machine, epoch, store) =
            (boundary.slots.clone(), boundary.machine.clone(), self.epoch, self.context.store.clone());
        let (shard, clock, lines) =
            (self.context.config.shard, Arc::clone(&self.context.env.clock), LogLimit::each_minute());
        let (before, hashes) = (self.checkpoint.clone(), self.chunk_hashes.clone());
        let mut batches = (!boundary.sealed).then(|| self.view.batches(&slots));
        // A remote segment is a copy of the listed batches. A local one is the journal file itself.
        if let Some(batches) = batches.as_mut().filter(|_| !store.is_shared) {
            self.view.mark_orphans(&slots, batches);
        }
        self.background = Some(
            async move {
                tokio::time::sleep(wait).await;
                let end = slots.end;
                let info = match batches {
                    Some(batches) => Some(store.segments.seal(slots, batches).await?),
                    None => None,
                };
                loop {
                    let manifest = Manifest::new(store.segments.manifest_entries(end), hashes.clone());
                    let (before, snapshots) = (before.as_ref(), &*store.snapshots);
                    match Checkpoint::save(&machine, manifest, end, epoch, before, snapshots).await {
                        Ok(checkpoint) => return Ok(Done::Sealed(info, checkpoint)),
                        Err(error) if lines.allows(clock.monotonic()) => {
                            tracing::warn!(shard = shard.0, %error, "can't save a snapshot; trying again each second");
                        }
                        Err(_) => {}
                    }
                    tokio::time::sleep(RETRY).await;
                }
            }
            .boxed(),
        );
    }

    pub(super) fn trim(&mut self, checkpoint: Checkpoint) {
        let boundary = self.boundaries.pop_front().expect("a checkpoint is made of a boundary");
        assert_eq!(boundary.slots.end, checkpoint.slot, "checkpoints are made in order");
        let (key_epoch, hash) = boundary.entry.expect("a boundary is sealed once its entry is there");
        self.checkpoint = Some(checkpoint.clone());
        let store = self.context.store.clone();
        let (shard, clock, lines) =
            (self.context.config.shard, Arc::clone(&self.context.env.clock), LogLimit::each_minute());
        let head = Head { slot: checkpoint.slot, key_epoch, hash, checkpoint: checkpoint.encode() };
        self.background = Some(
            async move {
                // Nothing below may go before; on a full disk there may be no later checkpoint to wait for.
                while let Err(error) = trim(&store, &head, &checkpoint).await {
                    if lines.allows(clock.monotonic()) {
                        tracing::warn!(shard = shard.0, %error, "can't trim the journal; trying again each second");
                    }
                    tokio::time::sleep(RETRY).await;
                }
                Ok(Done::Trimmed(head.slot))
            }
            .boxed(),
        );
    }

    pub(super) async fn background_done(&mut self, done: Result<Done, SegmentError>) {
        match done {
            Ok(Done::Sealed(info, checkpoint)) => {
                info.iter().for_each(|info| self.view.sealed(info));
                let time_ms = self.entry_time_ms();
                let payload = vec![checkpoint.encode()];
                self.append(
                    EntryKind::Checkpoint,
                    payload,
                    Content::Checkpoint(checkpoint),
                    Vec::new(),
                    time_ms,
                )
                .await;
            }
            Ok(Done::Swept) => {}
            Ok(Done::Trimmed(slot)) => {
                self.trimmed = slot;
                self.context.store.segments.head_moved(slot);
                self.cleaner.head_moved();
                self.context.progress.set_checkpointed(self.now());
                for (_, waiter) in self.checkpoint_waiters.extract_if(.., |(end, _)| *end <= slot) {
                    let _ = waiter.send(());
                }
                if let Some(checkpoints) = self.checkpoint_lines.count(self.context.env.clock.monotonic()) {
                    let shard = self.context.config.shard;
                    tracing::info!(shard = shard.0, slot = slot.0, checkpoints, "checkpoint made");
                }
            }
            Err(error) => {
                if self.seal_lines.allows(self.context.env.clock.monotonic()) {
                    let shard = self.context.config.shard;
                    tracing::warn!(shard = shard.0, %error, "can't seal a journal file; trying again each second");
                }
                self.seal(RETRY);
            }
        }
    }
}
