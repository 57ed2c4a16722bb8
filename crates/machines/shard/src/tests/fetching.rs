//! A fetch of many partitions: what it chooses, and how many reads of the disk that takes.

use std::{
    io::{self, IoSlice},
    ops::Range,
    path::Path,
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{Disk, File, FolderLock, OpenMode, OsDisk};
use klamm_records::{RecordIter, batches};
use klamm_store::flatten;
use klamm_store_file::{FileStore, Options};
use klamm_testing::TempDir;
use parking_lot::Mutex;

use super::{SHARD, Served, batch, eventually, memory, produce, serve};
use crate::{Ack, Fetched, PartitionRead, ReadError, read_partitions};

const PARTITIONS: usize = 12;
const ROUNDS: usize = 24;
const VALUE_BYTES: usize = 8000;
/// Room for about five batches of each partition.
const RESPONSE_BYTES: usize = 60 * VALUE_BYTES;

/// The reads of batches from the disk.
#[derive(Debug, Default)]
struct Reads {
    calls: usize,
    ranges: usize,
    bytes: usize,
    /// The disk returns this text with a flipped bit.
    damaged: Option<&'static str>,
}

struct CountingDisk(OsDisk, Arc<Mutex<Reads>>);
struct CountingFile(Arc<dyn File>, Arc<Mutex<Reads>>);

#[async_trait]
impl Disk for CountingDisk {
    async fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.0.create_folder(path).await
    }
    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        self.0.list(folder).await
    }
    async fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.read(path).await
    }
    async fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.0.replace(path, bytes).await
    }
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to).await
    }
    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path).await
    }
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = self.0.open(path, mode).await?;
        if mode == OpenMode::Append {
            return Ok(file);
        }
        Ok(Arc::new(CountingFile(file, Arc::clone(&self.1))))
    }
    async fn lock(&self, folder: &Path) -> io::Result<Box<dyn FolderLock>> {
        self.0.lock(folder).await
    }
}

#[async_trait]
impl File for CountingFile {
    fn write_at(&self, position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.0.write_at(position, slices)
    }
    async fn read_at(&self, position: u64, bytes: usize) -> io::Result<Bytes> {
        self.0.read_at(position, bytes).await
    }
    async fn read_ranges(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let mut pieces = self.0.read_ranges(ranges).await?;
        let mut reads = self.1.lock();
        reads.calls += 1;
        reads.ranges += ranges.len();
        for piece in &mut pieces {
            reads.bytes += piece.len();
            if let Some(text) = reads.damaged
                && let Some(at) = piece.windows(text.len()).position(|window| window == text.as_bytes())
            {
                let mut copy = piece.to_vec();
                copy[at] ^= 1;
                *piece = copy.into();
            }
        }
        Ok(pieces)
    }
    async fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data().await
    }
    async fn size(&self) -> io::Result<u64> {
        self.0.size().await
    }
    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.0.allocate(bytes).await
    }
    async fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.0.truncate(bytes).await
    }
}

fn value(index: usize, round: usize) -> String {
    let mut value = format!("<partition {index}, round {round}>");
    value.push_str(&" ".repeat(VALUE_BYTES - value.len()));
    value
}

/// Writes a batch to each partition in each round.
async fn fill(served: &Served, rounds: usize) {
    served.create(PARTITIONS as i32).await;
    for round in 0..rounds {
        let command = |index: usize| produce(index as i32, batch(&value(index, round), 0, None));
        let commands = (0..PARTITIONS).map(command).collect();
        served.shard.submit(commands, Ack::Durable).await.unwrap();
    }
}

/// A filled shard on a disk, with nothing in its tail.
async fn on_disk(folder: &TempDir, file_bytes: u64, rounds: usize) -> (Served, Arc<Mutex<Reads>>) {
    let reads = Arc::<Mutex<Reads>>::default();
    let disk = Arc::new(CountingDisk(OsDisk::default(), Arc::clone(&reads)));
    let options = Options { file_bytes, ..Options::default() };
    let fatal = Arc::new(|message| panic!("nothing is fatal here: {message}"));
    let opened = FileStore::open(disk, folder.path(), SHARD, options, fatal).await.unwrap();
    let served = serve(&opened.store, file_bytes, 0).await;
    fill(&served, rounds).await;
    if (PARTITIONS * rounds * VALUE_BYTES) as u64 > file_bytes {
        eventually(async || !opened.store.segments.list().await.unwrap().is_empty()).await;
    }
    (served, reads)
}

/// Fetches the first partitions from these offsets.
async fn fetch(
    served: &Served,
    offsets: &[i64],
    bytes_max: usize,
    partition_bytes_max: usize,
) -> Vec<Result<Fetched, ReadError>> {
    let views: Vec<_> = (0..offsets.len()).map(|index| served.view(index as i32)).collect();
    let mut reads = Vec::new();
    for (view, &offset) in views.iter().zip(offsets) {
        let (partitions, end) = (&*served.partitions, i64::MAX);
        reads.push(PartitionRead { partitions, view, offset, end, bytes_max: partition_bytes_max });
    }
    read_partitions(&reads, bytes_max, RESPONSE_BYTES, true).await
}

/// How many stored batches each partition got; None after an error.
fn counts(results: &[Result<Fetched, ReadError>]) -> Vec<Option<usize>> {
    results.iter().map(|result| result.as_ref().ok().map(|fetched| fetched.pieces.len())).collect()
}

/// Reads all partitions to their ends and compares the values. Returns the number of fetches, and their bytes.
async fn read_all(served: &Served) -> (usize, usize) {
    let (mut offsets, mut fetches, mut bytes) = ([0_i64; PARTITIONS], 0, 0);
    while offsets != [ROUNDS as i64; PARTITIONS] {
        let mut response_bytes = 0;
        for (index, result) in fetch(served, &offsets, usize::MAX, 1 << 20).await.into_iter().enumerate() {
            let fetched = result.unwrap();
            response_bytes += fetched.bytes;
            for raw in batches(&flatten(fetched.pieces)) {
                let raw = raw.unwrap();
                for record in RecordIter::new(&raw.payload(), raw.header().record_count) {
                    let found = String::from_utf8_lossy(record.unwrap().value.unwrap()).into_owned();
                    assert!(found == value(index, offsets[index] as usize), "{index} at {}", offsets[index]);
                    offsets[index] += 1;
                }
            }
        }
        assert!((1..=RESPONSE_BYTES).contains(&response_bytes), "{response_bytes} bytes at {offsets:?}");
        fetches += 1;
        bytes += response_bytes;
    }
    (fetches, bytes)
}

#[tokio::test]
async fn a_consumer_of_all_partitions_reads_the_file_once_with_one_range_per_fetch() {
    let folder = TempDir::new();
    let (served, reads) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let (fetches, bytes) = read_all(&served).await;
    let reads = reads.lock();
    assert_eq!((fetches, reads.calls, reads.ranges), (5, 5, 5));
    assert!(reads.bytes < bytes + bytes / 20, "{reads:?} for {bytes} bytes");
}

#[tokio::test]
async fn a_fetch_reads_across_segments() {
    let folder = TempDir::new();
    let (served, _) = on_disk(&folder, 512 << 10, ROUNDS).await;
    read_all(&served).await;
}

#[tokio::test]
async fn a_consumer_of_one_partition_reads_only_its_batches_with_one_call() {
    let folder = TempDir::new();
    let (served, reads) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let fetched = fetch(&served, &[0], usize::MAX, 1 << 20).await.remove(0).unwrap();
    let reads = reads.lock();
    assert_eq!((fetched.end, reads.calls, reads.bytes), (ROUNDS as i64, 1, fetched.bytes));
}

#[tokio::test]
async fn limits_hold_and_lagging_partitions_do_not_starve_the_others() {
    let folder = TempDir::new();
    let (served, _) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let one = batch(&value(0, 0), 0, None).bytes().len();
    for (offsets, bytes_max, partition_bytes_max, expected) in [
        ([0, 0, 0], 0, 0, [1, 0, 0]),
        ([0, 0, 0], 1, 1 << 20, [1, 0, 0]),
        ([24, 0, 0], 1 << 20, 1, [0, 1, 0]),
        ([0, 0, 0], 1 << 20, 2 * one, [2, 2, 2]),
        ([0, 0, 0], 7 * one, 1 << 20, [3, 2, 2]),
        ([20, 0, 20], 7 * one, 1 << 20, [1, 5, 1]),
    ] {
        let found = counts(&fetch(&served, &offsets, bytes_max, partition_bytes_max).await);
        assert_eq!(found, expected.map(Some), "{offsets:?} {bytes_max} {partition_bytes_max}");
    }
    let found = counts(&fetch(&served, &[99, 0, 0], 1, 1).await);
    assert_eq!(found, [None, Some(1), Some(0)], "an error does not use up the exemption of the first batch");
}

#[tokio::test]
async fn a_damaged_partition_costs_the_others_neither_records_nor_room() {
    let folder = TempDir::new();
    let (served, reads) = on_disk(&folder, 16 << 20, 2).await;
    reads.lock().damaged = Some("<partition 0, round 0>");
    let results = fetch(&served, &[0, 0, 0], 1 << 20, 1 << 20).await;
    assert!(matches!(&results[0], Err(ReadError::Storage(what)) if what.contains("checksum")));
    assert_eq!(counts(&results), [None, Some(2), Some(2)]);
    assert_eq!(counts(&fetch(&served, &[0, 0, 0], 1, 1 << 20).await), [None, Some(1), Some(0)]);
}

#[tokio::test]
async fn a_store_that_does_not_interleave_fills_partitions_in_order() {
    let served = serve(&memory(), 1 << 30, 0).await;
    fill(&served, 3).await;
    let one = batch(&value(0, 0), 0, None).bytes().len();
    assert_eq!(counts(&fetch(&served, &[0, 0, 0], 4 * one, 1 << 20).await), [Some(3), Some(1), Some(0)]);
}
