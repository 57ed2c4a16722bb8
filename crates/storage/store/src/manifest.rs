//! The manifest: what a checkpoint remembers of a shard's segments, as sorted pairs. It is written and read in parts, because the
//! whole of it grows with what is kept.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use crate::SegmentError;

/// A pair of the manifest whose value is encoded only when it is needed.
pub trait ManifestEntry: Send + Sync {
    /// The key.
    fn key(&self) -> &[u8];
    /// While a shard has one owner, entries with the same key and version have the same value. None promises nothing.
    fn version(&self) -> Option<u64>;
    /// The length of [`ManifestEntry::value`].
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

/// The pairs of a manifest in order, some at a time.
pub type ManifestStream<'a> = BoxStream<'a, Result<Vec<(Bytes, Bytes)>, SegmentError>>;
