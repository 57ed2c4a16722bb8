//! An in-memory object store with the latency of a cloud store, which counts requests the way a cloud bills them. It is meant for
//! estimates, and persists nothing.
//!
//! It rejects the puts that a cloud may reject: a create during another put of the same name gets 409, as on S3, and any other put within a
//! second of the last one gets 429, as on GCS and R2.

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

use crate::{client::SAME_NAME_WRITE_INTERVAL, failure::StatusError};

/// The latencies of a write request and of a read request to S3 in the same region.
const WRITE_LATENCY: Duration = Duration::from_millis(60);
const READ_LATENCY: Duration = Duration::from_millis(30);
/// The most names in one page of a listing, and in one delete request.
const NAMES_PER_REQUEST_MAX: usize = 1000;

#[derive(Debug, Clone)]
pub(crate) struct SimulatedCloudStore {
    memory: Arc<InMemory>,
    usage: Arc<Usage>,
    /// The names that were put within the last second.
    recent_puts: Arc<Mutex<BTreeMap<Path, Put>>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Put {
    InFlight,
    Done,
}

impl SimulatedCloudStore {
    pub(crate) fn new(usage: Arc<Usage>) -> Self {
        Self { memory: Arc::default(), usage, recent_puts: Arc::default() }
    }

    /// Admits a put, or rejects it with the error that the library would return.
    fn admit_put(&self, name: &Path, mode: &PutMode) -> Result<()> {
        let response = |status, code: &str| StatusError { status, body: format!("<Code>{code}</Code>") };
        let mut recent = self.recent_puts.lock();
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
                let (recent, name) = (Arc::clone(&self.recent_puts), name.clone());
                tokio::spawn(async move {
                    sleep(WRITE_LATENCY).await;
                    recent.lock().insert(name.clone(), Put::Done);
                    sleep(SAME_NAME_WRITE_INTERVAL - WRITE_LATENCY).await;
                    recent.lock().remove(&name);
                });
                Ok(())
            }
        }
    }

    async fn simulate_request(&self, request: Request, bytes: u64) {
        self.usage.add_request(request);
        self.usage.add_bytes(request, bytes);
        sleep(if matches!(request, Request::Get | Request::List) { READ_LATENCY } else { WRITE_LATENCY })
            .await;
    }

    fn simulate_paging(
        &self,
        all: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let pages = async move {
            let all: Vec<_> = all.try_collect().await?;
            for _ in 0..all.len().div_ceil(NAMES_PER_REQUEST_MAX).max(1) {
                store.simulate_request(Request::List, 0).await;
            }
            Ok::<_, Error>(stream::iter(all.into_iter().map(Ok)))
        };
        stream::once(pages).try_flatten().boxed()
    }
}

impl fmt::Display for SimulatedCloudStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated store")
    }
}

#[async_trait]
impl ObjectStore for SimulatedCloudStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let admitted = self.admit_put(location, &options.mode);
        self.simulate_request(Request::Put, payload.content_length() as u64).await;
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
        self.simulate_request(Request::Get, bytes).await;
        found
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let batches = locations.ready_chunks(NAMES_PER_REQUEST_MAX).then(move |batch| {
            let store = store.clone();
            async move {
                store.simulate_request(Request::Delete, 0).await;
                store.memory.delete_stream(stream::iter(batch).boxed())
            }
        });
        batches.flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.simulate_paging(self.memory.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.simulate_paging(self.memory.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.simulate_request(Request::List, 0).await;
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.simulate_request(Request::Copy, 0).await;
        self.memory.copy_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartStore for SimulatedCloudStore {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.simulate_request(Request::Put, 0).await;
        self.memory.create_multipart(path).await
    }

    async fn put_part(&self, path: &Path, id: &MultipartId, part: usize, data: PutPayload) -> Result<PartId> {
        self.simulate_request(Request::Put, data.content_length() as u64).await;
        self.memory.put_part(path, id, part, data).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.simulate_request(Request::Put, 0).await;
        self.memory.complete_multipart(path, id, parts).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        self.simulate_request(Request::Delete, 0).await;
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
        // This takes six requests: one to create the upload, four parts, and one to complete it.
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
