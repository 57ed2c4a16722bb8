//! The entries that a repair appends to a journal: a Takeover, and what follows it. Pure.

use bytes::Bytes;
use klamm_machine::{DecideContext, ReplayContext};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Entry, EntryHash, EntryKind, Header, Key, Nonce, Value, entry::crc32c, value_bytes};

/// An entry is closed once it has so many bytes of records.
const ENTRY_BYTES: usize = 256 << 10;

/// The repair as the owner of journals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) epoch: Epoch,
    pub(crate) time_ms: i64,
    pub(crate) nonce: Nonce,
}

impl Owner {
    /// Machines don't look at the slot.
    pub(crate) fn at(&self) -> ReplayContext {
        ReplayContext { slot: Slot(0), epoch: self.epoch, time_ms: self.time_ms }
    }

    pub(crate) fn now(&self) -> DecideContext {
        DecideContext { epoch: self.epoch, wall_ms: self.time_ms }
    }
}

/// New entries of one journal.
pub(crate) struct Chain {
    shard: ShardId,
    owner: Owner,
    next: Key,
    hash: EntryHash,
    pub(crate) entries: Vec<Entry>,
}

impl Chain {
    /// Begins with a Takeover at `next`, which follows the entry with this hash.
    pub(crate) fn take_over(shard: ShardId, owner: Owner, next: Key, hash: EntryHash) -> Self {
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
            // The file gets its name only when all of it is durable.
            durable: self.next.slot,
            time_ms: self.owner.time_ms,
            payload_bytes: u32::try_from(value_bytes(&payload)).expect("entries are below 4 GiB"),
            payload_crc: crc32c(payload.iter().map(|piece| &piece[..])),
        };
        self.next = Key { epoch: header.epoch, slot: header.key.slot.next() };
        self.hash = header.hash();
        self.entries.push(Entry { header, payload });
    }

    /// Appends encoded records.
    pub(crate) fn push_records(&mut self, records: &[Bytes]) {
        let mut payload = Vec::<u8>::new();
        for (number, record) in records.iter().enumerate() {
            payload.extend_from_slice(record);
            if payload.len() >= ENTRY_BYTES || number + 1 == records.len() {
                self.push(EntryKind::Records, vec![Bytes::from(std::mem::take(&mut payload))]);
            }
        }
    }
}
