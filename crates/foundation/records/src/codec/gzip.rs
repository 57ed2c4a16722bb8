//! gzip (RFC 1952), with one or more members. Decompression is streamed, so the output buffer grows only with the bytes actually inflated.

use std::io::{Read, Write};

use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};

use super::{CodecFault, Sink, copy_to_sink};

const INVALID_STREAM: CodecFault = CodecFault::Bad("not gzip, cut short or damaged");

pub(super) fn stream(input: &[u8], sink: Sink<'_>) -> Result<(), CodecFault> {
    copy_to_sink(MultiGzDecoder::new(input), INVALID_STREAM, sink)
}

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, CodecFault> {
    let mut out = Vec::new();
    let one_more = (limit_bytes as u64).saturating_add(1);
    MultiGzDecoder::new(input).take(one_more).read_to_end(&mut out).map_err(|_| INVALID_STREAM)?;
    if out.len() > limit_bytes { Err(CodecFault::LimitExceeded) } else { Ok(out) }
}

pub(super) fn compress(payload: &[u8], level: Option<i32>) -> Result<Vec<u8>, CodecFault> {
    let level =
        level.and_then(|level| u32::try_from(level).ok()).map_or(Compression::default(), Compression::new);
    let mut encoder = GzEncoder::new(Vec::new(), level);
    let done = encoder.write_all(payload).and_then(|()| encoder.finish());
    done.map_err(|_| CodecFault::Bad("gzip failed to compress"))
}
