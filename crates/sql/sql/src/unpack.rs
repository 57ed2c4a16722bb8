//! Streams the bytes of a file, and decompresses them if the file starts with the magic number of a compression format.
//!
//! Contract: all gzip members and all zstd frames are read, and a truncated file is an error. Chunks stay small regardless of the
//! compression ratio.

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use datafusion::{
    common::exec_err,
    datasource::file_format::file_compression_type::FileCompressionType,
    error::{DataFusionError, Result},
    object_store::GetResultPayload,
};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;

const CHUNK_BYTES: u64 = 256 << 10;

pub(crate) type Chunks = BoxStream<'static, Result<Bytes>>;

/// Returns the contents of a file in chunks, decompressed if necessary. `name` is used in error messages.
pub(crate) async fn decompress(name: String, payload: GetResultPayload) -> Result<Chunks> {
    let mut compressed = match payload {
        GetResultPayload::Stream(bytes) => bytes.err_into().fuse().boxed(),
        GetResultPayload::File(local, _) => stream::try_unfold(local, async |mut local| {
            tokio::task::yield_now().await;
            let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
            local.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            Ok::<_, DataFusionError>((!chunk.is_empty()).then(|| (chunk.into(), local)))
        })
        .fuse()
        .boxed(),
    };
    let mut start = Vec::new();
    while start.len() < 16
        && let Some(chunk) = compressed.try_next().await?
    {
        start.extend_from_slice(&chunk);
    }
    let compression = match start[..] {
        [0x1f, 0x8b, ..] => FileCompressionType::GZIP,
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => FileCompressionType::ZSTD,
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => FileCompressionType::BZIP2,
        [0xfd, b'7', b'z', b'X', b'Z', ..] => FileCompressionType::XZ,
        _ => return Ok(stream::iter([Ok(start.into())]).chain(compressed).boxed()),
    };
    // Use a synchronous decoder, because DataFusion's asynchronous ones stop after the first zstd frame.
    let input = InputBuffer(Arc::new(Mutex::new(Some(start.into()))));
    let decompressor =
        Decompressor { name, decoder: compression.convert_read(input.clone())?, input, compressed };
    Ok(stream::try_unfold(decompressor, Decompressor::next).boxed())
}

/// The compressed bytes that have arrived and that the decoder has not read yet. It holds `None` at the end of the file.
#[derive(Clone)]
struct InputBuffer(Arc<Mutex<Option<Bytes>>>);

impl Read for InputBuffer {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut *self.0.lock() {
            None => Ok(0),
            Some(bytes) if bytes.is_empty() => Err(io::ErrorKind::WouldBlock.into()),
            Some(bytes) => bytes.reader().read(into),
        }
    }
}

struct Decompressor {
    name: String,
    decoder: Box<dyn Read + Send>,
    input: InputBuffer,
    compressed: Chunks,
}

impl Decompressor {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>> {
        tokio::task::yield_now().await;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        loop {
            let remaining = CHUNK_BYTES - chunk.len() as u64;
            match self.decoder.by_ref().take(remaining).read_to_end(&mut chunk) {
                Ok(_) => return Ok((!chunk.is_empty()).then(|| (chunk.into(), self))),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let next = self.compressed.try_next().await?;
                    *self.input.0.lock() = next;
                }
                Err(error) => {
                    return exec_err!("{} is damaged or cut off, and can't be unpacked: {error}", self.name);
                }
            }
        }
    }
}
