//! The read cache for segments. A segment is read in blocks of 1 MiB. Adjacent missing blocks are fetched with one request, and a reader
//! waits for a block that is already in flight instead of fetching it again. Sequential readers trigger read-ahead, with several requests
//! in flight if the store is slower than the reader.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_store::{Blobs, StorageError, Value, slice};
use parking_lot::Mutex;
use quick_cache::{
    DefaultHashBuilder, OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle, GuardResult},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of a block.
const BLOCK_BYTES: u64 = 1 << 20;
/// The memory overhead of a cached block. It matters only for small blocks.
const BLOCK_OVERHEAD_BYTES: u64 = 256;
/// The number of blocks to read ahead while the store keeps up with the reader.
const READ_AHEAD_BLOCKS: u64 = 8;
/// The maximum number of blocks to read ahead when the store is slower than the reader.
const READ_AHEAD_BLOCKS_MAX: u64 = 32;
/// The number of blocks in a prefetch, and in each additional parallel read-ahead request.
const BLOCKS_PER_REQUEST: u64 = READ_AHEAD_BLOCKS / 2;

/// A blob's name and the number of a block within it.
type BlockKey = (Arc<str>, u64);

/// Returns the key of an excerpt of a blob. Its number counts down from the maximum, which no block reaches.
fn excerpt_key(name: &Arc<str>, position: u64) -> BlockKey {
    (Arc::clone(name), u64::MAX - position)
}

#[derive(Clone)]
struct Block {
    bytes: Bytes,
    /// The block's share of the read-ahead budget, if it was read ahead. It is released when the block is first read or evicted.
    read_ahead_permit: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

#[derive(Clone)]
struct BlockWeighter;

impl Weighter<BlockKey, Block> for BlockWeighter {
    fn weight(&self, _: &BlockKey, block: &Block) -> u64 {
        (block.bytes.len() as u64 + BLOCK_OVERHEAD_BYTES).min(BLOCK_BYTES)
    }
}

/// A cache of segment blocks, shared by all shards of a broker. Eviction is first in, first out, regardless of how often a block was read,
/// so that blocks that were read ahead survive until the reader reaches them.
pub struct BlockCache {
    blocks: Cache<BlockKey, Block, BlockWeighter>,
    /// The read-ahead budget, with one permit for each block. It is a quarter of the cache.
    read_ahead_budget: Arc<Semaphore>,
    /// Hits and misses count only the lookups of readers. The inner cache's counters would omit `peek` and include read-ahead.
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The reason why a block could not be read.
#[derive(Debug)]
pub(crate) enum BlockError {
    /// The blob no longer exists.
    Gone,
    Store(StorageError),
}

/// A request to read a byte range of a blob.
#[derive(Debug, Clone)]
pub(crate) struct ReadRequest {
    /// The bytes to read.
    pub(crate) range: Range<u64>,
    /// The surrounding range that a sequential reader is expected to read. It limits read-ahead.
    pub(crate) within: Range<u64>,
    /// The size of the blob.
    pub(crate) total: u64,
}

impl BlockCache {
    /// Creates a cache with a capacity of `bytes_max`.
    pub fn new(bytes_max: u64) -> Arc<Self> {
        let blocks_max = bytes_max / BLOCK_BYTES;
        let mut options = OptionsBuilder::new();
        // Approximate FIFO with one cache shard and a minimal hot section. A block must still fit in the hot section.
        let hot = (2.0 * BLOCK_BYTES as f64 / bytes_max as f64).min(1.0);
        options.shards(1).hot_allocation(hot).ghost_allocation(0.0).weight_capacity(bytes_max);
        options.estimated_items_capacity(blocks_max.max(16) as usize);
        let options = options.build().expect("all of it is set");
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        let blocks = Cache::with_options(options, BlockWeighter, hasher, lifecycle);
        let read_ahead_budget = Arc::new(Semaphore::new(blocks_max as usize / 4));
        Arc::new(Self { blocks, read_ahead_budget, hits: AtomicU64::new(0), misses: AtomicU64::new(0) })
    }

    /// Returns the cache's current size and its capacity, in bytes.
    pub fn bytes_and_capacity(&self) -> (u64, u64) {
        (self.blocks.weight(), self.blocks.capacity())
    }

    /// Returns the number of cache hits and misses among the blocks that readers requested.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits.load(Relaxed), self.misses.load(Relaxed))
    }

    /// Reads a byte range of a blob, as slices of cached blocks. The result is empty if the blob ends before the range does.
    pub(crate) async fn read(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        ReadRequest { range, within, total }: ReadRequest,
    ) -> Result<Value, BlockError> {
        let (first, last) = (range.start / BLOCK_BYTES, range.end.saturating_sub(1) / BLOCK_BYTES);
        // The reader may be sequential if it starts at the beginning of its range, or if the previous block is cached.
        if range.start == within.start || first > 0 && self.is_cached(name, first - 1) {
            let is_scan =
                range.start == within.start && self.is_small_range_after_cached_blocks(name, &within);
            let end = if is_scan { total } else { within.end };
            self.read_ahead(blobs, name, last + 1..end.div_ceil(BLOCK_BYTES), total);
        }
        let blocks = self.load_blocks(blobs, name, total, first..last + 1, None).await?;
        blocks.iter().for_each(|block| drop(block.read_ahead_permit.lock().take()));
        let skip = (range.start - first * BLOCK_BYTES) as usize;
        let want = (range.end - range.start) as usize;
        let pieces: Value = blocks.into_iter().map(|block| block.bytes).collect();
        Ok(slice(&pieces, skip, want).unwrap_or_default())
    }

    /// Starts to load the first blocks of a range that a reader will soon request.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        range: Range<u64>,
        total: u64,
    ) {
        let (first, end) = (range.start / BLOCK_BYTES, range.end.div_ceil(BLOCK_BYTES));
        self.prefetch_blocks(blobs, name, first..end.min(first + BLOCKS_PER_REQUEST), total);
    }

    /// Starts to load at least the first `bytes` of a range that gets no read-ahead. The requests end at fixed positions, so calls for a
    /// range whose start advances make few of them.
    pub(crate) fn prefetch_at_least(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        (range, bytes): (Range<u64>, u64),
        total: u64,
    ) {
        let (mut first, end) = (range.start / BLOCK_BYTES, range.end.div_ceil(BLOCK_BYTES));
        while first < end && first * BLOCK_BYTES < range.start + bytes {
            let next = (first + 1).next_multiple_of(READ_AHEAD_BLOCKS).min(end);
            self.prefetch_blocks(blobs, name, first..next, total);
            first = next;
        }
    }

    fn prefetch_blocks(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        mut blocks: Range<u64>,
        total: u64,
    ) {
        if let Some(missing) = blocks.find(|block| !self.is_cached(name, *block))
            && !self.is_in_flight(name, missing)
        {
            self.spawn_background_load(blobs, name, missing..blocks.end, total);
        }
    }

    /// Returns the bytes that [`Self::insert_excerpt`] cached for this position of a blob.
    pub(crate) fn excerpt(&self, name: &Arc<str>, position: u64) -> Option<Bytes> {
        self.blocks.peek(&excerpt_key(name, position)).map(|block| block.bytes)
    }

    /// Caches fewer bytes than a block. They must have been verified, because [`Self::evict`] does not remove them.
    pub(crate) fn insert_excerpt(&self, name: &Arc<str>, position: u64, bytes: Bytes) {
        self.blocks.insert(excerpt_key(name, position), Block { bytes, read_ahead_permit: Arc::default() });
    }

    /// Evicts all blocks of a blob of size `total`.
    pub(crate) fn evict(&self, name: &Arc<str>, total: u64) {
        (0..total.div_ceil(BLOCK_BYTES))
            .for_each(|block| drop(self.blocks.remove(&(Arc::clone(name), block))));
    }

    /// Returns true if a block is cached. The lookup does not count as a use.
    fn is_cached(&self, name: &Arc<str>, block: u64) -> bool {
        self.blocks.peek(&(Arc::clone(name), block)).is_some()
    }

    /// Returns true if a partition's byte range is too small for its own read-ahead, and the preceding blocks are cached. That indicates a
    /// consumer that reads one partition after another, and will need the following ones too.
    fn is_small_range_after_cached_blocks(&self, name: &Arc<str>, part: &Range<u64>) -> bool {
        let first = part.start / BLOCK_BYTES;
        let is_small = part.end - part.start <= BLOCKS_PER_REQUEST * BLOCK_BYTES;
        is_small && first >= 2 && self.is_cached(name, first - 1) && self.is_cached(name, first - 2)
    }

    /// Starts read-ahead of the blocks in `next`, which a sequential reader will request soon.
    fn read_ahead(self: &Arc<Self>, blobs: &Arc<dyn Blobs>, name: &Arc<str>, next: Range<u64>, total: u64) {
        let end = next.end.min(next.start + READ_AHEAD_BLOCKS);
        let Some(first) = (next.start..end).find(|block| !self.is_cached(name, *block)) else { return };
        if self.is_in_flight(name, first) {
            // The reader is catching up with the store, so start another request in parallel.
            let limit = next.end.min(next.start + READ_AHEAD_BLOCKS_MAX);
            let is_unclaimed =
                |block: &u64| !self.is_cached(name, *block) && !self.is_in_flight(name, *block);
            if let Some(first) = (first..limit).find(is_unclaimed) {
                self.spawn_background_load(
                    blobs,
                    name,
                    first..next.end.min(first + BLOCKS_PER_REQUEST),
                    total,
                );
            }
            return;
        }
        // At least half of the read-ahead window is still cached and unread, so do not refill it yet.
        if first - next.start >= READ_AHEAD_BLOCKS / 2 {
            return;
        }
        let count = (self.read_ahead_budget.available_permits() as u64).min(end - first);
        // Skip read-ahead if the budget is low. Many concurrent readers would otherwise evict each other's blocks and make many small
        // requests.
        if count < (end - first).min(READ_AHEAD_BLOCKS / 2) {
            return;
        }
        self.spawn_background_load(blobs, name, first..first + count, total);
    }

    /// Loads blocks in the background, if the read-ahead budget covers all of them.
    fn spawn_background_load(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        numbers: Range<u64>,
        total: u64,
    ) {
        let count = (numbers.end - numbers.start) as u32;
        let Ok(permit) = Arc::clone(&self.read_ahead_budget).try_acquire_many_owned(count) else { return };
        let (cache, blobs, name) = (Arc::clone(self), Arc::clone(blobs), Arc::clone(name));
        // Errors are ignored here. A reader that needs the blocks fetches them again and gets the error itself.
        tokio::spawn(async move {
            cache.load_blocks(&blobs, &name, total, numbers, Some(permit)).await.map(drop)
        });
    }

    /// Returns true if another task is currently loading the block.
    fn is_in_flight(&self, name: &Arc<str>, block: u64) -> bool {
        let found = self.blocks.get_value_or_guard(&(Arc::clone(name), block), Some(Duration::ZERO));
        matches!(found, GuardResult::Timeout)
    }

    /// Returns the blocks in order, and loads those that are missing. Blocks are claimed in ascending order to avoid deadlocks.
    async fn load_blocks(
        &self,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        total: u64,
        numbers: Range<u64>,
        mut permits: Option<OwnedSemaphorePermit>,
    ) -> Result<Vec<Block>, BlockError> {
        let (mut blocks, mut claimed) = (Vec::new(), Vec::new());
        for number in numbers {
            let key = (Arc::clone(name), number);
            let cached = self.blocks.peek(&key);
            if permits.is_none() {
                let counter = if cached.is_some() { &self.hits } else { &self.misses };
                counter.fetch_add(1, Relaxed);
            }
            let found = match cached {
                Some(block) => Ok(block),
                None => self.blocks.get_value_or_guard_async(&key).await,
            };
            match found {
                Ok(block) => {
                    load_claimed_blocks(blobs, name, total, &mut claimed, &mut blocks, &mut permits).await?;
                    blocks.push(block);
                }
                Err(guard) => claimed.push((number, guard)),
            }
        }
        load_claimed_blocks(blobs, name, total, &mut claimed, &mut blocks, &mut permits).await?;
        Ok(blocks)
    }
}

/// Loads adjacent claimed blocks with one request, and inserts them into the cache.
async fn load_claimed_blocks(
    blobs: &Arc<dyn Blobs>,
    name: &Arc<str>,
    total: u64,
    claimed: &mut Vec<(u64, BlockGuard<'_>)>,
    blocks: &mut Vec<Block>,
    permits: &mut Option<OwnedSemaphorePermit>,
) -> Result<(), BlockError> {
    let Some((first, _)) = claimed.first() else { return Ok(()) };
    let start = first * BLOCK_BYTES;
    let end = (start + claimed.len() as u64 * BLOCK_BYTES).min(total);
    let bytes = blobs.get_range(name, start..end).await.map_err(BlockError::Store)?;
    let bytes = bytes.ok_or(BlockError::Gone)?;
    for (number, guard) in claimed.drain(..) {
        let from = ((number * BLOCK_BYTES - start) as usize).min(bytes.len());
        let to = (from + BLOCK_BYTES as usize).min(bytes.len());
        // A slice would pin the store's buffer, which may be far larger than the block.
        let bytes = Bytes::copy_from_slice(&bytes[from..to]);
        let permit = permits.as_mut().and_then(|permits| permits.split(1));
        let block = Block { bytes, read_ahead_permit: Arc::new(Mutex::new(permit)) };
        let _ = guard.insert(block.clone());
        blocks.push(block);
    }
    Ok(())
}

type BlockGuard<'a> = quick_cache::sync::PlaceholderGuard<
    'a,
    BlockKey,
    Block,
    BlockWeighter,
    DefaultHashBuilder,
    DefaultLifecycle<BlockKey, Block>,
>;

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use klamm_store::{BlobInfo, value_bytes};

    use super::*;

    /// A store of large, zero-filled blobs that counts the reads from it.
    #[derive(Default)]
    struct CountingBlobs {
        gets: AtomicU64,
        bytes: AtomicU64,
        latency: Option<Duration>,
        in_flight: AtomicU64,
        in_flight_max: AtomicU64,
    }

    #[async_trait]
    impl Blobs for CountingBlobs {
        async fn put(&self, _: &str, _: Value) -> Result<(), StorageError> {
            unreachable!("only ranges are read")
        }
        async fn get(&self, _: &str) -> Result<Option<Bytes>, StorageError> {
            unreachable!("only ranges are read")
        }
        async fn get_range(&self, _: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
            self.gets.fetch_add(1, Relaxed);
            self.bytes.fetch_add(range.end - range.start, Relaxed);
            if let Some(latency) = self.latency {
                self.in_flight_max.fetch_max(self.in_flight.fetch_add(1, Relaxed) + 1, Relaxed);
                tokio::time::sleep(latency).await;
                self.in_flight.fetch_sub(1, Relaxed);
            }
            Ok(Some(vec![0; (range.end - range.start) as usize].into()))
        }
        async fn list(&self, _: &str) -> Result<Vec<BlobInfo>, StorageError> {
            unreachable!("only ranges are read")
        }
        async fn delete(&self, _: &[String]) -> Result<(), StorageError> {
            unreachable!("only ranges are read")
        }
    }

    /// Reads several blobs sequentially and interleaved, through a cache that is at most as large as one of them. Returns the MiB per get,
    /// and the bytes fetched as a percentage of the bytes read.
    async fn read_sequentially(readers: usize) -> (u64, u64) {
        const TOTAL: u64 = 64 << 20;
        const STEP: u64 = 1_000_000;
        let (store, cache) = (Arc::new(CountingBlobs::default()), BlockCache::new(64 << 20));
        let blobs: Arc<dyn Blobs> = Arc::clone(&store) as _;
        let names: Vec<_> = (0..readers).map(|name| Arc::<str>::from(name.to_string())).collect();
        for at in (0..TOTAL).step_by(STEP as usize) {
            for name in &names {
                let range = at..(at + STEP).min(TOTAL);
                let bytes = range.end - range.start;
                let request = ReadRequest { range, within: 0..TOTAL, total: TOTAL };
                assert_eq!(value_bytes(&cache.read(&blobs, name, request).await.unwrap()) as u64, bytes);
                tokio::task::yield_now().await;
            }
        }
        let all = readers as u64 * (TOTAL >> 20);
        (all / store.gets.load(Relaxed), 100 * (store.bytes.load(Relaxed) >> 20) / all)
    }

    #[tokio::test]
    async fn a_small_block_does_not_pin_the_buffer_that_it_was_read_into() {
        let (buffer, blobs) = (Bytes::from(vec![1; 1 << 20]), klamm_store::memory::MemoryBlobs::default());
        blobs.put("index", vec![buffer.slice(..100)]).await.unwrap();
        let (blobs, cache): (Arc<dyn Blobs>, _) = (Arc::new(blobs), BlockCache::new(64 << 20));
        let request = ReadRequest { range: 0..100, within: 0..100, total: 100 };
        cache.read(&blobs, &"index".into(), request).await.unwrap();
        drop(blobs);
        assert!(buffer.is_unique() && cache.is_cached(&"index".into(), 0));
    }

    #[tokio::test]
    async fn hits_and_misses_count_the_blocks_that_readers_ask_for() {
        const TOTAL: u64 = 4 * BLOCK_BYTES;
        let (store, cache) = (Arc::new(CountingBlobs::default()), BlockCache::new(64 << 20));
        let (blobs, name): (Arc<dyn Blobs>, Arc<str>) = (Arc::clone(&store) as _, "value".into());
        // The second block is read ahead, which does not count as a miss.
        for (at, expected) in [(0, (0, 1)), (100, (1, 1)), (BLOCK_BYTES, (2, 1))] {
            let request = ReadRequest { range: at..at + 100, within: 0..TOTAL, total: TOTAL };
            cache.read(&blobs, &name, request).await.unwrap();
            while !cache.is_cached(&name, 1) {
                tokio::task::yield_now().await;
            }
            assert_eq!(cache.hits_and_misses(), expected, "at {at}");
        }
    }

    /// Reads these ranges of one blob from a slow store, block by block. Returns the MiB fetched, the number of gets, and the peak number
    /// of gets in flight.
    async fn read_parts(parts: impl Iterator<Item = Range<u64>>) -> (u64, u64, u64) {
        let store =
            Arc::new(CountingBlobs { latency: Some(Duration::from_millis(50)), ..CountingBlobs::default() });
        let (blobs, name): (Arc<dyn Blobs>, Arc<str>) = (Arc::clone(&store) as _, "value".into());
        let cache = BlockCache::new(64 << 20);
        for part in parts {
            for at in part.clone().step_by(BLOCK_BYTES as usize) {
                let request = ReadRequest {
                    range: at..at + BLOCK_BYTES,
                    within: part.clone(),
                    total: 48 * BLOCK_BYTES,
                };
                assert_eq!(
                    value_bytes(&cache.read(&blobs, &name, request).await.unwrap()) as u64,
                    BLOCK_BYTES
                );
                tokio::task::yield_now().await;
            }
        }
        (store.bytes.load(Relaxed) >> 20, store.gets.load(Relaxed), store.in_flight_max.load(Relaxed))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_store_gets_parallel_requests() {
        let (mib, _, in_flight_max) = read_parts(std::iter::once(0..48 * BLOCK_BYTES)).await;
        assert!(mib == 48 && (3..=6).contains(&in_flight_max), "{mib} MiB, {in_flight_max} gets in flight");
    }

    #[tokio::test(start_paused = true)]
    async fn read_ahead_crosses_partitions_only_for_a_reader_of_many() {
        let part = |number: u64| number * BLOCK_BYTES..(number + 1) * BLOCK_BYTES;
        let (mib, gets, _) = read_parts((0..48).map(part)).await;
        assert!(mib == 48 && gets < 24, "{mib} MiB in {gets} gets");
        assert_eq!(read_parts(std::iter::once(part(20))).await, (1, 1, 1));
    }

    #[tokio::test]
    async fn sequential_readers_fetch_each_block_about_once() {
        for (readers, mib_per_get, percent_max) in [(1, 3, 100), (4, 2, 105), (30, 1, 130)] {
            let (mib, percent) = read_sequentially(readers).await;
            assert!(mib >= mib_per_get && percent <= percent_max, "{readers}: {mib} MiB a get, {percent} %");
        }
    }
}
