//! Blobs, stored in the SlateDB database of their shard. Invariant: a blob and its size are written atomically.
//!
//! A blob is immutable, so a value that is found is never stale. Before a blob is reported as absent, and before a listing, the database
//! refreshes its manifest to detect another writer.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_store::{BlobInfo, Blobs, StorageError, Value, flatten};
use klamm_store_object::DirectStoreAccess;
use klamm_store_remote::Failure;
use parking_lot::Mutex;
use slatedb::{Db, WriteBatch};

use crate::database::Database;

/// A blob store over the SlateDB databases under one prefix, with one database for each shard.
pub(crate) struct SlateBlobs {
    objects: DirectStoreAccess,
    databases: Mutex<BTreeMap<String, Arc<Database>>>,
}

fn size_key(name: &str) -> String {
    format!("size/{name}")
}

fn value_key(name: &str) -> String {
    format!("value/{name}")
}

impl SlateBlobs {
    pub(crate) fn new(objects: DirectStoreAccess) -> Self {
        Self { objects, databases: Mutex::default() }
    }

    /// Returns the database that holds a blob. The first path component of the name selects it.
    fn database(&self, name: &str) -> Arc<Database> {
        let shard_name = name.split('/').next().unwrap_or_default();
        let create = || {
            let DirectStoreAccess { store, prefix, place, is_folder, .. } = &self.objects;
            let path = prefix.clone().join("slatedb").join(shard_name);
            Database::new(Arc::clone(store), path, format!("slatedb+{place} ({shard_name})"), !is_folder)
        };
        Arc::clone(self.databases.lock().entry(shard_name.to_owned()).or_insert_with(create))
    }

    pub(crate) async fn close(&self) {
        let databases = std::mem::take(&mut *self.databases.lock());
        for database in databases.into_values() {
            database.close().await;
        }
    }

    async fn read_blob(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        let get = |db: Arc<Db>| async move {
            if let Some(value) = db.get(value_key(name)).await? {
                return Ok(Some(value));
            }
            db.refresh_manifest().await?;
            db.get(value_key(name)).await
        };
        self.database(name).execute(0, get).await
    }
}

#[async_trait]
impl Blobs for SlateBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        let value = flatten(value);
        let put = || {
            let mut batch = WriteBatch::new();
            batch.put(size_key(name), (value.len() as u64).to_be_bytes());
            batch.put_bytes(value_key(name).into(), value.clone());
            batch
        };
        Ok(self.database(name).write(value.len() as u64, put).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        Ok(self.read_blob(name).await?)
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        let value = self.read_blob(name).await?;
        Ok(value.map(|value| {
            let [start, end] = [range.start, range.end].map(|at| at.min(value.len() as u64) as usize);
            value.slice(start..end.max(start))
        }))
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        let list = |db: Arc<Db>| async move {
            db.refresh_manifest().await?;
            let mut found = db.scan_prefix(size_key(&format!("{folder}/")), ..).await?;
            let mut infos = Vec::new();
            while let Some(pair) = found.next().await? {
                let name = str::from_utf8(&pair.key).ok().and_then(|key| key.strip_prefix("size/"));
                let bytes = pair.value[..].try_into().map(u64::from_be_bytes);
                infos.extend(
                    name.zip(bytes.ok()).map(|(name, bytes)| BlobInfo { name: name.to_owned(), bytes }),
                );
            }
            Ok(infos)
        };
        Ok(self.database(folder).execute(0, list).await?)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        let shard_name = |name: &str| name.split('/').next().map(str::to_owned);
        for same_shard in names.chunk_by(|one, other| shard_name(one) == shard_name(other)) {
            let delete = || {
                let mut batch = WriteBatch::new();
                for name in same_shard {
                    batch.delete(size_key(name));
                    batch.delete(value_key(name));
                }
                batch
            };
            self.database(&same_shard[0]).write(0, delete).await?;
        }
        Ok(())
    }
}
