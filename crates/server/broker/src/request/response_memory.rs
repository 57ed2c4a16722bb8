//! The memory of responses that their clients have not read yet (`docs/adr/0088`). Responses shrink as it fills, and then wait.
//!
//! Slow readers starve nobody, because they can fill only a part of it. The rest is for small responses, for connections that read their
//! last response at once, and for clients that hold none of it.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_env::{Backoff, Clock};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{LimitService, Principal, auth::sasl::Login};

/// A response up to this size fits into a socket's buffer, and is not counted.
const UNCOUNTED_RESPONSE_BYTES_MAX: usize = 16 << 10;
/// A connection counts as prompt if it took its last response within this time.
const PROMPT_READ_TIME_MAX: Duration = Duration::from_secs(1);
/// While others wait, a connection that holds memory for this long is closed. Java's clients have given up by then.
const HOLD_TIME_MAX: Duration = Duration::from_secs(30);
const WAIT_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(2), Duration::from_millis(250));
const EVICTION_MESSAGE: &str = "it is too slow to read its response, and other clients wait for the memory";

/// The memory of all responses of a broker.
pub(crate) struct ResponseMemory {
    limit: usize,
    used: AtomicUsize,
    /// The leases that began above a quarter of the limit. Below it, no response takes this lock.
    holders: Mutex<Holders>,
    has_holders: AtomicBool,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct Holders {
    /// The oldest is first.
    by_id: BTreeMap<u64, Holder>,
    /// The number of holders with each of the [`Recipient::sources`].
    by_source: BTreeMap<u64, usize>,
}

struct Holder {
    since: Duration,
    address: IpAddr,
    sources: [u64; 3],
    /// Empty once the connection is evicted.
    reader: Weak<ResponseReader>,
    login: Weak<Login>,
}

/// How one connection reads its responses.
#[derive(Default)]
pub struct ResponseReader {
    /// Whether it took its last large response at once.
    is_prompt: AtomicBool,
    evicted: Notify,
}

/// The client that a response is for.
#[derive(Clone, Copy)]
pub struct Recipient<'a> {
    service: &'a LimitService,
    principal: &'a Principal,
    address: IpAddr,
    client: &'a str,
    reader: &'a Arc<ResponseReader>,
    /// Identifies a Kafka connection.
    login: Option<&'a Arc<Login>>,
}

/// The bytes of one response, or of a read for one. Dropping it returns them.
pub(crate) struct ResponseLease {
    memory: Arc<ResponseMemory>,
    bytes: usize,
    /// The size that [`Self::admits`] has last refused.
    pub(crate) refused_bytes: usize,
    holder: Option<u64>,
}

/// The last segment of a frame. The connection drops it when the whole frame is written.
struct LastSegment {
    bytes: Bytes,
    lease: ResponseLease,
    queued_at: Duration,
    reader: Arc<ResponseReader>,
}

impl ResponseMemory {
    pub(crate) fn new(limit: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (used, holders, has_holders) = Default::default();
        Arc::new(Self { limit, used, holders, has_holders, clock })
    }

    /// Returns the bytes in use, and the limit.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.used.load(Relaxed), self.limit)
    }
}

impl Holders {
    fn insert(&mut self, holder: Holder) -> u64 {
        holder.sources.iter().for_each(|source| *self.by_source.entry(*source).or_default() += 1);
        let id = self.by_id.last_key_value().map_or(0, |(id, _)| id + 1);
        self.by_id.insert(id, holder);
        id
    }

    fn remove(&mut self, id: u64) {
        for source in self.by_id.remove(&id).into_iter().flat_map(|holder| holder.sources) {
            match self.by_source.get_mut(&source) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.by_source.remove(&source)),
            }
        }
    }
}

impl ResponseLease {
    /// Adds bytes without asking whether they fit.
    pub(crate) fn add(&mut self, recipient: Recipient<'_>, bytes: usize) {
        let memory = &self.memory;
        self.bytes += bytes;
        if memory.used.fetch_add(bytes, Relaxed) + bytes > memory.limit / 4 && self.holder.is_none() {
            let holder = Holder {
                since: memory.clock.monotonic(),
                address: recipient.address,
                sources: recipient.sources(),
                reader: Arc::downgrade(recipient.reader),
                login: recipient.login.map(Arc::downgrade).unwrap_or_default(),
            };
            let mut holders = memory.holders.lock();
            self.holder = Some(holders.insert(holder));
            memory.has_holders.store(true, Relaxed);
        }
    }

    /// Returns whether the response may have these bytes. One that holds some always gets more, so that nobody waits while holding some.
    pub(crate) fn admits(&mut self, recipient: Recipient<'_>, bytes: usize) -> bool {
        let fits = self.bytes > 0 || recipient.has_room(bytes);
        self.refused_bytes = if fits { 0 } else { bytes };
        fits
    }

    /// Adds bytes, unless the connection must wait.
    pub(crate) fn try_add(&mut self, recipient: Recipient<'_>, bytes: usize) -> bool {
        let fits = self.admits(recipient, bytes);
        if fits {
            self.add(recipient, bytes);
        }
        fits
    }

    /// Returns the bytes beyond `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.bytes.saturating_sub(bytes);
        self.bytes -= surplus;
        self.memory.used.fetch_sub(surplus, Relaxed);
    }
}

impl Drop for ResponseLease {
    fn drop(&mut self) {
        self.shrink_to(0);
        if let Some(id) = self.holder {
            let mut holders = self.memory.holders.lock();
            holders.remove(id);
            self.memory.has_holders.store(!holders.by_id.is_empty(), Relaxed);
        }
    }
}

impl AsRef<[u8]> for LastSegment {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LastSegment {
    fn drop(&mut self) {
        self.reader
            .is_prompt
            .store(self.lease.memory.clock.monotonic() < self.queued_at + PROMPT_READ_TIME_MAX, Relaxed);
    }
}

impl ResponseReader {
    /// Waits until an HTTP connection must be closed, because others wait for the memory of its response.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl<'a> Recipient<'a> {
    /// Describes the client on a connection that awaits [`ResponseReader::evicted`].
    pub fn new(
        service: &'a LimitService,
        principal: &'a Principal,
        address: IpAddr,
        client: &'a str,
        reader: &'a Arc<ResponseReader>,
    ) -> Self {
        Self { service, principal, address, client, reader, login: None }
    }

    /// Names the Kafka connection, which an eviction closes.
    pub(crate) fn with_login(self, login: &'a Arc<Login>) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Creates a lease that holds no bytes yet.
    pub(crate) fn lease(self) -> ResponseLease {
        ResponseLease {
            memory: Arc::clone(&self.service.response_memory),
            bytes: 0,
            refused_bytes: 0,
            holder: None,
        }
    }

    /// Returns the hashes of the user, of the user at its address, and of its client id there.
    fn sources(self) -> [u64; 3] {
        let mut hasher = DefaultHasher::new();
        self.principal.as_str().hash(&mut hasher);
        let user = hasher.finish();
        self.address.hash(&mut hasher);
        let address = hasher.finish();
        self.client.hash(&mut hasher);
        [user, address, hasher.finish()]
    }

    /// Returns the free bytes in the part of the memory where this client gets responses of any size, or None if that part is full.
    fn free_bytes(self) -> Option<usize> {
        let memory = &self.service.response_memory;
        // The user, its address and its client id each get an eighth while they hold nothing.
        let mut holding = 0;
        if memory.has_holders.load(Relaxed) {
            let (sources, holders) = (self.sources(), memory.holders.lock());
            holding = sources.iter().filter(|source| holders.by_source.contains_key(source)).count();
        }
        let eighths = 7 - holding + usize::from(self.reader.is_prompt.load(Relaxed));
        (memory.limit / 8 * eighths).checked_sub(memory.used.load(Relaxed))
    }

    /// Returns the size of a response that fits even if the client's part is full. Slow readers thus hold up only responses as large as theirs.
    fn small_bytes_max(self) -> usize {
        let (used, limit) = self.service.response_memory.usage();
        UNCOUNTED_RESPONSE_BYTES_MAX.max((limit / 8 * 7).saturating_sub(used) / 8)
    }

    /// Returns the size at which a response should stop now. Its first batch may be larger, if [`Self::has_room`] allows it.
    pub fn allowance(self) -> usize {
        self.small_bytes_max().max(self.free_bytes().unwrap_or_default() / 2)
    }

    /// Returns whether the client may get a response of this size now.
    pub fn has_room(self, bytes: usize) -> bool {
        bytes <= self.small_bytes_max() || self.free_bytes().is_some()
    }

    /// Waits until [`Self::has_room`] holds.
    pub async fn await_room(self, bytes: usize) {
        let mut failures = 0;
        while !self.has_room(bytes) {
            self.evict_slow_reader();
            failures += 1;
            Box::pin(tokio::time::sleep(WAIT_BACKOFF.delay(failures))).await;
        }
    }

    /// Closes one connection that has held memory for too long, if there is one.
    pub(crate) fn evict_slow_reader(self) {
        let (memory, service) = (&self.service.response_memory, self.service);
        let now = memory.clock.monotonic();
        let mut holders = memory.holders.lock();
        let mut overdue = holders.by_id.values_mut().take_while(|holder| now >= holder.since + HOLD_TIME_MAX);
        let evicted = overdue.find_map(|holder| {
            Some((std::mem::take(&mut holder.reader).upgrade()?, holder.login.upgrade(), holder.address))
        });
        drop(holders);
        let Some((reader, login, address)) = evicted else { return };
        match login {
            Some(login) => {
                service
                    .local_shards
                    .connections()
                    .close_if(EVICTION_MESSAGE, |other| std::ptr::eq(other, &raw const *login));
            }
            None => reader.evicted.notify_one(),
        }
        if service.limit_log_limit.allows(now) {
            tracing::warn!(why = EVICTION_MESSAGE, %address, "connection closed");
        }
    }

    /// Counts the segments of a response until its connection has written them.
    pub fn charge(self, frame: &mut [Bytes]) {
        let bytes = frame_bytes(frame);
        let last = frame.iter_mut().rfind(|segment| !segment.is_empty());
        let Some(last) = last.filter(|_| bytes > UNCOUNTED_RESPONSE_BYTES_MAX) else { return };
        let mut lease = self.lease();
        lease.add(self, bytes);
        let (queued_at, reader) = (lease.memory.clock.monotonic(), Arc::clone(self.reader));
        *last = Bytes::from_owner(LastSegment { bytes: std::mem::take(last), lease, queued_at, reader });
    }
}

/// Returns the size of a frame.
pub(crate) fn frame_bytes(frame: &[Bytes]) -> usize {
    frame.iter().map(Bytes::len).sum()
}
