//! Backs up and restores the files of SQL's catalog and tables. They pass through a broker, because their store may be a directory on the
//! broker's machine. Access to a file is authorized as access to the topic with the same name as its table.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_api::backup::{self as api, Failure};

use super::Caller;
use crate::{BackupService, Operation, Resource};

/// The folder that holds the catalog's entries.
pub(super) const CATALOG_FOLDER: &str = "_catalog";

/// The error of a [`TableStore`], whose type depends on its backend. The broker only reports it.
pub type TableStoreError = Box<dyn std::error::Error + Send + Sync>;

/// The store of SQL's catalog and tables.
#[async_trait]
pub trait TableStore: Send + Sync {
    /// Lists the files under a folder, sorted by path. Each entry is the path, the size in bytes, and the modification time in
    /// milliseconds.
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64, i64)>, TableStoreError>;
    /// Reads a byte range of a file. Returns None if the file does not exist.
    async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, TableStoreError>;
    /// Writes chunk number `chunk` of a file that has `chunks` chunks. Chunks arrive in order, and the file becomes visible with the last
    /// one.
    async fn write(&self, path: &str, chunk: u32, chunks: u32, bytes: Bytes) -> Result<(), TableStoreError>;
}

impl BackupService {
    pub(super) fn table_store(&self) -> Result<Option<Arc<dyn TableStore>>, Failure> {
        self.process.table_store().map_err(|error| Failure::retriable(error.to_string()))
    }
}

pub(super) fn store(service: &BackupService) -> Result<Arc<dyn TableStore>, Failure> {
    service.table_store()?.ok_or_else(|| {
        Failure::fatal(
            "the backup has SQL tables or views, and this cluster has no store for them: start it with SQL and \
             sql.store, or pass --without-sql",
        )
    })
}

/// Returns the table name in a path of the form `_catalog/NAME.json` or `NAME-ID/…`.
pub(super) fn table_name_in_path(path: &str) -> Result<&str, Failure> {
    let name = match path.split_once('/') {
        Some((CATALOG_FOLDER, entry)) => entry.strip_suffix(".json"),
        Some((folder, _)) => folder.rsplit_once('-').map(|(name, _)| name),
        None => None,
    };
    name.ok_or_else(|| Failure::fatal(format!("{} is no file of a SQL table", path.escape_debug())))
}

pub(super) async fn list(service: &BackupService, request: api::ListFiles) -> Result<api::Files, Failure> {
    let store = store(service)?;
    let listed = store.list(&request.folder).await.map_err(Failure::fatal)?;
    let files = listed.into_iter().map(|(path, bytes, modified_ms)| api::File { path, bytes, modified_ms });
    Ok(api::Files { files: files.collect() })
}

pub(super) async fn read(caller: &Caller, request: api::ReadFile) -> Result<Option<Bytes>, Failure> {
    caller.require(Operation::Read, Resource::Topic(table_name_in_path(&request.path)?))?;
    let store = store(&caller.service)?;
    let end = request.position.saturating_add(request.bytes.min(api::PAYLOAD_BYTES_MAX as u64));
    store.read(&request.path, request.position..end).await.map_err(Failure::fatal)
}

pub(super) async fn write(
    caller: &Caller,
    request: api::WriteFile,
    bytes: Bytes,
) -> Result<api::RestoreWarnings, Failure> {
    caller.require_restoring(&request.backup)?;
    let table = table_name_in_path(&request.path)?;
    caller.require(Operation::Write, Resource::Topic(table))?;
    if request.chunk >= request.chunks {
        return Err(Failure::fatal("a chunk lies beyond the end of its file"));
    }
    let store = store(&caller.service)?;
    store.write(&request.path, request.chunk, request.chunks, bytes).await.map_err(Failure::fatal)?;
    if request.path.split('/').next() == Some(CATALOG_FOLDER) {
        caller.audit("SQL catalog entry restored", table);
    }
    Ok(api::RestoreWarnings::default())
}
