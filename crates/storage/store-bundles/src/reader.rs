//! Reads and seals bundle logs. The starts of recent bundles are cached, so that the shards of one log share their gets.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use klamm_model::{Bug, planted};
use klamm_store::{Blobs, PutError, StorageError};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::format::{DecodeError, LogId, PREFIX_BYTES, Row, SEAL, decode_directory};

pub(crate) const CONCURRENT_GETS_MAX: usize = 64;
const CACHE_BYTES_MAX: usize = 32 << 20;
const CACHE_CELLS_MAX: usize = 16_384;
/// The most numbers that one attempt to seal a log loses to the log's writer.
const SEAL_RACES_MAX: u32 = 256;

type BundleId = (LogId, u32);

#[derive(Default)]
struct PrefixCache {
    /// Each cell, with the bytes that it has been charged.
    cells: BTreeMap<BundleId, (Arc<OnceCell<Bytes>>, usize)>,
    oldest_first: VecDeque<BundleId>,
    bytes: usize,
}

impl PrefixCache {
    fn cell(&mut self, id: BundleId) -> Arc<OnceCell<Bytes>> {
        while (self.bytes > CACHE_BYTES_MAX || self.cells.len() >= CACHE_CELLS_MAX)
            && let Some((_, bytes)) =
                self.oldest_first.pop_front().and_then(|oldest| self.cells.remove(&oldest))
        {
            self.bytes -= bytes;
        }
        if !self.cells.contains_key(&id) {
            self.oldest_first.push_back(id);
        }
        Arc::clone(&self.cells.entry(id).or_default().0)
    }

    fn charge(&mut self, id: BundleId, bytes: usize) {
        if let Some((_, charged)) = self.cells.get_mut(&id) {
            self.bytes = self.bytes + bytes - std::mem::replace(charged, bytes);
        }
    }
}

/// A bundle's number and its rows. The rows of an absent bundle are None.
pub(crate) type Directory = (u32, Option<Result<Vec<Row>, DecodeError>>);

/// The end of a log, as a listing found it.
pub(crate) struct LogEnd {
    /// The number after the last bundle.
    pub(crate) number: u32,
    is_sealed: bool,
}

pub(crate) struct LogReader {
    blobs: Arc<dyn Blobs>,
    cache: Mutex<PrefixCache>,
}

impl LogReader {
    pub(crate) fn new(blobs: Arc<dyn Blobs>) -> Self {
        Self { blobs, cache: Mutex::default() }
    }

    /// Returns the start of a bundle. Absence and damage are not cached.
    async fn prefix(&self, log: LogId, number: u32) -> Result<Option<Bytes>, StorageError> {
        let (cell, name) = (self.cache.lock().cell((log, number)), log.bundle_name(number));
        let read = || async {
            match self.blobs.get_range(&name, 0..PREFIX_BYTES as u64).await {
                Ok(Some(prefix)) if decode_directory(&prefix).is_ok() => {
                    self.cache.lock().charge((log, number), prefix.len());
                    Ok(prefix)
                }
                uncached => Err(uncached),
            }
        };
        match cell.get_or_try_init(read).await {
            Ok(prefix) => Ok(Some(prefix.clone())),
            Err(uncached) => uncached,
        }
    }

    /// Reads the directories of these bundles concurrently, and yields them in order.
    pub(crate) fn directories(
        &self,
        log: LogId,
        numbers: Range<u32>,
    ) -> BoxStream<'_, Result<Directory, StorageError>> {
        let read = move |number| async move {
            let prefix = self.prefix(log, number).await?;
            Ok((number, prefix.map(|prefix| decode_directory(&prefix))))
        };
        stream::iter(numbers).map(read).buffered(CONCURRENT_GETS_MAX).boxed()
    }

    /// Reads an entry. Returns None if its bundle has been deleted.
    pub(crate) async fn entry(
        &self,
        log: LogId,
        number: u32,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, StorageError> {
        let cached = self.cache.lock().cells.get(&(log, number)).and_then(|(cell, _)| cell.get().cloned());
        if let Some(entry) =
            cached.as_ref().and_then(|bytes| bytes.get(range.start as usize..range.end as usize))
        {
            // A slice would pin the entries of other shards.
            return Ok(Some(Bytes::copy_from_slice(entry)));
        }
        let entry = self.blobs.get_range(&log.bundle_name(number), range).await?;
        // A late seal can take the number of a deleted bundle.
        Ok(entry.filter(|entry| !entry.is_empty()))
    }

    /// Lists the sizes of a log's bundles and seals, by their numbers.
    async fn list(&self, log: LogId) -> Result<BTreeMap<u32, u64>, StorageError> {
        let blobs = self.blobs.list(&log.folder()).await?;
        Ok(blobs.iter().filter_map(|blob| Some((LogId::parse(&blob.name)?.1?, blob.bytes))).collect())
    }

    /// Fails if the store still lists a bundle that it has reported as missing.
    pub(crate) async fn confirm_missing(&self, log: LogId, numbers: &[u32]) -> Result<(), StorageError> {
        if numbers.is_empty() {
            return Ok(());
        }
        let listed = self.list(log).await?;
        // A late seal can take the number of a deleted bundle.
        let is_listed = |number: &&u32| listed.get(number).is_some_and(|bytes| *bytes != SEAL.len() as u64);
        numbers.iter().find(is_listed).map_or(Ok(()), |number| {
            Err(StorageError::failed(&log.bundle_name(*number), "the store lists it, but does not return it"))
        })
    }

    pub(crate) async fn find_end(&self, log: LogId) -> Result<LogEnd, StorageError> {
        Ok(match self.list(log).await?.pop_last() {
            None => LogEnd { number: 0, is_sealed: false },
            Some((number, bytes)) if bytes == SEAL.len() as u64 => LogEnd { number, is_sealed: true },
            Some((number, _)) => LogEnd { number: number.saturating_add(1), is_sealed: false },
        })
    }

    /// Makes sure that a log takes no more bundles (rule 4). Returns the number after its last one.
    pub(crate) async fn seal(&self, log: LogId) -> Result<u32, PutError> {
        let unknown = |error: StorageError| PutError::Unknown(error.to_string());
        let end = self.find_end(log).await.map_err(unknown)?;
        if end.is_sealed {
            return Ok(end.number);
        }
        for number in end.number..end.number.saturating_add(SEAL_RACES_MAX) {
            match self.blobs.create(&log.bundle_name(number), vec![Bytes::from_static(SEAL)]).await {
                Ok(()) => return Ok(number),
                Err(PutError::Exists) if planted(Bug::TrustShortListing) => return Ok(number),
                Err(PutError::Exists) => match self.prefix(log, number).await.map_err(unknown)? {
                    Some(found) if found == SEAL => return Ok(number),
                    Some(_) => {}
                    // The number may be free after all, and a seal behind it would not stop the writer.
                    None => break,
                },
                Err(error) => return Err(error),
            }
        }
        Err(PutError::Unknown(format!("{} changed while it was being sealed", log.folder())))
    }
}
