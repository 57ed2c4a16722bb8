//! A client of an object store. Every call has a deadline, idempotent calls are retried with exponential backoff, and a call that takes
//! much longer than usual is hedged (sent a second time).
//! Invariant: a call reports success, or that a name exists or is absent, only if the store itself responded so.

use std::{future::Future, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream, stream::BoxStream};
use klamm_env::{Backoff, Clock};
use klamm_store::{Small, SpacePressure, Value, value_bytes};
use object_store::{
    Error, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, PutMode, PutOptions, PutPayload,
    Result as StoreResult, multipart::MultipartStore, path::Path,
};
use tokio::time::{sleep, timeout};

use crate::{
    failure::{Failure, is_full, is_object_missing, reclassify_conflict, reclassify_not_found, refused},
    hedge::RequestHedger,
    paging::while_responding,
    parts::{PART_BYTES, SINGLE_PUT_BYTES_MAX, parts},
    reserve::Reserve,
};

/// The base timeout of one call to an object store. The transfer time for the call's bytes is added to it.
pub const BASE_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A response body up to this size is copied, so that it does not pin the connection's read buffer.
const COPIED_BODY_BYTES_MAX: usize = 64 << 10;
/// The lowest transfer rate that timeouts allow for: 4 MiB/s.
const TRANSFER_BYTES_PER_MS_MIN: u64 = 4 << 10;
/// The most attempts of an idempotent call before its failure is reported. A journal scan makes thousands of calls, and a single reported
/// failure aborts the scan.
const ATTEMPTS_MAX: u32 = 5;
/// GCS and R2 accept one write to an object name per interval, and respond to further writes with 429. GCS counts deletes, too.
pub(crate) const SAME_NAME_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of parts of one multipart upload that are sent concurrently.
const CONCURRENT_PARTS_MAX: usize = 4;

/// A client of one object store. Clones share the latency estimates that decide when to hedge.
#[derive(Clone)]
pub(crate) struct Client {
    store: Arc<dyn ObjectStore>,
    /// The same store, if it supports multipart uploads.
    multipart: Option<Arc<dyn MultipartStore>>,
    deadline: Duration,
    hedges: Option<Arc<PutAndGetHedgers>>,
    reserve: Option<Arc<Reserve>>,
}

struct PutAndGetHedgers {
    puts: RequestHedger,
    /// Hedges gets by their time to the first response, because the size of the body is not known in advance.
    gets: RequestHedger,
}

/// Returns the time that a timeout allows for transferring `bytes` bytes.
pub(crate) fn transfer_time_max(bytes: u64) -> Duration {
    Duration::from_millis(bytes / TRANSFER_BYTES_PER_MS_MIN)
}

/// The delay after `failures` consecutive failures. It is longer if the last one was a rate limit.
pub(crate) fn backoff(last: &Failure, failures: u32) -> Duration {
    Backoff::STORE.delay(failures)
        + if last.is_rate_limited() { SAME_NAME_WRITE_INTERVAL } else { Duration::ZERO }
}

/// Makes an idempotent call, and retries it with backoff unless the store refuses it.
pub(crate) async fn retry<T, F>(call: impl Fn() -> F + Send) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>> + Send,
{
    let mut attempts = 0;
    loop {
        attempts += 1;
        match call().await {
            Err(failure) if !failure.refused() && attempts < ATTEMPTS_MAX => {
                sleep(backoff(&failure, attempts)).await
            }
            result => return result,
        }
    }
}

impl Client {
    /// Creates a client without hedging or multipart uploads.
    pub(crate) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, multipart: None, deadline: BASE_CALL_TIMEOUT, hedges: None, reserve: None }
    }

    pub(crate) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Enables hedging: a put or get that takes much longer than usual is sent a second time. `clock` measures the latencies.
    pub(crate) fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        let hedges = PutAndGetHedgers {
            puts: RequestHedger::new(Arc::clone(&clock)),
            gets: RequestHedger::new(clock),
        };
        Self { hedges: Some(Arc::new(hedges)), ..self }
    }

    /// Enables multipart uploads for large values.
    pub(crate) fn with_multipart(self, store: Arc<dyn MultipartStore>) -> Self {
        Self { multipart: Some(store), ..self }
    }

    /// Keeps a [`Reserve`] in `folder`.
    pub(crate) fn with_reserve(self, folder: Path) -> Self {
        Self { reserve: Some(Reserve::new(self.store(), folder)), ..self }
    }

    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        self.reserve.as_ref()?.pressure()
    }

    /// Makes a put of `bytes` bytes with its deadline, and repeats it for as long as the server is full and the reserve can make room.
    async fn put_within_reserve<T, F>(
        &self,
        bytes: u64,
        put: impl Fn() -> F,
    ) -> Result<StoreResult<T>, Failure>
    where
        F: Future<Output = StoreResult<T>> + Send,
    {
        let Some(reserve) = &self.reserve else { return self.call_with_deadline("put", bytes, put()).await };
        loop {
            let releases = reserve.releases();
            let result = self.call_with_deadline("put", bytes, put()).await?;
            if !result.as_ref().is_err_and(is_full) || !reserve.release(releases, bytes).await {
                return Ok(result);
            }
        }
    }

    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    pub(crate) fn multipart(&self) -> Option<Arc<dyn MultipartStore>> {
        self.multipart.clone()
    }

    /// Makes an idempotent call with retries. `bytes` is the size of the transfer, and extends the deadline of each attempt.
    pub(crate) async fn retry<T: Send, F: Future<Output = StoreResult<T>> + Send>(
        &self,
        operation: &'static str,
        bytes: u64,
        call: impl Fn() -> F + Send + Sync,
    ) -> Result<T, Failure> {
        retry(|| async {
            self.call_with_deadline(operation, bytes, call()).await?.map_err(to_failure(operation))
        })
        .await
    }

    pub(crate) async fn call_with_deadline<T>(
        &self,
        operation: &'static str,
        bytes: u64,
        call: impl Future<Output = StoreResult<T>> + Send,
    ) -> Result<StoreResult<T>, Failure> {
        timeout(self.deadline + transfer_time_max(bytes), call)
            .await
            .map_err(|_| Failure::timed_out(operation))
    }

    async fn put_once(
        &self,
        path: &Path,
        payload: &PutPayload,
        mode: PutMode,
    ) -> Result<StoreResult<()>, Failure> {
        let bytes = payload.content_length() as u64;
        let put = || {
            self.store
                .put_opts(path, payload.clone(), PutOptions::from(mode.clone()))
                .map_err(reclassify_conflict)
        };
        let put = || async {
            match &self.hedges {
                Some(hedges) => hedges.puts.run(bytes, put).await,
                None => put().await,
            }
        };
        let result = self.put_within_reserve(bytes, put).await?;
        Ok(result.map(|_| self.reserve.iter().for_each(|reserve| reserve.on_put(bytes))))
    }

    /// Puts a value only if no object has that name, and returns whether it was created. The put is not retried: after a failure, the
    /// caller must check whether it took effect.
    pub(crate) async fn create(&self, path: &Path, value: Value) -> Result<bool, Failure> {
        match self.put_once(path, &PutPayload::from_iter(value), PutMode::Create).await? {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(Failure::new("put", error)),
        }
    }

    /// Puts a value unconditionally, with retries. The caller must never use the same name for a different value.
    pub(crate) async fn put(&self, path: &Path, value: Value) -> Result<(), Failure> {
        match &self.multipart {
            Some(store) if value_bytes(&value) > SINGLE_PUT_BYTES_MAX => {
                self.put_multipart(&**store, path, value).await
            }
            _ => {
                let payload = PutPayload::from_iter(value);
                let put = async || {
                    self.put_once(path, &payload, PutMode::Overwrite).await?.map_err(to_failure("put"))
                };
                retry(put).await
            }
        }
    }

    /// Puts a large value with a multipart upload.
    async fn put_multipart(
        &self,
        store: &dyn MultipartStore,
        path: &Path,
        value: Value,
    ) -> Result<(), Failure> {
        let bytes = value_bytes(&value) as u64;
        let create = async || {
            self.call_with_deadline("put", 0, store.create_multipart(path)).await?.map_err(to_failure("put"))
        };
        let id = retry(create).await?;
        let uploads = stream::iter(parts(value).into_iter().enumerate()).map(|(number, part)| {
            let id = &id;
            async move {
                let send = async || {
                    let put = || store.put_part(path, id, number, part.clone());
                    self.put_within_reserve(PART_BYTES as u64, put).await?.map_err(to_failure("put a part"))
                };
                retry(send).await
            }
        });
        let result = async {
            let ids: Vec<_> = uploads.buffered(CONCURRENT_PARTS_MAX).try_collect().await?;
            let complete = async || {
                let response =
                    self.call_with_deadline("put", 0, store.complete_multipart(path, &id, ids.clone())).await;
                match response.and_then(|response| response.map(drop).map_err(to_failure("put together"))) {
                    // The object exists, so only the response was lost. An upload can't be completed twice.
                    Err(_) if self.size(path).await.is_ok_and(|size| size == Some(bytes)) => Ok(()),
                    result => result,
                }
            };
            retry(complete).await
        };
        let result = result.await;
        if result.is_err() {
            // The parts of an incomplete upload cost money until a lifecycle rule removes them.
            let _ = self.call_with_deadline("put", 0, store.abort_multipart(path, &id)).await;
        }
        result
    }

    /// Returns the size of an object in bytes, or None if it does not exist.
    pub(crate) async fn size(&self, path: &Path) -> Result<Option<u64>, Failure> {
        let head = GetOptions { head: true, ..GetOptions::default() };
        match self.call_with_deadline("get", 0, get_proving_absence(&*self.store, path, head)).await? {
            Ok(object) => Ok(Some(object.meta.size)),
            Err(error) if is_object_missing(&error) => Ok(None),
            Err(error) => Err(to_failure("get")(error)),
        }
    }

    /// Gets an object or a range of it, with retries. Returns `Small::Larger` if the result would exceed `bytes_max` bytes.
    pub(crate) async fn get(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Small, Failure> {
        retry(|| self.get_once(path, range.clone(), bytes_max)).await
    }

    /// Makes one attempt at `get`. The response headers give the size, so a body larger than `bytes_max` is not read.
    async fn get_once(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Small, Failure> {
        let start = range.as_ref().map(|range| range.start);
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(Small::Value(self.size(path).await?.map(|_| Vec::new())));
        }
        let range = range.map(GetRange::Bounded);
        let get = || self.store.get_opts(path, GetOptions { range: range.clone(), ..GetOptions::default() });
        let get = async {
            match &self.hedges {
                Some(hedges) => hedges.gets.run(0, get).await,
                None => get().await,
            }
        };
        let object = match self.call_with_deadline("get", 0, get).await? {
            Ok(object) => object,
            Err(error) if is_object_missing(&error) => return Ok(Small::Value(None)),
            Err(error) => {
                // Stores reject a range that starts at or after the end of the object. Such a range is returned as empty.
                let is_past_end = async |start| {
                    self.size(path).await.is_ok_and(|size| size.is_some_and(|size| size <= start))
                };
                return match start {
                    Some(start) if !refused(&error) && is_past_end(start).await => {
                        Ok(Small::Value(Some(Vec::new())))
                    }
                    _ => Err(to_failure("get")(error)),
                };
            }
        };
        let bytes = object.range.end - object.range.start;
        if bytes > bytes_max {
            return Ok(Small::Larger);
        }
        match self.call_with_deadline("get", bytes, object.bytes()).await? {
            // A short body is a slice of the connection's buffer, and would pin all of that.
            Ok(bytes) if bytes.len() <= COPIED_BODY_BYTES_MAX => {
                Ok(Small::Value(Some(vec![Bytes::copy_from_slice(&bytes)])))
            }
            Ok(bytes) => Ok(Small::Value(Some(vec![bytes]))),
            Err(error) if is_object_missing(&error) => Ok(Small::Value(None)),
            Err(error) => Err(to_failure("get")(error)),
        }
    }

    /// Lists the objects in `folder` whose names sort after `after`, and returns the values that `select` maps them to.
    pub(crate) async fn list<T: Send>(
        &self,
        folder: &Path,
        after: Option<&Path>,
        select: impl Fn(ObjectMeta) -> Option<T> + Send + Sync,
    ) -> Result<Vec<T>, Failure> {
        retry(async || {
            let mut objects: BoxStream<'_, _> = match after {
                None => self.store.list(Some(folder)),
                Some(after) => self.store.list_with_offset(Some(folder), after),
            };
            let mut found = Vec::new();
            while let Some(object) = while_responding(self.deadline, objects.try_next())
                .await
                .ok_or_else(|| Failure::timed_out("list"))?
                .map_err(to_failure("list"))?
            {
                found.extend(select(object));
            }
            Ok(found)
        })
        .await
    }

    /// Deletes objects, with retries. An object that does not exist is not an error.
    pub(crate) async fn delete(&self, paths: &[Path]) -> Result<(), Failure> {
        retry(|| self.delete_once(paths)).await
    }

    pub(crate) async fn delete_once(&self, paths: &[Path]) -> Result<(), Failure> {
        let paths: Vec<_> = paths.iter().cloned().map(Ok).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        let mut result = Ok(());
        // A failed deletion does not stop the remaining ones.
        while let Some(deletion) =
            self.call_with_deadline("delete", 0, async { Ok(deleted.next().await) }).await?.transpose()
        {
            match deletion.and_then(|deletion| deletion) {
                Ok(_) => {}
                Err(error) if is_object_missing(&error) => {}
                Err(error) => result = Err(to_failure("delete")(error)),
            }
        }
        result
    }
}

/// Gets an object, and fails with `NotFound` only if the store itself reports that. A HEAD request that gets a 404 is repeated as a GET,
/// whose response names the cause.
pub(crate) async fn get_proving_absence(
    store: &dyn ObjectStore,
    path: &Path,
    options: GetOptions,
) -> StoreResult<GetResult> {
    let result = match store.get_opts(path, options.clone()).await {
        Err(error @ Error::NotFound { .. }) if options.head && !is_object_missing(&error) => {
            store.get_opts(path, GetOptions { head: false, ..options }).await
        }
        result => result,
    };
    result.map_err(reclassify_not_found)
}

pub(crate) fn to_failure(operation: &'static str) -> impl Fn(Error) -> Failure {
    move |error| Failure::new(operation, error)
}

/// Prints only the store's name, because the library's `Debug` output may contain access keys.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.store)
    }
}
