//! The cache for reading segments. A segment is read in blocks of 1 MiB. Neighbouring blocks that are missing are read with one
//! request; a block that is being read is waited for, not read again. Whoever reads from one block to the next gets the following
//! ones ahead of time, with several requests in flight if the store is slower than the reader.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_store::{BlobError, Blobs, Value, slice};
use parking_lot::Mutex;
use quick_cache::{
    DefaultHashBuilder, OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle, GuardResult},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of a block.
const BLOCK_BYTES: u64 = 1 << 20;
/// The memory of a block beside its bytes. It matters only for small ones.
const ENTRY_BYTES: u64 = 256;
/// How many blocks are read ahead while the store keeps up with the reader.
const AHEAD_MAX: u64 = 8;
/// How many blocks are read ahead at most when it does not.
const PARALLEL_AHEAD_MAX: u64 = 32;
/// The blocks of each further request then.
const REQUEST_BLOCKS: u64 = AHEAD_MAX / 2;

type Place = (Arc<str>, u64);

#[derive(Clone)]
struct Block {
    bytes: Bytes,
    /// What was read ahead has a part of the cache until somebody reads it, or it goes.
    ahead: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

#[derive(Clone)]
struct Bytewise;

impl Weighter<Place, Block> for Bytewise {
    fn weight(&self, _: &Place, block: &Block) -> u64 {
        (block.bytes.len() as u64 + ENTRY_BYTES).min(BLOCK_BYTES)
    }
}

/// Blocks of segments, shared by all shards of a broker. The oldest go first, however often they were read: what is read ahead
/// stays until its turn comes.
pub struct BlockCache {
    blocks: Cache<Place, Block, Bytewise>,
    /// How many more blocks may be read ahead: a quarter of the cache is for them.
    ahead: Arc<Semaphore>,
    /// Of readers only. The inner cache's counters miss `peek`, and count the look-ups of read-ahead.
    hits: AtomicU64,
    misses: AtomicU64,
}

/// Why bytes could not be had.
#[derive(Debug)]
pub(crate) enum BlockError {
    /// There is no value of this name any more.
    Gone,
    Store(BlobError),
}

/// What is read of a value.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    /// These bytes.
    pub(crate) range: Range<u64>,
    /// Who reads on wants what is within.
    pub(crate) within: Range<u64>,
    /// The size of the value.
    pub(crate) total: u64,
}

impl BlockCache {
    /// A cache of so many bytes.
    pub fn new(bytes_max: u64) -> Arc<Self> {
        let room = bytes_max / BLOCK_BYTES;
        let mut options = OptionsBuilder::new();
        // One piece without favourites. A block must fit into their part all the same.
        let hot = (2.0 * BLOCK_BYTES as f64 / bytes_max as f64).min(1.0);
        options.shards(1).hot_allocation(hot).ghost_allocation(0.0).weight_capacity(bytes_max);
        options.estimated_items_capacity(room.max(16) as usize);
        let options = options.build().expect("all of it is set");
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        let blocks = Cache::with_options(options, Bytewise, hasher, lifecycle);
        let ahead = Arc::new(Semaphore::new(room as usize / 4));
        Arc::new(Self { blocks, ahead, hits: AtomicU64::new(0), misses: AtomicU64::new(0) })
    }

    /// The bytes that it holds, and the most that it may.
    pub fn bytes_and_capacity(&self) -> (u64, u64) {
        (self.blocks.weight(), self.blocks.capacity())
    }

    /// How often a block was there that was wanted, and how often it was not.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits.load(Relaxed), self.misses.load(Relaxed))
    }

    /// Bytes of a value, as slices of its blocks. Empty if the value ends before.
    pub(crate) async fn read(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        Wanted { range, within, total }: Wanted,
    ) -> Result<Value, BlockError> {
        let (first, last) = (range.start / BLOCK_BYTES, range.end.saturating_sub(1) / BLOCK_BYTES);
        // At the beginning, or where somebody was in the block before, this may be a step of a long walk.
        if range.start == within.start || first > 0 && self.has(name, first - 1) {
            let is_scan = range.start == within.start && self.follows_other_partitions(name, &within);
            let end = if is_scan { total } else { within.end };
            self.read_ahead(blobs, name, last + 1..end.div_ceil(BLOCK_BYTES), total);
        }
        let blocks = self.blocks(blobs, name, total, first..last + 1, None).await?;
        blocks.iter().for_each(|block| drop(block.ahead.lock().take()));
        let skip = (range.start - first * BLOCK_BYTES) as usize;
        let want = (range.end - range.start) as usize;
        let pieces: Value = blocks.into_iter().map(|block| block.bytes).collect();
        Ok(slice(&pieces, skip, want).unwrap_or_default())
    }

    /// Begins to read the first blocks of a range that a reader will come to.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        range: Range<u64>,
        total: u64,
    ) {
        let (first, end) = (range.start / BLOCK_BYTES, range.end.div_ceil(BLOCK_BYTES));
        let mut blocks = first..end.min(first + REQUEST_BLOCKS);
        if let Some(missing) = blocks.find(|block| !self.has(name, *block))
            && !self.is_under_way(name, missing)
        {
            self.spawn_read(blobs, name, missing..blocks.end, total);
        }
    }

    /// Forgets what was read of a value of this size.
    pub(crate) fn forget(&self, name: &Arc<str>, total: u64) {
        (0..total.div_ceil(BLOCK_BYTES))
            .for_each(|block| drop(self.blocks.remove(&(Arc::clone(name), block))));
    }

    /// A look, which does not count as a use.
    fn has(&self, name: &Arc<str>, block: u64) -> bool {
        self.blocks.peek(&(Arc::clone(name), block)).is_some()
    }

    /// Whether a partition's part is too small for read-ahead of its own, and the parts before it were read. Then a consumer reads
    /// partition after partition, and will want those behind it.
    fn follows_other_partitions(&self, name: &Arc<str>, part: &Range<u64>) -> bool {
        let first = part.start / BLOCK_BYTES;
        let is_small = part.end - part.start <= REQUEST_BLOCKS * BLOCK_BYTES;
        is_small && first >= 2 && self.has(name, first - 1) && self.has(name, first - 2)
    }

    /// Begins to read what a walk will want next.
    fn read_ahead(self: &Arc<Self>, blobs: &Arc<dyn Blobs>, name: &Arc<str>, next: Range<u64>, total: u64) {
        let end = next.end.min(next.start + AHEAD_MAX);
        let Some(first) = (next.start..end).find(|block| !self.has(name, *block)) else { return };
        if self.is_under_way(name, first) {
            // The reader is catching up with the store: one more request.
            let limit = next.end.min(next.start + PARALLEL_AHEAD_MAX);
            let is_unclaimed = |block: &u64| !self.has(name, *block) && !self.is_under_way(name, *block);
            if let Some(first) = (first..limit).find(is_unclaimed) {
                self.spawn_read(blobs, name, first..next.end.min(first + REQUEST_BLOCKS), total);
            }
            return;
        }
        // Half of what was read ahead is still to come: that is enough for now.
        if first - next.start >= AHEAD_MAX / 2 {
            return;
        }
        let room = (self.ahead.available_permits() as u64).min(end - first);
        // Many who walk at a time would take the cache from each other, and make many small requests.
        if room < (end - first).min(AHEAD_MAX / 2) {
            return;
        }
        self.spawn_read(blobs, name, first..first + room, total);
    }

    /// Reads blocks in the background, if the part of the cache for read-ahead has room for all of them.
    fn spawn_read(
        self: &Arc<Self>,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        numbers: Range<u64>,
        total: u64,
    ) {
        let count = (numbers.end - numbers.start) as u32;
        let Ok(permit) = Arc::clone(&self.ahead).try_acquire_many_owned(count) else { return };
        let (cache, blobs, name) = (Arc::clone(self), Arc::clone(blobs), Arc::clone(name));
        // Nobody waits for it: an error is met again by whoever needs the blocks.
        tokio::spawn(
            async move { cache.blocks(&blobs, &name, total, numbers, Some(permit)).await.map(drop) },
        );
    }

    /// Whether a block that is not there is being read.
    fn is_under_way(&self, name: &Arc<str>, block: u64) -> bool {
        let found = self.blocks.get_value_or_guard(&(Arc::clone(name), block), Some(Duration::ZERO));
        matches!(found, GuardResult::Timeout)
    }

    /// Whole blocks, in order. Blocks are claimed in rising order, so that nobody waits in a circle.
    async fn blocks(
        &self,
        blobs: &Arc<dyn Blobs>,
        name: &Arc<str>,
        total: u64,
        numbers: Range<u64>,
        mut ahead: Option<OwnedSemaphorePermit>,
    ) -> Result<Vec<Block>, BlockError> {
        let (mut blocks, mut claimed) = (Vec::new(), Vec::new());
        for number in numbers {
            let place = (Arc::clone(name), number);
            let cached = self.blocks.peek(&place);
            if ahead.is_none() {
                let counter = if cached.is_some() { &self.hits } else { &self.misses };
                counter.fetch_add(1, Relaxed);
            }
            let found = match cached {
                Some(block) => Ok(block),
                None => self.blocks.get_value_or_guard_async(&place).await,
            };
            match found {
                Ok(block) => {
                    fill(blobs, name, total, &mut claimed, &mut blocks, &mut ahead).await?;
                    blocks.push(block);
                }
                Err(guard) => claimed.push((number, guard)),
            }
        }
        fill(blobs, name, total, &mut claimed, &mut blocks, &mut ahead).await?;
        Ok(blocks)
    }
}

/// Reads neighbouring claimed blocks with one request.
async fn fill(
    blobs: &Arc<dyn Blobs>,
    name: &Arc<str>,
    total: u64,
    claimed: &mut Vec<(u64, Claim<'_>)>,
    blocks: &mut Vec<Block>,
    ahead: &mut Option<OwnedSemaphorePermit>,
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
        let permit = ahead.as_mut().and_then(|ahead| ahead.split(1));
        let block = Block { bytes, ahead: Arc::new(Mutex::new(permit)) };
        let _ = guard.insert(block.clone());
        blocks.push(block);
    }
    Ok(())
}

type Claim<'a> = quick_cache::sync::PlaceholderGuard<
    'a,
    Place,
    Block,
    Bytewise,
    DefaultHashBuilder,
    DefaultLifecycle<Place, Block>,
>;

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use klamm_store::{BlobInfo, value_bytes};

    use super::*;

    /// Large values that count what is read of them.
    #[derive(Default)]
    struct Counted {
        gets: AtomicU64,
        bytes: AtomicU64,
        latency: Option<Duration>,
        in_flight: AtomicU64,
        in_flight_max: AtomicU64,
    }

    #[async_trait]
    impl Blobs for Counted {
        async fn put(&self, _: &str, _: Value) -> Result<(), BlobError> {
            unreachable!("only ranges are read")
        }
        async fn get(&self, _: &str) -> Result<Option<Bytes>, BlobError> {
            unreachable!("only ranges are read")
        }
        async fn get_range(&self, _: &str, range: Range<u64>) -> Result<Option<Bytes>, BlobError> {
            self.gets.fetch_add(1, Relaxed);
            self.bytes.fetch_add(range.end - range.start, Relaxed);
            if let Some(latency) = self.latency {
                self.in_flight_max.fetch_max(self.in_flight.fetch_add(1, Relaxed) + 1, Relaxed);
                tokio::time::sleep(latency).await;
                self.in_flight.fetch_sub(1, Relaxed);
            }
            Ok(Some(vec![0; (range.end - range.start) as usize].into()))
        }
        async fn list(&self, _: &str) -> Result<Vec<BlobInfo>, BlobError> {
            unreachable!("only ranges are read")
        }
        async fn delete(&self, _: &[String]) -> Result<(), BlobError> {
            unreachable!("only ranges are read")
        }
    }

    /// Values are read from end to end, side by side, through a cache that holds a part of them.
    async fn walk(walkers: usize) -> (u64, u64) {
        const TOTAL: u64 = 64 << 20;
        const STEP: u64 = 1_000_000;
        let (store, cache) = (Arc::new(Counted::default()), BlockCache::new(64 << 20));
        let blobs: Arc<dyn Blobs> = Arc::clone(&store) as _;
        let names: Vec<_> = (0..walkers).map(|name| Arc::<str>::from(name.to_string())).collect();
        for at in (0..TOTAL).step_by(STEP as usize) {
            for name in &names {
                let range = at..(at + STEP).min(TOTAL);
                let bytes = range.end - range.start;
                let wanted = Wanted { range, within: 0..TOTAL, total: TOTAL };
                assert_eq!(value_bytes(&cache.read(&blobs, name, wanted).await.unwrap()) as u64, bytes);
                tokio::task::yield_now().await;
            }
        }
        let all = walkers as u64 * (TOTAL >> 20);
        (all / store.gets.load(Relaxed), 100 * (store.bytes.load(Relaxed) >> 20) / all)
    }

    #[tokio::test]
    async fn a_small_block_does_not_pin_the_buffer_that_it_was_read_into() {
        let (buffer, blobs) = (Bytes::from(vec![1; 1 << 20]), klamm_store::memory::MemoryBlobs::default());
        blobs.put("index", vec![buffer.slice(..100)]).await.unwrap();
        let (blobs, cache): (Arc<dyn Blobs>, _) = (Arc::new(blobs), BlockCache::new(64 << 20));
        let wanted = Wanted { range: 0..100, within: 0..100, total: 100 };
        cache.read(&blobs, &"index".into(), wanted).await.unwrap();
        drop(blobs);
        assert!(buffer.is_unique() && cache.has(&"index".into(), 0));
    }

    #[tokio::test]
    async fn hits_and_misses_count_the_blocks_that_readers_ask_for() {
        const TOTAL: u64 = 4 * BLOCK_BYTES;
        let (store, cache) = (Arc::new(Counted::default()), BlockCache::new(64 << 20));
        let (blobs, name): (Arc<dyn Blobs>, Arc<str>) = (Arc::clone(&store) as _, "value".into());
        // The second block is read ahead, which is no miss.
        for (at, expected) in [(0, (0, 1)), (100, (1, 1)), (BLOCK_BYTES, (2, 1))] {
            let wanted = Wanted { range: at..at + 100, within: 0..TOTAL, total: TOTAL };
            cache.read(&blobs, &name, wanted).await.unwrap();
            while !cache.has(&name, 1) {
                tokio::task::yield_now().await;
            }
            assert_eq!(cache.hits_and_misses(), expected, "at {at}");
        }
    }

    /// Reads these parts of one value from a slow store, each in steps. Returns the MiB that were got, the gets, and the most of them
    /// that were in flight.
    async fn read_parts(parts: impl Iterator<Item = Range<u64>>) -> (u64, u64, u64) {
        let store = Arc::new(Counted { latency: Some(Duration::from_millis(50)), ..Counted::default() });
        let (blobs, name): (Arc<dyn Blobs>, Arc<str>) = (Arc::clone(&store) as _, "value".into());
        let cache = BlockCache::new(64 << 20);
        for part in parts {
            for at in part.clone().step_by(BLOCK_BYTES as usize) {
                let wanted =
                    Wanted { range: at..at + BLOCK_BYTES, within: part.clone(), total: 48 * BLOCK_BYTES };
                assert_eq!(
                    value_bytes(&cache.read(&blobs, &name, wanted).await.unwrap()) as u64,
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
    async fn who_reads_from_end_to_end_reads_once() {
        for (walkers, mib_a_get, percent_max) in [(1, 3, 100), (4, 2, 105), (30, 1, 130)] {
            let (mib, percent) = walk(walkers).await;
            assert!(mib >= mib_a_get && percent <= percent_max, "{walkers}: {mib} MiB a get, {percent} %");
        }
    }
}
