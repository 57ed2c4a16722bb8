//! Scenarios for segment merges: retained batches read back unchanged, dropped batches are gone, and no reader ever gets wrong bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use klamm_model::{Epoch, Offset, PartitionId, Slot, TopicId};
use parking_lot::Mutex;

use super::{Harness, SHARD};
use crate::{
    BatchAt, BatchTime, Driver, Entry, EntryHash, EntryKind, Header, Item, Key, Listing, Merge, Name, Nonce,
    Place, SegmentId, SegmentInfo, Segments, StorageError, Written, entry::crc32c, flatten,
};

/// The number of slots in each file. Each slot has one batch of two offsets for every partition.
const SLOTS_PER_FILE: u64 = 10;
const PARTITIONS: [u8; 4] = [3, 1, 4, 2];

fn partition(number: u8) -> PartitionId {
    PartitionId { topic: TopicId([number; 16]), index: 1 }
}

/// Returns unique contents for a batch. One batch is larger than a merge reads at a time.
fn batch_contents(number: u8, base_offset: Offset) -> Bytes {
    let times = if number == 4 && base_offset == 8 { 30_000 } else { 1 + base_offset as usize % 7 };
    Bytes::from(format!("<{number}:{base_offset}>").repeat(times))
}

fn is_intact(batch: &BatchAt, bytes: &Bytes) -> bool {
    PARTITIONS.iter().any(|number| batch_contents(*number, batch.base_offset) == bytes)
}

fn refuses_offset_24(batch: &BatchAt, bytes: &Bytes) -> bool {
    is_intact(batch, bytes) && batch.base_offset != 24
}

/// The fixture of a merge scenario: a store and its sealed segments.
struct Fixture<H: Harness> {
    harness: H,
    store: Arc<H::Driver>,
    infos: Vec<SegmentInfo>,
    /// The journal's first slot, and the manifest of the checkpoint at that slot.
    head: Mutex<(Slot, Vec<(Bytes, Bytes)>)>,
}

impl<H: Harness<Driver: Segments>> Fixture<H> {
    /// Writes and seals `count` files, and starts an active one.
    async fn with_sealed_files(harness: H, count: u64) -> Self {
        let store = harness.handle().await;
        let mut infos = Vec::new();
        for file in 0..count {
            let slots = Slot(file * SLOTS_PER_FILE)..Slot((file + 1) * SLOTS_PER_FILE);
            let mut batches = Vec::new();
            for slot in slots.start.0..slots.end.0 {
                batches.extend(put(&*store, slot).await);
            }
            batches.sort_by_key(|(partition, batch)| (*partition, batch.base_offset));
            store.roll(slots.end).await.unwrap();
            infos.push(store.seal(slots, batches).await.unwrap());
        }
        put(&*store, count * SLOTS_PER_FILE).await;
        Self { harness, store, infos, head: Mutex::default() }
    }

    /// Simulates a checkpoint up to `end` that becomes the head.
    fn checkpoint(&self, end: Slot) {
        let entries = self.store.manifest(end);
        let pairs = entries.iter().map(|entry| (Bytes::copy_from_slice(entry.key()), entry.value()));
        *self.head.lock() = (end, pairs.collect());
        self.store.head_moved(end);
    }

    /// Runs a merge, and then saves a checkpoint.
    async fn run_merge(&self, merge: &Merge) -> Result<Option<SegmentInfo>, StorageError> {
        let merged = self.store.merge(merge, crate::MergeKind::Copy).await;
        let end = self.head.lock().0;
        self.checkpoint(end);
        merged
    }

    async fn trim(&self, head: u64) {
        let marker = vec![Bytes::from_static(b"marker")];
        Driver::put(&*self.store, Name::Head(Slot(head)), marker, Written::ignore()).await.unwrap();
        let below = Driver::list(&*self.store, Listing::EntriesBelow(Slot(head))).await.unwrap();
        Driver::delete(&*self.store, &below).await.unwrap();
        self.checkpoint(Slot(head));
    }

    /// Creates a store with `count` sealed files, and trims its journal up to the active file.
    async fn with_trimmed_journal(harness: H, count: u64) -> Self {
        let files = Self::with_sealed_files(harness, count).await;
        files.trim(count * SLOTS_PER_FILE).await;
        files
    }

    fn build_merge(&self, inputs: &[SegmentId], keep: &[(u8, Offset)]) -> Merge {
        let keep = keep.iter().map(|(number, from)| (partition(*number), offsets_from(*from))).collect();
        Merge { inputs: inputs.to_vec(), keep, rewrite: BTreeMap::new(), check: is_intact }
    }

    fn segment_ids(&self, files: Range<usize>) -> Vec<SegmentId> {
        self.infos[files].iter().map(|info| info.id).collect()
    }

    async fn delete_replaced(&self) {
        for id in self.store.replaced() {
            Segments::delete(&*self.store, id).await.unwrap();
        }
        assert_eq!(self.store.replaced(), []);
    }

    /// Simulates a crash of all processes, and reopens the store from the last checkpoint.
    async fn restart(self) -> Self {
        let Self { harness, store, infos, head } = self;
        drop(store);
        harness.restart().await.unwrap();
        let store = harness.handle().await;
        let (slot, manifest) = head.lock().clone();
        store.begin(Epoch(2), slot, Box::pin(futures_util::stream::iter([Ok(manifest)]))).await.unwrap();
        Self { harness, store, infos, head }
    }

    async fn list(&self) -> Vec<SegmentInfo> {
        Segments::list(&*self.store).await.unwrap()
    }

    /// Returns a partition's batches in these segments, and checks them against their extents.
    async fn batches(&self, infos: &[SegmentInfo], number: u8) -> Vec<BatchAt> {
        let mut batches = Vec::new();
        for info in infos {
            for extent in info.extents.iter().filter(|extent| extent.partition == partition(number)) {
                let indexed = self.store.index(info.id, extent).await.unwrap();
                assert_eq!(indexed.len(), extent.batches as usize);
                assert_eq!(indexed.iter().map(|batch| u64::from(batch.bytes)).sum::<u64>(), extent.bytes);
                assert_eq!(
                    (indexed[0].base_offset, indexed[indexed.len() - 1].last_offset),
                    (extent.base_offset, extent.last_offset)
                );
                let latest = indexed.iter().map(|batch| batch.time.max_timestamp()).max();
                assert_eq!(latest, Some(extent.max_timestamp));
                let youngest = indexed.iter().map(|batch| batch.time.age_from_ms()).max();
                assert_eq!(youngest, Some(extent.age_from_ms));
                assert!(indexed.iter().all(|batch| batch.segment() == Some(info.id)));
                batches.extend(indexed);
            }
        }
        batches
    }

    /// Asserts that the segments hold exactly these offsets of a partition, with the expected bytes.
    async fn check(&self, infos: &[SegmentInfo], number: u8, offsets: Range<Offset>) {
        self.assert_offset_ranges(infos, number, &[offsets]).await;
    }

    async fn assert_offset_ranges(&self, infos: &[SegmentInfo], number: u8, parts: &[Range<Offset>]) {
        let batches = self.batches(infos, number).await;
        let bases: Vec<Offset> = batches.iter().map(|batch| batch.base_offset).collect();
        let expected = parts.iter().flat_map(|offsets| offsets.clone().step_by(2));
        assert_eq!(bases, expected.collect::<Vec<_>>(), "partition {number}");
        let values = self.store.read(&batches).await.unwrap();
        for (batch, value) in batches.iter().zip(values) {
            assert_eq!(
                (batch.last_offset, batch.time),
                (batch.base_offset + 1, expected_batch_time(batch.base_offset))
            );
            assert!(
                flatten(value) == batch_contents(number, batch.base_offset),
                "partition {number}, {batch:?}"
            );
        }
    }
}

/// Returns the range of all offsets starting at `from`.
fn offsets_from(from: Offset) -> Vec<Range<Offset>> {
    std::iter::once(from..Offset::MAX).collect()
}

/// Returns the expected time of a batch. Every second batch has no timestamp.
fn expected_batch_time(base_offset: Offset) -> BatchTime {
    BatchTime::of(if base_offset % 4 == 0 { 1000 - base_offset } else { -1 }, 500 + base_offset)
}

/// Writes the journal entry for a slot, and returns its batches.
async fn put(store: &(impl Driver + ?Sized), slot: u64) -> Vec<(PartitionId, BatchAt)> {
    let (mut payload, mut batches) = (Vec::new(), Vec::new());
    let key = Key { epoch: Epoch(1), slot: Slot(slot) };
    for number in PARTITIONS {
        payload.extend_from_slice(b"record header");
        let base_offset = slot as Offset * 2;
        let bytes = batch_contents(number, base_offset);
        let place = Place::Journal { key, at: payload.len() as u32 };
        payload.extend_from_slice(&bytes);
        let batch = BatchAt {
            base_offset,
            last_offset: base_offset + 1,
            time: expected_batch_time(base_offset),
            place,
            bytes: bytes.len() as u32,
        };
        batches.push((partition(number), batch));
    }
    let header = Header {
        kind: EntryKind::Records,
        shard: SHARD,
        key,
        epoch: Epoch(1),
        writer: 1,
        nonce: Nonce([1; 16]),
        previous: EntryHash(0),
        durable: Slot(slot),
        time_ms: 0,
        payload_bytes: payload.len() as u32,
        payload_crc: crc32c([&payload[..]]),
    };
    let entry = Entry { header, payload: vec![payload.into()] };
    store.put(Name::Entry(key), entry.encode(), Written::ignore()).await.unwrap();
    batches
}

pub(super) async fn needed_is_kept_and_the_rest_goes<H: Harness<Driver: Segments>>(harness: H) {
    let mut files = Fixture::with_trimmed_journal(harness, 4).await;
    let mut old = Vec::new();
    for number in PARTITIONS {
        old.extend(files.batches(&files.infos, number).await);
    }
    let before = files.store.read(&old).await.unwrap();
    // Partition 1 is fully retained. Partition 2 starts within a batch of the second file, and 3 after the last file. The topic of 4 was
    // deleted.
    let merge = files.build_merge(&files.segment_ids(0..3), &[(1, 0), (2, 25), (3, 1000)]);
    let info = files.run_merge(&merge).await.unwrap().expect("something is left");
    assert_eq!(info.id, SegmentId { first: Slot(0), generation: 1 });
    assert_eq!(info.slots, Slot(0)..Slot(30));
    let names: Vec<_> = info.extents.iter().map(|extent| extent.partition).collect();
    assert_eq!(names, [partition(1), partition(2)]);
    assert!(info.bytes < files.infos[..3].iter().map(|info| info.bytes).sum::<u64>());
    assert!(files.store.read(&old).await.unwrap() == before, "the inputs are there until they are deleted");
    let last = files.infos[3].clone();
    for round in 0..3 {
        let list = files.list().await;
        assert_eq!(list, [info.clone(), last.clone()]);
        files.check(&list, 1, 0..80).await;
        files.check(&list, 2, 24..80).await;
        files.check(&list, 3, 60..80).await;
        match round {
            0 => {
                assert_eq!(files.store.replaced(), files.segment_ids(0..3));
                files.delete_replaced().await;
                for batch in &old {
                    let gone = batch.segment().filter(|id| *id != last.id);
                    let read = files.store.read(&[*batch]).await;
                    assert_eq!(read.is_ok(), gone.is_none());
                    assert_eq!(read.err(), gone.map(|id| StorageError::Absent(Item::Segment(id))));
                }
                let index = files.store.index(files.infos[0].id, &files.infos[0].extents[0]).await;
                assert_eq!(index, Err(StorageError::Absent(Item::Segment(files.infos[0].id))));
            }
            _ => files = files.restart().await,
        }
    }
    let mut keys = Driver::list(&*files.store, Listing::EntriesBelow(Slot(1000))).await.unwrap();
    assert_eq!(keys.pop(), Some(Name::Entry(Key { epoch: Epoch(1), slot: Slot(40) })), "the journal goes on");
    put(&*files.store, 41).await;
}

/// A merged segment stores its batches sorted by partition and offset.
pub(super) async fn runs_are_sorted<H: Harness<Driver: Segments>>(harness: H) {
    let files = Fixture::with_trimmed_journal(harness, 5).await;
    let keep = PARTITIONS.map(|number| (number, 0));
    let info = files.run_merge(&files.build_merge(&files.segment_ids(0..5), &keep)).await.unwrap().unwrap();
    let mut last = None;
    for number in [1, 2, 3, 4] {
        files.check(std::slice::from_ref(&info), number, 0..100).await;
        for batch in files.batches(std::slice::from_ref(&info), number).await {
            let Place::Segment { position, .. } = batch.place else { panic!("{batch:?}") };
            assert!(last < Some(position), "by partition, then by offset");
            last = Some(position);
        }
    }
}

/// A merge that retains no batches writes no segment.
pub(super) async fn nothing_left_is_nothing_written<H: Harness<Driver: Segments>>(harness: H) {
    let files = Fixture::with_trimmed_journal(harness, 2).await;
    let merge = files.build_merge(&files.segment_ids(0..2), &[(1, 40), (2, 1000)]);
    assert_eq!(files.run_merge(&merge).await, Ok(None));
    assert_eq!((files.list().await, files.store.replaced()), (files.infos.clone(), vec![]));
}

/// A merge is rejected while an input has slots at or above the journal's head.
pub(super) async fn what_the_journal_needs_is_refused<H: Harness<Driver: Segments>>(harness: H) {
    let files = Fixture::with_sealed_files(harness, 3).await;
    let merge = files.build_merge(&files.segment_ids(1..3), &[(1, 0)]);
    for head in [None, Some(10), Some(29)] {
        if let Some(head) = head {
            files.trim(head).await;
        }
        let refused = files.run_merge(&merge).await;
        assert!(matches!(refused, Err(StorageError::Unavailable(_))), "{refused:?}");
        assert_eq!((files.list().await, files.store.replaced()), (files.infos.clone(), vec![]));
    }
    files.trim(30).await;
    files.run_merge(&merge).await.unwrap().unwrap();
}

pub(super) async fn damage_is_not_copied<H: Harness<Driver: Segments>>(harness: H) {
    let files = Fixture::with_trimmed_journal(harness, 3).await;
    let mut merge = files.build_merge(&files.segment_ids(0..3), &[(1, 0), (2, 0)]);
    merge.check = refuses_offset_24;
    let refused = files.run_merge(&merge).await;
    let Err(StorageError::Damaged(Item::Segment(id), what)) = refused else { panic!("{refused:?}") };
    assert_eq!(id, files.infos[1].id);
    assert!(what.contains("offset 24"), "{what}");
    assert_eq!((files.list().await, files.store.replaced()), (files.infos.clone(), vec![]));
    files.check(&files.infos, 1, 0..60).await;
    // The merge succeeds if it drops the damaged batches, because dropped batches and other partitions are not read.
    merge.keep = BTreeMap::from([(partition(1), offsets_from(26))]);
    let info = files.run_merge(&merge).await.unwrap().unwrap();
    files.check(&[info], 1, 26..60).await;
}

/// A log and its fork need different offset ranges of the same stored partition.
pub(super) async fn a_merged_segment_may_have_gaps<H: Harness<Driver: Segments>>(harness: H) {
    let mut files = Fixture::with_trimmed_journal(harness, 4).await;
    let mut merge = files.build_merge(&files.segment_ids(0..3), &[]);
    merge.keep.insert(partition(1), vec![50..Offset::MAX, 4..10, 6..12]);
    merge.keep.insert(partition(2), vec![0..2, 30..32]);
    let info = files.run_merge(&merge).await.unwrap().unwrap();
    let check = async |files: &Fixture<H>, info: &SegmentInfo| {
        files.assert_offset_ranges(std::slice::from_ref(info), 1, &[4..12, 50..60]).await;
        files.assert_offset_ranges(std::slice::from_ref(info), 2, &[0..2, 30..32]).await;
    };
    check(&files, &info).await;
    files = files.restart().await;
    assert_eq!(files.list().await[0], info);
    check(&files, &info).await;
    let second_merge = files.build_merge(&[info.id, files.infos[3].id], &[(1, 8), (2, 0)]);
    let info = files.run_merge(&second_merge).await.unwrap().unwrap();
    files.assert_offset_ranges(&[info], 1, &[8..12, 50..80]).await;
}

pub(super) async fn merged_segments_merge_again<H: Harness<Driver: Segments>>(harness: H) {
    let mut files = Fixture::with_trimmed_journal(harness, 5).await;
    let first = files
        .run_merge(&files.build_merge(&files.segment_ids(0..2), &[(1, 0), (2, 30)]))
        .await
        .unwrap()
        .unwrap();
    let second = files
        .run_merge(&files.build_merge(&files.segment_ids(3..5), &[(1, 0), (2, 30)]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(files.list().await, [first.clone(), files.infos[2].clone(), second.clone()]);
    // Merge again while the inputs of the first two merges still exist.
    let inputs = [first.id, files.infos[2].id, second.id];
    let third = files.run_merge(&files.build_merge(&inputs, &[(1, 33), (2, 30)])).await.unwrap().unwrap();
    assert_eq!((third.id.generation, third.slots.clone()), (2, Slot(0)..Slot(50)));
    assert_eq!(files.store.replaced().len(), 7);
    for _ in 0..2 {
        assert_eq!(files.list().await, std::slice::from_ref(&third));
        files.check(std::slice::from_ref(&third), 1, 32..100).await;
        files.check(std::slice::from_ref(&third), 2, 30..100).await;
        files = files.restart().await;
        files.delete_replaced().await;
    }
    // A single segment can be merged on its own, and a merged segment can be deleted like any other.
    let last = files.run_merge(&files.build_merge(&[third.id], &[(2, 90)])).await.unwrap().unwrap();
    files.delete_replaced().await;
    files.check(std::slice::from_ref(&last), 2, 90..100).await;
    Segments::delete(&*files.store, last.id).await.unwrap();
    Segments::delete(&*files.store, last.id).await.unwrap();
    files.checkpoint(Slot(50));
    files = files.restart().await;
    assert_eq!(files.list().await, []);
}

/// A merge may span the slots of segments that were deleted.
pub(super) async fn over_a_gap<H: Harness<Driver: Segments>>(harness: H) {
    let mut files = Fixture::with_trimmed_journal(harness, 4).await;
    for dead in [1, 2] {
        Segments::delete(&*files.store, files.infos[dead].id).await.unwrap();
    }
    let inputs = [files.infos[0].id, files.infos[3].id];
    let info = files.run_merge(&files.build_merge(&inputs, &[(1, 0)])).await.unwrap().unwrap();
    assert_eq!(info.slots, Slot(0)..Slot(40));
    files.delete_replaced().await;
    files = files.restart().await;
    assert_eq!(files.list().await, std::slice::from_ref(&info));
    let bases: Vec<_> = files.batches(&[info], 1).await.iter().map(|batch| batch.base_offset).collect();
    assert_eq!(bases, (0..20).chain(60..80).step_by(2).collect::<Vec<_>>());
    let lost = files.build_merge(&[SegmentId::sealed(Slot(10))], &[(1, 0)]);
    assert_eq!(
        files.run_merge(&lost).await,
        Err(StorageError::Absent(Item::Segment(SegmentId::sealed(Slot(10)))))
    );
}

pub(super) async fn readers_race_with_merges<H: Harness<Driver: Segments>>(harness: H) {
    let files = Fixture::with_trimmed_journal(harness, 8).await;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (store, stopped) = (Arc::clone(&files.store), stopped.clone());
            tokio::spawn(async move {
                let (mut successes, mut gone) = (0, 0);
                while !*stopped.borrow() || successes == 0 {
                    for info in Segments::list(&*store).await.unwrap() {
                        for extent in &info.extents {
                            let Ok(batches) = store.index(info.id, extent).await else { continue };
                            tokio::task::yield_now().await;
                            match store.read(&batches).await {
                                Ok(values) => {
                                    for (batch, value) in batches.iter().zip(values) {
                                        let number = extent.partition.topic.0[0];
                                        assert!(flatten(value) == batch_contents(number, batch.base_offset));
                                    }
                                    successes += 1;
                                }
                                Err(StorageError::Absent(_)) => gone += 1,
                                Err(error) => panic!("{error}"),
                            }
                        }
                    }
                    tokio::task::yield_now().await;
                }
                (successes, gone)
            })
        })
        .collect();
    let keep = PARTITIONS.map(|number| (number, 20));
    for round in 0..6 {
        let list = files.list().await;
        let inputs: Vec<_> = list.iter().take(2).map(|info| info.id).collect();
        let merged = files.run_merge(&files.build_merge(&inputs, &keep)).await.unwrap();
        assert!(merged.is_some(), "round {round}");
        files.delete_replaced().await;
    }
    let _ = stop.send(true);
    for reader in readers {
        assert!(reader.await.unwrap().0 > 0);
    }
    let list = files.list().await;
    assert_eq!(list.iter().map(|info| info.id).collect::<BTreeSet<_>>().len(), 2);
    for number in PARTITIONS {
        files.check(&list, number, 20..160).await;
    }
}
