//! Adapts an object store that the broker opened for DataFusion and delta-rs, which use the previous release of the `object_store` crate.
//!
//! Contract: listings are sorted, as Delta logs require. Failed gets, puts and listings are retried. A retried put-if-absent succeeds if
//! the object already has the same bytes, since the response to an earlier attempt may have been lost.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use datafusion::object_store::{
    self as old, CopyOptions, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
    path::Path,
};
use futures_util::{
    FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use object_store::{self as new, ObjectStoreExt as _};

/// The delay before each retry. The delays grow faster than those of a `Backoff`, so that four retries span several seconds.
const RETRY_DELAYS_MS: [u64; 4] = [50, 200, 1000, 3000];
/// The timeout of each attempt of a store call.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct CompatStore(pub(crate) Arc<dyn new::ObjectStore>);

impl fmt::Display for CompatStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl old::ObjectStore for CompatStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let mode = match options.mode {
            PutMode::Overwrite => new::PutMode::Overwrite,
            PutMode::Create => new::PutMode::Create,
            PutMode::Update(_) => return Err(unsupported_error("updating")),
        };
        let (path, mut tries) = (to_new_api_path(location), 0);
        let put = with_retries(|| {
            tries += 1;
            self.0.put_opts(&path, payload.iter().cloned().collect(), mode.clone().into())
        });
        let put = put.await;
        if tries > 1
            && matches!(put, Err(old::Error::AlreadyExists { .. }))
            && with_retries(|| self.0.get(&path).and_then(new::GetResult::bytes)).await?
                == Bytes::from(payload)
        {
            return Ok(PutResult { e_tag: None, version: None });
        }
        put.map(to_old_api_put_result)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let path = to_new_api_path(location);
        Ok(Box::new(CompatUpload(with_retries(|| self.0.put_multipart(&path)).await?)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let GetOptions {
            if_match,
            if_none_match,
            if_modified_since,
            if_unmodified_since,
            range,
            version,
            head,
            extensions,
        } = options;
        let range = range.map(|range| match range {
            GetRange::Bounded(range) => new::GetRange::Bounded(range),
            GetRange::Offset(from) => new::GetRange::Offset(from),
            GetRange::Suffix(length) => new::GetRange::Suffix(length),
        });
        let options = new::GetOptions {
            if_match,
            if_none_match,
            if_modified_since,
            if_unmodified_since,
            range,
            version,
            head,
            extensions,
        };
        let path = to_new_api_path(location);
        let got = with_retries(|| self.0.get_opts(&path, options.clone())).await?;
        let payload = match got.payload {
            new::GetResultPayload::File(file, path) => GetResultPayload::File(file, path),
            new::GetResultPayload::Stream(bytes) => {
                GetResultPayload::Stream(bytes.map_err(to_old_api_error).boxed())
            }
        };
        let meta = ObjectMeta { location: location.clone(), ..to_old_api_meta(got.meta) };
        Ok(GetResult { payload, meta, range: got.range, attributes: old::Attributes::new() })
    }

    async fn get_ranges(&self, location: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<Bytes>> {
        let path = to_new_api_path(location);
        with_retries(|| self.0.get_ranges(&path, ranges)).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let paths = locations.map_ok(|path| to_new_api_path(&path)).map_err(generic_error).boxed();
        self.0.delete_stream(paths).map_ok(|path| to_old_api_path(&path)).map_err(to_old_api_error).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (Arc::clone(&self.0), prefix.map(to_new_api_path));
        sorted_listing(move || store.list(prefix.as_ref()))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix, offset) =
            (Arc::clone(&self.0), prefix.map(to_new_api_path), to_new_api_path(offset));
        sorted_listing(move || store.list_with_offset(prefix.as_ref(), &offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.map(to_new_api_path);
        let listed = with_retries(|| self.0.list_with_delimiter(prefix.as_ref())).await?;
        Ok(ListResult {
            common_prefixes: listed.common_prefixes.iter().map(to_old_api_path).collect(),
            objects: listed.objects.into_iter().map(to_old_api_meta).collect(),
        })
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(unsupported_error("copying"))
    }
}

#[derive(Debug)]
struct CompatUpload(Box<dyn new::MultipartUpload>);

#[async_trait]
impl MultipartUpload for CompatUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.0.put_part(data.into_iter().collect()).map_err(to_old_api_error).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.0.complete().await.map(to_old_api_put_result).map_err(to_old_api_error)
    }

    async fn abort(&mut self) -> Result<()> {
        self.0.abort().await.map_err(to_old_api_error)
    }
}

async fn with_retries<T, F: Future<Output = new::Result<T>>>(mut call: impl FnMut() -> F) -> Result<T> {
    let mut delays = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
    loop {
        let delay = match (
            tokio::time::timeout(ATTEMPT_TIMEOUT, call()).await.map_err(generic_error).flatten(),
            delays.next(),
        ) {
            // Never retry on a local disk: after a failed fsync, a later success can't be trusted.
            (Err(new::Error::Generic { store, .. }), Some(delay)) if store != "LocalFileSystem" => delay,
            (outcome, _) => return outcome.map_err(to_old_api_error),
        };
        tokio::time::sleep(delay).await;
    }
}

fn sorted_listing(
    list: impl Fn() -> BoxStream<'static, new::Result<new::ObjectMeta>> + Send + Sync + 'static,
) -> BoxStream<'static, Result<ObjectMeta>> {
    let all = async move {
        let mut all: Vec<_> = with_retries(|| list().try_collect().boxed()).await?;
        all.sort_unstable_by(|a, b| a.location.cmp(&b.location));
        Ok(stream::iter(all.into_iter().map(to_old_api_meta).map(Ok)))
    };
    all.try_flatten_stream().boxed()
}

fn to_new_api_path(path: &Path) -> new::path::Path {
    new::path::Path::parse(path).expect("both releases have the same paths")
}

fn to_old_api_path(path: &new::path::Path) -> Path {
    Path::parse(path).expect("both releases have the same paths")
}

fn to_old_api_meta(
    new::ObjectMeta { location, last_modified, size, e_tag, version }: new::ObjectMeta,
) -> ObjectMeta {
    ObjectMeta { location: to_old_api_path(&location), last_modified, size, e_tag, version }
}

fn to_old_api_put_result(put: new::PutResult) -> PutResult {
    PutResult { e_tag: put.e_tag, version: put.version }
}

fn to_old_api_error(error: new::Error) -> old::Error {
    match error {
        new::Error::NotFound { path, source } => old::Error::NotFound { path, source },
        new::Error::AlreadyExists { path, source } => old::Error::AlreadyExists { path, source },
        new::Error::Generic { store, source } => old::Error::Generic { store, source },
        other => old::Error::Generic { store: "store", source: other.into() },
    }
}

fn generic_error(error: impl std::error::Error + Send + Sync + 'static) -> new::Error {
    new::Error::Generic { store: "store", source: error.into() }
}

fn unsupported_error(what: &str) -> old::Error {
    old::Error::NotSupported { source: format!("{what} an object").into() }
}
