//! Stores blobs as objects. An object's name is the prefix followed by the blob's name.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Clock;
use klamm_store::{BlobInfo, Blobs, PutError, Small, StorageError, Value, flatten};
use object_store::{ObjectStore, path::Path};

use crate::{client::Client, driver::put_if_absent, failure::Failure};

/// The blobs under a prefix that holds no other objects.
#[derive(Debug)]
pub struct ObjectBlobs {
    client: Client,
    prefix: Path,
}

impl ObjectBlobs {
    /// Creates a blob store under `prefix`, with the default deadline for each call.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self::from_client(Client::new(store), prefix)
    }

    pub(crate) fn from_client(client: Client, prefix: Path) -> Self {
        Self { client, prefix }
    }

    /// Sets the deadline for each call.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { client: self.client.with_deadline(deadline), ..self }
    }

    /// Enables hedging: a put or a get that takes much longer than usual, as measured by `clock`, is sent again.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { client: self.client.with_clock(clock), ..self }
    }

    /// Reads a blob, unless it has more than `bytes_max` bytes.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn get_at_most(&self, name: &str, bytes_max: u64) -> Result<Small, StorageError> {
        self.client.get(&self.path(name), None, bytes_max).await.map_err(error(name))
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), |path, component| path.join(component))
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, StorageError> {
        match self.client.get(&self.path(name), range, u64::MAX).await.map_err(error(name))? {
            Small::Value(value) => Ok(value.map(flatten)),
            Small::Larger => unreachable!("no object is so large"),
        }
    }
}

fn error(name: &str) -> impl Fn(Failure) -> StorageError {
    move |failure| StorageError::failed(name, failure)
}

#[async_trait]
impl Blobs for ObjectBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.client.put(&self.path(name), value).await.map_err(error(name))
    }

    fn can_create(&self) -> bool {
        true
    }

    async fn create(&self, name: &str, value: Value) -> Result<(), PutError> {
        put_if_absent(&self.client, &self.path(name), value).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.read(name, None).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.read(name, Some(range)).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        let prefix = format!("{}/", self.prefix);
        let info = |location: &Path, bytes| {
            Some(BlobInfo { name: location.as_ref().strip_prefix(&prefix)?.to_owned(), bytes })
        };
        let path = self.path(folder);
        let listed = self.client.list(&path, None, |object| info(&object.location, object.size)).await;
        let mut found = listed.map_err(error(folder))?;
        found.sort_unstable();
        Ok(found)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        let paths: Vec<_> = names.iter().map(|name| self.path(name)).collect();
        let first_name = || names.first().map_or("delete", String::as_str);
        self.client.delete(&paths).await.map_err(error(first_name()))
    }
}
