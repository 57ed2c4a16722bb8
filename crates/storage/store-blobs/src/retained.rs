//! Keeps large journal entries in the store as parts of a segment, instead of uploading their batches again (`docs/adr/0080`).
//!
//! Invariants: A trim never sees an entry that a segment in the table references. An entry is retained only if the segment's index lists all
//! its batches, so erasure finds every record in it.

mod policy;

use std::{collections::BTreeMap, ops::Range};

use futures_util::future::try_join_all;
use klamm_model::{Bug, PartitionId, Slot, planted};
use klamm_store::{
    BatchAt, Driver, EntryKind, Header, Key, Listing, Name, PartGroups, Place, SegmentId, SegmentInfo, Small,
    StorageError, entry::HEADER_BYTES, flatten, value_bytes,
};

use self::policy::{RETAINED_ENTRIES_MAX, is_worth_retaining};
use crate::{
    RemoteShard,
    combining::{PartBatches, SegmentBuilder},
    parts::{BlobName, Part},
};

const CONCURRENT_GETS_MAX: usize = 32;

/// The entries that a new segment retains. Each is a part at position 0, with the positions of its batches.
pub(crate) type RetainedEntries = BTreeMap<Key, (Part, PartBatches)>;

fn io(error: StorageError) -> StorageError {
    StorageError::no_response(error)
}

impl RemoteShard {
    /// Chooses the entries that the segment `id` retains, given all its batches.
    pub(crate) fn choose_retained_entries(
        &self,
        id: SegmentId,
        batches: &[(PartitionId, BatchAt)],
    ) -> RetainedEntries {
        let mut chosen = RetainedEntries::new();
        if self.tiers.is_some() || self.table.lock().retained_count() >= RETAINED_ENTRIES_MAX {
            return chosen;
        }
        let mut by_entry = BTreeMap::<Key, PartBatches>::new();
        for (partition, batch) in batches {
            if let Place::Journal { key, at } = batch.place
                && self.driver.can_retain(key)
            {
                let place = Place::Segment { id, position: HEADER_BYTES as u64 + u64::from(at) };
                by_entry.entry(key).or_default().push((*partition, BatchAt { place, ..*batch }));
            }
        }
        for (key, batches) in by_entry {
            let Some(entry) = self.entries.get(key) else { continue };
            let (blob_name, bytes) = (BlobName::of_entry(key), value_bytes(&entry) as u64);
            let part = Part { blob_name, start: 0, bytes, boundaries: 0 };
            if is_worth_retaining(&part, &batches) {
                chosen.insert(key, (part, batches));
            }
        }
        chosen
    }

    /// Seals a segment that consists of the retained entries, and of a blob with the other batches of each group.
    pub(crate) async fn seal_multipart(
        &self,
        slots: Range<Slot>,
        batches: PartBatches,
        retained: RetainedEntries,
        groups: PartGroups,
    ) -> Result<SegmentInfo, StorageError> {
        let mut output = SegmentBuilder::new(SegmentId::sealed(slots.start), slots).with_groups(groups);
        retained.values().for_each(|(part, batches)| output.reuse(part, batches));
        let mut entries = BTreeMap::new();
        for (partition, batch) in batches {
            if !matches!(batch.place, Place::Journal { key, .. } if retained.contains_key(&key)) {
                output.copied.push(((partition, batch), self.read_from_journal(&batch, &mut entries).await?));
            }
        }
        let result = self.write_multipart(&mut output, &[]).await;
        if result.is_err() {
            self.abandon_parts(output.new_parts).await;
        }
        result
    }

    /// Lists the entries that a trim to `end` may delete. The listing skips the entries that earlier trims have retained, so its cost does
    /// not grow with the shard.
    pub(crate) async fn list_trimmable_entries(&self, end: Slot) -> Result<Vec<Name>, StorageError> {
        let start = self.table.lock().last_retained_below(self.head());
        let listing = start.map_or(Listing::EntriesBelow(end), Listing::EntriesFrom);
        Ok(self.select_trimmable(self.driver.list_for_trim(listing).await?, end))
    }

    pub(crate) fn select_trimmable(&self, mut names: Vec<Name>, end: Slot) -> Vec<Name> {
        let table = self.table.lock();
        let is_retained = |key| table.retains(key) && !planted(Bug::TrimRetainedEntries);
        names.retain(|name| matches!(*name, Name::Entry(key) if key.slot < end && !is_retained(key)));
        names
    }

    pub(crate) async fn list_entries_if_any_is_retained(&self) -> Result<Vec<Key>, StorageError> {
        if self.table.lock().retained_count() == 0 {
            return Ok(Vec::new());
        }
        self.list_entries().await
    }

    /// Deletes the unused entries that earlier owners have left where trims no longer look.
    pub(crate) async fn sweep_entries(&self) -> Result<(), StorageError> {
        let mut keys = self.list_entries_if_any_is_retained().await?;
        {
            let table = self.table.lock();
            let listed_from = table.last_retained_below(self.head());
            keys.retain(|key| Some(*key) < listed_from && !table.retains(*key));
        }
        for keys in keys.chunks(CONCURRENT_GETS_MAX) {
            let gets: Vec<_> =
                keys.iter().map(|key| self.driver.get_small(Name::Entry(*key), HEADER_BYTES)).collect();
            let entries = keys.iter().zip(try_join_all(gets).await.map_err(io)?);
            let unused: Vec<_> = entries
                .filter(|(_, entry)| !may_be_takeover(entry))
                .map(|(key, _)| Name::Entry(*key))
                .collect();
            if !unused.is_empty() {
                self.delete(&unused).await.map_err(io)?;
            }
        }
        Ok(())
    }
}

/// A Takeover has no payload. It stays forever, because it fences the previous owner.
fn may_be_takeover(entry: &Small) -> bool {
    let Small::Value(value) = entry else { return false };
    let header = value.clone().and_then(|value| Header::decode(&flatten(value)).ok());
    header.is_none_or(|header| header.kind == EntryKind::Takeover)
}
