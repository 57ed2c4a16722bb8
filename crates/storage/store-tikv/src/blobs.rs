//! Blobs in TiKV. Invariant: a blob exists only if its size key does. That key is written after all the blob's parts, and deleted after
//! them.
//!
//! Before the parts of a blob are written, a marker records the time. At startup, a broker uses the markers to delete unfinished blobs.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_env::Clock;
use klamm_store::{BlobInfo, Blobs, StorageError, Value, flatten};
use klamm_store_remote::{Failure, retry};

use crate::{keys::prefix_range, parts, server::ClusterClient};

/// The age at which an unfinished blob counts as abandoned. No put takes this long.
const BLOB_ABANDONED_AFTER_MS: i64 = 24 * 60 * 60 * 1000;
const CONCURRENT_DELETES: usize = 16;

/// The blob store under one key prefix.
#[derive(Clone)]
pub(crate) struct TikvBlobs {
    pub(crate) server: Arc<ClusterClient>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl TikvBlobs {
    fn key(&self, folder: &str, name: &str) -> String {
        format!("{}/{folder}/{name}", self.server.prefix)
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, Failure> {
        let size = retry(|| self.server.get(self.key("value", name))).await?;
        Ok(size.as_deref().and_then(decode_u64))
    }

    async fn get_parts(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, Failure> {
        let Some(bytes) = self.size(name).await? else { return Ok(None) };
        parts::get(&self.server, &self.key("part", name), bytes, range).await
    }

    async fn put_parts(&self, name: &str, value: &Bytes) -> Result<(), Failure> {
        let (bytes, marker_key) = (value.len() as u64, self.key("unfinished", name));
        // Even a single part needs a marker: without its size key, no listing would find it. The marker includes the size, which bounds the
        // number of parts to clean up.
        let marker = [self.clock.wall_ms().to_be_bytes(), bytes.to_be_bytes()].concat();
        retry(|| self.server.put(marker_key.clone(), marker.clone())).await?;
        parts::put(&self.server, &self.key("part", name), value).await?;
        retry(|| self.server.put(self.key("value", name), bytes.to_be_bytes().to_vec())).await?;
        retry(|| self.server.delete(vec![marker_key.clone()])).await?;
        Ok(())
    }

    async fn delete_one(&self, name: &str) -> Result<(), Failure> {
        let Some(bytes) = self.size(name).await? else { return Ok(()) };
        let parts = self.key("part", name);
        retry(|| parts::delete(&self.server, &parts, bytes)).await?;
        retry(|| self.server.delete(vec![self.key("value", name)])).await
    }

    /// Deletes the parts of blobs that were abandoned because a broker stopped while writing them.
    pub(crate) async fn delete_abandoned(&self) -> Result<(), Failure> {
        let folder = self.key("unfinished", "");
        for (marker_key, started) in
            self.server.scan_pairs(prefix_range(folder.trim_end_matches('/'))).await?
        {
            let (Some(name), Some((started, bytes))) =
                (marker_key.strip_prefix(&folder), started.split_at_checked(8))
            else {
                continue;
            };
            let (started, bytes) =
                (decode_u64(started).unwrap_or_default(), decode_u64(bytes).unwrap_or_default());
            if started.saturating_add_signed(BLOB_ABANDONED_AFTER_MS) > self.clock.wall_ms() as u64 {
                continue;
            }
            // The blob may be complete, with only its marker left behind. Its parts must then stay.
            if self.size(name).await?.is_none() {
                parts::delete(&self.server, &self.key("part", name), bytes).await?;
            }
            retry(|| self.server.delete(vec![marker_key.clone()])).await?;
        }
        Ok(())
    }
}

fn decode_u64(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

#[async_trait]
impl Blobs for TikvBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        Ok(self.put_parts(name, &flatten(value)).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(self.get_parts(name, range).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        let values = self.key("value", "");
        let pairs = self.server.scan_pairs(prefix_range(&self.key("value", folder))).await?;
        let info = |(key, size): (String, Vec<u8>)| {
            Some(BlobInfo { name: key.strip_prefix(&values)?.to_owned(), bytes: decode_u64(&size)? })
        };
        Ok(pairs.into_iter().filter_map(info).collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        let delete = |name: String| async move { self.delete_one(&name).await };
        let deletes = stream::iter(names.to_vec()).map(delete);
        Ok(deletes.buffer_unordered(CONCURRENT_DELETES).try_collect().await?)
    }
}
