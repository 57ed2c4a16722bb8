//! Immutable blobs: segments, their indexes, and snapshots.
//!
//! Contract: after `put` returns `Ok`, the blob is durable, and every later `get` and `list` sees it. A client sees a deletion at its next
//! `list`. The caller must never reuse a name for different bytes, so both the caller and the store's client may retry a `put`.
//!
//! A name consists of components of `[A-Za-z0-9._-]`, separated by `/`. Many processes may make any of the calls concurrently.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

use crate::StorageError;

use crate::{PutError, Value};

/// A blob's entry in a listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobInfo {
    /// The blob's full name, including its folder.
    pub name: String,
    /// The blob's size.
    pub bytes: u64,
}

/// A store of immutable blobs.
#[async_trait]
pub trait Blobs: Send + Sync + 'static {
    /// Stores a blob durably.
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError>;
    /// Returns true if the store supports [`Blobs::create`]. In such a store, every value that can be read is durable.
    fn can_create(&self) -> bool {
        false
    }
    /// Stores a blob durably if its name is absent, in one atomic step and without retries. Callers may race with different values.
    async fn create(&self, _name: &str, _value: Value) -> Result<(), PutError> {
        Err(PutError::Refused("it has no conditional puts".to_owned()))
    }
    /// Returns a blob, or `None` if it does not exist.
    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError>;
    /// Returns a byte range of a blob, truncated at the blob's end, or `None` if the blob does not exist.
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError>;
    /// Returns true if the blob is on this machine's disk, so that [`Blobs::read_local`] can serve its ranges.
    fn is_local(&self, name: &str) -> bool {
        let _ = name;
        false
    }
    /// Reads byte ranges of a blob directly from the local disk, each in full. The store may skip its own checksums, because the caller
    /// verifies the bytes. Returns `None` on any failure; [`Blobs::get_range`] then reads the bytes or reports the error.
    async fn read_local(&self, name: &str, ranges: &[Range<u64>]) -> Option<Vec<Value>> {
        let _ = (name, ranges);
        None
    }
    /// Replaces a damaged blob with another replica of it, if the store has several. Returns true if the blob was replaced.
    async fn heal(&self, name: &str) -> Result<bool, StorageError> {
        let _ = name;
        Ok(false)
    }
    /// Lists all blobs whose names start with `folder` and `/`, sorted by name.
    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError>;
    /// Deletes blobs. Names that do not exist are ignored.
    async fn delete(&self, names: &[String]) -> Result<(), StorageError>;
}
