//! Exposes the store as plain files, for backup and restore. The chunks of a file that is being restored are staged in `_restore/` until
//! the last one arrives.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use datafusion::object_store::{
    Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload, Result, path::Path,
};
use futures_util::TryStreamExt as _;
use tokio::sync::Notify;

use super::record::RECORDS_FOLDER;

/// File-level access to a database's catalog and tables. Each method returns the object store's error unchanged.
pub struct StoreFiles(pub(super) Arc<dyn ObjectStore>, pub(super) Arc<Notify>);

fn chunk_path(path: &str, chunk: u32) -> Result<Path> {
    Ok(Path::parse(format!("_restore/{path}/{chunk}"))?)
}

impl StoreFiles {
    /// Lists the files below a directory, sorted by path, as tuples of path, size in bytes, and modification time in Unix milliseconds.
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, u64, i64)>> {
        if folder == RECORDS_FOLDER {
            // A backup waits until the records are gone.
            self.1.notify_one();
        }
        let folder = Path::parse(folder)?;
        let all: Vec<ObjectMeta> = self.0.list(Some(&folder)).try_collect().await?;
        let row =
            |file: ObjectMeta| (file.location.to_string(), file.size, file.last_modified.timestamp_millis());
        Ok(all.into_iter().map(row).collect())
    }

    /// Reads a byte range of a file. Returns `None` if there is no such file.
    pub async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let path = Path::parse(path)?;
        match self.0.get_range(&path, range).await {
            Err(Error::NotFound { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Writes chunk number `chunk` of a file that has `chunks` in total. Chunks must arrive in order, and each but the last must have at
    /// least 5 MiB.
    pub async fn write(&self, path: &str, chunk: u32, chunks: u32, bytes: Bytes) -> Result<()> {
        let file = Path::parse(path)?;
        if chunks == 1 {
            return self.0.put(&file, PutPayload::from(bytes)).await.map(drop);
        }
        if chunk + 1 < chunks {
            let staged = chunk_path(path, chunk)?;
            return self.0.put(&staged, PutPayload::from(bytes)).await.map(drop);
        }
        // If the file exists, an earlier attempt has already joined the chunks, and may have deleted them.
        if !exists(self.0.head(&file).await)? {
            let mut upload = self.0.put_multipart(&file).await?;
            if let Err(error) = self.upload_staged_chunks(&mut upload, path, chunk, bytes).await {
                let _ = upload.abort().await;
                return Err(error);
            }
        }
        for earlier in 0..chunk {
            let staged = chunk_path(path, earlier)?;
            exists(self.0.delete(&staged).await)?;
        }
        Ok(())
    }

    async fn upload_staged_chunks(
        &self,
        upload: &mut Box<dyn MultipartUpload>,
        path: &str,
        staged: u32,
        last: Bytes,
    ) -> Result<()> {
        for chunk in 0..staged {
            let staged = chunk_path(path, chunk)?;
            let bytes = self.0.get(&staged).await?.bytes().await?;
            upload.put_part(PutPayload::from(bytes)).await?;
        }
        upload.put_part(PutPayload::from(last)).await?;
        upload.complete().await.map(drop)
    }
}

fn exists<T>(outcome: Result<T>) -> Result<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use datafusion::object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_file_appears_with_its_last_chunk() {
        let files = StoreFiles(Arc::new(InMemory::new()), Arc::default());
        files.write("t-1/a", 0, 2, Bytes::from_static(b"ab")).await.unwrap();
        assert_eq!(files.read("t-1/a", 0..3).await.unwrap(), None);
        for _ in 0..2 {
            files.write("t-1/a", 1, 2, Bytes::from_static(b"c")).await.unwrap();
            assert_eq!(files.read("t-1/a", 0..3).await.unwrap(), Some(Bytes::from_static(b"abc")));
        }
        assert!(files.list("_restore").await.unwrap().is_empty());
    }
}
