//! Turns a group's new Raft entries into records of the shared log. This is step 3 of the [append path](crate::append).

use std::{io, ops::Range};

use klamm_machine::{Format as _, PayloadWriter};
use klamm_model::{Bug, Slot, planted};
use klamm_store::Written;
use openraft::storage::IOFlushed;

use super::{
    ENTRIES_RECORD_TAG, GroupIndex, GroupLog, IndexedEntry, RECORD_BYTES_MAX, as_journal_put, noop_callback,
    record,
};
use crate::{
    codec::RaftFormat,
    log::{AppendPermit, DurableCallback},
    types::{Entry, Types, value_bytes_of},
};

/// A record of the shared log that holds consecutive entries.
struct EntriesRecord {
    payload: PayloadWriter,
    entries: Vec<Entry>,
    /// The position of each entry in the payload.
    positions: Vec<Range<usize>>,
}

impl GroupLog {
    /// Queues entries for the disk, and makes them readable at once. `on_flushed` is called when all of them are durable.
    pub(super) async fn append_entries(
        &self,
        entries: impl IntoIterator<Item = Entry>,
        on_flushed: IOFlushed<Types>,
    ) -> io::Result<()> {
        let mut on_flushed = Some(on_flushed);
        let mut batches = split_by_size(entries).into_iter().peekable();
        while let Some(batch) = batches.next() {
            let encoded = self.encode(batch);
            let permit = self.log.reserve().await?;
            // Records become durable in order, so only the last one has to notify Raft.
            let is_last = batches.peek().is_none();
            self.enqueue(permit, encoded, on_flushed.take_if(|_| is_last));
        }
        Ok(())
    }

    fn encode(&self, entries: Vec<Entry>) -> EntriesRecord {
        let mut payload = record(self.group, ENTRIES_RECORD_TAG);
        payload.u32(entries.len() as u32);
        let mut positions = Vec::with_capacity(entries.len());
        for entry in &entries {
            let start = payload.len();
            RaftFormat::put(&mut payload, entry);
            positions.push(start..payload.len());
        }
        EntriesRecord { payload, entries, positions }
    }

    /// Queues a record and indexes its entries. One lock covers both, so the index changes in the order of the log.
    fn enqueue(
        &self,
        permit: AppendPermit<'_>,
        encoded: EntriesRecord,
        on_flushed: Option<IOFlushed<Types>>,
    ) {
        let EntriesRecord { payload, entries, positions } = encoded;
        let mut index = self.index.lock();
        let on_durable = on_flushed.map_or_else(noop_callback, raft_flush_callback);
        let early_acks = index.take_early_acks(&entries);
        let slot = permit.append_signalling(payload.finish(), early_acks, on_durable);
        index.insert_appended(slot, entries, positions);
        // This wakes the pipelines, which send the entries to the followers without waiting for the sync.
        index.appended.notify_waiters();
    }
}

/// Splits entries into batches whose values fit into one record. A larger value gets a record of its own.
fn split_by_size(entries: impl IntoIterator<Item = Entry>) -> Vec<Vec<Entry>> {
    let (mut batches, mut batch_bytes) = (vec![Vec::new()], 0);
    for entry in entries {
        let bytes = value_bytes_of(&entry);
        if batch_bytes > 0 && batch_bytes + bytes > RECORD_BYTES_MAX {
            batches.push(Vec::new());
            batch_bytes = 0;
        }
        batch_bytes += bytes;
        batches.last_mut().expect("there is one").push(entry);
    }
    batches
}

/// Returns the callback that notifies Raft that this replica's entries are durable, so that they count toward a quorum.
fn raft_flush_callback(on_flushed: IOFlushed<Types>) -> DurableCallback {
    if planted(Bug::CountUnsynced) {
        on_flushed.io_completed(Ok(()));
        return noop_callback();
    }
    Box::new(|result| on_flushed.io_completed(result))
}

impl GroupIndex {
    /// Takes the tokens of the `acks=1` puts that wait for the write of these entries.
    fn take_early_acks(&mut self, entries: &[Entry]) -> Vec<Written> {
        if self.early_acks.is_empty() {
            return Vec::new();
        }
        entries
            .iter()
            .filter_map(as_journal_put)
            .filter_map(|(key, _)| self.early_acks.remove(&key))
            .collect()
    }

    /// Records the positions of these entries in the shared log, and caches them.
    fn insert_appended(&mut self, slot: Slot, entries: Vec<Entry>, positions: Vec<Range<usize>>) {
        self.first_slot.get_or_insert(slot);
        for (entry, Range { start, end }) in entries.into_iter().zip(positions) {
            self.cache_entry(IndexedEntry {
                log_id: entry.log_id,
                slot,
                start,
                end,
                entry: Some(entry),
                outline: None,
            });
        }
    }
}
