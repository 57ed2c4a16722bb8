//! Values that are too large for one key, in parts of 1 MiB. Whoever puts them makes them count by another key, which comes last;
//! so a part that is not there belongs to a value that is being deleted.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_store_remote::{Failure, retry};

use crate::{
    keys::{PART_BYTES, part},
    server::Server,
};

/// How many parts of a value are under way at a time.
const AT_ONCE: usize = 4;

fn count(bytes: u64) -> u64 {
    bytes.div_ceil(PART_BYTES)
}

pub(crate) async fn put(server: &Server, of: &str, value: &Bytes) -> Result<(), Failure> {
    let puts = (0..count(value.len() as u64)).map(|number| {
        let start = (number * PART_BYTES) as usize;
        let bytes = value.slice(start..value.len().min(start + PART_BYTES as usize));
        async move { retry(|| server.put(part(of, number), bytes.to_vec())).await }
    });
    stream::iter(puts).buffer_unordered(AT_ONCE).try_collect().await
}

/// A range of a value that has so many bytes.
pub(crate) async fn get(
    server: &Server,
    of: &str,
    bytes: u64,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    let range = range.start.min(bytes)..range.end.min(bytes);
    if range.is_empty() {
        return Ok(Some(Bytes::new()));
    }
    let (first, end) = (range.start / PART_BYTES, count(range.end));
    let gets = (first..end).map(|number| async move { retry(|| server.get(part(of, number))).await });
    let mut parts = stream::iter(gets).buffered(AT_ONCE);
    let (mut value, mut at) = (BytesMut::new(), first * PART_BYTES);
    while let Some(part) = parts.try_next().await? {
        let Some(part) = part else { return Ok(None) };
        let [from, to] =
            [range.start, range.end].map(|bound| bound.saturating_sub(at).min(part.len() as u64));
        if first + 1 == end {
            return Ok(Some(Bytes::from(part).slice(from as usize..to as usize)));
        }
        value.extend_from_slice(&part[from as usize..to as usize]);
        at += PART_BYTES;
    }
    Ok(Some(value.freeze()))
}

/// Deletes the parts of a value that has so many bytes.
pub(crate) async fn delete(server: &Server, of: &str, bytes: u64) -> Result<(), Failure> {
    server.delete((0..count(bytes)).map(|number| part(of, number)).collect()).await
}
