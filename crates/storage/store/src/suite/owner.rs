//! A writer for the suite. It builds entries, keeps the state of the chain, and describes a journal as a line
//! of text: `T1 a b T2 c` means a takeover to epoch 1, two entries, a takeover to epoch 2, and one more
//! entry. `@3` at the front means that a head marker names slot 3. A checkpoint appears as its text in
//! brackets.

use bytes::Bytes;
use klamm_model::{BrokerId, Epoch, Slot};

use super::SHARD;
use crate::{
    AcquireError, AppendError, Claim, Entry, EntryHash, EntryKind, Head, Header, Journal, Key, Nonce,
    Ownership, StorageError, Tail, Written, acquire, entry::crc32c,
};

/// A simulated shard owner in one epoch. Its methods append one entry at a time; for pipelining, a test builds entries and appends them
/// itself.
pub(super) struct Owner {
    pub(super) ownership: Ownership,
    pub(super) writer: BrokerId,
    pub(super) next: Key,
    pub(super) previous: EntryHash,
    pub(super) durable: Slot,
}

/// Returns a claim for a broker. `incarnation` distinguishes the broker's takeovers by giving each a different nonce.
pub(super) fn claim(writer: BrokerId, incarnation: u8) -> Claim {
    let mut nonce = Nonce([0; 16]);
    nonce.0[1] = u8::try_from(writer).expect("small ids");
    nonce.0[2] = incarnation;
    Claim { shard: SHARD, writer, nonce, time_ms: 0, epoch_above: Epoch(0), only_at: None }
}

impl Owner {
    /// Takes the shard over.
    pub(super) async fn take_over(journal: &dyn Journal, writer: BrokerId, incarnation: u8) -> Self {
        Self::try_take_over(journal, claim(writer, incarnation)).await.expect("the shard can be taken over")
    }

    /// Tries to take the shard over.
    pub(super) async fn try_take_over(journal: &dyn Journal, claim: Claim) -> Result<Self, AcquireError> {
        let ownership = acquire(journal, claim).await?;
        Ok(Self {
            writer: claim.writer,
            next: ownership.next,
            previous: ownership.hash,
            durable: ownership.next.slot,
            ownership,
        })
    }

    /// Builds the next entry and advances the chain, without appending the entry.
    pub(super) fn entry(&mut self, kind: EntryKind, payload: Vec<Bytes>) -> Entry {
        let header = Header {
            kind,
            shard: SHARD,
            key: self.next,
            epoch: self.ownership.epoch,
            writer: self.writer,
            nonce: self.ownership.nonce,
            previous: self.previous,
            durable: self.durable,
            time_ms: 0,
            payload_bytes: u32::try_from(payload.iter().map(Bytes::len).sum::<usize>()).expect("small"),
            payload_crc: crc32c(payload.iter().map(|piece| &piece[..])),
        };
        self.next.slot = self.next.slot.next();
        self.previous = header.hash();
        Entry { header, payload }
    }

    /// Builds the next Records entry, with `text` as its payload.
    pub(super) fn records(&mut self, text: &str) -> Entry {
        self.entry(EntryKind::Records, vec![Bytes::copy_from_slice(text.as_bytes())])
    }

    /// Appends an entry with `text` as its payload, and waits until it is durable.
    pub(super) async fn try_append(
        &mut self,
        journal: &dyn Journal,
        text: &str,
    ) -> Result<Header, AppendError> {
        let entry = self.records(text);
        self.put(journal, entry).await
    }

    /// Appends one entry for each space-separated word, sequentially, and returns the last header.
    pub(super) async fn append(&mut self, journal: &dyn Journal, texts: &str) -> Header {
        let mut last = None;
        for text in texts.split(' ') {
            last = Some(self.try_append(journal, text).await.expect("the owner appends"));
        }
        last.expect("at least one text")
    }

    /// Appends a checkpoint.
    pub(super) async fn checkpoint(&mut self, journal: &dyn Journal, text: &str) -> Header {
        let entry = self.entry(EntryKind::Checkpoint, vec![Bytes::copy_from_slice(text.as_bytes())]);
        self.put(journal, entry).await.expect("the owner checkpoints")
    }

    /// Appends a checkpoint and trims the journal up to it. Returns an error if the append fails, as it does for a fenced owner.
    pub(super) async fn try_checkpoint_and_trim(
        &mut self,
        journal: &dyn Journal,
        text: &str,
    ) -> Result<Header, AppendError> {
        let entry = self.entry(EntryKind::Checkpoint, vec![Bytes::copy_from_slice(text.as_bytes())]);
        let header = self.put(journal, entry).await?;
        journal.trim(head(&header, text)).await.expect("the owner trims");
        Ok(header)
    }

    /// Appends a checkpoint and trims the journal up to it.
    pub(super) async fn checkpoint_and_trim(&mut self, journal: &dyn Journal, text: &str) -> Header {
        self.try_checkpoint_and_trim(journal, text).await.expect("the owner checkpoints")
    }

    async fn put(&mut self, journal: &dyn Journal, entry: Entry) -> Result<Header, AppendError> {
        let header = entry.header;
        journal.append(entry, Written::ignore()).await?;
        self.durable = header.key.slot.next();
        Ok(header)
    }
}

/// Returns a head marker that points to the entry with this header.
pub(super) fn head(header: &Header, checkpoint: &str) -> Head {
    Head {
        slot: header.key.slot,
        key_epoch: header.key.epoch,
        hash: header.hash(),
        checkpoint: Bytes::copy_from_slice(checkpoint.as_bytes()),
    }
}

pub(super) fn key(epoch: u32, slot: u64) -> Key {
    Key { epoch: Epoch(epoch), slot: Slot(slot) }
}

/// Scans the journal, then reads and verifies all entries from the head to the tail, about `bytes_max` at a time.
pub(super) async fn read_chain(
    journal: &dyn Journal,
    bytes_max: usize,
) -> Result<(Tail, Vec<Entry>), StorageError> {
    let tail = journal.tail().await?;
    let mut next = tail.head.as_ref().map_or(Slot(0), |head| head.slot);
    let mut entries: Vec<Entry> = Vec::new();
    while next < tail.next.slot {
        let more = journal.read(next, bytes_max).await?;
        assert!(!more.is_empty(), "slot {next} is below the tail {:?} and can't be read", tail.next);
        for entry in more {
            assert_eq!(entry.header.key.slot, next, "entries come in order");
            if let Some(before) = entries.last() {
                assert_eq!(entry.header.previous, before.header.hash(), "slot {next} follows the one before");
                assert_eq!(
                    entry.header.key.epoch, before.header.epoch,
                    "slot {next} is under its owner's epoch"
                );
            }
            next = next.next();
            entries.push(entry);
        }
    }
    entries.retain(|entry| entry.header.key.slot < tail.next.slot);
    let last = entries.last().map_or(EntryHash::default(), |entry| entry.header.hash());
    assert_eq!(tail.hash, last, "the tail's hash is the last entry's");
    Ok((tail, entries))
}

/// Describes the journal in the module's text notation, such as `T1 a b`, or returns the read error.
pub(super) async fn try_describe(journal: &dyn Journal) -> Result<String, StorageError> {
    let (tail, entries) = read_chain(journal, 1 << 20).await?;
    let mut words: Vec<String> = tail.head.iter().map(|head| format!("@{}", head.slot)).collect();
    words.extend(entries.iter().map(|entry| {
        let text = String::from_utf8_lossy(&entry.payload.concat()).into_owned();
        match entry.header.kind {
            EntryKind::Takeover => format!("T{}", entry.header.epoch),
            EntryKind::Records => text,
            EntryKind::Checkpoint => format!("[{text}]"),
        }
    }));
    Ok(words.join(" "))
}

/// Describes the journal in the module's text notation, such as `T1 a b`. Panics if it can't be read.
pub(super) async fn describe(journal: &dyn Journal) -> String {
    try_describe(journal).await.expect("the journal is whole")
}
