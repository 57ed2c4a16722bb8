//! The persisted index of a segment, version 2. It has one block for each partition, with the positions of the partition's batches, and a
//! directory of all blocks. Each block and the directory have a CRC32C. All carriers that write segments use this format.
//!
//! Version 1 does not record the append time of batches without timestamps. Its blocks have -1 in that field. Its directory has a different
//! magic number, and lacks the extents' `age_from_ms`.

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_model::{Offset, PartitionId, Slot};

use crate::{BatchAt, BatchTime, Extent, Place, SegmentId, entry::crc32c, extents};

const BLOCK_MAGIC: u32 = 0x4b4c_4258; // "KLBX"
const DIRECTORY_MAGIC: u32 = 0x4b4c_4432; // "KLD2"
const DIRECTORY_V1_MAGIC: u32 = 0x4b4c_4449; // "KLDI"
/// The size of a block without its batches: magic number, partition, count and CRC.
const BLOCK_OVERHEAD_BYTES: u64 = 4 + PartitionId::BYTES as u64 + 4 + 4;
const BATCH_ENTRY_BYTES: usize = 36;
const EXTENT_ENTRY_BYTES: usize = PartitionId::BYTES + 52;

/// The reason why bytes can't be decoded as an index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The index has an unknown version, which is the last byte of a magic number.
    #[error("{}: the index has an unknown version; use a newer release", klamm_model::NEWER_RELEASE_PHRASE)]
    TooNew,
    /// The bytes are corrupt.
    #[error("{0}")]
    Damaged(&'static str),
}

/// Returns the size of an extent's index block.
pub fn block_bytes(extent: &Extent) -> u64 {
    BLOCK_OVERHEAD_BYTES + u64::from(extent.batches) * BATCH_ENTRY_BYTES as u64
}

/// Encodes the index blocks for the file position `at`, and returns them with the extents that point to them. The batches must be sorted by
/// partition and offset, and must have their final positions in the file.
pub fn encode_blocks(at: u64, batches: &[(PartitionId, BatchAt)]) -> (Vec<u8>, Vec<Extent>) {
    assert!(batches.is_sorted_by_key(|(partition, batch)| (*partition, batch.base_offset)));
    let mut extents = extents(batches);
    let mut out = Vec::with_capacity(extents.iter().map(block_bytes).sum::<u64>() as usize);
    for extent in &mut extents {
        let (from, first) = (out.len(), extent.index_at as usize);
        extent.index_at = at + from as u64;
        out.put_u32(BLOCK_MAGIC);
        out.put_slice(&extent.partition.to_bytes());
        out.put_u32(extent.batches);
        for (_, batch) in &batches[first..first + extent.batches as usize] {
            let Place::Segment { position, .. } = batch.place else {
                panic!("only batches with a position are sealed")
            };
            out.put_i64(batch.base_offset);
            out.put_i64(batch.last_offset);
            out.put_i64(batch.time.to_i64());
            out.put_u64(position);
            out.put_u32(batch.bytes);
        }
        let crc = crc32c([&out[from..]]);
        out.put_u32(crc);
        assert_eq!(out.len() as u64, from as u64 + block_bytes(extent));
    }
    (out, extents)
}

/// Checks that an index block is intact and belongs to `extent`, and that all its batches end at or before `directory_at`.
pub fn check_block(extent: &Extent, block: &[u8], directory_at: u64) -> Result<(), IndexError> {
    if block.len() as u64 != block_bytes(extent) {
        return Err(IndexError::Damaged("it is cut short"));
    }
    let (body, crc) = block.split_at(block.len() - 4);
    if crc != crc32c([body]).to_be_bytes() {
        return Err(IndexError::Damaged("its checksum does not match its bytes"));
    }
    let mut body = body;
    let magic = body.get_u32();
    if magic != BLOCK_MAGIC && magic >> 8 == BLOCK_MAGIC >> 8 {
        return Err(IndexError::TooNew);
    }
    let (partition, count) = body.split_at(PartitionId::BYTES);
    if magic != BLOCK_MAGIC
        || partition != extent.partition.to_bytes()
        || count[..4] != extent.batches.to_be_bytes()
    {
        return Err(IndexError::Damaged("it is another partition's"));
    }
    let mut previous_last_offset = None;
    for batch in count[4..].as_chunks::<BATCH_ENTRY_BYTES>().0 {
        let mut batch = batch.as_slice();
        let (base_offset, last_offset) = (batch.get_i64(), batch.get_i64());
        if previous_last_offset >= Some(base_offset) || base_offset > last_offset || last_offset == i64::MAX {
            return Err(IndexError::Damaged("its batches are not in order"));
        }
        previous_last_offset = Some(last_offset);
        batch.advance(8); // the time
        let end = batch.get_u64().checked_add(u64::from(batch.get_u32()));
        if end.is_none_or(|end| end > directory_at) {
            return Err(IndexError::Damaged("it refers to a position outside its file"));
        }
    }
    Ok(())
}

/// Splits bytes into index blocks. Returns `None` if a block is truncated or fails its checksum.
fn split_blocks(mut rest: &[u8]) -> Option<Vec<&[u8]>> {
    let mut blocks = Vec::new();
    while !rest.is_empty() {
        let count = rest.get(4 + PartitionId::BYTES..)?.first_chunk()?;
        let bytes = BLOCK_OVERHEAD_BYTES + u64::from(u32::from_be_bytes(*count)) * BATCH_ENTRY_BYTES as u64;
        let block;
        (block, rest) = rest.split_at_checked(bytes as usize)?;
        let (body, crc) = block.split_at(block.len() - 4);
        if crc != crc32c([body]).to_be_bytes() {
            return None;
        }
        blocks.push(block);
    }
    Some(blocks)
}

/// Returns true if the bytes consist of complete index blocks that match their checksums.
pub fn are_blocks_intact(blocks: &[u8]) -> bool {
    split_blocks(blocks).is_some()
}

/// Returns the position and base offset of each batch in these index blocks, or `None` if the blocks are damaged.
pub fn base_offsets(blocks: &Bytes) -> Option<Vec<(u64, Offset)>> {
    let batches = decode_blocks(SegmentId::sealed(Slot(0)), blocks)?;
    let placed = batches.into_iter().filter_map(|(_, batch)| match batch.place {
        Place::Segment { position, .. } => Some((position, batch.base_offset)),
        _ => None,
    });
    Some(placed.collect())
}

/// Returns all batches of these index blocks, or `None` if the blocks are damaged.
pub fn decode_blocks(id: SegmentId, blocks: &Bytes) -> Option<Vec<(PartitionId, BatchAt)>> {
    let mut all = Vec::new();
    for block in split_blocks(blocks)? {
        let partition = PartitionId::from_bytes(*block[4..].first_chunk()?);
        all.extend(decode_block(id, &blocks.slice_ref(block)).into_iter().map(|batch| (partition, batch)));
    }
    Some(all)
}

/// Decodes the batches of a block that has passed `check_block`.
pub fn decode_block(id: SegmentId, block: &Bytes) -> Vec<BatchAt> {
    let mut body = &block[8 + PartitionId::BYTES..block.len() - 4];
    let mut batches = Vec::with_capacity(body.len() / BATCH_ENTRY_BYTES);
    while body.len() >= BATCH_ENTRY_BYTES {
        batches.push(BatchAt {
            base_offset: body.get_i64(),
            last_offset: body.get_i64(),
            time: BatchTime::from_i64(body.get_i64()),
            place: Place::Segment { id, position: body.get_u64() },
            bytes: body.get_u32(),
        });
    }
    batches
}

/// Returns the encoded size of a directory with this number of extents.
pub fn directory_bytes(extents: usize) -> usize {
    12 + extents * EXTENT_ENTRY_BYTES
}

/// Encodes a segment's directory.
pub fn encode_directory(extents: &[Extent]) -> Vec<u8> {
    let mut out = Vec::with_capacity(directory_bytes(extents.len()));
    out.put_u32(DIRECTORY_MAGIC);
    out.put_u32(u32::try_from(extents.len()).expect("a file holds fewer partitions"));
    for extent in extents {
        out.put_slice(&extent.partition.to_bytes());
        out.put_i64(extent.base_offset);
        out.put_i64(extent.last_offset);
        out.put_i64(extent.max_timestamp);
        out.put_i64(extent.age_from_ms.unwrap_or(-1));
        out.put_u64(extent.bytes);
        out.put_u32(extent.batches);
        out.put_u64(extent.index_at);
    }
    append_checksum(&mut out);
    out
}

/// Appends the CRC32C of the buffer's contents.
fn append_checksum(out: &mut Vec<u8>) {
    let crc = crc32c([&out[..]]);
    out.put_u32(crc);
}

/// Decodes a directory that is stored at `directory_at`, after all batches and blocks.
pub fn decode_directory(bytes: &[u8], directory_at: u64) -> Result<Vec<Extent>, IndexError> {
    let Some(body) = bytes.len().checked_sub(4).filter(|body| *body >= 8) else {
        return Err(IndexError::Damaged("it is cut short"));
    };
    if bytes[body..] != crc32c([&bytes[..body]]).to_be_bytes() {
        return Err(IndexError::Damaged("its checksum does not match its bytes"));
    }
    let mut body = &bytes[..body];
    let (magic, count) = (body.get_u32(), body.get_u32() as usize);
    let has_ages = magic == DIRECTORY_MAGIC;
    let extent_bytes = if has_ages { EXTENT_ENTRY_BYTES } else { EXTENT_ENTRY_BYTES - 8 };
    let is_known = has_ages || magic == DIRECTORY_V1_MAGIC;
    if !is_known && magic >> 8 == DIRECTORY_MAGIC >> 8 {
        return Err(IndexError::TooNew);
    }
    if !is_known || body.len() != count * extent_bytes {
        return Err(IndexError::Damaged("it is not a directory"));
    }
    let mut extents = Vec::with_capacity(count);
    for _ in 0..count {
        let mut partition = [0; PartitionId::BYTES];
        body.copy_to_slice(&mut partition);
        let (base_offset, last_offset, max_timestamp) = (body.get_i64(), body.get_i64(), body.get_i64());
        let age_from_ms = if has_ages { body.get_i64() } else { max_timestamp };
        extents.push(Extent {
            partition: PartitionId::from_bytes(partition),
            base_offset,
            last_offset,
            max_timestamp,
            age_from_ms: (age_from_ms >= 0).then_some(age_from_ms),
            bytes: body.get_u64(),
            batches: body.get_u32(),
            index_at: body.get_u64(),
        });
    }
    check_extents(&extents, directory_at)?;
    Ok(extents)
}

/// Validates decoded extents. Offset arithmetic and buffer allocations elsewhere rely on these checks.
fn check_extents(extents: &[Extent], directory_at: u64) -> Result<(), IndexError> {
    if !extents.is_sorted_by(|one, other| one.partition < other.partition) {
        return Err(IndexError::Damaged("its partitions are not in order"));
    }
    let mut bytes = 0_u64;
    for extent in extents {
        if extent.batches == 0 || extent.base_offset > extent.last_offset || extent.last_offset == i64::MAX {
            return Err(IndexError::Damaged("it has an invalid offset range or batch count"));
        }
        bytes = bytes.saturating_add(extent.bytes);
        let block_end = extent.index_at.checked_add(block_bytes(extent));
        if bytes > directory_at || block_end.is_none_or(|end| end > directory_at) {
            return Err(IndexError::Damaged("it refers to more bytes than its file has"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use klamm_model::{Slot, TopicId};

    use super::*;

    fn batch(topic: u8, base_offset: i64, position: u64) -> (PartitionId, BatchAt) {
        let place = Place::Segment { id: SegmentId::sealed(Slot(7)), position };
        // The batches of topic 1 have no timestamps.
        let time = BatchTime::of(if topic == 1 { -1 } else { base_offset }, 70);
        let batch = BatchAt { base_offset, last_offset: base_offset + 4, time, place, bytes: 99 };
        (PartitionId { topic: TopicId([topic; 16]), index: 2 }, batch)
    }

    #[test]
    fn round_trips_and_detects_flipped_bits() {
        let batches = [batch(1, 0, 500), batch(1, 5, 700), batch(2, 9, 600)];
        let (blocks, extents) = encode_blocks(1000, &batches);
        assert_eq!(extents.iter().map(|e| e.index_at).collect::<Vec<_>>(), [1000, 1000 + 32 + 72]);
        let mut decoded = Vec::new();
        for extent in &extents {
            let from = (extent.index_at - 1000) as usize;
            let block = Bytes::copy_from_slice(&blocks[from..from + block_bytes(extent) as usize]);
            assert_eq!(check_block(extent, &block, 1000), Ok(()));
            for bit in 0..block.len() * 8 {
                let mut bad = block.to_vec();
                bad[bit / 8] ^= 1 << (bit % 8);
                assert!(check_block(extent, &bad, 1000).is_err(), "bit {bit}");
            }
            decoded.extend(decode_block(SegmentId::sealed(Slot(7)), &block));
        }
        assert_eq!(decoded, batches.map(|(_, batch)| batch));

        let refused = |what| Err(IndexError::Damaged(what));
        let out_of_range = refused("it refers to a position outside its file");
        for (batch, directory_at, expected) in [
            (batch(1, 0, 500), 599, Ok(())),
            (batch(1, 0, 500), 598, out_of_range.clone()),
            (batch(1, 0, u64::MAX - 50), 1000, out_of_range),
            (batch(1, i64::MAX - 4, 500), 1000, refused("its batches are not in order")),
        ] {
            let (block, extents) = encode_blocks(1000, &[batch]);
            assert_eq!(check_block(&extents[0], &block, directory_at), expected, "{batch:?}");
        }

        let directory = encode_directory(&extents);
        assert_eq!(directory.len(), directory_bytes(extents.len()));
        assert_eq!(decode_directory(&directory, 2000), Ok(extents));
        for bit in 0..directory.len() * 8 {
            let mut bad = directory.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_directory(&bad, 2000).is_err(), "bit {bit}");
        }
        assert_eq!(decode_directory(&encode_directory(&[]), 0), Ok(vec![]));
    }

    #[test]
    fn version_1_has_no_ages() {
        let (_, mut extents) = encode_blocks(1000, &[batch(1, 0, 500), batch(2, 9, 600)]);
        let directory = encode_directory(&extents);
        let mut older = [&DIRECTORY_V1_MAGIC.to_be_bytes(), &directory[4..8]].concat();
        for extent in directory[8..directory.len() - 4].as_chunks::<EXTENT_ENTRY_BYTES>().0 {
            let age_at = PartitionId::BYTES + 24;
            older.extend([&extent[..age_at], &extent[age_at + 8..]].concat());
        }
        append_checksum(&mut older);
        assert_eq!(extents.iter().map(|extent| extent.age_from_ms).collect::<Vec<_>>(), [Some(70), Some(9)]);
        extents[0].age_from_ms = None;
        assert_eq!(decode_directory(&older, 2000), Ok(extents));
    }

    #[test]
    fn later_versions_are_not_damage() {
        let next_version = |mut bytes: Vec<u8>| {
            bytes[3] += 1;
            bytes.truncate(bytes.len() - 4);
            append_checksum(&mut bytes);
            bytes
        };
        let (block, extents) = encode_blocks(1000, &[batch(1, 0, 500)]);
        assert_eq!(check_block(&extents[0], &next_version(block), 1000), Err(IndexError::TooNew));
        assert_eq!(
            decode_directory(&next_version(encode_directory(&extents)), 2000),
            Err(IndexError::TooNew)
        );
        let id = SegmentId::sealed(Slot(7));
        let message = crate::StorageError::of_index(id, "its index", &IndexError::TooNew).to_string();
        assert!(
            message.contains(klamm_model::NEWER_RELEASE_PHRASE) && !message.contains("damaged"),
            "{message}"
        );
    }

    /// These directories have valid checksums, but impossible contents.
    #[test]
    fn rejects_directories_with_impossible_extents() {
        let (_, extents) = encode_blocks(1000, &[batch(1, 0, 500), batch(2, 9, 600)]);
        let decoded = |change: &dyn Fn(&mut Extent)| {
            let mut extents = extents.clone();
            change(&mut extents[1]);
            decode_directory(&encode_directory(&extents), 2000)
        };
        assert_eq!(decoded(&|_| {}), Ok(extents.clone()));
        let (offsets, too_much) =
            ("it has an invalid offset range or batch count", "it refers to more bytes than its file has");
        for (what, change) in [
            (offsets, (|extent| extent.batches = 0) as fn(&mut Extent)),
            (offsets, |extent| extent.base_offset = 14),
            (offsets, |extent| extent.last_offset = i64::MAX),
            (too_much, |extent| extent.batches = u32::MAX),
            (too_much, |extent| extent.bytes = 1950),
            (too_much, |extent| extent.bytes = u64::MAX),
            (too_much, |extent| extent.index_at = 1950),
            (too_much, |extent| extent.index_at = u64::MAX),
            ("its partitions are not in order", |extent| extent.partition.topic = TopicId([1; 16])),
        ] {
            assert_eq!(decoded(&change), Err(IndexError::Damaged(what)));
        }
    }
}
