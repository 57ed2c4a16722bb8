//! Reads Avro object container files.
//!
//! Contract: each block must end with the header's sync marker, so a file that is truncated within a block is an error.

use std::{fmt::Display, sync::Arc};

use arrow_avro::reader::{ReaderBuilder, read_header_info};
use datafusion::{
    arrow::{
        array::{RecordBatch, RecordBatchOptions, new_null_array},
        compute::CastOptions,
        datatypes::{DataType, Field, Fields, Schema},
    },
    common::{exec_datafusion_err, nested_struct::cast_column},
    error::{DataFusionError, Result},
};
use futures_util::{
    StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};

use super::{
    chunks::{Chunks, chunks},
    file::ListedFile,
};

const SYNC_MARKER_BYTES: usize = 16;
const HEADER_BYTES_MAX: usize = 16 << 20;
const BLOCK_BYTES_MAX: usize = 256 << 20;
/// Consecutive blocks are combined until they reach this size, and are then decoded as one piece.
const PIECE_BYTES: usize = 256 << 10;

struct ContainerReader {
    name: String,
    chunks: Chunks,
    header: Vec<u8>,
    unread: Vec<u8>,
}

pub(super) async fn fields(file: &ListedFile) -> Result<Fields> {
    let container = ContainerReader::open(file.clone()).await?;
    let reader = ReaderBuilder::new()
        .build(&container.header[..])
        .map_err(|error| invalid_avro_error(&file.name, error))?;
    let plain = |field: &Arc<Field>| match field.data_type() {
        DataType::Dictionary(_, symbols) => Field::new(field.name(), DataType::clone(symbols), true),
        other => Field::new(field.name(), other.clone(), true),
    };
    Ok(reader.schema().fields().iter().map(plain).collect())
}

/// Splits a file into pieces that can be decoded independently. Each piece is a valid container: the file's header followed by complete
/// blocks.
pub(super) fn pieces(file: &ListedFile) -> BoxStream<'static, Result<Vec<u8>>> {
    ContainerReader::open(file.clone())
        .map_ok(|open| stream::try_unfold(open, ContainerReader::next))
        .try_flatten_stream()
        .boxed()
}

/// Decodes the `wanted` columns of a piece. A column that the file lacks is NULL.
pub(super) fn decode(name: &str, piece: &[u8], wanted: &Fields) -> Result<Vec<RecordBatch>> {
    let (schema, exact) =
        (Arc::new(Schema::new(wanted.clone())), CastOptions { safe: false, ..CastOptions::default() });
    let fitted = |rows: RecordBatch| {
        let column = |field: &Arc<Field>| match rows.column_by_name(field.name()) {
            Some(column) if column.data_type() == field.data_type() => Ok(Arc::clone(column)),
            Some(column) => cast_column(column, field.data_type(), &exact),
            None => Ok(new_null_array(field.data_type(), rows.num_rows())),
        };
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        Ok(RecordBatch::try_new_with_options(
            Arc::clone(&schema),
            wanted.iter().map(column).collect::<Result<_>>()?,
            &options,
        )?)
    };
    let reader = ReaderBuilder::new().build(piece).map_err(|error| invalid_avro_error(name, error))?;
    reader.map(|rows| fitted(rows.map_err(|error| invalid_avro_error(name, error))?)).collect()
}

impl ContainerReader {
    async fn open(file: ListedFile) -> Result<Self> {
        let mut container =
            Self { chunks: chunks(&file), name: file.name, header: Vec::new(), unread: Vec::new() };
        loop {
            let has_more = container.fill(2 * container.unread.len() + 1).await?;
            match read_header_info(&container.unread[..]) {
                Ok(header) => {
                    container.header = container.unread.drain(..header.header_len() as usize).collect();
                    return Ok(container);
                }
                Err(error) if !has_more || container.unread.len() > HEADER_BYTES_MAX => {
                    return Err(invalid_avro_error(&container.name, error));
                }
                Err(_) => {}
            }
        }
    }

    /// Reads until at least `bytes` bytes are buffered. Returns false if the file ends first.
    async fn fill(&mut self, bytes: usize) -> Result<bool> {
        while self.unread.len() < bytes {
            let Some(chunk) = self.chunks.try_next().await? else { return Ok(false) };
            self.unread.extend_from_slice(&chunk);
        }
        Ok(true)
    }

    async fn next(mut self) -> Result<Option<(Vec<u8>, Self)>> {
        let mut end = 0;
        while end < PIECE_BYTES && self.fill(end + 1).await? {
            // A block starts with its record count and its size in bytes, two varints of at most ten bytes each.
            self.fill(end + 20).await?;
            let sizes = read_long(&self.unread, end).and_then(|(_, at)| read_long(&self.unread, at));
            let Some((bytes, at)) = sizes.filter(|(bytes, _)| *bytes <= BLOCK_BYTES_MAX) else {
                return Err(invalid_avro_error(
                    &self.name,
                    format!("a block is damaged, or has more than {} MiB", BLOCK_BYTES_MAX >> 20),
                ));
            };
            end = at + bytes + SYNC_MARKER_BYTES;
            if !self.fill(end).await? || !self.header.ends_with(&self.unread[end - SYNC_MARKER_BYTES..end]) {
                return Err(invalid_avro_error(&self.name, "a block is damaged or cut off"));
            }
        }
        let piece = [&self.header, &self.unread[..end]].concat();
        self.unread.drain(..end);
        Ok((end > 0).then_some((piece, self)))
    }
}

/// Parses the Avro `long` at offset `at`, and returns it with the offset after it. Returns `None` if it is negative or malformed.
fn read_long(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let length = 1 + bytes[at..].iter().take(9).position(|byte| *byte < 0x80)?;
    let zigzag = bytes[at..at + length].iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f));
    (zigzag & 1 == 0).then_some(((zigzag >> 1).try_into().ok()?, at + length))
}

fn invalid_avro_error(name: &str, error: impl Display) -> DataFusionError {
    exec_datafusion_err!("{name} can't be read as Avro: {error}")
}
