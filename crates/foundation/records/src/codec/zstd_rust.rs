//! Zstandard in pure Rust, for clients. It is slower than libzstd, and has one level.
//!
//! The decoder fills a frame's window before it emits any output, so memory use is bounded by the limit plus 128 MiB. Brokers read
//! untrusted input, and therefore use libzstd.

use std::io::Read as _;

use ruzstd::{
    decoding::StreamingDecoder,
    encoding::{CompressionLevel, compress_to_vec},
};

use super::{CodecFault, Sink, copy_to_sink};

const INVALID_STREAM: CodecFault = CodecFault::Bad("not zstd, cut short or damaged");

pub(super) fn decompress(mut input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, CodecFault> {
    let mut out = Vec::new();
    loop {
        let frame = StreamingDecoder::new(&mut input).map_err(|_| INVALID_STREAM)?;
        let one_more = ((limit_bytes - out.len()) as u64).saturating_add(1);
        frame.take(one_more).read_to_end(&mut out).map_err(|_| INVALID_STREAM)?;
        if out.len() > limit_bytes {
            return Err(CodecFault::LimitExceeded);
        }
        if input.is_empty() {
            return Ok(out);
        }
    }
}

pub(super) fn stream(mut input: &[u8], sink: Sink<'_>) -> Result<(), CodecFault> {
    loop {
        copy_to_sink(StreamingDecoder::new(&mut input).map_err(|_| INVALID_STREAM)?, INVALID_STREAM, sink)?;
        if input.is_empty() {
            return Ok(());
        }
    }
}

pub(super) fn compress(payload: &[u8], _level: Option<i32>) -> Result<Vec<u8>, CodecFault> {
    Ok(compress_to_vec(payload, CompressionLevel::Fastest))
}
