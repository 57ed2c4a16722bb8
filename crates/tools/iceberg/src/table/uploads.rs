//! The files that a table's next commit names. Small ones stay in memory until then, so that they are put at once and outside a turn.

use std::{mem, ops::Range};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_iceberg_format::{
    EncodedFile,
    manifest::{Content, Partition, TableFile},
};
use klamm_store::{Blobs as _, flatten};

use super::{CONCURRENT_REQUESTS, LiveFile, Table};
use crate::{error::Result, file_name::FileName, folder::DATA, memory::DEFERRED_BYTES_MAX};

#[derive(Default)]
pub(super) struct Uploads {
    deferred: Vec<Upload>,
    deferred_bytes: usize,
    /// The names of the files in the files' folder that may have been put, and that no commit can have named yet.
    uncommitted: Vec<String>,
}

struct Upload {
    is_beside_metadata: bool,
    name: String,
    pieces: Vec<Bytes>,
}

impl Table {
    pub(crate) async fn put(&self, path: &str, pieces: Vec<Bytes>) -> Result<()> {
        self.put_or_defer(Upload {
            is_beside_metadata: false,
            name: self.files_folder.name(path).to_owned(),
            pieces,
        })
        .await
    }

    pub(crate) async fn put_beside_metadata(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.put_or_defer(Upload { is_beside_metadata: true, name: name.to_owned(), pieces: vec![bytes] })
            .await
    }

    pub(crate) async fn put_file(
        &self,
        name: FileName,
        content: Content,
        partition: Partition,
        encoded: EncodedFile,
    ) -> Result<LiveFile> {
        let (path, EncodedFile { pieces, rows, stats }) = (self.files_folder.file_path(DATA, name), encoded);
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        self.files_folder.check_space(bytes).await?;
        self.put(&path, pieces).await?;
        LiveFile::new(TableFile { path, content, partition, rows: rows as u64, bytes, stats })
    }

    async fn put_or_defer(&self, upload: Upload) -> Result<()> {
        let bytes: usize = upload.pieces.iter().map(Bytes::len).sum();
        {
            let mut uploads = self.uploads.lock();
            if uploads.deferred_bytes + bytes <= DEFERRED_BYTES_MAX {
                uploads.deferred_bytes += bytes;
                uploads.deferred.push(upload);
                return Ok(());
            }
        }
        self.upload(upload).await
    }

    async fn upload(&self, Upload { is_beside_metadata, name, pieces }: Upload) -> Result<()> {
        let folder = if is_beside_metadata { &self.folder } else { &self.files_folder };
        self.uploads.lock().uncommitted.extend((!is_beside_metadata).then(|| name.clone()));
        Ok(folder.blobs().await?.put(&name, pieces).await?)
    }

    /// Reads a part of a file, also of one that is not put yet.
    pub(crate) async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes> {
        let name = self.files_folder.name(path);
        let deferred = self
            .uploads
            .lock()
            .deferred
            .iter()
            .find(|upload| upload.name == name)
            .map(|upload| upload.pieces.clone());
        match deferred {
            Some(pieces) => Ok(flatten(pieces).slice(range.start as usize..range.end as usize)),
            None => self.files_folder.get_range(path, range).await,
        }
    }

    /// Puts the deferred files, and protects all from [`Self::discard_uncommitted`], because a commit is about to name them.
    #[klamm_env::boxed]
    pub(crate) async fn store_files(&mut self) -> Result<()> {
        let mut deferred = mem::take(&mut self.uploads.get_mut().deferred);
        while !deferred.is_empty() {
            let next = deferred.split_off(deferred.len().saturating_sub(CONCURRENT_REQUESTS));
            try_join_all(next.into_iter().map(|upload| self.upload(upload))).await?;
        }
        *self.uploads.get_mut() = Uploads::default();
        Ok(())
    }

    /// Frees the space of a failed round, which the next takeover may need. If this fails, a sweep deletes the files.
    pub(crate) async fn discard_uncommitted(&mut self) {
        let names = mem::take(self.uploads.get_mut()).uncommitted;
        if !names.is_empty()
            && let Ok(blobs) = self.files_folder.blobs().await
        {
            let _ = blobs.delete(&names).await;
        }
    }
}
