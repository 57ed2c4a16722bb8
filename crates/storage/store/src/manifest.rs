//! The manifest: a checkpoint's record of a shard's segments, as sorted key-value pairs. It is written and read incrementally, because its
//! size grows with the retained data.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use crate::StorageError;

/// A key-value pair of the manifest, whose value is encoded lazily.
pub trait ManifestEntry: Send + Sync {
    /// Returns the key.
    fn key(&self) -> &[u8];
    /// Returns a version of the value. As long as the shard's owner does not change, entries with the same key and version have the same
    /// value. `None` gives no such guarantee.
    fn version(&self) -> Option<u64>;
    /// Returns the length of [`ManifestEntry::value`].
    fn value_bytes(&self) -> usize;
    /// Encodes the value.
    fn value(&self) -> Bytes;
}

impl ManifestEntry for (Bytes, Bytes) {
    fn key(&self) -> &[u8] {
        &self.0
    }

    fn version(&self) -> Option<u64> {
        None
    }

    fn value_bytes(&self) -> usize {
        self.1.len()
    }

    fn value(&self) -> Bytes {
        self.1.clone()
    }
}

/// A stream of a manifest's key-value pairs, in order and in batches.
pub type ManifestStream<'a> = BoxStream<'a, Result<Vec<(Bytes, Bytes)>, StorageError>>;
