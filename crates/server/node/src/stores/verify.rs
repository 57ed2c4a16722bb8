//! Verifies a blob of a remote shard against its embedded checksums, and a segment against its index. `klamm-store-blobs` defines the
//! blobs' names. This module does no I/O.

use bytes::Bytes;
use klamm_shard::{are_batches_intact, is_chunk_intact};
use klamm_store::{
    Fault,
    index::{are_blocks_intact, base_offsets},
};
use klamm_store_blobs::Label;

/// Returns the name of a segment's index blob. A part of a multipart segment has none.
pub(super) fn index_blob_name(name: &str) -> Option<String> {
    let (shard, segment) = name.split_once("/segments/")?;
    Some(format!("{shard}/indexes/{segment}"))
}

/// Whether a blob is intact. A damaged `index` is ignored.
pub(super) fn is_blob_intact(name: &str, blob: &Bytes, index: Option<&Bytes>) -> bool {
    match name.split('/').nth(1) {
        Some("segments") => {
            // A batch's checksum does not cover its base offset, which is its first field.
            let is_at = |(position, offset): &(u64, i64)| {
                blob.get(*position as usize..).is_some_and(|batch| batch.starts_with(&offset.to_be_bytes()))
            };
            are_batches_intact(blob)
                && index.and_then(base_offsets).is_none_or(|offsets| offsets.iter().all(is_at))
        }
        Some("indexes") => are_blocks_intact(blob),
        Some("snapshots") => is_chunk_intact(name, blob),
        None if name == Label::NAME => Label::decode(blob) != Err(Fault::Damaged),
        _ => true,
    }
}

#[test]
fn a_damaged_label_is_not_intact() {
    let label = Label { cluster: [7; 16], name: "meta".into(), index: "index".into(), stores: String::new() }
        .encode();
    assert!(
        is_blob_intact(Label::NAME, &label, None) && !is_blob_intact(Label::NAME, &label.slice(1..), None)
    );
}
