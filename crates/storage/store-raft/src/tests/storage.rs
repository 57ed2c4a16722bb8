//! Measures how much a replica reads and writes on its disk for a segment of small batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Env;
use klamm_model::Slot;
use klamm_store::{AppendError, Entry, Head, Journal, StorageError, Tail, Written, flatten};
use klamm_store_file::FileStore;
use klamm_testing::TempDir;
use openraft::RaftSnapshotBuilder as _;

use super::group;
use crate::{
    command::ValueName,
    files::ValueFiles,
    machine::{GroupStateMachine, ValueStorage},
    pieces::{ENCODED_PIECE_BYTES, Location, Piece, StoredValue},
};

const BATCH_BYTES: usize = 100;
const PARTITIONS: usize = 4;

/// A journal that counts its reads, each of which loads and verifies complete entries.
struct CountingJournal(Arc<dyn Journal>, Arc<AtomicUsize>);

#[async_trait]
impl Journal for CountingJournal {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        self.0.append(entry, written).await
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.read(from, bytes_max).await
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        self.0.tail().await
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.0.head().await
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        self.0.trim(head).await
    }
}

/// A replica with one segment, whose batches lie in two complete files of the shared log.
struct Replica {
    machine: GroupStateMachine,
    /// The segment's bytes.
    expected: Bytes,
    entry_reads: Arc<AtomicUsize>,
    _store: Arc<FileStore>,
    folder: TempDir,
}

fn segment() -> ValueName {
    ValueName::Blob("shard-0001/segments/a".into())
}

impl Replica {
    /// Creates a replica with `count` batches. In the log the partitions are interleaved, and in the segment the batches are grouped by
    /// partition.
    async fn with_batches(count: usize) -> Self {
        let (folder, entry_reads) = (TempDir::fast(), Arc::new(AtomicUsize::new(0)));
        let wrap = |journal| Arc::new(CountingJournal(journal, Arc::clone(&entry_reads))) as _;
        let (store, log) = group(folder.path(), 1, wrap).await;
        let files = ValueFiles::open(&Env::os(), &folder.path().join("values")).await.expect("it opens");
        let batch = |number: usize| Bytes::from((number as u32).to_be_bytes().repeat(BATCH_BYTES / 4));
        let mut locations = Vec::new();
        for half in [0..count / 2, count / 2..count] {
            let values = half.map(|number| vec![batch(number)]).collect();
            locations.extend(log.put_values(values).await.expect("they are written"));
            log.log.roll();
        }
        log.put_values(Vec::new()).await.expect("the third file begins");
        let mut order: Vec<usize> = (0..count).collect();
        order.sort_by_key(|number| number % PARTITIONS);
        let pieces =
            order.iter().map(|number| Piece { location: locations[*number], bytes: BATCH_BYTES as u64 });
        let disk = ValueStorage {
            log: Arc::clone(&log.log),
            files,
            tables: Arc::default(),
            relocation: Arc::default(),
            deletion_lock: Arc::default(),
        };
        let machine = GroupStateMachine::new(log, disk);
        machine.applied.lock().state.values.insert(segment(), StoredValue::new(pieces));
        let expected = flatten(order.into_iter().map(batch).collect());
        Self { machine, expected, entry_reads, _store: store, folder }
    }

    fn stored(&self) -> StoredValue {
        self.machine.applied.lock().state.values[&segment()].clone()
    }

    /// Retires the log's oldest file as a kept file, as garbage collection does. Returns its first slot.
    async fn keep_file(&mut self) -> Slot {
        let log = Arc::clone(&self.machine.storage.log);
        let (slots, _) = log.files().remove(0);
        let positions = log.seal_as_kept_file(slots.clone()).await.expect("it is sealed");
        {
            let mut plan = self.machine.storage.relocation.lock();
            plan.positions.extend(positions.into_iter().map(|(slot, at)| (slot, (slots.start, at))));
            plan.horizon = slots.end;
        }
        self.machine.build_snapshot().await.expect("it is saved");
        log.trim(slots.end).await.expect("it is trimmed");
        slots.start
    }

    async fn value_file_bytes(&self) -> usize {
        let (disk, folder) = (Env::os().disk, self.folder.path().join("values"));
        let mut bytes = 0;
        for name in disk.list(&folder).await.expect("the folder is there") {
            bytes += disk.read(&folder.join(name)).await.expect("it is read").len();
        }
        bytes
    }

    /// Checks the segment's bytes by reading it completely, and in ranges that split batches.
    async fn check_bytes(&self) {
        let (disk, stored, end) = (&self.machine.storage, self.stored(), self.expected.len() as u64);
        assert!(flatten(disk.read(&stored).await.expect("it is read")) == self.expected);
        let ranges = [end - 1..end, 50..end - 50, 7..7, 0..100];
        let read = disk.read_ranges(&stored, &ranges).await.expect("they are read");
        assert_eq!(read.len(), ranges.len());
        for (range, value) in ranges.into_iter().zip(read) {
            let expected = self.expected.slice(range.start as usize..range.end as usize);
            assert!(flatten(value) == expected, "{range:?}");
        }
        assert!(disk.read_ranges(&stored, &[0..1, end..end + 1]).await.is_err());
    }
}

#[tokio::test]
async fn batches_are_read_without_their_entries_and_without_a_copy() {
    let replica = Replica::with_batches(40).await;
    let before = replica.entry_reads.load(Ordering::Relaxed);
    // The first batches of two partitions are adjacent in the log.
    let ranges: [Range<u64>; 2] = [0..100, 1000..1100];
    let read = replica.machine.storage.read_ranges(&replica.stored(), &ranges).await.expect("they are read");
    assert_eq!(read, [vec![replica.expected.slice(..100)], vec![replica.expected.slice(1000..1100)]]);
    assert_eq!(read[0][0].as_ptr_range().end, read[1][0].as_ptr(), "they share the buffer of one read");
    assert_eq!(replica.entry_reads.load(Ordering::Relaxed), before);

    replica.check_bytes().await;
    assert!(replica.entry_reads.load(Ordering::Relaxed) > before, "a whole value is verified");
}

#[tokio::test]
async fn a_segment_of_small_batches_is_written_once_and_has_few_pieces() {
    const COUNT: usize = 5000;
    let mut replica = Replica::with_batches(COUNT).await;
    let first = replica.keep_file().await;
    assert_eq!((replica.stored().pieces().len(), replica.value_file_bytes().await), (COUNT, 0));
    replica.check_bytes().await;

    let second = replica.keep_file().await;
    // Two pages, each with a count and a CRC.
    let table_bytes = COUNT * ENCODED_PIECE_BYTES + 2 * 8;
    assert_eq!((replica.stored().pieces().len(), replica.value_file_bytes().await), (2, table_bytes));
    let half = (COUNT / 2 * BATCH_BYTES) as u64;
    let usage = replica.machine.applied.lock().state.values.usage().clone();
    assert_eq!(*usage.kept.by_key(), BTreeMap::from([(first, half), (second, half)]));
    assert_eq!((usage.log.first(), usage.files.by_key().len()), (None, 1));
    replica.check_bytes().await;

    // Emptying one kept file copies its live bytes, and leaves the other kept file alone.
    replica.machine.storage.relocation.lock().files.insert(first);
    replica.machine.build_snapshot().await.expect("it is saved");
    replica.machine.storage.log.delete(first).await.expect("it is deleted");
    let usage = replica.machine.applied.lock().state.values.usage().clone();
    assert_eq!(*usage.kept.by_key(), BTreeMap::from([(second, half)]));
    let copied = replica.value_file_bytes().await - table_bytes;
    assert!((half as usize..half as usize + table_bytes).contains(&copied), "{copied}");
    replica.check_bytes().await;
}

#[tokio::test]
async fn emptying_kept_files_sorts_their_batches_by_partition() {
    let mut replica = Replica::with_batches(400).await;
    let first = replica.keep_file().await;
    let second = replica.keep_file().await;
    for file in [first, second] {
        replica.machine.storage.relocation.lock().files = BTreeSet::from([file]);
        replica.machine.build_snapshot().await.expect("it is saved");
    }
    // A small segment moves whole, so one file has its batches in the segment's order.
    assert!(matches!(replica.stored().pieces(), [Piece { location: Location::File { .. }, .. }]));
    replica.check_bytes().await;
}

#[tokio::test]
async fn a_lost_piece_table_does_not_keep_other_values_in_the_log() {
    let mut replica = Replica::with_batches(100).await;
    let first = replica.keep_file().await;
    replica.keep_file().await;
    let (disk, before) = (replica.machine.storage.clone(), replica.stored());
    disk.files.keep_only(&BTreeSet::new()).await.expect("the table is deleted");
    assert!(disk.read(&before).await.is_err());

    let later = ValueName::Blob("shard-0001/segments/b".into());
    let locations =
        replica.machine.log.put_values(vec![vec![Bytes::from("later")]]).await.expect("it is written");
    let stored = StoredValue::new([Piece { location: locations[0], bytes: 5 }]);
    replica.machine.applied.lock().state.values.insert(later.clone(), stored);
    disk.relocation.lock().horizon = disk.log.durable();
    disk.relocation.lock().files.insert(first);
    let state = replica.machine.build_snapshot().await.expect("it is saved").snapshot;
    assert_eq!((state.first_needed_slot(), &state.values[&segment()]), (None, &before));
    assert_eq!(flatten(disk.read(&state.values[&later]).await.expect("it is read")), "later");
}
