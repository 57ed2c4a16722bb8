//! Zstandard with libzstd.
//!
//! `decompress` decodes in one pass into a buffer, so it needs no window. If the buffer is too small, it retries with twice the size, up to
//! the limit. The retries cost at most one more pass in total, and the buffer is at most twice as large as the frame has proved to be.
//!
//! `stream` reserves the window that the frame's header requests, up to 128 MiB like Java's decoder. It touches only as much of the window
//! as it has decompressed.

use std::cell::Cell;

use zstd::zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, get_error_name, get_frame_content_size};

use super::{CodecFault, Sink};

/// A thread caches a decompression context up to this size, which covers the window of the default level.
const CACHED_CONTEXT_BYTES_MAX: usize = 3 << 20;
const INITIAL_CAPACITY_BYTES: usize = 64 << 10;
/// A frame's declared content size is trusted only up to this multiple of the input size.
const DECLARED_SIZE_RATIO_MAX: usize = 16;
/// `ZSTD_error_dstSize_tooSmall`, as libzstd returns it.
const DST_SIZE_TOO_SMALL_ERROR: usize = 70usize.wrapping_neg();

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, CodecFault> {
    if input.is_empty() {
        return Err(CodecFault::Bad("no frame")); // libzstd accepts empty input as zero frames
    }
    let declared_bytes =
        get_frame_content_size(input).ok().flatten().and_then(|bytes| usize::try_from(bytes).ok());
    let trusted_bytes = declared_bytes.unwrap_or(0).min(input.len().saturating_mul(DECLARED_SIZE_RATIO_MAX));
    let guess_bytes = trusted_bytes.max(INITIAL_CAPACITY_BYTES).max(input.len().saturating_mul(4));
    let mut capacity = guess_bytes.min(limit_bytes);
    let mut context = DCtx::try_create().ok_or(CodecFault::Bad("no memory for zstd"))?;
    loop {
        let mut out = Vec::with_capacity(capacity);
        // The allocator may provide more capacity than requested, so check the output size against the limit.
        match context.decompress(&mut out, input) {
            Ok(bytes) if bytes > limit_bytes => return Err(CodecFault::LimitExceeded),
            Ok(_) => return Ok(out),
            Err(DST_SIZE_TOO_SMALL_ERROR) if capacity >= limit_bytes => {
                return Err(CodecFault::LimitExceeded);
            }
            Err(DST_SIZE_TOO_SMALL_ERROR) => capacity = capacity.saturating_mul(2).min(limit_bytes),
            Err(code) => return Err(CodecFault::Bad(get_error_name(code))),
        }
    }
}

thread_local! {
    /// The thread's cached decompression context. Creating one costs more than decompressing a small batch.
    static CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

pub(super) fn stream(input: &[u8], sink: Sink<'_>) -> Result<(), CodecFault> {
    let mut context =
        CONTEXT.take().or_else(DCtx::try_create).ok_or(CodecFault::Bad("no memory for zstd"))?;
    let mut source = InBuffer::around(input);
    let mut chunk: Vec<u8> = Vec::with_capacity(DCtx::out_size());
    loop {
        chunk.clear();
        let hint = context.decompress_stream(&mut OutBuffer::around(&mut chunk), &mut source);
        let frame_ended = hint.map_err(|code| CodecFault::Bad(get_error_name(code)))? == 0;
        sink(&chunk)?;
        let input_ended = source.pos() == input.len();
        if input_ended && frame_ended {
            break;
        }
        if input_ended && chunk.is_empty() {
            return Err(CodecFault::Bad("cut short"));
        }
    }
    if context.sizeof() <= CACHED_CONTEXT_BYTES_MAX {
        CONTEXT.set(Some(context));
    }
    Ok(())
}

pub(super) fn compress(payload: &[u8], level: Option<i32>) -> Result<Vec<u8>, CodecFault> {
    let mut out = Vec::with_capacity(zstd::zstd_safe::compress_bound(payload.len()));
    let mut context = CCtx::try_create().ok_or(CodecFault::Bad("no memory for zstd"))?;
    match context.compress(&mut out, payload, level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL)) {
        Ok(_) => Ok(out),
        Err(code) => Err(CodecFault::Bad(get_error_name(code))),
    }
}
