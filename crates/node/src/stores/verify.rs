//! Verifies a blob of a remote shard by the checksums in it. Pure.

use bytes::Bytes;
use klamm_shard::{are_batches_intact, is_chunk_intact};
use klamm_store::index::are_blocks_intact;

/// Whether a blob is as it was written. `klamm-store-blobs` gives the names.
pub(super) fn is_blob_intact(name: &str, blob: &Bytes) -> bool {
    match name.split('/').nth(1) {
        Some("segments") => are_batches_intact(blob),
        Some("indexes") => are_blocks_intact(blob),
        Some("snapshots") => is_chunk_intact(name, blob),
        _ => true,
    }
}
