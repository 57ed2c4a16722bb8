//! Snappy payloads: either chunks in the framing of snappy-java ("xerial", which Java writes), or one raw
//! block (librdkafka).
//!
//! A chunk declares its decompressed size. No element of the format expands 3 bytes to more than 64. So a
//! larger declared size is false and is refused before anything is allocated.

use super::{CodecFault, Sink};

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const STREAM_HEADER_BYTES: usize = 16; // magic, version, lowest compatible version
const BLOCK_BYTES: usize = 32 << 10; // snappy-java's default block size

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, CodecFault> {
    let mut out = Vec::new();
    for_each_chunk(input, |compressed| decompress_chunk(compressed, &mut out, limit_bytes))?;
    Ok(out)
}

/// Decompresses into `sink`, with one chunk in memory at a time. A raw block is a single chunk, because any part may refer to any earlier
/// one.
pub(super) fn stream(input: &[u8], limit_bytes: usize, sink: Sink<'_>) -> Result<(), CodecFault> {
    let mut out = Vec::new();
    for_each_chunk(input, |compressed| {
        out.clear();
        decompress_chunk(compressed, &mut out, limit_bytes)?;
        sink(&out)
    })
}

fn for_each_chunk(
    input: &[u8],
    mut visit: impl FnMut(&[u8]) -> Result<(), CodecFault>,
) -> Result<(), CodecFault> {
    if !input.starts_with(MAGIC) {
        return visit(input);
    }
    let mut rest = input;
    while !rest.is_empty() {
        if rest.starts_with(MAGIC) {
            // Streams may be concatenated. The magic can't be mistaken for a chunk length, because it would be negative.
            rest = rest.get(STREAM_HEADER_BYTES..).ok_or(CodecFault::Bad("cut short in the stream head"))?;
            continue;
        }
        let (length, after) =
            rest.split_first_chunk::<4>().ok_or(CodecFault::Bad("cut short in a chunk length"))?;
        let length = u32::from_be_bytes(*length) as usize;
        let (compressed, after) =
            after.split_at_checked(length).ok_or(CodecFault::Bad("cut short in a chunk"))?;
        visit(compressed)?;
        rest = after;
    }
    Ok(())
}

fn decompress_chunk(compressed: &[u8], out: &mut Vec<u8>, limit_bytes: usize) -> Result<(), CodecFault> {
    let bytes = snap::raw::decompress_len(compressed).map_err(|_| CodecFault::Bad("no size"))?;
    if bytes / 22 > compressed.len() {
        return Err(CodecFault::Bad("claims more than the format can hold"));
    }
    let start = out.len();
    if bytes > limit_bytes - start {
        return Err(CodecFault::LimitExceeded);
    }
    out.resize(start + bytes, 0);
    match snap::raw::Decoder::new().decompress(compressed, &mut out[start..]) {
        Ok(written) if written == bytes => Ok(()),
        _ => Err(CodecFault::Bad("damaged block")),
    }
}

pub(super) fn compress(payload: &[u8]) -> Result<Vec<u8>, CodecFault> {
    let mut out = Vec::with_capacity(STREAM_HEADER_BYTES + payload.len() / 2);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
    let mut encoder = snap::raw::Encoder::new();
    for block in payload.chunks(BLOCK_BYTES) {
        let compressed =
            encoder.compress_vec(block).map_err(|_| CodecFault::Bad("snappy failed to compress"))?;
        out.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
        out.extend_from_slice(&compressed);
    }
    Ok(out)
}
