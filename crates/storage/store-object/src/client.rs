//! Calls to an object store that come to an end: each has a deadline, those that may be repeated are, with growing pauses, and
//! one that takes much longer than usual is sent a second time.
//! Invariant: Ok only after the store's own Ok; "taken" only when the store said so.

use std::{future::Future, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream, stream::BoxStream};
use klamm_env::{Backoff, Clock};
use klamm_store::{Small, Value, value_bytes};
use object_store::{
    Error, GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions,
    PutPayload, Result as StoreResult, multipart::MultipartStore, path::Path,
};
use tokio::time::{sleep, timeout};

use crate::{
    failure::{Failure, absent, reclassify_conflict, refused},
    hedge::Hedge,
    parts::{PART_BYTES, WHOLE_BYTES_MAX, parts},
};

/// How long a call may take, apart from the time that its bytes need.
pub const DEADLINE: Duration = Duration::from_secs(10);
/// A body up to this size is copied.
const COPIED_BYTES_MAX: usize = 64 << 10;
/// The slowest transfer that is waited for: 4 MiB/s.
const BYTES_PER_MS_MIN: u64 = 4 << 10;
/// How often a call that may be repeated is made before its failure counts: a scan makes thousands of them, and one that fails
/// is the end of it.
const TRIES: u32 = 5;
/// GCS and R2 take one write of a name in this time, and respond to others with 429. GCS counts deletes, too.
pub(crate) const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// How many parts of a value are sent at a time.
const PARTS_AT_A_TIME: usize = 4;

/// A client of one object store. Clones share what is known of its times.
#[derive(Clone)]
pub(crate) struct Client {
    store: Arc<dyn ObjectStore>,
    /// The same store, if it takes large values in parts.
    in_parts: Option<Arc<dyn MultipartStore>>,
    deadline: Duration,
    hedges: Option<Arc<Hedges>>,
}

struct Hedges {
    puts: Hedge,
    /// Until an answer begins: how many bytes come is not known before.
    gets: Hedge,
}

/// The time that so many bytes need at most.
pub(crate) fn transfer(bytes: u64) -> Duration {
    Duration::from_millis(bytes / BYTES_PER_MS_MIN)
}

/// The delay after `failures` consecutive failures. It is longer if the last one was a rate limit.
pub(crate) fn backoff(last: &Failure, failures: u32) -> Duration {
    Backoff::STORE.delay(failures) + if last.is_rate_limited() { WRITE_INTERVAL } else { Duration::ZERO }
}

/// Makes an idempotent call, and retries it with backoff unless the store refuses it.
pub(crate) async fn retry<T, F>(call: impl Fn() -> F + Send) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>> + Send,
{
    let mut tried = 0;
    loop {
        tried += 1;
        match call().await {
            Err(failure) if !failure.refused() && tried < TRIES => sleep(backoff(&failure, tried)).await,
            answer => return answer,
        }
    }
}

impl Client {
    /// A client that sends nothing twice while it waits.
    pub(crate) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, in_parts: None, deadline: DEADLINE, hedges: None }
    }

    pub(crate) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Sends a put or get again that takes much longer than usual, by this clock.
    pub(crate) fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        let hedges = Hedges { puts: Hedge::new(Arc::clone(&clock)), gets: Hedge::new(clock) };
        Self { hedges: Some(Arc::new(hedges)), ..self }
    }

    /// Sends large values in parts.
    pub(crate) fn with_parts(self, store: Arc<dyn MultipartStore>) -> Self {
        Self { in_parts: Some(store), ..self }
    }

    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    pub(crate) fn multipart(&self) -> Option<Arc<dyn MultipartStore>> {
        self.in_parts.clone()
    }

    /// Makes an idempotent call that moves so many bytes, with a deadline and retries.
    pub(crate) async fn retry<T: Send, F: Future<Output = StoreResult<T>> + Send>(
        &self,
        what: &'static str,
        bytes: u64,
        call: impl Fn() -> F + Send + Sync,
    ) -> Result<T, Failure> {
        retry(|| async { self.within(what, bytes, call()).await?.map_err(failed(what)) }).await
    }

    pub(crate) async fn within<T>(
        &self,
        what: &'static str,
        bytes: u64,
        call: impl Future<Output = StoreResult<T>> + Send,
    ) -> Result<StoreResult<T>, Failure> {
        timeout(self.deadline + transfer(bytes), call).await.map_err(|_| Failure::late(what))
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
        let put = async {
            match &self.hedges {
                Some(hedges) => hedges.puts.first(bytes, put).await,
                None => put().await,
            }
        };
        Ok(self.within("put", bytes, put).await?.map(drop))
    }

    /// Puts a value if the name is free, and says whether it was. Made once: whoever asks looks what became of a failed one.
    pub(crate) async fn create(&self, path: &Path, value: Value) -> Result<bool, Failure> {
        match self.put_once(path, &PutPayload::from_iter(value), PutMode::Create).await? {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(Failure::new("put", error)),
        }
    }

    /// Puts a value whose name never stands for another one.
    pub(crate) async fn put(&self, path: &Path, value: Value) -> Result<(), Failure> {
        match &self.in_parts {
            Some(store) if value_bytes(&value) > WHOLE_BYTES_MAX => {
                self.put_parts(&**store, path, value).await
            }
            _ => {
                let payload = PutPayload::from_iter(value);
                let put =
                    async || self.put_once(path, &payload, PutMode::Overwrite).await?.map_err(failed("put"));
                retry(put).await
            }
        }
    }

    /// Puts a value that is worth more than one request.
    async fn put_parts(&self, store: &dyn MultipartStore, path: &Path, value: Value) -> Result<(), Failure> {
        let bytes = value_bytes(&value) as u64;
        let begin =
            async || self.within("put", 0, store.create_multipart(path)).await?.map_err(failed("put"));
        let id = retry(begin).await?;
        let sent = stream::iter(parts(value).into_iter().enumerate()).map(|(number, part)| {
            let id = &id;
            async move {
                let send = async || {
                    let put = store.put_part(path, id, number, part.clone());
                    self.within("put", PART_BYTES as u64, put).await?.map_err(failed("put a part"))
                };
                retry(send).await
            }
        });
        let ended = async {
            let ids: Vec<_> = sent.buffered(PARTS_AT_A_TIME).try_collect().await?;
            let end = async || {
                let end = self.within("put", 0, store.complete_multipart(path, &id, ids.clone())).await;
                match end.and_then(|end| end.map(drop).map_err(failed("put together"))) {
                    // Only the answer was lost, and an upload ends once.
                    Err(_) if self.size(path).await.is_ok_and(|size| size == Some(bytes)) => Ok(()),
                    ended => ended,
                }
            };
            retry(end).await
        };
        let ended = ended.await;
        if ended.is_err() {
            // Parts without an end cost money until a lifecycle rule removes them.
            let _ = self.within("put", 0, store.abort_multipart(path, &id)).await;
        }
        ended
    }

    /// The bytes of an object; None if there is none.
    pub(crate) async fn size(&self, path: &Path) -> Result<Option<u64>, Failure> {
        match self.within("get", 0, self.store.head(path)).await? {
            Ok(object) => Ok(Some(object.size)),
            Err(error) if absent(&error) => Ok(None),
            Err(error) => Err(failed("get")(error)),
        }
    }

    /// A value, or a range of it, if that has no more than so many bytes.
    pub(crate) async fn get(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Small, Failure> {
        retry(|| self.get_once(path, range.clone(), bytes_max)).await
    }

    /// The answer says how large the object is before its bytes come: those of a larger one are not asked for.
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
                Some(hedges) => hedges.gets.first(0, get).await,
                None => get().await,
            }
        };
        let object = match self.within("get", 0, get).await? {
            Ok(object) => object,
            Err(error) if absent(&error) => return Ok(Small::Value(None)),
            Err(error) => {
                // Stores refuse a range that begins beyond the end.
                let beyond = async |start| {
                    self.size(path).await.is_ok_and(|size| size.is_some_and(|size| size <= start))
                };
                return match start {
                    Some(start) if !refused(&error) && beyond(start).await => {
                        Ok(Small::Value(Some(Vec::new())))
                    }
                    _ => Err(failed("get")(error)),
                };
            }
        };
        let bytes = object.range.end - object.range.start;
        if bytes > bytes_max {
            return Ok(Small::Larger);
        }
        match self.within("get", bytes, object.bytes()).await? {
            // A short body is a slice of the connection's buffer, and would pin all of that.
            Ok(bytes) if bytes.len() <= COPIED_BYTES_MAX => {
                Ok(Small::Value(Some(vec![Bytes::copy_from_slice(&bytes)])))
            }
            Ok(bytes) => Ok(Small::Value(Some(vec![bytes]))),
            Err(error) if absent(&error) => Ok(Small::Value(None)),
            Err(error) => Err(failed("get")(error)),
        }
    }

    /// What is wanted of the objects in a folder, from the one after `after` on.
    pub(crate) async fn list<T: Send>(
        &self,
        folder: &Path,
        after: Option<&Path>,
        wanted: impl Fn(ObjectMeta) -> Option<T> + Send + Sync,
    ) -> Result<Vec<T>, Failure> {
        retry(async || {
            let mut objects: BoxStream<'_, _> = match after {
                None => self.store.list(Some(folder)),
                Some(after) => self.store.list_with_offset(Some(folder), after),
            };
            let mut found = Vec::new();
            while let Some(object) =
                self.within("list", 0, objects.try_next()).await?.map_err(failed("list"))?
            {
                found.extend(wanted(object));
            }
            Ok(found)
        })
        .await
    }

    /// Removes objects; those that are not there are fine.
    pub(crate) async fn delete(&self, paths: &[Path]) -> Result<(), Failure> {
        retry(|| self.delete_once(paths)).await
    }

    pub(crate) async fn delete_once(&self, paths: &[Path]) -> Result<(), Failure> {
        let paths: Vec<_> = paths.iter().cloned().map(Ok).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        let mut result = Ok(());
        // One that fails stops none of the others.
        while let Some(one) = self.within("delete", 0, async { Ok(deleted.next().await) }).await?.transpose()
        {
            match one.and_then(|one| one) {
                Ok(_) => {}
                Err(error) if absent(&error) => {}
                Err(error) => result = Err(failed("delete")(error)),
            }
        }
        result
    }
}

pub(crate) fn failed(what: &'static str) -> impl Fn(Error) -> Failure {
    move |error| Failure::new(what, error)
}

/// Names the store only: the library's own text may hold its keys.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.store)
    }
}
