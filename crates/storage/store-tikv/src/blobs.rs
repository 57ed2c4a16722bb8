//! Named values. Invariant: the key with a value's size is put when all of its parts are there, and deleted after them; without
//! it there is no value.
//!
//! Before the parts of a large value comes a note with the time. A broker that starts deletes what others left unfinished.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_env::Clock;
use klamm_store::{BlobError, BlobInfo, Blobs, Value, flatten};
use klamm_store_remote::{Failure, retry};

use crate::{
    keys::{PART_BYTES, below},
    parts,
    server::Server,
};

/// No put takes so long.
const UNFINISHED_MS: i64 = 24 * 60 * 60 * 1000;
const DELETES_AT_ONCE: usize = 16;

/// The named values of a prefix.
#[derive(Clone)]
pub(crate) struct TikvBlobs {
    pub(crate) server: Arc<Server>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl TikvBlobs {
    fn key(&self, folder: &str, name: &str) -> String {
        format!("{}/{folder}/{name}", self.server.prefix)
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, Failure> {
        let size = retry(|| self.server.get(self.key("value", name))).await?;
        Ok(size.as_deref().and_then(number))
    }

    async fn get_parts(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, Failure> {
        let Some(bytes) = self.size(name).await? else { return Ok(None) };
        parts::get(&self.server, &self.key("part", name), bytes, range).await
    }

    async fn put_parts(&self, name: &str, value: &Bytes) -> Result<(), Failure> {
        let (bytes, note) = (value.len() as u64, self.key("unfinished", name));
        // One part is soon written. A large value says its size, too: it tells how many parts there may be.
        if bytes > PART_BYTES {
            let began = [self.clock.wall_ms().to_be_bytes(), bytes.to_be_bytes()].concat();
            retry(|| self.server.put(note.clone(), began.clone())).await?;
        }
        parts::put(&self.server, &self.key("part", name), value).await?;
        retry(|| self.server.put(self.key("value", name), bytes.to_be_bytes().to_vec())).await?;
        if bytes > PART_BYTES {
            retry(|| self.server.delete(vec![note.clone()])).await?;
        }
        Ok(())
    }

    async fn delete_one(&self, name: &str) -> Result<(), Failure> {
        let Some(bytes) = self.size(name).await? else { return Ok(()) };
        let parts = self.key("part", name);
        retry(|| parts::delete(&self.server, &parts, bytes)).await?;
        retry(|| self.server.delete(vec![self.key("value", name)])).await
    }

    /// Deletes what brokers left that ended while they put a value.
    pub(crate) async fn sweep(&self) -> Result<(), Failure> {
        let folder = self.key("unfinished", "");
        for (note, began) in self.server.pairs(below(folder.trim_end_matches('/'))).await? {
            let (Some(name), Some((began, bytes))) = (note.strip_prefix(&folder), began.split_at_checked(8))
            else {
                continue;
            };
            let (began, bytes) = (number(began).unwrap_or_default(), number(bytes).unwrap_or_default());
            if began.saturating_add_signed(UNFINISHED_MS) > self.clock.wall_ms() as u64 {
                continue;
            }
            // It may be finished, and only the note be left.
            if self.size(name).await?.is_none() {
                parts::delete(&self.server, &self.key("part", name), bytes).await?;
            }
            retry(|| self.server.delete(vec![note.clone()])).await?;
        }
        Ok(())
    }
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

#[async_trait]
impl Blobs for TikvBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), BlobError> {
        Ok(self.put_parts(name, &flatten(value)).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, BlobError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, BlobError> {
        Ok(self.get_parts(name, range).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, BlobError> {
        let values = self.key("value", "");
        let pairs = self.server.pairs(below(&self.key("value", folder))).await?;
        let info = |(key, size): (String, Vec<u8>)| {
            Some(BlobInfo { name: key.strip_prefix(&values)?.to_owned(), bytes: number(&size)? })
        };
        Ok(pairs.into_iter().filter_map(info).collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), BlobError> {
        let delete = |name: String| async move { self.delete_one(&name).await };
        let deletes = stream::iter(names.to_vec()).map(delete);
        Ok(deletes.buffer_unordered(DELETES_AT_ONCE).try_collect().await?)
    }
}
