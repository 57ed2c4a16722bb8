//! Encodes complete files in the formats that a broker writes. Does no I/O.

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

/// Encodes the `head` file with one marker.
pub fn encode_head(marker: &Head) -> Vec<u8> {
    head::encode(&Heads::from([(marker.slot, marker.encode())]))
}

/// Encodes the file of a snapshot chunk.
pub fn encode_chunk(bytes: &[u8]) -> Vec<u8> {
    chunk::encode(bytes)
}

/// Encodes an active journal file with these entries, which start at slot `first`.
pub fn encode_journal(shard: ShardId, first: Slot, entries: &[Entry]) -> Vec<u8> {
    let mut out = FileHeader { shard, first }.encode().to_vec();
    for piece in entries.iter().flat_map(Entry::encode) {
        out.extend_from_slice(&piece);
    }
    // The last bytes of an unsealed file are zero, so that no payload can be mistaken for a trailer.
    out.resize(out.len() + TRAILER_BYTES, 0);
    out
}

/// Encodes a merged segment with these batches, which must be sorted by partition and offset. Their `place` fields are ignored.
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
        has_parts: false,
        entries_end: end,
        directory_at: end,
        directory_bytes: directory.len() as u64,
    };
    out.extend_from_slice(&directory);
    out.extend_from_slice(&trailer.encode());
    out
}
