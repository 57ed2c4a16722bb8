//! Named values that never change: segments, their indexes, snapshots. Contract: a `put` that answered Ok is durable, and
//! every later `get` and `list` sees it. What was deleted is gone for a client at its next `list`. Whoever chooses a name makes sure that it never stands for other bytes, so a `put`
//! may be repeated, by its caller and by the store's client.
//!
//! Names are words of `[A-Za-z0-9._-]` with `/` between them. All calls may be made by many processes at once.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

use crate::Value;

/// A value in a listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobInfo {
    /// Its whole name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// Why the store did not do it. The call had its tries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BlobError(pub String);

impl BlobError {
    /// From any error, with what was tried.
    pub fn new(what: &str, error: impl std::fmt::Display) -> Self {
        Self(format!("{what}: {error}"))
    }
}

/// A store of named values.
#[async_trait]
pub trait Blobs: Send + Sync + 'static {
    /// Stores a value.
    async fn put(&self, name: &str, value: Value) -> Result<(), BlobError>;
    /// A value; None if there is none of this name.
    async fn get(&self, name: &str) -> Result<Option<Bytes>, BlobError>;
    /// These bytes of a value, fewer if it ends before; None if there is none of this name.
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, BlobError>;
    /// Whether ranges of a value are read from this machine's disk. [`Blobs::read_local`] then serves them.
    fn is_local(&self, name: &str) -> bool {
        let _ = name;
        false
    }
    /// Ranges of a value, each of them whole, straight from this process's disk. The store may skip its own checksums: the caller
    /// verifies the bytes. None if they can't be had so, for whatever reason; [`Blobs::get_range`] then gets them, or reports why not.
    async fn read_local(&self, name: &str, ranges: &[Range<u64>]) -> Option<Vec<Value>> {
        let _ = (name, ranges);
        None
    }
    /// A value was found damaged: has another copy take its place, if the store keeps several. Whether it did.
    async fn heal(&self, name: &str) -> Result<bool, BlobError> {
        let _ = name;
        Ok(false)
    }
    /// All values whose names begin with `folder` and `/`, sorted by name.
    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, BlobError>;
    /// Removes values. Names that are not there are fine.
    async fn delete(&self, names: &[String]) -> Result<(), BlobError>;
}
