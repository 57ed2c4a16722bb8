//! Reads one LZ4 frame block by block. The frame reader of `lz4_flex` is not suitable: it allocates up to 12
//! MiB for a header of seven bytes, and it accepts a frame without its end mark.
//!
//! `stream` validates new batches, so it refuses what a consumer would: wrong checksums, and linked blocks, which Java
//! can't read. `decompress` reads stored batches, and accepts both. Dictionaries, skippable frames and legacy frames are
//! refused; Kafka does not use them.

use std::{hash::Hasher as _, io::Write};

use lz4_flex::{
    block::{DecompressError, decompress_into, decompress_into_with_dict},
    frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo},
};
use twox_hash::XxHash32;

use super::{CodecFault, Sink};

const MAGIC: [u8; 4] = 0x184d_2204u32.to_le_bytes();
const WINDOW_BYTES: usize = 64 << 10;
const UNCOMPRESSED_FLAG: u32 = 1 << 31;

struct FrameDescriptor {
    checksum_matches: bool,
    linked: bool,
    block_checksum_bytes: usize,
    content_checksum_bytes: usize,
    content_bytes: Option<u64>,
    block_bytes_max: usize,
}

struct Block<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
    /// The block's checksum, which is empty if the frame has no block checksums.
    checksum: &'a [u8],
}

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, CodecFault> {
    let mut rest = input;
    let head = read_frame_descriptor(&mut rest)?;
    let mut out = Vec::new();
    while let Some(block) = next_block(&mut rest, &head)? {
        if block.is_compressed {
            decompress_block(block.bytes, head.linked, head.block_bytes_max, &mut out, limit_bytes)?;
        } else if block.bytes.len() > limit_bytes - out.len() {
            return Err(CodecFault::LimitExceeded);
        } else {
            out.extend_from_slice(block.bytes);
        }
    }
    read_trailer(rest, &head, out.len())?;
    Ok(out)
}

/// Decompresses a frame into `sink`, with only one block in memory at a time.
pub(super) fn stream(input: &[u8], limit_bytes: usize, sink: Sink<'_>) -> Result<(), CodecFault> {
    let mut rest = input;
    let head = read_frame_descriptor(&mut rest)?;
    if !head.checksum_matches {
        return Err(CodecFault::Bad("wrong checksum of the frame descriptor"));
    }
    if head.linked {
        return Err(CodecFault::Bad("linked blocks; Kafka's format needs independent ones"));
    }
    let mut hasher = (head.content_checksum_bytes > 0).then(|| XxHash32::with_seed(0));
    let (mut out, mut content_bytes) = (Vec::new(), 0);
    while let Some(block) = next_block(&mut rest, &head)? {
        if !block.checksum.is_empty() && block.checksum != XxHash32::oneshot(0, block.bytes).to_le_bytes() {
            return Err(CodecFault::Bad("wrong block checksum"));
        }
        let plain = if block.is_compressed {
            out.clear();
            decompress_block(block.bytes, false, head.block_bytes_max, &mut out, limit_bytes)?;
            &out[..]
        } else {
            block.bytes
        };
        sink(plain)?;
        content_bytes += plain.len();
        if let Some(hasher) = &mut hasher {
            hasher.write(plain);
        }
    }
    let checksum = read_trailer(rest, &head, content_bytes)?;
    if hasher.is_some_and(|hasher| checksum != hasher.finish_32().to_le_bytes()) {
        return Err(CodecFault::Bad("wrong content checksum"));
    }
    Ok(())
}

/// Reads the next block, or returns `None` at the frame's end mark.
fn next_block<'a>(rest: &mut &'a [u8], head: &FrameDescriptor) -> Result<Option<Block<'a>>, CodecFault> {
    let size = u32::from_le_bytes(array(rest)?);
    if size == 0 {
        return Ok(None);
    }
    let bytes = take(rest, (size & !UNCOMPRESSED_FLAG) as usize)?;
    let checksum = take(rest, head.block_checksum_bytes)?;
    if bytes.len() > head.block_bytes_max {
        return Err(CodecFault::Bad("block above the frame's block size"));
    }
    Ok(Some(Block { bytes, is_compressed: size & UNCOMPRESSED_FLAG == 0, checksum }))
}

/// Checks what follows the end mark, and returns the content checksum, which may be empty.
fn read_trailer<'a>(
    mut rest: &'a [u8],
    head: &FrameDescriptor,
    content_bytes: usize,
) -> Result<&'a [u8], CodecFault> {
    let checksum = take(&mut rest, head.content_checksum_bytes)?;
    if !rest.is_empty() {
        return Err(CodecFault::Bad("bytes after the frame"));
    }
    if head.content_bytes.is_some_and(|bytes| bytes != content_bytes as u64) {
        return Err(CodecFault::Bad("content is not as long as the frame says"));
    }
    Ok(checksum)
}

fn read_frame_descriptor(rest: &mut &[u8]) -> Result<FrameDescriptor, CodecFault> {
    if array(rest)? != MAGIC {
        return Err(CodecFault::Bad("not an LZ4 frame"));
    }
    let descriptor = *rest;
    let [flags, block_descriptor] = array(rest)?;
    let flag = |bit: u8| flags >> bit & 1 == 1;
    if flags >> 6 != 1 || flag(1) || block_descriptor & 0x8f != 0 {
        return Err(CodecFault::Bad("frame version or reserved bits"));
    }
    if flag(0) {
        return Err(CodecFault::Bad("frame needs a dictionary"));
    }
    let block_bytes_max = match block_descriptor >> 4 {
        size @ 4..=7 => 1 << (8 + 2 * size),
        _ => return Err(CodecFault::Bad("unknown block size")),
    };
    let content_bytes = if flag(3) { Some(u64::from_le_bytes(array(rest)?)) } else { None };
    let hash = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
    let [checksum] = array(rest)?;
    Ok(FrameDescriptor {
        checksum_matches: checksum == hash.to_le_bytes()[1],
        linked: !flag(5),
        block_checksum_bytes: if flag(4) { 4 } else { 0 },
        content_checksum_bytes: if flag(2) { 4 } else { 0 },
        content_bytes,
        block_bytes_max,
    })
}

fn decompress_block(
    block: &[u8],
    linked: bool,
    block_bytes_max: usize,
    out: &mut Vec<u8>,
    limit: usize,
) -> Result<(), CodecFault> {
    let start = out.len();
    // Bound the output size: one byte of LZ4 extends a match by at most 255 bytes, and 64 covers the first token.
    let capacity = block_bytes_max.min(block.len().saturating_mul(255).saturating_add(64)).min(limit - start);
    out.resize(start + capacity, 0);
    let (before, output) = out.split_at_mut(start);
    let result = if linked && start > 0 {
        decompress_into_with_dict(block, output, &before[start.saturating_sub(WINDOW_BYTES)..])
    } else {
        decompress_into(block, output)
    };
    match result {
        Ok(bytes) => {
            out.truncate(start + bytes);
            Ok(())
        }
        Err(DecompressError::OutputTooSmall { .. }) if capacity == limit - start => {
            Err(CodecFault::LimitExceeded)
        }
        Err(_) => Err(CodecFault::Bad("damaged block")),
    }
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], CodecFault> {
    let (front, after) = rest.split_at_checked(bytes).ok_or(CodecFault::Bad("cut short"))?;
    *rest = after;
    Ok(front)
}

fn array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], CodecFault> {
    let (front, after) = rest.split_first_chunk::<N>().ok_or(CodecFault::Bad("cut short"))?;
    *rest = after;
    Ok(*front)
}

/// Independent blocks of 64 KiB without checksums: Java's reader refuses linked ones.
pub(super) fn compress(payload: &[u8]) -> Result<Vec<u8>, CodecFault> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    let failed = CodecFault::Bad("lz4 failed to compress");
    encoder.write_all(payload).map_err(|_| failed)?;
    encoder.finish().map_err(|_| failed)
}
