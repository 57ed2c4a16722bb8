//! The bytes of whole files, in the formats that a broker writes. Pure.

use std::ops::Range;

use bytes::Bytes;
use klamm_model::{PartitionId, ShardId, Slot};
use klamm_store::{
    BatchAt, Entry, Head, Place, SegmentId,
    index::{encode_blocks, encode_directory},
};

use crate::format::{
    chunk,
    file_header::FileHeader,
    head::{self, Heads},
    trailer::{TRAILER_BYTES, Trailer},
};

/// The file `head`.
pub fn encode_head(marker: &Head) -> Vec<u8> {
    head::encode(&Heads::from([(marker.slot, marker.encode())]))
}

/// The file of a snapshot chunk.
pub fn encode_chunk(bytes: &[u8]) -> Vec<u8> {
    chunk::encode(bytes)
}

/// An active journal file with these entries, which begin at slot `first`.
pub fn encode_journal(shard: ShardId, first: Slot, entries: &[Entry]) -> Vec<u8> {
    let mut out = FileHeader { shard, first }.encode().to_vec();
    for piece in entries.iter().flat_map(Entry::encode) {
        out.extend_from_slice(&piece);
    }
    // The end of an unsealed file stays zero, so that no payload looks like a trailer.
    out.resize(out.len() + TRAILER_BYTES, 0);
    out
}

/// A merged segment with these batches, which are sorted by partition and offset. Their places are ignored.
pub fn encode_segment(
    shard: ShardId,
    id: SegmentId,
    slots: Range<Slot>,
    batches: &[(PartitionId, BatchAt, Bytes)],
) -> Vec<u8> {
    assert!(id.generation > 0 && id.first == slots.start, "it has the name of a merged segment");
    let (mut out, mut extents) = (Vec::new(), Vec::new());
    for run in batches.chunk_by(|one, next| one.0 == next.0) {
        let mut placed = Vec::with_capacity(run.len());
        for (partition, batch, bytes) in run {
            let place = Place::Segment { id, position: out.len() as u64 };
            placed.push((*partition, BatchAt { place, ..*batch }));
            out.extend_from_slice(bytes);
        }
        let (block, extent) = encode_blocks(out.len() as u64, &placed);
        out.extend_from_slice(&block);
        extents.extend(extent);
    }
    let (end, directory) = (out.len() as u64, encode_directory(&extents));
    let trailer = Trailer {
        shard,
        slots,
        generation: id.generation,
        entries_end: end,
        directory_at: end,
        directory_bytes: directory.len() as u64,
    };
    out.extend_from_slice(&directory);
    out.extend_from_slice(&trailer.encode());
    out
}
