//! The read path: entries with read-ahead, the batches of a file with one call, and index blocks through a cache. Bytes are copied only for
//! entries that come from the read-ahead buffer.

use std::{
    collections::{VecDeque, hash_map::DefaultHasher},
    hash::BuildHasherDefault,
    io,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use klamm_env::{File, OpenMode};
use klamm_model::Slot;
use klamm_store::{BatchAt, Extent, Item, Place, SegmentId, StorageError, Value, entry::HEADER_BYTES, index};
use parking_lot::Mutex;
use quick_cache::{
    OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle},
};

use crate::{
    FileStore, Options,
    coalesce::{BatchLocation, CoalescedRead, coalesce},
    error::is_resource_exhausted,
    format::name::FileId,
    shared::Shared,
};

/// Entries are read in chunks of this size.
const READ_AHEAD_BYTES: u64 = 1 << 20;
const CONCURRENT_READS_MAX: usize = 8;
/// The first pass through a journal file bypasses the page cache if its ranges have this size on average. Smaller ones need the kernel's
/// read-ahead, and its concurrent reads.
const UNCACHED_RANGE_BYTES_MIN: u64 = 128 << 10;
/// The estimated mean size of an index block, which is used to size the cache.
const INDEX_BLOCK_BYTES_ESTIMATE: u64 = 1 << 10;

type IndexBlockCache = Cache<(SegmentId, u64), Bytes, IndexBlockWeighter, BuildHasherDefault<DefaultHasher>>;

#[derive(Clone)]
struct IndexBlockWeighter;

impl Weighter<(SegmentId, u64), Bytes> for IndexBlockWeighter {
    fn weight(&self, _: &(SegmentId, u64), block: &Bytes) -> u64 {
        block.len() as u64
    }
}

/// The caches of the read path: open file handles, the read-ahead buffer and index blocks.
pub(crate) struct ReadCaches {
    /// Open handles of sealed files, most recently used first.
    handles: Mutex<VecDeque<(FileId, Arc<dyn File>)>>,
    handles_max: usize,
    ahead: Mutex<Option<ReadAheadBuffer>>,
    blocks: IndexBlockCache,
}

struct ReadAheadBuffer {
    first: Slot,
    position: u64,
    bytes: Bytes,
}

/// An error from opening or reading a journal file or a segment.
pub(crate) enum ReadError {
    Gone,
    /// A temporary failure: the file could not be opened for lack of file descriptors or disk space.
    Exhausted(String),
    Io(String),
}

impl ReadCaches {
    pub(crate) fn new(options: &Options) -> Self {
        let capacity = options.index_cache_bytes.max(1);
        // Use one cache shard and a fixed hasher, so that simulator runs are deterministic.
        let options_built = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity((capacity / INDEX_BLOCK_BYTES_ESTIMATE).max(1) as usize)
            .weight_capacity(capacity)
            .build()
            .expect("all options are given");
        let blocks = Cache::with_options(
            options_built,
            IndexBlockWeighter,
            BuildHasherDefault::default(),
            DefaultLifecycle::default(),
        );
        Self {
            handles: Mutex::default(),
            handles_max: options.handles_max.max(1),
            ahead: Mutex::default(),
            blocks,
        }
    }

    pub(crate) fn cache_handle(&self, id: FileId, file: Arc<dyn File>) {
        let mut handles = self.handles.lock();
        handles.retain(|(other, _)| *other != id);
        handles.push_front((id, file));
        handles.truncate(self.handles_max);
    }

    pub(crate) fn evict_handle(&self, id: FileId) {
        self.handles.lock().retain(|(other, _)| *other != id);
    }

    fn handle(&self, id: FileId) -> Option<Arc<dyn File>> {
        let mut handles = self.handles.lock();
        let at = handles.iter().position(|(other, _)| *other == id)?;
        let found = handles.remove(at)?;
        handles.push_front(found);
        handles.front().map(|(_, file)| Arc::clone(file))
    }

    /// Returns a handle for a file, and opens the file if no handle is cached.
    pub(crate) async fn open(&self, shared: &Shared, id: FileId) -> Result<Arc<dyn File>, ReadError> {
        {
            let catalog = shared.catalog.lock();
            if !catalog.contains(id) {
                return Err(ReadError::Gone);
            }
            if let FileId::Segment(SegmentId { first, generation: 0 }) = id
                && let Some(handle) = catalog.get(first).and_then(|file| file.handle.as_ref())
            {
                return Ok(Arc::clone(handle));
            }
        }
        if let Some(handle) = self.handle(id) {
            return Ok(handle);
        }
        let path = shared.file_path(id);
        let message = |error: &io::Error| format!("cannot open {}: {error}", path.display());
        let file = open_segment(shared, id, &path).await.map_err(|error| match error.kind() {
            // A deletion removes the segment from the catalog first.
            io::ErrorKind::NotFound if !shared.catalog.lock().contains(id) => ReadError::Gone,
            _ if is_resource_exhausted(&error) => ReadError::Exhausted(message(&error)),
            _ => ReadError::Io(message(&error)),
        })?;
        self.cache_handle(id, Arc::clone(&file));
        if !shared.catalog.lock().contains(id) {
            self.evict_handle(id); // deleted meanwhile
        }
        Ok(file)
    }

    /// Caches an extent's index block, which must have been verified.
    pub(crate) fn cache_index_block(&self, id: SegmentId, extent: &Extent, block: Bytes) {
        self.blocks.insert((id, extent.index_at), block);
    }
}

/// Opens a segment's file for reading. In a merged segment, the kernel's read-ahead would run into the next partition's batches.
async fn open_segment(shared: &Shared, id: FileId, path: &Path) -> io::Result<Arc<dyn File>> {
    let file = shared.disk.open(path, OpenMode::Read).await?;
    if !id.is_journal_file() {
        file.disable_read_ahead();
    }
    Ok(file)
}

impl FileStore {
    /// See [`ReadCaches::open`].
    pub(crate) async fn handle(&self, id: FileId) -> Result<Arc<dyn File>, ReadError> {
        self.reader.open(&self.shared, id).await
    }

    /// Reads an entry from the file `first`, whose entries end at `end`. Callers may hold an entry for a long time, so it does not share
    /// the read-ahead buffer.
    pub(crate) async fn read_entry(
        &self,
        first: Slot,
        position: u64,
        bytes: u64,
        end: u64,
    ) -> Result<Bytes, ReadError> {
        if let Some(ahead) = &*self.reader.ahead.lock()
            && ahead.first == first
            && let Some(from) = position.checked_sub(ahead.position)
            && from + bytes <= ahead.bytes.len() as u64
        {
            return Ok(Bytes::copy_from_slice(&ahead.bytes[from as usize..(from + bytes) as usize]));
        }
        let file = self.handle(FileId::Segment(SegmentId::sealed(first))).await?;
        let read_bytes =
            if bytes > READ_AHEAD_BYTES / 2 { bytes } else { READ_AHEAD_BYTES.min(end - position) };
        let read = file.read_at(position, read_bytes as usize).await;
        let read = read.map_err(|error| {
            ReadError::Io(format!(
                "cannot read {} at byte {position}: {error}",
                self.shared.path(first).display()
            ))
        })?;
        if read_bytes <= bytes {
            return Ok(read);
        }
        let entry = Bytes::copy_from_slice(&read[..read.len().min(bytes as usize)]);
        *self.reader.ahead.lock() = Some(ReadAheadBuffer { first, position, bytes: read });
        Ok(entry)
    }

    /// Reads and verifies an extent's index block, unless it is cached.
    pub(crate) async fn read_index(
        &self,
        id: SegmentId,
        extent: &Extent,
    ) -> Result<Vec<BatchAt>, StorageError> {
        let (batches_end, (file, start)) = {
            let catalog = self.shared.catalog.lock();
            let trailer = catalog.segment(id).ok_or(StorageError::Absent(Item::Segment(id)))?;
            (
                if trailer.has_parts { extent.index_at } else { trailer.directory_at },
                catalog.locate(id, extent.index_at),
            )
        };
        if let Some(block) = self.reader.blocks.get(&(id, extent.index_at)) {
            return Ok(decode_block_at(id, &block, start));
        }
        let (at, bytes) = (extent.index_at - start, index::block_bytes(extent) as usize);
        let handle = self.handle(file).await.map_err(|error| segment_error(id, error))?;
        let block = handle.read_at(at, bytes).await.map_err(|error| {
            StorageError::no_response(format!(
                "cannot read {} at byte {at}: {error}",
                self.shared.file_path(file).display()
            ))
        })?;
        index::check_block(extent, &block, batches_end - start).map_err(|error| {
            StorageError::of_index(id, &format!("its index block at byte {}", extent.index_at), &error)
        })?;
        self.reader.cache_index_block(id, extent, block.clone());
        Ok(decode_block_at(id, &block, start))
    }

    /// Reads batches, and returns their bytes in the given order.
    pub(crate) async fn read_batches(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        let reads: Vec<_> = coalesce(self.locate_batches(batches)?)
            .into_iter()
            .map(|read| self.read_coalesced(read))
            .collect();
        let groups: Vec<Vec<(usize, Bytes)>> =
            futures_util::stream::iter(reads).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        let mut values = vec![Value::new(); batches.len()];
        for (number, bytes) in groups.into_iter().flatten() {
            values[number].push(bytes);
        }
        Ok(values)
    }

    /// Resolves batches to files and positions. Fails on the first batch whose journal entry no longer exists or is too short.
    fn locate_batches(&self, batches: &[BatchAt]) -> Result<Vec<BatchLocation>, StorageError> {
        let catalog = self.shared.catalog.lock();
        let mut locations = Vec::with_capacity(batches.len());
        for (request_index, batch) in batches.iter().enumerate() {
            let bytes = u64::from(batch.bytes);
            let (id, position) = match batch.place {
                Place::Segment { id, position } => (id, position),
                Place::Journal { key, at } => {
                    let found = catalog.find(key);
                    let (first, found) =
                        found.ok_or(StorageError::Absent(Item::Segment(SegmentId::sealed(key.slot))))?;
                    let id = SegmentId::sealed(first);
                    let at = HEADER_BYTES as u64 + u64::from(at);
                    if at + bytes > u64::from(found.bytes) {
                        let message = format!("the entry of slot {} ends before the batch in it", key.slot);
                        return Err(StorageError::Damaged(Item::Segment(id), message));
                    }
                    (id, found.position + at)
                }
            };
            let (file, start) = catalog.locate(id, position);
            locations.push(BatchLocation { id, file, position: position - start, bytes, request_index });
        }
        Ok(locations)
    }

    /// Performs one read call, and returns each batch's bytes with its index in the caller's list.
    async fn read_coalesced(&self, read: CoalescedRead) -> Result<Vec<(usize, Bytes)>, StorageError> {
        let CoalescedRead { id, file, ranges, locations, bytes } = read;
        let handle = self.handle(file).await.map_err(|error| segment_error(id, error))?;
        let is_first_pass = file.is_journal_file() && self.shared.catalog.lock().count_read(id.first, bytes);
        let pieces = match is_first_pass && bytes >= ranges.len() as u64 * UNCACHED_RANGE_BYTES_MIN {
            true => handle.read_ranges_once(&ranges).await,
            false => handle.read_ranges(&ranges).await,
        };
        let pieces = pieces.map_err(|error| {
            let (path, from) = (self.shared.file_path(file), ranges[0].start);
            StorageError::no_response(format!("cannot read {} at byte {from}: {error}", path.display()))
        })?;
        for (range, piece) in ranges.iter().zip(&pieces) {
            if piece.len() as u64 != range.end - range.start {
                let message = format!("the file ends before byte {}", range.end);
                return Err(StorageError::Damaged(Item::Segment(id), message));
            }
        }
        let slice = |(range, location): (usize, BatchLocation)| {
            let at = (location.position - ranges[range].start) as usize;
            (location.request_index, pieces[range].slice(at..at + location.bytes as usize))
        };
        Ok(locations.into_iter().map(slice).collect())
    }
}

/// Decodes a verified index block of a file that starts at position `start` of its segment.
pub(crate) fn decode_block_at(id: SegmentId, block: &Bytes, start: u64) -> Vec<BatchAt> {
    let mut batches = index::decode_block(id, block);
    for batch in &mut batches {
        if let Place::Segment { position, .. } = &mut batch.place {
            *position += start;
        }
    }
    batches
}

pub(crate) fn segment_error(id: SegmentId, error: ReadError) -> StorageError {
    match error {
        ReadError::Gone => StorageError::Absent(Item::Segment(id)),
        ReadError::Exhausted(message) | ReadError::Io(message) => StorageError::no_response(message),
    }
}
