//! The bytes of a file, in order, and unpacked if its first bytes show a compression.
//!
//! Contract: all members of gzip and all frames of zstd are read, and a file that is cut off is an error. A chunk is small, however well the
//! file is packed.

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

/// `name` is for errors.
pub(crate) async fn unpacked(name: String, payload: GetResultPayload) -> Result<Chunks> {
    let mut packed = match payload {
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
        && let Some(chunk) = packed.try_next().await?
    {
        start.extend_from_slice(&chunk);
    }
    let compression = match start[..] {
        [0x1f, 0x8b, ..] => FileCompressionType::GZIP,
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => FileCompressionType::ZSTD,
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => FileCompressionType::BZIP2,
        [0xfd, b'7', b'z', b'X', b'Z', ..] => FileCompressionType::XZ,
        _ => return Ok(stream::iter([Ok(start.into())]).chain(packed).boxed()),
    };
    // DataFusion's asynchronous decoders end after the first frame of zstd.
    let inbox = Inbox(Arc::new(Mutex::new(Some(start.into()))));
    let unpacker = Unpacker { name, decoder: compression.convert_read(inbox.clone())?, inbox, packed };
    Ok(stream::try_unfold(unpacker, Unpacker::next).boxed())
}

/// The packed bytes that have arrived. None at the end of the file.
#[derive(Clone)]
struct Inbox(Arc<Mutex<Option<Bytes>>>);

impl Read for Inbox {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut *self.0.lock() {
            None => Ok(0),
            Some(bytes) if bytes.is_empty() => Err(io::ErrorKind::WouldBlock.into()),
            Some(bytes) => bytes.reader().read(into),
        }
    }
}

struct Unpacker {
    name: String,
    decoder: Box<dyn Read + Send>,
    inbox: Inbox,
    packed: Chunks,
}

impl Unpacker {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>> {
        tokio::task::yield_now().await;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        loop {
            let room = CHUNK_BYTES - chunk.len() as u64;
            match self.decoder.by_ref().take(room).read_to_end(&mut chunk) {
                Ok(_) => return Ok((!chunk.is_empty()).then(|| (chunk.into(), self))),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let next = self.packed.try_next().await?;
                    *self.inbox.0.lock() = next;
                }
                Err(error) => {
                    return exec_err!("{} is damaged or cut off, and can't be unpacked: {error}", self.name);
                }
            }
        }
    }
}
