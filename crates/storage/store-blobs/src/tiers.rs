//! Two stores for segments (KIP-405): a near one takes new segments at once. A far one gets a copy of each soon after, and has
//! room for all. Old segments leave the near one.
//!
//! Invariant: a segment leaves the near store only after the far one has all of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Bug, PartitionId, planted};
use klamm_store::{
    BatchCheck, BlobError, BlobInfo, Blobs, Extent, Keep, KeepOf, Place, SegmentError, Tiering, Value,
};
use parking_lot::Mutex;

use crate::{RemoteShard, combining::PartBatches, segments::io, table::Stored};

/// The far store has the cluster's id under this name. The near one has the name once it is there.
const MARK: &str = "far-store";

/// A near store and a far one.
pub(crate) struct Tiers {
    near: Arc<dyn Blobs>,
    far: Arc<dyn Blobs>,
    known: Mutex<Known>,
}

/// What this process knows of both stores.
#[derive(Debug, Default)]
struct Known {
    /// Whether it has asked them. Before that, they may have more.
    has_looked: bool,
    /// The names of complete values.
    near: BTreeSet<String>,
    far: BTreeSet<String>,
    /// What is to be deleted from the far store, which need not answer when the near one needs space.
    owed: BTreeSet<String>,
}

impl Tiers {
    pub(crate) fn new(near: Arc<dyn Blobs>, far: Arc<dyn Blobs>) -> Self {
        Self { near, far, known: Mutex::default() }
    }

    /// Another owner may have changed what there is.
    pub(crate) fn forget(&self) {
        let mut known = self.known.lock();
        *known = Known { owed: std::mem::take(&mut known.owed), ..Known::default() };
    }

    /// Asks both stores once what they have. `bytes` are the values' sizes: a copy that lacks something does not count.
    async fn look(
        &self,
        cluster: [u8; 16],
        folder: &str,
        bytes: &BTreeMap<&str, u64>,
    ) -> Result<(), BlobError> {
        if self.known.lock().has_looked {
            return Ok(());
        }
        self.mark(cluster).await?;
        let (near, far) = (self.near.list(folder).await?, self.far.list(folder).await?);
        let names = |infos: Vec<BlobInfo>| {
            let whole = infos.into_iter().filter(|info| bytes.get(info.name.as_str()) == Some(&info.bytes));
            whole.map(|info| info.name)
        };
        let mut known = self.known.lock();
        known.near.extend(names(near));
        known.far.extend(names(far));
        known.has_looked = true;
        Ok(())
    }

    /// Makes sure that the far store is this cluster's, and the one that its other brokers have.
    async fn mark(&self, cluster: [u8; 16]) -> Result<(), BlobError> {
        let (found, is_marked) = (self.far.get(MARK).await?, self.near.get(MARK).await?.is_some());
        match found {
            Some(found) if found[..] != cluster => {
                return Err(BlobError(
                    "it has another cluster's records; give each cluster its own prefix".to_owned(),
                ));
            }
            Some(_) if is_marked => return Ok(()),
            Some(_) => {}
            None if is_marked => {
                let why =
                    "it is not the object store that this cluster has used; give all brokers the same one";
                return Err(BlobError(why.to_owned()));
            }
            None => self.far.put(MARK, vec![Bytes::copy_from_slice(&cluster)]).await?,
        }
        self.near.put(MARK, vec![Bytes::from_static(b"marked")]).await
    }

    fn has_far(&self, name: &str) -> bool {
        self.known.lock().far.contains(name)
    }

    fn has_near(&self, name: &str) -> bool {
        self.known.lock().near.contains(name)
    }

    /// Deletes from the far store what nobody needs any more.
    async fn delete_owed(&self) -> Result<(), BlobError> {
        let owed: Vec<_> = self.known.lock().owed.iter().cloned().collect();
        if !owed.is_empty() {
            self.far.delete(&owed).await?;
        }
        self.known.lock().owed.retain(|name| !owed.contains(name));
        Ok(())
    }

    async fn put_far(&self, name: &str, mut bytes: Bytes) -> Result<(), BlobError> {
        if planted(Bug::CopyWithoutTail) {
            bytes.truncate(bytes.len() / 2);
        }
        self.far.put(name, vec![bytes]).await?;
        self.known.lock().far.insert(name.to_owned());
        Ok(())
    }

    /// Removes a value from the near store. The far one has it.
    async fn leave(&self, name: &str) -> Result<(), BlobError> {
        self.known.lock().near.remove(name);
        self.near.delete(&[name.to_owned()]).await
    }
}

#[async_trait]
impl Blobs for Tiers {
    async fn put(&self, name: &str, value: Value) -> Result<(), BlobError> {
        self.near.put(name, value).await?;
        self.known.lock().near.insert(name.to_owned());
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, BlobError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, BlobError> {
        if self.has_near(name) || !self.has_far(name) {
            match self.near.get_range(name, range.clone()).await {
                Ok(Some(bytes)) => return Ok(Some(bytes)),
                Ok(None) => {}
                Err(error) => return self.far.get_range(name, range).await?.ok_or(error).map(Some),
            }
        }
        self.far.get_range(name, range).await
    }

    fn is_local(&self, name: &str) -> bool {
        (self.has_near(name) || !self.has_far(name)) && self.near.is_local(name)
    }

    async fn read_local(&self, name: &str, ranges: &[Range<u64>]) -> Option<Vec<Value>> {
        self.near.read_local(name, ranges).await
    }

    async fn heal(&self, name: &str) -> Result<bool, BlobError> {
        if !self.has_far(name) {
            return self.near.heal(name).await;
        }
        if self.has_near(name) {
            self.leave(name).await?;
        }
        Ok(true)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, BlobError> {
        let mut all = self.near.list(folder).await?;
        all.extend(self.far.list(folder).await?);
        all.sort_unstable();
        all.dedup_by(|two, one| two.name == one.name);
        Ok(all)
    }

    /// Space in the near store is free at once. The far one gets its part with the next copies.
    async fn delete(&self, names: &[String]) -> Result<(), BlobError> {
        self.near.delete(names).await?;
        let known = &mut *self.known.lock();
        for name in names {
            known.near.remove(name);
            // What an earlier owner left there is not known. Deleting what is not there does no harm.
            known.far.remove(name);
            known.owed.insert(name.clone());
        }
        Ok(())
    }
}

impl RemoteShard {
    /// Copies each segment to the far store, and removes from the near one what is not wanted there.
    pub(crate) async fn bring_away(&self, tiers: &Tiers, tiering: Tiering<'_>) -> Result<(), SegmentError> {
        let segments: Vec<_> =
            self.table.lock().current().filter(|stored| stored.data_bytes > 0).cloned().collect();
        let names_of = |stored: &Arc<Stored>| -> Vec<Arc<str>> {
            stored.parts.iter().map(|part| self.segment_name(&part.written)).collect()
        };
        let names: Vec<_> = segments.iter().map(names_of).collect();
        let parts = segments.iter().flat_map(|stored| &stored.parts);
        let bytes = names.iter().flatten().zip(parts).map(|(name, part)| (&**name, part.bytes)).collect();
        tiers.look(tiering.cluster, &format!("{}/segments", self.folder), &bytes).await.map_err(io)?;
        tiers.delete_owed().await.map_err(io)?;
        let mut result = Ok(());
        for (names, stored) in names.iter().zip(&segments) {
            let mut batches = None;
            for (number, name) in names.iter().enumerate().filter(|(_, name)| !tiers.has_far(name)) {
                match self.whole(tiers, stored, number, &mut batches, tiering.check).await {
                    Ok(None) => continue,
                    Ok(Some(bytes)) => tiers.put_far(name, bytes).await.map_err(io)?,
                    // Its parts that are still needed come with the segment that replaced it.
                    Err(SegmentError::Gone(_)) => break,
                    // The others need not wait for it.
                    Err(error) => {
                        result = Err(error);
                        continue;
                    }
                }
                // It may have been deleted on its way. After a reload, it may also be unknown for a moment: its near copy stays.
                if self.table.lock().users_of(&stored.parts[number].written) == 0 {
                    let mut known = tiers.known.lock();
                    known.far.remove(&**name);
                    known.owed.insert(name.to_string());
                }
            }
        }
        // Older ones have left already.
        let is_near = |names: &Vec<Arc<str>>| names.iter().any(|name| tiers.has_near(name));
        let first = names.iter().position(is_near).unwrap_or(names.len());
        for (names, goes) in names[first..].iter().zip(leave(&segments[first..], tiering.keep)) {
            for name in names {
                if goes && tiers.has_near(name) && tiers.has_far(name) {
                    tiers.leave(name).await.map_err(io)?;
                }
            }
        }
        result
    }

    /// A part in the near store with all its batches as they were written; None if it is gone. The far store gets no damage.
    /// `batches` keeps the segment's index for its other parts.
    async fn whole(
        &self,
        tiers: &Tiers,
        stored: &Stored,
        number: usize,
        batches: &mut Option<Vec<PartBatches>>,
        check: BatchCheck,
    ) -> Result<Option<Bytes>, SegmentError> {
        let (id, part) = (stored.info.id, &stored.parts[number]);
        let name = self.segment_name(&part.written);
        for is_healed in [false, true] {
            let Some(bytes) = tiers.near.get(&name).await.map_err(io)? else { return Ok(None) };
            let by_part = match batches {
                Some(by_part) => by_part,
                None => batches.insert(self.batches_by_part(stored, None).await?),
            };
            let is_whole = by_part[number].iter().all(|(_, batch)| {
                let Place::Segment { position, .. } = batch.place else { return false };
                let start = (position - part.start) as usize;
                let end = start + batch.bytes as usize;
                end <= bytes.len() && check(batch, &bytes.slice(start..end))
            });
            if is_whole {
                return Ok(Some(bytes));
            }
            if is_healed || !self.heal_part(stored, Some(part)).await? {
                break;
            }
        }
        Err(SegmentError::Damaged { id, what: "it stays on the disks, and is not copied".to_owned() })
    }
}

/// Whether the near store need not have each of these segments. They are in the order of their slots.
fn leave(segments: &[Arc<Stored>], keep: &KeepOf<'_>) -> Vec<bool> {
    // What each partition keeps, and what it has behind the segment.
    let mut partitions = BTreeMap::<PartitionId, (Option<Keep>, u64)>::new();
    let mut goes = |stored: &Arc<Stored>| {
        let mut is_wanted = false;
        for (_, extent) in stored.info.extents.iter() {
            let id = extent.partition;
            let (keep, behind) = partitions.entry(id).or_insert_with(|| (keep(id), 0));
            is_wanted |= keep.is_some_and(|keep| is_kept(&keep, &extent, *behind));
            *behind += extent.bytes;
        }
        !is_wanted
    };
    let mut all: Vec<_> = segments.iter().rev().map(&mut goes).collect();
    all.reverse();
    all
}

fn is_kept(keep: &Keep, extent: &Extent, behind: u64) -> bool {
    let is_old = keep.since_ms.zip(extent.age_from_ms).is_some_and(|(since, time)| time < since);
    !is_old && keep.bytes.is_none_or(|bytes| behind < bytes)
}

#[cfg(test)]
mod tests {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_store::{SegmentId, SegmentInfo};

    use super::*;
    use crate::parts::Written;

    const ONE: PartitionId = PartitionId { topic: TopicId([1; 16]), index: 0 };
    const TWO: PartitionId = PartitionId { topic: TopicId([2; 16]), index: 0 };

    fn segment(first: u64, of: &[(PartitionId, i64)]) -> Arc<Stored> {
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
        let written = Written { first, end: first + 1, epoch: Epoch(1), serial: 1 };
        Arc::new(Stored::new(&info, written, 10, 0))
    }

    #[test]
    fn a_segment_stays_near_while_a_partition_wants_something_of_it() {
        let all = [segment(0, &[(ONE, 5)]), segment(1, &[(ONE, 9), (TWO, 5)]), segment(2, &[(ONE, 20)])];
        let goes = |one, two| leave(&all, &move |id| if id == ONE { one } else { two });
        let keep = |since_ms, bytes| Some(Keep { since_ms, bytes });
        assert_eq!(goes(keep(Some(10), None), None), [true, true, false]);
        assert_eq!(goes(keep(Some(10), None), keep(None, None)), [true, false, false]);
        assert_eq!(goes(keep(None, Some(11)), None), [true, false, false]);
        assert_eq!(goes(keep(Some(10), Some(1)), None), [true, true, false]);
        assert_eq!(goes(keep(None, None), None), [false, false, false]);
        assert_eq!(goes(None, None), [true, true, true]);
    }
}
