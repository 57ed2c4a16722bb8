//! Evidence of how far a journal reaches (`docs/adr/0082`). A journal that has lost its end, or everything, looks like a shorter or a new
//! one. So its tail is compared with data that was written later: the metadata, and the shard's own snapshots.

use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{EntryKind, Journal, Key, ShardStore, Tail, entry::HEADER_BYTES};

use super::{JOURNAL_READ_BYTES, RecoverError};
use crate::checkpoint::{LoadError, chunk_position};

/// Facts about a journal that come from outside it. They must be known before the journal is scanned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evidence {
    /// The journal's next key is at least this one.
    pub end: Key,
    /// True if the journal has had other entries than Takeovers.
    pub has_records: bool,
    /// True if the shard may start empty in any case.
    pub is_disposable: bool,
}

impl Default for Evidence {
    fn default() -> Self {
        Self { end: Key { epoch: Epoch(0), slot: Slot(0) }, has_records: false, is_disposable: false }
    }
}

impl Evidence {
    /// Adds the fact that the journal has reached `end`.
    pub fn reaching(self, end: Key) -> Self {
        Self { end: self.end.max(end), ..self }
    }

    /// Adds the positions of the shard's snapshot chunks, each of which was saved after its slots were durable.
    pub(crate) async fn with_snapshots(self, store: &ShardStore) -> Result<Self, RecoverError> {
        let names = store.snapshots.list().await.map_err(LoadError::from)?;
        Ok(names.iter().filter_map(|name| chunk_position(name)).fold(self, Self::reaching))
    }

    /// Scans a journal, and fails if it has lost entries.
    pub(crate) async fn checked_tail(self, store: &ShardStore) -> Result<Tail, RecoverError> {
        let evidence = self.with_snapshots(store).await?;
        let tail = store.journal.tail().await?;
        evidence.check(&*store.journal, &tail).await.map(|()| tail)
    }

    /// Fails if a journal with this tail has lost entries.
    pub(crate) async fn check(self, journal: &dyn Journal, tail: &Tail) -> Result<(), RecoverError> {
        if self.is_disposable || planted(Bug::StartLostShardEmpty) {
            return Ok(());
        }
        if tail.next < self.end || (self.has_records && has_only_takeovers(journal, tail).await?) {
            return Err(RecoverError::EntriesLost(tail.next.slot));
        }
        Ok(())
    }
}

async fn has_only_takeovers(journal: &dyn Journal, tail: &Tail) -> Result<bool, RecoverError> {
    // Each Takeover raises the epoch.
    if tail.head.is_some() || tail.next.slot.0 > u64::from(tail.next.epoch.0) {
        return Ok(false);
    }
    let count = tail.next.slot.0 as usize;
    let entries = journal.read(Slot(0), JOURNAL_READ_BYTES.min(count * HEADER_BYTES)).await?;
    Ok(entries.len() >= count && entries.iter().all(|entry| entry.header.kind == EntryKind::Takeover))
}
