//! Tests of a fetch of many partitions: which batches it chooses, and how many disk reads it needs.

mod reordering;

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

use super::{RunningShard, SHARD, batch, eventually, memory_store, produce, serve};
use crate::{Ack, Fetched, PartitionRead, ReadError, read_partitions};

const PARTITIONS: usize = 12;
const ROUNDS: usize = 24;
const VALUE_BYTES: usize = 8000;
/// A response size that fits about five batches of each partition.
const RESPONSE_BYTES: usize = 60 * VALUE_BYTES;

/// Counts the reads of batches from the disk, and can inject damage into them.
#[derive(Debug, Default)]
struct DiskReads {
    calls: usize,
    /// Those of the calls that bypass the page cache.
    uncached_calls: usize,
    ranges: usize,
    bytes: usize,
    /// If set, the disk flips a bit wherever it returns this text.
    damaged: Option<&'static str>,
    /// If set, the disk flips a bit at this position of each range.
    damaged_at: Option<usize>,
}

struct CountingDisk(OsDisk, Arc<Mutex<DiskReads>>);
struct CountingFile(Arc<dyn File>, Arc<Mutex<DiskReads>>);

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

impl CountingFile {
    fn count(&self, mut pieces: Vec<Bytes>) -> Vec<Bytes> {
        let mut reads = self.1.lock();
        reads.calls += 1;
        reads.ranges += pieces.len();
        for piece in &mut pieces {
            reads.bytes += piece.len();
            let find = |text: &str| piece.windows(text.len()).position(|window| window == text.as_bytes());
            if let Some(at) = reads.damaged.and_then(find).or(reads.damaged_at) {
                let mut copy = piece.to_vec();
                copy[at] ^= 1;
                *piece = copy.into();
            }
        }
        pieces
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
        self.0.read_ranges(ranges).await.map(|pieces| self.count(pieces))
    }
    async fn read_ranges_once(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.1.lock().uncached_calls += 1;
        self.0.read_ranges_once(ranges).await.map(|pieces| self.count(pieces))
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
async fn fill(running: &RunningShard, rounds: usize) {
    running.create(PARTITIONS as i32).await;
    for round in 0..rounds {
        let command = |index: usize| produce(index as i32, batch(&value(index, round), 0, None));
        let commands = (0..PARTITIONS).map(command).collect();
        running.shard.submit(commands, Ack::Durable).await.unwrap();
    }
}

/// Starts a shard on a real disk, without an in-memory tail, and fills it with batches.
async fn on_disk(folder: &TempDir, file_bytes: u64, rounds: usize) -> (RunningShard, Arc<Mutex<DiskReads>>) {
    let reads = Arc::<Mutex<DiskReads>>::default();
    let disk = Arc::new(CountingDisk(OsDisk::default(), Arc::clone(&reads)));
    let options = Options { file_bytes, ..Options::default() };
    let fatal = Arc::new(|message| panic!("nothing is fatal here: {message}"));
    let opened = FileStore::open(disk, folder.path(), SHARD, options, fatal).await.unwrap();
    let running = serve(&opened.store, file_bytes, 0).await;
    fill(&running, rounds).await;
    if (PARTITIONS * rounds * VALUE_BYTES) as u64 > file_bytes {
        eventually(async || !opened.store.segments.list().await.unwrap().is_empty()).await;
    }
    (running, reads)
}

/// Fetches one partition for each of `offsets`, starting with partition 0.
async fn fetch(
    running: &RunningShard,
    offsets: &[i64],
    bytes_max: usize,
    partition_bytes_max: usize,
) -> Vec<Result<Fetched, ReadError>> {
    let views: Vec<_> = (0..offsets.len()).map(|index| running.view(index as i32)).collect();
    let mut reads = Vec::new();
    for (view, &offset) in views.iter().zip(offsets) {
        let (partitions, end) = (&*running.partitions, i64::MAX);
        reads.push(PartitionRead { partitions, view, offset, end, bytes_max: partition_bytes_max });
    }
    read_partitions(&reads, bytes_max, RESPONSE_BYTES, true).await
}

/// Returns the number of stored batches that each partition returned, or None if it failed.
fn counts(results: &[Result<Fetched, ReadError>]) -> Vec<Option<usize>> {
    results.iter().map(|result| result.as_ref().ok().map(|fetched| fetched.pieces.len())).collect()
}

/// Reads all partitions to their ends and compares the values. Returns the number of fetches, and their bytes.
async fn read_all(running: &RunningShard) -> (usize, usize) {
    let (mut offsets, mut fetches, mut bytes) = ([0_i64; PARTITIONS], 0, 0);
    while offsets != [ROUNDS as i64; PARTITIONS] {
        let mut response_bytes = 0;
        for (index, result) in fetch(running, &offsets, usize::MAX, 1 << 20).await.into_iter().enumerate() {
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
    let (running, reads) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let (fetches, bytes) = read_all(&running).await;
    let reads = reads.lock();
    assert_eq!((fetches, reads.calls, reads.ranges), (5, 5, 5));
    assert!(reads.bytes < bytes + bytes / 20, "{reads:?} for {bytes} bytes");
}

#[tokio::test]
async fn only_the_first_pass_through_a_file_bypasses_the_page_cache() {
    let folder = TempDir::new();
    let (running, reads) = on_disk(&folder, 16 << 20, ROUNDS).await;
    fetch(&running, &[0], usize::MAX, 4 * VALUE_BYTES).await;
    assert_eq!(reads.lock().uncached_calls, 0, "small ranges use the cache");
    for expected in [5, 5] {
        read_all(&running).await;
        assert_eq!(reads.lock().uncached_calls, expected);
    }
}

#[tokio::test]
async fn a_fetch_reads_across_segments() {
    let folder = TempDir::new();
    let (running, _) = on_disk(&folder, 512 << 10, ROUNDS).await;
    read_all(&running).await;
}

#[tokio::test]
async fn a_consumer_of_one_partition_reads_only_its_batches_with_one_call() {
    let folder = TempDir::new();
    let (running, reads) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let fetched = fetch(&running, &[0], usize::MAX, 1 << 20).await.remove(0).unwrap();
    let reads = reads.lock();
    assert_eq!((fetched.end, reads.calls, reads.bytes), (ROUNDS as i64, 1, fetched.bytes));
}

#[tokio::test]
async fn limits_hold_and_lagging_partitions_do_not_starve_the_others() {
    let folder = TempDir::new();
    let (running, _) = on_disk(&folder, 16 << 20, ROUNDS).await;
    let batch_bytes = batch(&value(0, 0), 0, None).bytes().len();
    for (offsets, bytes_max, partition_bytes_max, expected) in [
        ([0, 0, 0], 0, 0, [1, 0, 0]),
        ([0, 0, 0], 1, 1 << 20, [1, 0, 0]),
        ([24, 0, 0], 1 << 20, 1, [0, 1, 0]),
        ([0, 0, 0], 1 << 20, 2 * batch_bytes, [2, 2, 2]),
        ([0, 0, 0], 7 * batch_bytes, 1 << 20, [3, 2, 2]),
        ([20, 0, 20], 7 * batch_bytes, 1 << 20, [1, 5, 1]),
    ] {
        let found = counts(&fetch(&running, &offsets, bytes_max, partition_bytes_max).await);
        assert_eq!(found, expected.map(Some), "{offsets:?} {bytes_max} {partition_bytes_max}");
    }
    let found = counts(&fetch(&running, &[99, 0, 0], 1, 1).await);
    assert_eq!(found, [None, Some(1), Some(0)], "an error does not use up the exemption of the first batch");
}

#[tokio::test]
async fn damaged_partition_does_not_affect_other_partitions() {
    let folder = TempDir::new();
    let (running, reads) = on_disk(&folder, 16 << 20, 2).await;
    reads.lock().damaged = Some("<partition 0, round 0>");
    let results = fetch(&running, &[0, 0, 0], 1 << 20, 1 << 20).await;
    assert!(matches!(&results[0], Err(ReadError::Storage(what)) if what.contains("checksum")));
    assert_eq!(counts(&results), [None, Some(2), Some(2)]);
    assert_eq!(counts(&fetch(&running, &[0, 0, 0], 1, 1 << 20).await), [None, Some(1), Some(0)]);
}

#[tokio::test]
async fn no_damaged_byte_of_a_header_is_served() {
    let folder = TempDir::new();
    let (running, reads) = on_disk(&folder, 16 << 20, 2).await;
    let first_batch =
        async || fetch(&running, &[0], 1, 1).await.remove(0).ok().map(|one| flatten(one.pieces));
    let (intact, mut repaired) = (first_batch().await.unwrap(), Vec::new());
    for at in 0..klamm_records::HEAD_BYTES {
        reads.lock().damaged_at = Some(at);
        if let Some(served) = first_batch().await {
            assert!(served == intact, "byte {at}");
            repaired.push(at);
        }
    }
    assert_eq!(repaired, [12, 13, 14, 15], "the bytes of the leader epoch");
}

#[tokio::test]
async fn a_store_that_does_not_interleave_fills_partitions_in_order() {
    let running = serve(&memory_store(), 1 << 30, 0).await;
    fill(&running, 3).await;
    let batch_bytes = batch(&value(0, 0), 0, None).bytes().len();
    assert_eq!(
        counts(&fetch(&running, &[0, 0, 0], 4 * batch_bytes, 1 << 20).await),
        [Some(3), Some(1), Some(0)]
    );
}
