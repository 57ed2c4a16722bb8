//! Reads a shard that another broker owns, and keeps up with it. The owner is not disturbed.

use klamm_machine::{Machine, PayloadReader, Record, ReplayContext};
use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{Entry, EntryKind, Head, ReadError, ShardStore, Tail, entry::HEADER_BYTES, flatten};

use crate::{
    checkpoint::{Checkpoint, LoadError},
    recovery::{READ_BYTES, RecoverError},
};

/// A shard's state, up to a slot of its journal.
pub struct Follower<M> {
    store: ShardStore,
    machine: M,
    next: Slot,
}

/// Why a shard can't be read; the error that its owner would report while it loads.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct FollowError {
    error: RecoverError,
    /// True if a retry can succeed.
    pub is_transient: bool,
    is_newer: bool,
}

impl FollowError {
    /// Classifies an error that reading from `store` returned.
    pub(crate) fn new(error: RecoverError, store: &ShardStore) -> Self {
        Self { is_transient: error.is_transient(), is_newer: error.is_newer(store), error }
    }

    /// True if a later release wrote the shard. The state that was read so far can't become current any more.
    pub fn is_newer(&self) -> bool {
        self.is_newer
    }
}

impl<M: Machine> Follower<M> {
    /// Reads the shard from its newest checkpoint on.
    ///
    /// # Errors
    /// If the store does not answer, or what it has can't be read.
    pub async fn load(store: ShardStore) -> Result<Self, FollowError> {
        let mut follower = Self { store, machine: M::default(), next: Slot(0) };
        follower.reload().await.map_err(|error| FollowError::new(error, &follower.store))?;
        Ok(follower)
    }

    /// The state.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The state has all entries below this slot.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// Takes in what was written since. Dropping the future is safe: the state is then one between the old and the new.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub async fn advance(&mut self) -> Result<(), FollowError> {
        self.read_or_reload().await.map_err(|error| FollowError::new(error, &self.store))
    }

    async fn read_or_reload(&mut self) -> Result<(), RecoverError> {
        let before = self.next;
        let is_trimmed = match self.read().await {
            // The owner made a checkpoint, and trimmed its journal.
            Err(RecoverError::Read(ReadError::Trimmed { .. })) => true,
            // Perhaps before the next entry was ever seen here: then the journal looks as if it ended.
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

    /// Takes in the entries below `end`, which the owner has reported as durable. It spares the reads that find the journal's end.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub async fn advance_to(&mut self, end: Slot) -> Result<(), FollowError> {
        while self.next < end {
            match self.read_some(1).await {
                Ok(Some(_)) => {}
                Ok(None) | Err(RecoverError::Read(ReadError::Trimmed { .. })) => {
                    return self.advance().await;
                }
                Err(error) => return Err(FollowError::new(error, &self.store)),
            }
        }
        Ok(())
    }

    async fn reload(&mut self) -> Result<(), RecoverError> {
        loop {
            let Tail { head, next, .. } = self.store.journal.tail().await?;
            let slot = head.as_ref().map(|head| head.slot);
            let loaded = self.load_from(head, next.slot).await;
            // The owner removes what an older checkpoint names, and trims its journal, while this broker reads.
            if loaded.is_ok() || self.store.journal.tail().await?.head.map(|head| head.slot) == slot {
                return loaded;
            }
        }
    }

    async fn load_from(&mut self, head: Option<Head>, end: Slot) -> Result<(), RecoverError> {
        if planted(Bug::FollowOverGap) {
            self.next = head.map_or(Slot(0), |head| head.slot);
            return self.read().await;
        }
        // Whoever gives up meanwhile keeps the old state.
        let mut new = Self { store: self.store.clone(), machine: M::default(), next: Slot(0) };
        if let Some(head) = head {
            let checkpoint = Checkpoint::decode(head.checkpoint).map_err(LoadError::from)?;
            new.machine = checkpoint.load(&*self.store.snapshots).await?;
            new.next = head.slot;
        }
        while new.next < end && new.read_some(READ_BYTES).await?.is_some() {}
        *self = new;
        Ok(())
    }

    async fn read(&mut self) -> Result<(), RecoverError> {
        // A short read has met the end. On a slow store, a busy owner would always be an entry ahead of the next one.
        while self.read_some(READ_BYTES).await?.is_some_and(|bytes| bytes >= READ_BYTES) {}
        Ok(())
    }

    /// Takes in the next entries, and returns their size; None if there are none.
    async fn read_some(&mut self, bytes_max: usize) -> Result<Option<usize>, RecoverError> {
        let entries = self.store.journal.read(self.next, bytes_max).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        let bytes = entries.iter().map(|entry| HEADER_BYTES + entry.header.payload_bytes as usize).sum();
        for entry in entries {
            replay(&mut self.machine, entry)?;
            self.next = self.next.next();
        }
        // Nobody reads these entries again: a store need not keep them in memory.
        let read = self.store.segments.begin(Epoch(0), self.next, Vec::new()).await;
        read.map_err(|error| ReadError::Io(error.to_string()))?;
        Ok(Some(bytes))
    }
}

/// Takes an entry of the journal into a machine.
pub(crate) fn replay<M: Machine>(
    machine: &mut M,
    Entry { header, payload }: Entry,
) -> Result<(), RecoverError> {
    let at = ReplayContext { slot: header.key.slot, epoch: header.epoch, time_ms: header.time_ms };
    let mut input = PayloadReader::new(flatten(payload));
    while header.kind == EntryKind::Records && input.remaining() > 0 {
        let record = M::Record::decode(&mut input);
        machine.replay(&record.map_err(|why| RecoverError::Record(header.key.slot, why))?, at);
    }
    Ok(())
}
