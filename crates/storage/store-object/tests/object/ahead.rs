//! Tests with a high-latency store that sometimes fails: how many round trips a scan and a load take, and that both complete.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use klamm_model::{Epoch, Slot};
use klamm_store::{
    AppendError, Carrier, Claim, Driver as _, EntryKind, Journal, Listing, Name, Nonce, Written, acquire,
};
use klamm_store_object::ObjectDriver;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory,
    path::Path,
};
use tokio::time::Instant;

use super::{SHARD, WRITER, entry_of};

/// How long a get takes.
const ROUND_TRIP: Duration = Duration::from_millis(80);

/// An in-memory store with high latency and injectable faults.
#[derive(Debug, Default)]
struct SlowStore {
    store: InMemory,
    gets: AtomicUsize,
    in_flight: AtomicUsize,
    in_flight_max: AtomicUsize,
    /// The total size of the response bodies that have been read and not yet dropped.
    retained_bytes: Arc<AtomicUsize>,
    retained_bytes_max: Arc<AtomicUsize>,
    /// Every nth get takes ten round trips, so that the results of later gets queue up behind it. Zero disables this.
    slow_one_in: AtomicUsize,
    /// Every nth get fails, and so does the put after it. Zero disables this.
    fails_one_in: AtomicUsize,
    put_fails: AtomicBool,
    /// If set, puts take effect, but neither puts nor gets ever respond.
    black_hole: AtomicBool,
    /// If set, gets, listings and deletions fail with a permission error.
    denies: AtomicBool,
    /// The number of listings and deletions that were denied.
    denied_requests: AtomicUsize,
}

/// A response body that counts toward `retained_bytes` until it is dropped.
struct TrackedBody {
    body: Bytes,
    retained_bytes: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for TrackedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.retained_bytes.fetch_sub(self.body.len(), Ordering::Relaxed);
    }
}

impl std::fmt::Display for SlowStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("far away")
    }
}

/// Counts a call as in flight until it completes or is cancelled.
struct InFlightGuard<'a>(&'a AtomicUsize);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn denied() -> Error {
    Error::PermissionDenied { path: "any".to_owned(), source: "403 Forbidden".into() }
}

fn busy() -> Error {
    Error::Generic { store: "far away", source: "503 Slow Down".into() }
}

#[async_trait]
impl ObjectStore for SlowStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if self.put_fails.swap(false, Ordering::Relaxed) {
            return Err(busy());
        }
        let answer = self.store.put_opts(location, payload, options).await;
        if self.black_hole.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        answer
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let number = 1 + self.gets.fetch_add(1, Ordering::Relaxed);
        self.in_flight_max.fetch_max(1 + self.in_flight.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
        let _in_flight = InFlightGuard(&self.in_flight);
        let slow_one_in = self.slow_one_in.load(Ordering::Relaxed);
        let slow = slow_one_in > 0 && number.is_multiple_of(slow_one_in);
        tokio::time::sleep(if slow { 10 * ROUND_TRIP } else { ROUND_TRIP }).await;
        if self.black_hole.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        if self.denies.load(Ordering::Relaxed) {
            return Err(denied());
        }
        let one_in = self.fails_one_in.load(Ordering::Relaxed);
        if one_in > 0 && number.is_multiple_of(one_in) {
            self.put_fails.store(true, Ordering::Relaxed);
            return Err(busy());
        }
        let mut result = self.store.get_opts(location, options).await?;
        let GetResultPayload::Stream(body) = result.payload else { panic!("a store in memory streams") };
        let (retained, retained_max) =
            (Arc::clone(&self.retained_bytes), Arc::clone(&self.retained_bytes_max));
        let body = body.map_ok(move |body| {
            retained_max
                .fetch_max(body.len() + retained.fetch_add(body.len(), Ordering::Relaxed), Ordering::Relaxed);
            Bytes::from_owner(TrackedBody { body, retained_bytes: Arc::clone(&retained) })
        });
        result.payload = GetResultPayload::Stream(body.boxed());
        Ok(result)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        if self.denies.load(Ordering::Relaxed) {
            self.denied_requests.fetch_add(1, Ordering::Relaxed);
            return locations.map(|_| Err(denied())).boxed();
        }
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if self.denies.load(Ordering::Relaxed) {
            self.denied_requests.fetch_add(1, Ordering::Relaxed);
            return stream::once(async { Err(denied()) }).boxed();
        }
        self.store.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(location, options).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

impl SlowStore {
    fn journal(self: &Arc<Self>) -> Carrier<ObjectDriver> {
        Carrier::new(Arc::new(ObjectDriver::new(Arc::clone(self) as _, "cluster/shard-7".into())), SHARD)
    }

    /// Returns the number of gets and their peak concurrency since the last call, and resets both.
    fn take_get_stats(&self) -> (usize, usize) {
        (self.gets.swap(0, Ordering::Relaxed), self.in_flight_max.swap(0, Ordering::Relaxed))
    }
}

fn claim(number: u8) -> Claim {
    Claim {
        shard: SHARD,
        writer: WRITER,
        nonce: Nonce([number; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    }
}

/// Takes the shard over and appends one entry for each payload size in `sizes`.
async fn fill(journal: &impl Journal, number: u8, sizes: impl Iterator<Item = usize>) {
    let owned = acquire(journal, claim(number)).await.unwrap();
    let (mut next, mut previous) = (owned.next, owned.hash);
    for bytes in sizes {
        let payload = Bytes::from(vec![number; bytes]);
        let entry = entry_of(&owned, EntryKind::Records, next, previous, payload);
        let hash = entry.header.hash();
        journal.append(entry, Written::ignore()).await.unwrap();
        (next.slot, previous) = (next.slot.next(), hash);
    }
}

/// Reads all entries before slot `below`, as a shard does when it loads.
async fn load(journal: &impl Journal, below: Slot, bytes_max: usize) {
    let mut slot = Slot(0);
    while slot < below {
        for entry in journal.read(slot, bytes_max).await.unwrap() {
            assert_eq!(entry.header.key.slot, slot);
            slot = slot.next();
        }
    }
    assert_eq!(slot, below);
}

/// Awaits a future, and returns how many round trips it took.
async fn round_trips(future: impl Future) -> u32 {
    let start = Instant::now();
    future.await;
    u32::try_from(start.elapsed().as_millis().div_ceil(ROUND_TRIP.as_millis())).unwrap()
}

#[tokio::test(start_paused = true)]
async fn scans_keep_sixteen_gets_in_flight() {
    let store = Arc::new(SlowStore::default());
    for owner in 1..4 {
        fill(&store.journal(), owner, [100; 400].into_iter()).await;
    }
    let entries = 3 * 401;
    let journal = store.journal();
    store.take_get_stats();
    let scan =
        round_trips(async { assert_eq!(journal.tail().await.unwrap().next.slot, Slot(entries)) }).await;
    // The concurrency doubles over the first few round trips, and each of the three takeovers discards the prefetched entries.
    assert!((76..=86).contains(&scan), "a scan of {entries} entries took {scan} round trips");
    let (gets, concurrency) = store.take_get_stats();
    assert!(
        (1203..=1203 + 4 * 16).contains(&gets) && concurrency == 16,
        "{gets} gets, {concurrency} at a time"
    );
    let read = round_trips(load(&journal, Slot(entries), 4 << 20)).await;
    assert!((76..=81).contains(&read), "a load of {entries} entries took {read} round trips");
    assert_eq!(store.take_get_stats(), (1204, 16), "each once, and the end");
    // A short read fetches only the entries that it returns.
    let one = round_trips(async { assert_eq!(journal.read(Slot(500), 1).await.unwrap().len(), 1) }).await;
    assert_eq!((one, store.take_get_stats()), (1, (1, 1)));
    let ten = round_trips(async { assert_eq!(journal.read(Slot(500), 1950).await.unwrap().len(), 10) }).await;
    assert_eq!((ten, store.take_get_stats().0), (3, 10));
}

#[tokio::test(start_paused = true)]
async fn large_entries_are_fetched_one_at_a_time() {
    let store = Arc::new(SlowStore::default());
    fill(&store.journal(), 1, [5 << 20; 12].into_iter()).await;
    let journal = store.journal();
    store.take_get_stats();
    let tail = journal.tail().await.unwrap();
    assert!(store.take_get_stats().1 <= 2, "the takeover is small, all others are large");
    load(&journal, tail.next.slot, usize::MAX).await;
    assert!(store.take_get_stats().1 <= 2);
}

#[tokio::test(start_paused = true)]
async fn prefetched_bytes_are_bounded() {
    const MIB: usize = 1 << 20;
    // The small entries come first, so that sixteen gets are in flight when the large ones start. The last case alternates the sizes.
    for (sizes, retained_max) in [
        ([[100; 20], [5 * MIB; 20]].concat(), 6 * MIB),
        ([[100; 20], [4 * MIB - 200; 20]].concat(), 64 * MIB),
        ([[100; 19].as_slice(), &[20 * MIB]].concat().repeat(3), 21 * MIB),
    ] {
        let store = Arc::new(SlowStore::default());
        fill(&store.journal(), 1, sizes.iter().copied()).await;
        let journal = store.journal();
        store.take_get_stats();
        store.slow_one_in.store(7, Ordering::Relaxed);
        let tail = journal.tail().await.unwrap();
        let scan = store.retained_bytes_max.swap(0, Ordering::Relaxed);
        assert_eq!(tail.next.slot.0, 1 + sizes.len() as u64);
        assert!(store.take_get_stats().1 > 8, "many at a time");
        assert!(scan <= retained_max, "a scan of {} entries kept {scan} bytes at once", sizes.len());
        // The read's own result holds up to 4 MiB, plus the entry that crosses that limit.
        load(&journal, tail.next.slot, 4 * MIB).await;
        let read = store.retained_bytes_max.swap(0, Ordering::Relaxed);
        assert!(
            read <= retained_max + 4 * MIB,
            "a load of {} entries kept {read} bytes at once",
            sizes.len()
        );
        assert_eq!(store.retained_bytes.load(Ordering::Relaxed), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn append_without_responses_times_out_in_a_minute() {
    let store = Arc::new(SlowStore::default());
    let journal = store.journal();
    let owned = acquire(&journal, claim(1)).await.unwrap();
    for (bytes, seconds_max) in [(100, 60), (40 << 20, 80)] {
        store.black_hole.store(true, Ordering::Relaxed);
        let start = Instant::now();
        let payload = Bytes::from(vec![1; bytes]);
        let entry = entry_of(&owned, EntryKind::Records, owned.next, owned.hash, payload);
        let result = journal.append(entry, Written::ignore()).await;
        assert!(matches!(result, Err(AppendError::Unknown(Slot(1), _))), "{result:?}");
        let seconds = start.elapsed().as_secs();
        assert!((50..=seconds_max).contains(&seconds), "told after {seconds} s");
        store.black_hole.store(false, Ordering::Relaxed);
    }
    // The append took effect without being acknowledged, so the next owner's takeover comes after it.
    let next = acquire(&store.journal(), claim(2)).await.unwrap();
    assert_eq!(next.takeover, Slot(2));
}

#[tokio::test(start_paused = true)]
async fn denied_requests_are_not_retried() {
    let store = Arc::new(SlowStore::default());
    let driver = ObjectDriver::new(Arc::clone(&store) as _, "p".into());
    store.denies.store(true, Ordering::Relaxed);
    let name = Name::Head(Slot(1));
    assert!(driver.get(name).await.unwrap_err().to_string().contains("403"));
    assert_eq!(store.take_get_stats().0, 1);
    assert!(driver.list(Listing::Heads).await.is_err());
    assert!(driver.delete(&[name]).await.is_err());
    assert_eq!(store.denied_requests.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn scans_and_appends_survive_failed_calls() {
    let store = Arc::new(SlowStore::default());
    store.fails_one_in.store(5, Ordering::Relaxed);
    for owner in 1..4 {
        fill(&store.journal(), owner, [100; 100].into_iter()).await;
    }
    let journal = store.journal();
    store.take_get_stats();
    let took = round_trips(async { assert_eq!(journal.tail().await.unwrap().next.slot, Slot(303)) }).await;
    load(&journal, Slot(303), 4 << 20).await;
    assert!(took < 100, "a scan that does not begin again took {took} round trips");
    // If every get fails, the error is reported.
    store.fails_one_in.store(1, Ordering::Relaxed);
    assert!(journal.tail().await.is_err() && journal.read(Slot(0), 1).await.is_err());
}
