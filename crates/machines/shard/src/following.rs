//! Follows a shard that another broker owns, by replaying its journal from the store. The owner is not affected.

use klamm_machine::{Machine, PayloadReader, Record, ReplayContext};
use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{
    Entry, EntryKind, Fault, Head, ShardStore, StorageError, Tail, entry::HEADER_BYTES, flatten,
};

use crate::{
    Evidence,
    checkpoint::{Checkpoint, LoadError},
    recovery::{JOURNAL_READ_BYTES, RecoverError},
};

/// A read-only copy of the state of another broker's shard, as of a slot of its journal.
pub struct Follower<M> {
    store: ShardStore,
    machine: M,
    next: Slot,
}

/// The reason that a shard can't be read. It is the error that the shard's owner would report while loading it.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct FollowError {
    error: RecoverError,
    /// The class of the error.
    pub fault: Fault,
}

impl FollowError {
    /// Classifies an error of a read.
    pub(crate) fn new(error: RecoverError) -> Self {
        Self { fault: error.fault(), error }
    }

    /// Returns true if a later release wrote the shard. In that case, the state that was read so far can never catch up.
    pub fn is_newer(&self) -> bool {
        self.fault == Fault::TooNew
    }
}

impl<M: Machine> Follower<M> {
    /// Loads the shard from its newest checkpoint, and replays the journal after it.
    ///
    /// # Errors
    /// If the store does not respond, or its data can't be decoded.
    pub async fn load(store: ShardStore) -> Result<Self, FollowError> {
        let mut follower = Self { store, machine: M::default(), next: Slot(0) };
        follower.reload().await.map_err(FollowError::new)?;
        Ok(follower)
    }

    /// Like [`Self::load`], but first compares the journal with the evidence.
    ///
    /// # Errors
    /// As [`Self::load`], or if the journal has lost entries.
    pub async fn load_checked(store: ShardStore, evidence: Evidence) -> Result<Self, FollowError> {
        evidence.checked_tail(&store).await.map_err(FollowError::new)?;
        Self::load(store).await
    }

    /// Returns the state as of the last replayed entry.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Returns the next slot to replay. The state includes all entries below it.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// Replays the entries that were written since the last call. It is cancel safe: if the future is dropped, the state is a valid one
    /// between the old and the new.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub async fn advance(&mut self) -> Result<(), FollowError> {
        self.read_or_reload().await.map_err(FollowError::new)
    }

    async fn read_or_reload(&mut self) -> Result<(), RecoverError> {
        let before = self.next;
        let is_trimmed = match self.read().await {
            // The owner made a checkpoint, and trimmed its journal.
            Err(RecoverError::Read(StorageError::Trimmed { .. })) => true,
            // The owner may have trimmed the next entry before this follower saw it, which looks like the end of the journal.
            Ok(()) if self.next == before => {
                self.store.journal.head().await?.is_some_and(|head| head.slot > before)
            }
            read => return read,
        };
        if is_trimmed {
            self.reload().await?;
        }
        Ok(())
    }

    /// Replays the entries below `end`, which the owner has reported as durable. This saves the reads that would find the journal's end.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub async fn advance_to(&mut self, end: Slot) -> Result<(), FollowError> {
        while self.next < end {
            match self.replay_next_entries(1).await {
                Ok(Some(_)) => {}
                Ok(None) | Err(RecoverError::Read(StorageError::Trimmed { .. })) => {
                    return self.advance().await;
                }
                Err(error) => return Err(FollowError::new(error)),
            }
        }
        Ok(())
    }

    async fn reload(&mut self) -> Result<(), RecoverError> {
        loop {
            let Tail { head, next, .. } = self.store.journal.tail().await?;
            let slot = head.as_ref().map(|head| head.slot);
            let loaded = self.load_from_head(head, next.slot).await;
            // Retry a failed load if the head has moved: the owner may have deleted the older checkpoint's chunks and entries during the
            // load.
            if loaded.is_ok() || self.store.journal.tail().await?.head.map(|head| head.slot) == slot {
                return loaded;
            }
        }
    }

    async fn load_from_head(&mut self, head: Option<Head>, end: Slot) -> Result<(), RecoverError> {
        if planted(Bug::FollowOverGap) {
            self.next = head.map_or(Slot(0), |head| head.slot);
            return self.read().await;
        }
        // Load into a new follower, so that the old state survives an error or a cancellation.
        let mut new = Self { store: self.store.clone(), machine: M::default(), next: Slot(0) };
        if let Some(head) = head {
            let checkpoint = Checkpoint::decode(head.checkpoint).map_err(LoadError::from)?;
            new.machine = checkpoint.load(&*self.store.snapshots).await?;
            new.next = head.slot;
        }
        while new.next < end && new.replay_next_entries(JOURNAL_READ_BYTES).await?.is_some() {}
        if new.next < self.next {
            return Err(RecoverError::EntriesLost(new.next));
        }
        *self = new;
        Ok(())
    }

    async fn read(&mut self) -> Result<(), RecoverError> {
        // Stop after a short read, which has reached the end. On a slow store, a busy owner could keep a read from ever being empty.
        while self
            .replay_next_entries(JOURNAL_READ_BYTES)
            .await?
            .is_some_and(|bytes| bytes >= JOURNAL_READ_BYTES)
        {}
        Ok(())
    }

    /// Replays the next entries and returns their size in bytes, or None if there are none.
    async fn replay_next_entries(&mut self, bytes_max: usize) -> Result<Option<usize>, RecoverError> {
        let entries = self.store.journal.read(self.next, bytes_max).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        let bytes = entries.iter().map(|entry| HEADER_BYTES + entry.header.payload_bytes as usize).sum();
        for entry in entries {
            replay(&mut self.machine, entry)?;
            self.next = self.next.next();
        }
        // These entries are never read again, so let the store release them from memory.
        let read =
            self.store.segments.begin(Epoch(0), self.next, Box::pin(futures_util::stream::empty())).await;
        read.map_err(StorageError::no_response)?;
        Ok(Some(bytes))
    }
}

/// Replays the records of one journal entry into a state machine.
pub(crate) fn replay<M: Machine>(
    machine: &mut M,
    Entry { header, payload }: Entry,
) -> Result<(), RecoverError> {
    let at = ReplayContext { slot: header.key.slot, epoch: header.epoch, time_ms: header.time_ms };
    let mut input = PayloadReader::new(flatten(payload));
    while header.kind == EntryKind::Records && input.remaining() > 0 {
        let record = M::Record::decode(&mut input);
        machine.replay(&record.map_err(|reason| RecoverError::Record(header.key.slot, reason))?, at);
    }
    Ok(())
}
