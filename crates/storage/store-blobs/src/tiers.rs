//! Tiered storage (KIP-405) over two blob stores. New segments are written to the *near* store. Soon afterwards, each is copied to the
//! *far* store, which has the capacity for all of them. Old segments are evicted from the near store.
//!
//! Invariant: a segment is evicted from the near store only after the far store has a complete copy of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Bug, PartitionId, planted};
use klamm_store::{
    BatchCheck, BlobInfo, Blobs, Extent, Item, Keep, KeepOf, Place, StorageError, Tiering, Value,
};
use parking_lot::Mutex;

use crate::{Label, RemoteShard, combining::PartBatches, segments::io, table::StoredSegment};

/// The name of the marker blob. In the far store, it holds the cluster's id. The near store gets a blob of the same name once the far
/// store's marker exists.
pub const MARKER_BLOB_NAME: &str = "far-store";

/// A blob store with two tiers: a near store for recent segments, and a far store for all segments.
pub(crate) struct Tiers {
    near: Arc<dyn Blobs>,
    far: Arc<dyn Blobs>,
    contents: Mutex<CachedBlobListings>,
}

/// This process's cached knowledge of the blobs in both stores.
#[derive(Debug, Default)]
struct CachedBlobListings {
    /// True once both stores have been listed. Until then, they may hold blobs that are missing from the sets below.
    is_listed: bool,
    /// The names of the complete blobs in the near store and, in `far`, in the far store.
    near: BTreeSet<String>,
    far: BTreeSet<String>,
    /// The blobs still to be deleted from the far store. These deletes are deferred, because the far store may be unavailable when the near
    /// store needs space.
    pending_deletes: BTreeSet<String>,
}

impl Tiers {
    pub(crate) fn new(near: Arc<dyn Blobs>, far: Arc<dyn Blobs>) -> Self {
        Self { near, far, contents: Mutex::default() }
    }

    /// Drops the cached listings, because another owner may have changed the stores. Pending deletes are retained.
    pub(crate) fn invalidate(&self) {
        let mut known = self.contents.lock();
        *known = CachedBlobListings {
            pending_deletes: std::mem::take(&mut known.pending_deletes),
            ..CachedBlobListings::default()
        };
    }

    /// Lists both stores, unless that was already done. `bytes` has the expected size of each blob; a copy of another size is ignored.
    async fn ensure_listed(
        &self,
        cluster: [u8; 16],
        folder: &str,
        bytes: &BTreeMap<&str, u64>,
    ) -> Result<(), StorageError> {
        if self.contents.lock().is_listed {
            return Ok(());
        }
        self.check_far_store_marker(cluster).await?;
        let (near, far) = (self.near.list(folder).await?, self.far.list(folder).await?);
        let names = |infos: Vec<BlobInfo>| {
            let complete =
                infos.into_iter().filter(|info| bytes.get(info.name.as_str()) == Some(&info.bytes));
            complete.map(|info| info.name)
        };
        let mut known = self.contents.lock();
        known.near.extend(names(near));
        known.far.extend(names(far));
        known.is_listed = true;
        Ok(())
    }

    /// Checks that the far store belongs to this cluster, and that it is the one that the other brokers use. Writes the markers on first
    /// use.
    async fn check_far_store_marker(&self, cluster: [u8; 16]) -> Result<(), StorageError> {
        let (found, is_marked) =
            (self.far.get(MARKER_BLOB_NAME).await?, self.near.get(MARKER_BLOB_NAME).await?.is_some());
        let label = self.far.get(Label::NAME).await?.map(|label| Label::decode(&label));
        let is_foreign = label.is_some_and(|label| !label.is_ok_and(|label| label.cluster == cluster));
        match found {
            _ if is_foreign || found.as_ref().is_some_and(|found| found[..] != cluster) => {
                return Err(StorageError::Unavailable(
                    "it has another cluster's records; give each cluster its own prefix".to_owned(),
                ));
            }
            Some(_) if is_marked => return Ok(()),
            Some(_) => {}
            None if is_marked => {
                let reason =
                    "it is not the object store that this cluster has used; give all brokers the same one";
                return Err(StorageError::Unavailable(reason.to_owned()));
            }
            None => self.far.put(MARKER_BLOB_NAME, vec![Bytes::copy_from_slice(&cluster)]).await?,
        }
        self.near.put(MARKER_BLOB_NAME, vec![Bytes::from_static(b"marked")]).await
    }

    fn is_in_far_store(&self, name: &str) -> bool {
        self.contents.lock().far.contains(name)
    }

    fn is_in_near_store(&self, name: &str) -> bool {
        self.contents.lock().near.contains(name)
    }

    /// Performs the deferred deletes in the far store.
    async fn flush_pending_deletes(&self) -> Result<(), StorageError> {
        let names: Vec<_> = {
            let contents = &mut *self.contents.lock();
            // A listing may have found these blobs after their deletes were queued. If one is still in use, its near copy is the only one.
            for name in &contents.pending_deletes {
                contents.far.remove(name);
            }
            contents.pending_deletes.iter().cloned().collect()
        };
        if !names.is_empty() {
            self.far.delete(&names).await?;
        }
        self.contents.lock().pending_deletes.retain(|name| !names.contains(name));
        Ok(())
    }

    async fn put_far(&self, name: &str, mut bytes: Bytes) -> Result<(), StorageError> {
        if planted(Bug::CopyWithoutTail) {
            bytes.truncate(bytes.len() / 2);
        }
        self.far.put(name, vec![bytes]).await?;
        self.contents.lock().far.insert(name.to_owned());
        Ok(())
    }

    /// Deletes a blob from the near store, if the far store still returns its byte at `probed`. Otherwise the next round copies it again.
    async fn evict_from_near(&self, name: &str, probed: u64) -> Result<(), StorageError> {
        if self.far.get_range(name, probed..probed + 1).await?.is_none_or(|byte| byte.is_empty()) {
            self.invalidate();
            return Err(StorageError::Unavailable(format!(
                "the object store has lost {name}, so it stays on the disks and is copied again"
            )));
        }
        self.contents.lock().near.remove(name);
        self.near.delete(&[name.to_owned()]).await
    }
}

#[async_trait]
impl Blobs for Tiers {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.near.put(name, value).await?;
        self.contents.lock().near.insert(name.to_owned());
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        if self.is_in_near_store(name) || !self.is_in_far_store(name) {
            match self.near.get_range(name, range.clone()).await {
                Ok(Some(bytes)) => return Ok(Some(bytes)),
                Ok(None) => {}
                Err(error) => return self.far.get_range(name, range).await?.ok_or(error).map(Some),
            }
        }
        self.far.get_range(name, range).await
    }

    fn is_local(&self, name: &str) -> bool {
        (self.is_in_near_store(name) || !self.is_in_far_store(name)) && self.near.is_local(name)
    }

    async fn read_local(&self, name: &str, ranges: &[Range<u64>]) -> Option<Vec<Value>> {
        self.near.read_local(name, ranges).await
    }

    async fn heal(&self, name: &str) -> Result<bool, StorageError> {
        if !self.is_in_far_store(name) {
            return self.near.heal(name).await;
        }
        if self.is_in_near_store(name) {
            self.evict_from_near(name, 0).await?;
        }
        Ok(true)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        let mut all = self.near.list(folder).await?;
        all.extend(self.far.list(folder).await?);
        all.sort_unstable();
        all.dedup_by(|two, one| two.name == one.name);
        Ok(all)
    }

    /// Deletes the blobs from the near store immediately. The deletes in the far store are deferred until the next round of copying.
    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        self.near.delete(names).await?;
        let known = &mut *self.contents.lock();
        for name in names {
            known.near.remove(name);
            // Always queue the delete: an earlier owner may have left a copy in the far store, and deleting a missing blob is harmless.
            known.far.remove(name);
            known.pending_deletes.insert(name.clone());
        }
        Ok(())
    }
}

impl RemoteShard {
    /// Copies each segment to the far store, and evicts the segments that are past their local retention from the near store.
    pub(crate) async fn copy_and_evict(
        &self,
        tiers: &Tiers,
        tiering: Tiering<'_>,
    ) -> Result<(), StorageError> {
        let segments: Vec<_> =
            self.table.lock().current().filter(|stored| stored.data_bytes > 0).cloned().collect();
        let names_of = |stored: &Arc<StoredSegment>| -> Vec<Arc<str>> {
            stored.parts.iter().map(|part| self.segment_name(&part.blob_name)).collect()
        };
        let names: Vec<_> = segments.iter().map(names_of).collect();
        let parts = segments.iter().flat_map(|stored| &stored.parts);
        let bytes = names.iter().flatten().zip(parts).map(|(name, part)| (&**name, part.bytes)).collect();
        tiers
            .ensure_listed(tiering.cluster, &format!("{}/segments", self.folder), &bytes)
            .await
            .map_err(io)?;
        tiers.flush_pending_deletes().await.map_err(io)?;
        // The far store may have been emptied or replaced since it was listed.
        if names.iter().flatten().any(|name| !tiers.is_in_far_store(name)) {
            tiers.check_far_store_marker(tiering.cluster).await.map_err(io)?;
        }
        let mut result = Ok(());
        for (names, stored) in names.iter().zip(&segments) {
            let mut batches = None;
            for (number, name) in names.iter().enumerate().filter(|(_, name)| !tiers.is_in_far_store(name)) {
                match self.read_verified_part(tiers, stored, number, &mut batches, tiering.check).await {
                    Ok(None) => continue,
                    Ok(Some(bytes)) => tiers.put_far(name, bytes).await.map_err(io)?,
                    // The segment was replaced. Any of its parts that are still needed are copied with its successor.
                    Err(StorageError::Absent(_)) => break,
                    // One failed part must not block the copying of the others.
                    Err(error) => {
                        result = Err(error);
                        continue;
                    }
                }
                // The part may have been deleted during the copy. It may also be missing from the table briefly after a reload, so only its
                // far copy is dropped.
                if self.table.lock().reference_count(&stored.parts[number].blob_name) == 0 {
                    let mut known = tiers.contents.lock();
                    known.far.remove(&**name);
                    known.pending_deletes.insert(name.to_string());
                }
            }
        }
        // Skip the oldest segments, which were already evicted from the near store.
        let is_near = |names: &Vec<Arc<str>>| names.iter().any(|name| tiers.is_in_near_store(name));
        let first = names.iter().position(is_near).unwrap_or(names.len());
        let near = names.iter().zip(&segments).skip(first);
        for ((names, stored), can_evict) in near.zip(evictable(&segments[first..], tiering.keep)) {
            for (name, part) in names.iter().zip(&stored.parts) {
                if can_evict && tiers.is_in_near_store(name) && tiers.is_in_far_store(name) {
                    tiers.evict_from_near(name, part.bytes.saturating_sub(1)).await.map_err(io)?;
                }
            }
        }
        result
    }

    /// Reads a part from the near store and verifies all its batches, so that no damage is copied to the far store. Returns None if the
    /// part no longer exists. `batches` caches the segment's index for its other parts.
    async fn read_verified_part(
        &self,
        tiers: &Tiers,
        stored: &StoredSegment,
        number: usize,
        batches: &mut Option<Vec<PartBatches>>,
        check: BatchCheck,
    ) -> Result<Option<Bytes>, StorageError> {
        let (id, part) = (stored.info.id, &stored.parts[number]);
        let name = self.segment_name(&part.blob_name);
        for is_repaired in [false, true] {
            let Some(bytes) = tiers.near.get(&name).await.map_err(io)? else { return Ok(None) };
            let by_part = match batches {
                Some(by_part) => by_part,
                None => batches.insert(self.batches_by_part(stored, None).await?),
            };
            let is_intact = by_part[number].iter().all(|(_, batch)| {
                let Place::Segment { position, .. } = batch.place else { return false };
                let start = (position - part.start) as usize;
                let end = start + batch.bytes as usize;
                end <= bytes.len() && check(batch, &bytes.slice(start..end))
            });
            if is_intact {
                return Ok(Some(bytes));
            }
            if is_repaired || !self.repair_index_and_part(stored, Some(part)).await? {
                break;
            }
        }
        Err(StorageError::Damaged(Item::Segment(id), "it stays on the disks, and is not copied".to_owned()))
    }
}

/// Returns for each segment whether it may be evicted from the near store. `segments` must be in slot order.
fn evictable(segments: &[Arc<StoredSegment>], keep: &KeepOf<'_>) -> Vec<bool> {
    // For each partition: its local retention, and its bytes in the segments that are newer than the current one.
    let mut partitions = BTreeMap::<PartitionId, (Option<Keep>, u64)>::new();
    let mut can_evict = |stored: &Arc<StoredSegment>| {
        let mut is_needed = false;
        for (_, extent) in stored.info.extents.iter() {
            let id = extent.partition;
            let (keep, newer_bytes) = partitions.entry(id).or_insert_with(|| (keep(id), 0));
            is_needed |= keep.is_some_and(|keep| is_within_retention(&keep, &extent, *newer_bytes));
            *newer_bytes += extent.bytes;
        }
        !is_needed
    };
    let mut all: Vec<_> = segments.iter().rev().map(&mut can_evict).collect();
    all.reverse();
    all
}

fn is_within_retention(keep: &Keep, extent: &Extent, newer_bytes: u64) -> bool {
    let is_old = keep.since_ms.zip(extent.age_from_ms).is_some_and(|(since, time)| time < since);
    !is_old && keep.bytes.is_none_or(|bytes| newer_bytes < bytes)
}

#[cfg(test)]
mod tests {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_store::{SegmentId, SegmentInfo, memory::MemoryBlobs};

    use super::*;
    use crate::parts::BlobName;

    const ONE: PartitionId = PartitionId { topic: TopicId([1; 16]), index: 0 };
    const TWO: PartitionId = PartitionId { topic: TopicId([2; 16]), index: 0 };

    fn segment(first: u64, of: &[(PartitionId, i64)]) -> Arc<StoredSegment> {
        let extent = |(partition, time): &(PartitionId, i64)| Extent {
            partition: *partition,
            base_offset: 0,
            last_offset: 9,
            max_timestamp: *time,
            age_from_ms: Some(*time),
            bytes: 10,
            batches: 1,
            index_at: 0,
        };
        let (id, slots) = (SegmentId::sealed(Slot(first)), Slot(first)..Slot(first + 1));
        let info = SegmentInfo { id, slots, bytes: 10, extents: of.iter().map(extent).collect() };
        let blob_name = BlobName { first, end: first + 1, epoch: Epoch(1), serial: 1 };
        Arc::new(StoredSegment::new(&info, blob_name, 10, 0))
    }

    #[tokio::test]
    async fn blob_deleted_from_the_far_store_no_longer_counts_as_copied() {
        let (near, far) = (Arc::new(MemoryBlobs::default()), Arc::new(MemoryBlobs::default()));
        let tiers = Tiers::new(near, far);
        let (name, data) = ("shard/segments/part", Bytes::from_static(b"records"));
        tiers.put(name, vec![data.clone()]).await.unwrap();
        tiers.put_far(name, data.clone()).await.unwrap();

        // The shard reloads during the copy, so the part seems unused and the delete of its far copy is queued.
        tiers.contents.lock().pending_deletes.insert(name.to_owned());
        tiers.invalidate();
        tiers.ensure_listed([1; 16], "shard/segments", &BTreeMap::from([(name, 7)])).await.unwrap();
        assert!(tiers.is_in_far_store(name));
        tiers.flush_pending_deletes().await.unwrap();

        assert!(!tiers.is_in_far_store(name), "the near copy could be evicted");
        assert_eq!(tiers.get(name).await.unwrap(), Some(data));
    }

    #[tokio::test]
    async fn blob_that_the_far_store_lost_or_truncated_is_not_evicted() {
        let (name, data) = ("shard/segments/part", Bytes::from_static(b"records"));
        for remains in [None, Some(data.slice(..6))] {
            let tiers = Tiers::new(Arc::new(MemoryBlobs::default()), Arc::new(MemoryBlobs::default()));
            tiers.put(name, vec![data.clone()]).await.unwrap();
            tiers.put_far(name, data.clone()).await.unwrap();
            tiers.far.delete(&[name.to_owned()]).await.unwrap();
            if let Some(remains) = remains {
                tiers.far.put(name, vec![remains]).await.unwrap();
            }
            tiers.evict_from_near(name, 6).await.unwrap_err();
            assert!(!tiers.is_in_far_store(name), "it would not be copied again");
            assert_eq!(tiers.get(name).await.unwrap(), Some(data.clone()));
        }
    }

    #[test]
    fn segment_stays_in_the_near_store_while_any_partition_retains_it() {
        let all = [segment(0, &[(ONE, 5)]), segment(1, &[(ONE, 9), (TWO, 5)]), segment(2, &[(ONE, 20)])];
        let can_evict = |one, two| evictable(&all, &move |id| if id == ONE { one } else { two });
        let keep = |since_ms, bytes| Some(Keep { since_ms, bytes });
        assert_eq!(can_evict(keep(Some(10), None), None), [true, true, false]);
        assert_eq!(can_evict(keep(Some(10), None), keep(None, None)), [true, false, false]);
        assert_eq!(can_evict(keep(None, Some(11)), None), [true, false, false]);
        assert_eq!(can_evict(keep(Some(10), Some(1)), None), [true, true, false]);
        assert_eq!(can_evict(keep(None, None), None), [false, false, false]);
        assert_eq!(can_evict(None, None), [true, true, true]);
    }
}
