//! Builds the entries that a repair appends to a journal: a Takeover, and the entries after it. This module does no I/O.

use bytes::Bytes;
use klamm_machine::{DecideContext, ReplayContext};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Entry, EntryHash, EntryKind, Header, Key, Nonce, Value, entry::crc32c, value_bytes};

/// The target size of an entry: a new entry starts once the records reach this many bytes.
const ENTRY_TARGET_BYTES: usize = 256 << 10;

/// The identity under which a repair owns and writes journals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RepairOwner {
    pub(crate) epoch: Epoch,
    pub(crate) time_ms: i64,
    pub(crate) nonce: Nonce,
}

impl RepairOwner {
    /// Returns the context for replaying the repair's records. Its slot is a placeholder, which the state machines ignore.
    pub(crate) fn replay_context(&self) -> ReplayContext {
        ReplayContext { slot: Slot(0), epoch: self.epoch, time_ms: self.time_ms }
    }

    pub(crate) fn decide_context(&self) -> DecideContext {
        DecideContext { epoch: self.epoch, wall_ms: self.time_ms }
    }
}

/// A sequence of new, hash-chained entries for one journal.
pub(crate) struct EntryChain {
    shard: ShardId,
    owner: RepairOwner,
    next: Key,
    hash: EntryHash,
    pub(crate) entries: Vec<Entry>,
}

impl EntryChain {
    /// Starts a chain with a Takeover entry at key `next`. `hash` is the hash of the journal's previous entry.
    pub(crate) fn take_over(shard: ShardId, owner: RepairOwner, next: Key, hash: EntryHash) -> Self {
        assert!(owner.epoch > next.epoch, "a takeover raises the epoch");
        let mut chain = Self { shard, owner, next, hash, entries: Vec::new() };
        chain.push(EntryKind::Takeover, Vec::new());
        chain
    }

    pub(crate) fn push(&mut self, kind: EntryKind, payload: Value) {
        let header = Header {
            kind,
            shard: self.shard,
            key: self.next,
            epoch: self.owner.epoch,
            writer: 0,
            nonce: self.owner.nonce,
            previous: self.hash,
            // All earlier slots count as durable, because the file is renamed into place only once all of it is durable.
            durable: self.next.slot,
            time_ms: self.owner.time_ms,
            payload_bytes: u32::try_from(value_bytes(&payload)).expect("entries are below 4 GiB"),
            payload_crc: crc32c(payload.iter().map(|piece| &piece[..])),
        };
        self.next = Key { epoch: header.epoch, slot: header.key.slot.next() };
        self.hash = header.hash();
        self.entries.push(Entry { header, payload });
    }

    /// Appends encoded state machine records, packed into entries of about `ENTRY_TARGET_BYTES`.
    pub(crate) fn push_records(&mut self, records: &[Bytes]) {
        let mut payload = Vec::<u8>::new();
        for (number, record) in records.iter().enumerate() {
            payload.extend_from_slice(record);
            if payload.len() >= ENTRY_TARGET_BYTES || number + 1 == records.len() {
                self.push(EntryKind::Records, vec![Bytes::from(std::mem::take(&mut payload))]);
            }
        }
    }
}
