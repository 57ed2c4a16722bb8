//! Remembers the deleted keys of a topic with several partitions, while another partition may still have an older record of them.
//!
//! A round stores its deleted keys beside the table's metadata, so that they survive a takeover. They expire once the table has all records
//! that any partition had after they were read, including those behind an open transaction.

use std::mem;

use bytes::Bytes;
use klamm_client::At;
use klamm_store::Blobs as _;

use crate::{
    error::Result,
    host::{ExportedTopic, Host},
    key_index::KeyIndex,
    progress::{Progress, has_reached},
    table::Table,
};

const FOLDER: &str = "deleted-keys";

#[derive(Default)]
pub(crate) struct DeletedKeys {
    /// The names of the files, oldest first.
    files: Vec<String>,
    expiry: Option<Expiry>,
}

/// The first `files` expire once the table has reached `ends`.
struct Expiry {
    ends: Vec<i64>,
    files: usize,
    /// The generation of the key index up to which it has their keys.
    generation: Option<u64>,
}

impl DeletedKeys {
    pub(crate) async fn find(table: &Table) -> Result<Self> {
        let files = table.folder.blobs().await?.list(FOLDER).await?;
        Ok(Self { files: files.into_iter().map(|blob| blob.name).collect(), expiry: None })
    }

    /// Returns the paths for a new key index. Its generations start again.
    pub(crate) fn paths_for_new_index(&mut self, table: &Table) -> Vec<String> {
        self.expiry = None;
        self.files.iter().map(|name| table.folder.path(name)).collect()
    }

    /// Adds keys from [`KeyIndex::take_deleted_keys`] to the next commit.
    pub(crate) async fn store(&mut self, table: &Table, keys: Bytes) -> Result<()> {
        if !keys.is_empty() {
            self.files.push(format!("{FOLDER}/{}.keys", table.new_name()));
            table.put_beside_metadata(&self.files[self.files.len() - 1], keys).await?;
        }
        Ok(())
    }

    /// Forgets the keys that no record can bring back. `progress` must be committed.
    #[klamm_env::boxed]
    pub(crate) async fn expire(
        &mut self,
        (host, topic): (&Host, &ExportedTopic),
        table: &Table,
        progress: &Progress,
        mut index: Option<&mut KeyIndex>,
    ) -> Result<()> {
        while !self.files.is_empty() {
            if self.expiry.is_none() {
                let Ok(ends) = host.offsets(topic, At::Latest, false).await else { break };
                self.expiry = Some(Expiry {
                    ends,
                    files: self.files.len(),
                    generation: index.as_mut().map(|index| index.end_generation()),
                });
            }
            let Some(expiry) = self.expiry.take_if(|expiry| has_reached(&progress.offsets, &expiry.ends))
            else {
                break;
            };
            if let Some((index, generation)) = index.as_mut().zip(expiry.generation) {
                index.expire_tombstones(generation);
            }
            let later = self.files.split_off(expiry.files);
            // The next takeover finds what is left.
            let _ = table.folder.blobs().await?.delete(&mem::replace(&mut self.files, later)).await;
        }
        Ok(())
    }
}
