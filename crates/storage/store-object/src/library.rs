//! The `ObjectStore` wrapper that is handed to libraries: SlateDB, and Delta Lake through SQL. They retry their own puts, gets and
//! listings.
//!
//! Contract: `AlreadyExists` means that the object exists, and `NotFound` that it does not. Deletes are retried here, and so are the parts
//! of an upload: a caller can't retry those, because each call of `put_part` takes the next part number.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use parking_lot::Mutex;

use crate::{
    client::{Client, get_proving_absence},
    failure::{reclassify_conflict, reclassify_not_found},
};

/// The base timeout of calls from libraries. It is longer than the broker's own, because libraries send many parts at once.
const LIBRARY_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The most names that S3 deletes with one request.
const DELETE_NAMES_MAX: usize = 1000;

#[derive(Clone)]
pub(crate) struct LibraryStore {
    client: Client,
    store: Arc<dyn ObjectStore>,
    multipart: Arc<dyn MultipartStore>,
}

impl LibraryStore {
    /// Wraps a client's store for use by libraries. A store in a local folder is returned unwrapped, because disk errors are not retried.
    pub(crate) fn wrap(client: &Client) -> Arc<dyn ObjectStore> {
        let store = client.store();
        let Some(multipart) = client.multipart() else { return store };
        Arc::new(Self { client: client.clone().with_deadline(LIBRARY_CALL_TIMEOUT), store, multipart })
    }
}

impl fmt::Display for LibraryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.store)
    }
}

/// Prints only the store's name, because the inner store's `Debug` output may contain access keys.
impl fmt::Debug for LibraryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for LibraryStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store.put_opts(location, payload, options).await.map_err(reclassify_conflict)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        // Not every store supports attributes and tags through `MultipartStore`, so such an upload bypasses the retries.
        if !options.attributes.is_empty() || !options.tags.is_empty() {
            return self.store.put_multipart_opts(location, options).await;
        }
        let id = self.multipart.create_multipart(location).await.map_err(reclassify_conflict)?;
        let state = UploadState { store: self.clone(), path: location.clone(), id, stored: Mutex::default() };
        Ok(Box::new(Upload { state: Arc::new(state), parts: 0 }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        get_proving_absence(&*self.store, location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let client = self.client.clone();
        let batches = locations.chunks(DELETE_NAMES_MAX).then(move |paths| {
            let client = client.clone();
            async move {
                let paths = paths.into_iter().collect::<Result<Vec<_>>>()?;
                client.delete(&paths).await?;
                Ok::<_, Error>(stream::iter(paths.into_iter().map(Ok)))
            }
        });
        batches.try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix).map_err(reclassify_not_found).boxed()
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list_with_offset(prefix, offset).map_err(reclassify_not_found).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await.map_err(reclassify_not_found)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await.map_err(reclassify_conflict)
    }
}

#[derive(Debug)]
struct Upload {
    state: Arc<UploadState>,
    /// The number of parts whose upload has started.
    parts: usize,
}

#[derive(Debug)]
struct UploadState {
    store: LibraryStore,
    path: Path,
    id: MultipartId,
    stored: Mutex<BTreeMap<usize, PartId>>,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (state, number) = (Arc::clone(&self.state), self.parts);
        self.parts += 1;
        async move {
            let UploadState { store, path, id, stored } = &*state;
            let put = || store.multipart.put_part(path, id, number, data.clone());
            let part = store.client.retry("put a part", data.content_length() as u64, put).await?;
            stored.lock().insert(number, part);
            Ok::<_, Error>(())
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let UploadState { store, path, id, stored } = &*self.state;
        let parts: Vec<_> = stored.lock().values().cloned().collect();
        if parts.len() != self.parts {
            let source = format!("only {} of {} parts of {path} were stored", parts.len(), self.parts).into();
            return Err(Error::Generic { store: "object store", source });
        }
        let complete = || store.multipart.complete_multipart(path, id, parts.clone());
        Ok(store.client.retry("complete an upload", 0, complete).await?)
    }

    async fn abort(&mut self) -> Result<()> {
        let UploadState { store, path, id, .. } = &*self.state;
        Ok(store.client.retry("abort an upload", 0, || store.multipart.abort_multipart(path, id)).await?)
    }
}
