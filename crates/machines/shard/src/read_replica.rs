//! A read replica: the view of a partition shard that another broker owns, built from the shard's store (`docs/adr/0031`).
//!
//! Invariants: A replica appends, seals and deletes nothing. Each replayed entry is linked to the previous one by its hash. The replica's
//! segments are those of the newest checkpoint that it has replayed. An owner records a compaction only after the checkpoint that lists the
//! rewritten segments, so a replica never drops an aborted transaction whose records it can still read.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use klamm_env::watch;
use klamm_model::{Epoch, Slot};
use klamm_partition::Partitions as Machine;
use klamm_store::{CompressedSegment, Entry, EntryHash, EntryKind, Head, ShardStore, Tail};

use crate::{
    FollowError, Partitions, PartitionsView, Shard, ShardState, View as _,
    checkpoint::{Checkpoint, LoadError, LoadedChunkRanges},
    recovery::{RecoverError, replay},
};

/// The maximum number of journal entries that are read concurrently.
const CONCURRENT_READS_MAX: u64 = 8;

/// A read-only copy of another broker's partition shard, as of a slot of its journal. Dropping it wakes the fetches that wait on it.
pub struct ReadReplica {
    store: ShardStore,
    machine: Machine,
    view: PartitionsView,
    partitions: Arc<Partitions>,
    state: watch::Sender<ShardState>,
    next: Slot,
    /// The hash of the entry before `next`; None until one was read.
    hash: Option<EntryHash>,
    /// Batches below this slot are read from segments.
    sealed: Slot,
    /// The chunks of the manifest that the segment store has loaded.
    chunks: LoadedChunkRanges,
}

impl ReadReplica {
    /// Loads a shard from its head to the end of its journal. `store` must be remote, and must have no other user. Up to `tail_bytes` of
    /// the newest batches stay in memory.
    ///
    /// # Errors
    /// If the store fails, or the owner trims the journal during the load.
    pub async fn load(store: ShardStore, tail_bytes: usize) -> Result<Self, FollowError> {
        let tail = store.journal.tail().await;
        let Tail { head, next, .. } = tail.map_err(|error| FollowError::new(error.into()))?;
        let (partitions, view) = Partitions::new(Arc::clone(&store.segments), tail_bytes);
        let mut replica = Self {
            store,
            machine: Machine::default(),
            view,
            partitions,
            state: watch::Sender::new(ShardState::Loading),
            next: Slot(0),
            hash: None,
            sealed: Slot(0),
            chunks: LoadedChunkRanges::default(),
        };
        if let Some(head) = head {
            replica.restore(head).await.map_err(FollowError::new)?;
        }
        replica.advance_to(next.slot).await?;
        Ok(replica)
    }

    /// Returns the partitions, for fetches to read.
    pub fn partitions(&self) -> Arc<Partitions> {
        Arc::clone(&self.partitions)
    }

    /// Returns a handle that rejects all commands. Its state is [`ShardState::Serving`], with the epoch of the newest entry.
    pub fn handle(&self) -> Shard<Machine> {
        Shard::read_only(self.state.subscribe())
    }

    /// Returns the next slot to replay. The view includes all entries below it.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// Publishes the entries below `end`, which must be durable. It does not call the store if it already has them all.
    ///
    /// # Errors
    /// As [`Self::load`]. The view stays correct as of an earlier slot. To continue, load a new replica.
    pub async fn advance_to(&mut self, end: Slot) -> Result<(), FollowError> {
        self.publish_entries_below(end).await.map_err(FollowError::new)
    }

    async fn publish_entries_below(&mut self, end: Slot) -> Result<(), RecoverError> {
        let journal = Arc::clone(&self.store.journal);
        while self.next < end {
            let slots = self.next.0..end.0.min(self.next.0 + CONCURRENT_READS_MAX);
            let reads: Vec<_> = slots.map(|slot| journal.read(Slot(slot), 1)).collect();
            for (position, read) in join_all(reads).await.into_iter().enumerate() {
                // An entry in a bundle is found only after the entry that links its log.
                if position > 0 && !read.as_ref().is_ok_and(|entries| !entries.is_empty()) {
                    break;
                }
                let entry = read?.into_iter().next();
                let entry = entry.filter(|entry| self.hash.is_none_or(|hash| hash == entry.header.previous));
                let entry = entry.ok_or(RecoverError::Trimmed(self.next))?;
                let is_takeover = entry.header.kind == EntryKind::Takeover;
                self.publish(entry).await?;
                // The later slots were read under the previous owner's epoch.
                if is_takeover {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn restore(&mut self, head: Head) -> Result<(), RecoverError> {
        let checkpoint = Checkpoint::decode(head.checkpoint).map_err(LoadError::from)?;
        self.machine = checkpoint.load(&*self.store.snapshots).await?;
        let segments = self.open_segments(&checkpoint).await?;
        self.view.restore(&self.machine, &segments);
        (self.next, self.sealed) = (checkpoint.slot, checkpoint.slot);
        Ok(())
    }

    async fn publish(&mut self, entry: Entry) -> Result<(), RecoverError> {
        let (hash, state) = (entry.header.hash(), ShardState::Serving(entry.header.epoch));
        let checkpoint = replay(entry, &mut self.machine, &mut self.view, &BTreeMap::new())?;
        if let Some(checkpoint) = checkpoint.filter(|checkpoint| checkpoint.slot > self.sealed) {
            let is_updated = self.sealed > Slot(0)
                && checkpoint.update_segment_store(&self.store, &mut self.chunks).await??;
            let segments = if is_updated {
                self.store.segments.list_except(&[]).await?
            } else {
                self.open_segments(&checkpoint).await?
            };
            self.view.replace_segments(checkpoint.slot, &segments);
            self.sealed = checkpoint.slot;
        }
        (self.next, self.hash) = (self.next.next(), Some(hash));
        self.state.send_replace(state);
        Ok(())
    }

    /// Initializes the segment store with a checkpoint's manifest, and returns the segments.
    async fn open_segments(
        &mut self,
        checkpoint: &Checkpoint,
    ) -> Result<Vec<CompressedSegment>, RecoverError> {
        // No owner has epoch 0, so the store reports a deleted segment as `Absent` rather than as data loss.
        self.chunks = checkpoint.init_segment_store(&self.store, Epoch(0)).await??;
        Ok(self.store.segments.list_except(&[]).await?)
    }
}

impl Drop for ReadReplica {
    fn drop(&mut self) {
        self.state.send_replace(ShardState::Stopped);
        self.view.restore(&Machine::default(), &[]);
    }
}
