//! The store as plain files, for backups. A file that is restored in several chunks has them in `_restore/` until the last one.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use datafusion::object_store::{
    Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload, Result, path::Path,
};
use futures_util::TryStreamExt as _;

/// The files of a database's catalog and tables. Each call fails with the store's error.
pub struct StoreFiles(pub(crate) Arc<dyn ObjectStore>);

fn chunk_path(path: &str, chunk: u32) -> Result<Path> {
    Ok(Path::parse(format!("_restore/{path}/{chunk}"))?)
}

impl StoreFiles {
    /// The files below a folder, by path: each with its size, and the time of its writing in milliseconds.
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, u64, i64)>> {
        let folder = Path::parse(folder)?;
        let all: Vec<ObjectMeta> = self.0.list(Some(&folder)).try_collect().await?;
        let row =
            |file: ObjectMeta| (file.location.to_string(), file.size, file.last_modified.timestamp_millis());
        Ok(all.into_iter().map(row).collect())
    }

    /// A range of a file; None if there is no such file.
    pub async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let path = Path::parse(path)?;
        match self.0.get_range(&path, range).await {
            Err(Error::NotFound { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Writes one of the `chunks` of a file. They come in order, each but the last with at least 5 MiB.
    pub async fn write(&self, path: &str, chunk: u32, chunks: u32, bytes: Bytes) -> Result<()> {
        let file = Path::parse(path)?;
        if chunks == 1 {
            return self.0.put(&file, PutPayload::from(bytes)).await.map(drop);
        }
        if chunk + 1 < chunks {
            let staged = chunk_path(path, chunk)?;
            return self.0.put(&staged, PutPayload::from(bytes)).await.map(drop);
        }
        // An earlier try may have joined the chunks, and deleted them.
        if !exists(self.0.head(&file).await)? {
            let mut upload = self.0.put_multipart(&file).await?;
            if let Err(error) = self.join(&mut upload, path, chunk, bytes).await {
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

    async fn join(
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
        let files = StoreFiles(Arc::new(InMemory::new()));
        files.write("t-1/a", 0, 2, Bytes::from_static(b"ab")).await.unwrap();
        assert_eq!(files.read("t-1/a", 0..3).await.unwrap(), None);
        for _ in 0..2 {
            files.write("t-1/a", 1, 2, Bytes::from_static(b"c")).await.unwrap();
            assert_eq!(files.read("t-1/a", 0..3).await.unwrap(), Some(Bytes::from_static(b"abc")));
        }
        assert!(files.list("_restore").await.unwrap().is_empty());
    }
}
