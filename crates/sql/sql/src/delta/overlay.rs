//! Reads a table as it would be after a commit that is only in memory.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use datafusion::object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory,
    path::Path,
};
use deltalake_core::{
    DeltaTable,
    logstore::{StorageConfig, default_logstore},
};
use futures_util::{
    StreamExt as _, TryStreamExt as _, future,
    stream::{self, BoxStream},
};

use super::log::commit_path;

/// Returns the version that follows `base` if `log_entry` is its commit. Scans of the result need no log, because it holds its file list.
pub(super) async fn with_commit(
    base: &DeltaTable,
    id: &str,
    log_entry: Bytes,
) -> datafusion::error::Result<DeltaTable> {
    let (version, staged) = (base.snapshot()?.version() + 1, InMemory::new());
    let path = commit_path(id, version);
    staged.put(&path, log_entry.into()).await?;
    let log = Arc::new(OverlaidLog { stored: base.log_store().root_object_store(None), staged, path });
    let mut table = DeltaTable::new(default_logstore(
        base.object_store(),
        log,
        base.table_url(),
        &StorageConfig::default(),
    ));
    table.state.clone_from(&base.state);
    Box::pin(table.update_incremental(Some(version))).await?;
    Ok(table)
}

/// A read-only Delta log that ends with the staged commit at `path`, whatever other writers have stored at that version and beyond.
#[derive(Debug)]
struct OverlaidLog {
    stored: Arc<dyn ObjectStore>,
    staged: InMemory,
    path: Path,
}

impl OverlaidLog {
    fn up_to_staged(
        &self,
        stored: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let version = self.path.as_ref().trim_end_matches(".json").to_owned();
        let earlier = stored.try_filter(move |object| future::ready(object.location.as_ref() < &*version));
        earlier.chain(self.staged.list(None)).boxed()
    }
}

impl fmt::Display for OverlaidLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log up to {}", self.path)
    }
}

#[async_trait]
impl ObjectStore for OverlaidLog {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        // The hint to the last checkpoint may name a hidden version, so it is reported as absent.
        match *location == self.path || location.filename() == Some("_last_checkpoint") {
            true => self.staged.get_opts(location, options).await,
            false => self.stored.get_opts(location, options).await,
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.up_to_staged(self.stored.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.up_to_staged(self.stored.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(unsupported_error())
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        Err(unsupported_error())
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(unsupported_error())
    }

    fn delete_stream(&self, _: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        stream::iter([Err(unsupported_error())]).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(unsupported_error())
    }
}

fn unsupported_error() -> Error {
    Error::NotSupported { source: "an uncommitted version of a table can only be read".into() }
}
