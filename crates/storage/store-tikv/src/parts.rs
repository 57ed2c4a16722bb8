//! Stores values that are too large for one key as parts of 1 MiB. The writer commits a value with a separate key after all its parts, so a
//! missing part means that the value is being deleted.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_store_remote::{Failure, retry};

use crate::{
    keys::{PART_BYTES, part_key},
    server::ClusterClient,
};

/// The number of parts of one value that are transferred concurrently.
const CONCURRENT_PARTS: usize = 4;

fn part_count(bytes: u64) -> u64 {
    bytes.div_ceil(PART_BYTES)
}

pub(crate) async fn put(server: &ClusterClient, prefix: &str, value: &Bytes) -> Result<(), Failure> {
    let puts = (0..part_count(value.len() as u64)).map(|number| {
        let start = (number * PART_BYTES) as usize;
        let bytes = value.slice(start..value.len().min(start + PART_BYTES as usize));
        async move { retry(|| server.put(part_key(prefix, number), bytes.to_vec())).await }
    });
    stream::iter(puts).buffer_unordered(CONCURRENT_PARTS).try_collect().await
}

/// Reads a byte range of a value whose total size is `bytes`. Returns `None` if a part is missing.
pub(crate) async fn get(
    server: &ClusterClient,
    prefix: &str,
    bytes: u64,
    range: Range<u64>,
) -> Result<Option<Bytes>, Failure> {
    let range = range.start.min(bytes)..range.end.min(bytes);
    if range.is_empty() {
        return Ok(Some(Bytes::new()));
    }
    let (first, end) = (range.start / PART_BYTES, part_count(range.end));
    let gets = (first..end).map(|number| async move { retry(|| server.get(part_key(prefix, number))).await });
    let mut parts = stream::iter(gets).buffered(CONCURRENT_PARTS);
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

/// Deletes all parts of a value whose total size is `bytes`.
pub(crate) async fn delete(server: &ClusterClient, prefix: &str, bytes: u64) -> Result<(), Failure> {
    server.delete((0..part_count(bytes)).map(|number| part_key(prefix, number)).collect()).await
}
