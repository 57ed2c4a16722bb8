//! An object store in this process's memory that takes as long as a cloud's and counts as they do. For estimates: nothing is kept.
//!
//! It rejects the puts that a cloud may reject: a create during another put of its name gets 409, as on S3, and any other put within
//! a second of the last one gets 429, as on GCS and R2.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http::StatusCode;
use klamm_store::{Request, Usage};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    memory::InMemory,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{client::WRITE_INTERVAL, failure::StatusError};

/// How long S3 takes for a request to write, and for one to read, in the same region.
const WRITE: Duration = Duration::from_millis(60);
const READ: Duration = Duration::from_millis(30);
/// Names in a page of a listing, and in a deletion.
const NAMES_MAX: usize = 1000;

#[derive(Debug, Clone)]
pub(crate) struct Simulated {
    memory: Arc<InMemory>,
    usage: Arc<Usage>,
    /// The names that were put within the last second.
    recent: Arc<Mutex<BTreeMap<Path, Put>>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Put {
    InFlight,
    Done,
}

impl Simulated {
    pub(crate) fn new(usage: Arc<Usage>) -> Self {
        Self { memory: Arc::default(), usage, recent: Arc::default() }
    }

    /// Admits a put, or rejects it as the library would report it.
    fn admit(&self, name: &Path, mode: &PutMode) -> Result<()> {
        let response = |status, code: &str| StatusError { status, body: format!("<Code>{code}</Code>") };
        let mut recent = self.recent.lock();
        match recent.get(name) {
            Some(Put::InFlight) if *mode == PutMode::Create => {
                let source = response(StatusCode::CONFLICT, "ConditionalRequestConflict").into();
                Err(Error::AlreadyExists { path: name.to_string(), source })
            }
            Some(_) => {
                let source = response(StatusCode::TOO_MANY_REQUESTS, "SlowDown").into();
                Err(Error::Generic { store: "simulated", source })
            }
            None => {
                recent.insert(name.clone(), Put::InFlight);
                let (recent, name) = (Arc::clone(&self.recent), name.clone());
                tokio::spawn(async move {
                    sleep(WRITE).await;
                    recent.lock().insert(name.clone(), Put::Done);
                    sleep(WRITE_INTERVAL - WRITE).await;
                    recent.lock().remove(&name);
                });
                Ok(())
            }
        }
    }

    async fn asked(&self, request: Request, bytes: u64) {
        self.usage.add_request(request);
        self.usage.add_bytes(request, bytes);
        sleep(if matches!(request, Request::Get | Request::List) { READ } else { WRITE }).await;
    }

    fn pages(&self, all: BoxStream<'static, Result<ObjectMeta>>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let pages = async move {
            let all: Vec<_> = all.try_collect().await?;
            for _ in 0..all.len().div_ceil(NAMES_MAX).max(1) {
                store.asked(Request::List, 0).await;
            }
            Ok::<_, Error>(stream::iter(all.into_iter().map(Ok)))
        };
        stream::once(pages).try_flatten().boxed()
    }
}

impl fmt::Display for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated store")
    }
}

#[async_trait]
impl ObjectStore for Simulated {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let admitted = self.admit(location, &options.mode);
        self.asked(Request::Put, payload.content_length() as u64).await;
        admitted?;
        self.memory.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.memory.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let found = self.memory.get_opts(location, options).await;
        let bytes = found.as_ref().map_or(0, |found| found.range.end - found.range.start);
        self.asked(Request::Get, bytes).await;
        found
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let some = locations.ready_chunks(NAMES_MAX).then(move |some| {
            let store = store.clone();
            async move {
                store.asked(Request::Delete, 0).await;
                store.memory.delete_stream(stream::iter(some).boxed())
            }
        });
        some.flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.pages(self.memory.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.pages(self.memory.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.asked(Request::List, 0).await;
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.asked(Request::Copy, 0).await;
        self.memory.copy_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartStore for Simulated {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.asked(Request::Put, 0).await;
        self.memory.create_multipart(path).await
    }

    async fn put_part(&self, path: &Path, id: &MultipartId, part: usize, data: PutPayload) -> Result<PartId> {
        self.asked(Request::Put, data.content_length() as u64).await;
        self.memory.put_part(path, id, part, data).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.asked(Request::Put, 0).await;
        self.memory.complete_multipart(path, id, parts).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        self.asked(Request::Delete, 0).await;
        self.memory.abort_multipart(path, id).await
    }
}

#[cfg(test)]
mod tests {
    use klamm_store::Count;

    use super::*;
    use crate::simulated as open;

    #[tokio::test(start_paused = true)]
    async fn requests_are_counted_as_a_cloud_counts_them() {
        let store = open();
        store.check().await.unwrap();
        let (usage, blobs) = (store.usage().unwrap(), store.blobs());
        let counts = || Request::ALL.map(|request| usage.count(request));
        let before = counts();
        blobs.put("a/small", vec![vec![1; 10].into()]).await.unwrap();
        // In four parts, with a begin and an end.
        blobs.put("a/large", vec![vec![2; 100 << 20].into()]).await.unwrap();
        assert_eq!(blobs.get_range("a/large", 5..9).await.unwrap().unwrap(), [2; 4][..]);
        let names: Vec<_> = blobs.list("a").await.unwrap().into_iter().map(|info| info.name).collect();
        blobs.delete(&names).await.unwrap();
        assert!(blobs.list("a").await.unwrap().is_empty());
        let after = counts();
        let since = std::array::from_fn(|at| Count {
            requests: after[at].requests - before[at].requests,
            bytes: after[at].bytes - before[at].bytes,
        });
        let expected = [(7, 10 + (100 << 20)), (1, 4), (2, 0), (1, 0), (0, 0)];
        assert_eq!(since, expected.map(|(requests, bytes)| Count { requests, bytes }));
    }
}
