//! A simulated object store with names and bytes, on virtual time, with the faults of [`FaultProfile`]. It is
//! strongly consistent, like S3: a get or a listing sees every put and delete that took effect before it. A
//! long listing comes in pages, and each page shows its own moment. `PutMode::Create` has at most one winner.
//!
//! A create can get 409 although its name stays free, as on S3. Some stores take one put or delete of a name a second and
//! respond to others with 429, as GCS does. Both errors have the form that `object_store` gives them.
//!
//! A call continues after its caller has given it up. It may take effect at any later time.

use std::{
    collections::BTreeMap,
    fmt,
    future::pending,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    path::Path,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{
    DONE,
    fault_profile::{FaultProfile, Response},
};
use crate::{Log, Rng};

/// Names in a page of a listing.
const PAGE: usize = 40;
/// Names in a deletion.
const DELETE_MAX: usize = 100;
/// Between two writes of a name, where the store limits them.
const WRITE_INTERVAL_MS: u64 = 1000;

/// The counters of stored bundles, and of requests that delete some.
pub(crate) const BUNDLE_PUTS: &str = "work: bundles written";
pub(crate) const BUNDLE_DELETES: &str = "work: deletions of bundles";
const BUNDLES_PREFIX: &str = "klamm/blob/bundles/";
const SEAL_BYTES: usize = 5;

const CONFLICT: &str =
    "Server returned non-2xx status code: 409 Conflict: <Code>ConditionalRequestConflict</Code>";
const RATE_LIMITED: &str =
    "Server returned non-2xx status code: 429 Too Many Requests: <Code>SlowDown</Code>";

/// A way in which the store denies objects that it has. It concerns the names that contain the text.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lie {
    /// Gets report that the object does not exist.
    NotFound(&'static str),
    /// Listings end after this many names.
    ShortListing(&'static str, usize),
}

/// A request to the store.
#[derive(Debug, Clone)]
enum Request {
    Put { name: String, bytes: Bytes, create: bool },
    Get { name: String, range: Option<Range<u64>> },
    List { prefix: String, after: String },
    Delete { names: Vec<String> },
}

/// The result of executing a request.
#[derive(Debug, Clone)]
enum Outcome {
    Done,
    Exists,
    Missing,
    Conflict,
    RateLimited,
    Object { bytes: Bytes, size: u64 },
    Names(Vec<(String, u64)>),
}

/// A call on its way.
struct Call {
    client: usize,
    request: Request,
    outcome: Vec<Outcome>,
    response: Option<Response>,
    cut: bool,
    reply: Option<oneshot::Sender<Reply>>,
    /// Effects and responses to come.
    left: usize,
}

type Reply = std::result::Result<(Outcome, bool), &'static str>;

#[derive(Clone, Copy)]
enum Due {
    Effect,
    Response,
}

struct State {
    log: Log,
    fault_profile: FaultProfile,
    objects: BTreeMap<String, Bytes>,
    lie: Option<Lie>,
    /// When each name was last written. None if the store has no rate limit.
    written_ms: Option<BTreeMap<String, u64>>,
    calls: BTreeMap<u64, Call>,
    /// By time, then in a seeded order.
    agenda: BTreeMap<(u64, u64, u64), (u64, Due)>,
    order: Rng,
    next: u64,
    planned: u64,
    now: u64,
}

/// The store.
#[derive(Clone)]
pub(crate) struct Objects(Arc<Mutex<State>>);

/// The way from a machine to the store. While it is cut, neither calls nor responses come through.
#[derive(Clone, Default)]
pub(crate) struct Way(Arc<AtomicBool>);

impl Way {
    pub(crate) fn set_cut(&self, is_cut: bool) {
        self.0.store(is_cut, Ordering::Relaxed);
    }

    /// Waits for ever while nothing comes through.
    async fn pass(&self) {
        if self.0.load(Ordering::Relaxed) {
            pending().await
        }
    }
}

/// A client's end of it.
#[derive(Clone)]
pub(crate) struct Client {
    store: Objects,
    client: usize,
    way: Way,
}

impl Request {
    fn what(&self) -> &'static str {
        match self {
            Self::Put { .. } => "put",
            Self::Get { .. } => "get",
            Self::List { .. } => "list",
            Self::Delete { .. } => "delete",
        }
    }
}

impl Objects {
    /// A store for brokers that compete, with frequent faults.
    pub(super) fn new(seed: u64, log: Log) -> Self {
        let fault_profile = FaultProfile::rough(Rng::new(seed, "weather"), log.clone());
        let store = Self::with(fault_profile, Rng::new(seed, "order"), log);
        store.0.lock().written_ms = Rng::new(seed, "rate limit").one_in(3).then(BTreeMap::new);
        store
    }

    /// The store of one whole broker, with rare faults.
    pub(crate) fn mild(seed: u64, number: usize, log: Log) -> Self {
        let rng = |part: &str| Rng::new(seed, &format!("{part} {number}"));
        Self::with(FaultProfile::mild(rng("weather"), log.clone()), rng("order"), log)
    }

    fn with(fault_profile: FaultProfile, order: Rng, log: Log) -> Self {
        Self(Arc::new(Mutex::new(State {
            fault_profile,
            log,
            objects: BTreeMap::new(),
            lie: None,
            written_ms: None,
            calls: BTreeMap::new(),
            agenda: BTreeMap::new(),
            order,
            next: 0,
            planned: 0,
            now: 0,
        })))
    }

    /// A client of the store; clients with different numbers are different processes.
    pub(crate) fn client(&self, client: usize, way: Way) -> Arc<Client> {
        Arc::new(Client { store: self.clone(), client, way })
    }

    /// Whether it sends few or no responses now.
    pub(crate) fn is_out(&self) -> bool {
        let state = self.0.lock();
        state.fault_profile.is_bad(state.now)
    }

    /// No more faults. What is on its way still goes its way.
    pub(crate) fn heal(&self) {
        self.0.lock().fault_profile.clear();
    }

    /// Makes every call succeed after exactly this time.
    #[cfg(test)]
    pub(crate) fn fix_latency(&self, millis: u64) {
        self.heal();
        self.0.lock().fault_profile.fixed_way_ms = Some(millis / 2);
    }

    /// All that is due until now happens.
    pub(crate) fn step(&self, now: u64) {
        let state = &mut *self.0.lock();
        state.now = now;
        state.fault_profile.step(now);
        while let Some(entry) = state.agenda.first_entry()
            && entry.key().0 <= now
        {
            let (id, due) = entry.remove();
            state.due(id, due);
        }
    }

    /// The names of all objects below `bundles/`, except seals.
    pub(crate) fn bundles(&self) -> Vec<String> {
        let objects = &self.0.lock().objects;
        objects.iter().filter(|(name, bytes)| is_bundle(name, bytes)).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn set_lie(&self, lie: Option<Lie>) {
        self.0.lock().lie = lie;
    }

    /// Gives access to the objects, as an operator's tools have it.
    pub(crate) fn edit<T>(&self, edit: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T) -> T {
        edit(&mut self.0.lock().objects)
    }

    /// How many objects there are, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        let objects = &self.0.lock().objects;
        (objects.len(), objects.values().map(Bytes::len).sum())
    }
}

impl State {
    fn begin(&mut self, client: usize, request: Request, reply: oneshot::Sender<Reply>) {
        let what = request.what();
        self.log.count(&format!("{DONE}calls, {what}"), 1);
        let fate = self.fault_profile.fate(self.now, what);
        let id = self.next;
        self.next += 1;
        for at in &fate.effects {
            self.plan(*at, id, Due::Effect);
        }
        if let Some((at, _)) = fate.response {
            self.plan(at, id, Due::Response);
        }
        let left = fate.effects.len() + usize::from(fate.response.is_some());
        let response = fate.response.map(|(_, response)| response);
        // Without a response the caller waits until its own deadline: the sender is kept.
        let call =
            Call { client, request, outcome: Vec::new(), response, cut: fate.cut, reply: Some(reply), left };
        self.calls.insert(id, call);
    }

    fn plan(&mut self, after: u64, id: u64, due: Due) {
        let order = self.order.within(0..1 << 32);
        self.planned += 1;
        // An effect comes before a response of the same moment.
        let order = match due {
            Due::Effect => order,
            Due::Response => order + (1 << 32),
        };
        self.agenda.insert((self.now + after, order, self.planned), (id, due));
    }

    fn due(&mut self, id: u64, due: Due) {
        let mut call = self.calls.remove(&id).expect("a call lives until nothing is due");
        call.left -= 1;
        match due {
            Due::Effect => {
                let outcome = self.carry_out(&call);
                call.outcome.push(outcome);
            }
            Due::Response => {
                let reply = match call.response.expect("it is due") {
                    Response::Of(number) => {
                        let outcome = call.outcome[number].clone();
                        // Only the response for an existing object has a body.
                        let cut = call.cut && matches!(outcome, Outcome::Object { .. });
                        self.log.count("object get: body cut short", u64::from(cut));
                        Ok((outcome, cut))
                    }
                    Response::Status(status) => Err(status),
                    Response::Conflict if matches!(call.request, Request::Put { create: true, .. }) => {
                        Ok((Outcome::Conflict, false))
                    }
                    Response::Conflict => Err("503 Service Unavailable"),
                };
                if let Some(caller) = call.reply.take() {
                    // The caller may have given up.
                    let _ = caller.send(reply);
                }
            }
        }
        let requeue = call.response.is_none() && call.reply.as_ref().is_some_and(|reply| !reply.is_closed());
        if call.left > 0 || requeue {
            self.calls.insert(id, call);
        }
    }

    fn carry_out(&mut self, call: &Call) -> Outcome {
        match &call.request {
            Request::Put { name, bytes, create } => {
                if *create && self.is_raced(call.client, name) {
                    self.log.count(&format!("{DONE}races of two owners for a name"), 1);
                    if self.fault_profile.says_conflict() {
                        return Outcome::Conflict;
                    }
                }
                if !self.admits(name) {
                    return Outcome::RateLimited;
                }
                if *create && self.objects.contains_key(name) {
                    return Outcome::Exists;
                }
                self.log.note("objects", format_args!("Put {name} {}", bytes.len()));
                self.log.count(BUNDLE_PUTS, u64::from(is_bundle(name, bytes)));
                self.objects.insert(name.clone(), bytes.clone());
                Outcome::Done
            }
            Request::Get { name, range } => match self.objects.get(name) {
                None => Outcome::Missing,
                Some(_) if matches!(self.lie, Some(Lie::NotFound(part)) if name.contains(part)) => {
                    self.log.count("object get: false 404", 1);
                    Outcome::Missing
                }
                Some(bytes) => {
                    let size = bytes.len() as u64;
                    let range = range.clone().unwrap_or(0..size);
                    let end = range.end.min(size) as usize;
                    Outcome::Object { bytes: bytes.slice((range.start as usize).min(end)..end), size }
                }
            },
            Request::List { prefix, after } => {
                let from = after.max(prefix).clone();
                let names = self.objects.range(from..).take_while(|(name, _)| name.starts_with(prefix));
                let count = match self.lie {
                    Some(Lie::ShortListing(part, count)) if prefix.contains(part) => count,
                    _ => PAGE,
                };
                self.log.count("object list: cut short", u64::from(count < PAGE));
                let names = names.filter(|(name, _)| *name > after).take(count);
                Outcome::Names(names.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
            }
            Request::Delete { names } => {
                let (admitted, limited): (Vec<_>, Vec<_>) = names
                    .iter()
                    .cloned()
                    .partition(|name| !self.objects.contains_key(name) || self.admits(name));
                self.log.note("objects", format_args!("Delete {}", admitted.join(" ")));
                let has_bundles = admitted.iter().any(|name| name.starts_with(BUNDLES_PREFIX));
                self.log.count(BUNDLE_DELETES, u64::from(has_bundles));
                admitted.iter().for_each(|name| drop(self.objects.remove(name)));
                if limited.is_empty() { Outcome::Done } else { Outcome::RateLimited }
            }
        }
    }

    /// Whether the rate limit allows a write of this name now. If so, the write is counted.
    fn admits(&mut self, name: &str) -> bool {
        let Some(written_ms) = &mut self.written_ms else { return true };
        if written_ms.get(name).is_some_and(|last| self.now < last + WRITE_INTERVAL_MS) {
            self.log.count("object store: 429 for a name", 1);
            return false;
        }
        written_ms.insert(name.to_owned(), self.now);
        true
    }

    /// Whether another client's put of the same name is on its way.
    fn is_raced(&self, client: usize, of: &str) -> bool {
        self.calls.values().any(|call| {
            let same = matches!(&call.request, Request::Put { name, create: true, .. } if name == of);
            same && call.client != client && call.outcome.is_empty()
        })
    }
}

impl Client {
    async fn call(&self, request: Request) -> Result<(Outcome, bool)> {
        let (reply, response) = oneshot::channel();
        let name = match &request {
            Request::Put { name, .. } | Request::Get { name, .. } => name.clone(),
            Request::List { prefix, .. } => prefix.clone(),
            Request::Delete { .. } => String::new(),
        };
        self.way.pass().await;
        self.store.0.lock().begin(self.client, request, reply);
        let response = response.await;
        self.way.pass().await;
        match response {
            Ok(Ok((Outcome::Exists, _))) => {
                Err(Error::AlreadyExists { path: name, source: "412 Precondition Failed".into() })
            }
            Ok(Ok((Outcome::Missing, _))) => Err(Error::NotFound { path: name, source: "404".into() }),
            Ok(Ok((Outcome::Conflict, _))) => {
                Err(Error::AlreadyExists { path: name, source: CONFLICT.into() })
            }
            Ok(Ok((Outcome::RateLimited, _))) => Err(failed(RATE_LIMITED)),
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(status)) => Err(failed(status)),
            Err(_) => pending().await,
        }
    }

    fn pages(&self, prefix: String, after: String) -> BoxStream<'static, Result<ObjectMeta>> {
        let client = self.clone();
        let pages = stream::try_unfold(Some(after), move |after| {
            let (client, prefix) = (client.clone(), prefix.clone());
            async move {
                let Some(after) = after else { return Ok::<_, Error>(None) };
                let (Outcome::Names(names), _) = client.call(Request::List { prefix, after }).await? else {
                    unreachable!("a listing gives names");
                };
                let next = names.last().filter(|_| names.len() == PAGE).map(|(name, _)| name.clone());
                Ok(Some((names, next)))
            }
        });
        let meta = |(name, size): (String, u64)| meta(Path::from(name), size);
        pages.map_ok(move |names| stream::iter(names.into_iter().map(meta).map(Ok))).try_flatten().boxed()
    }
}

fn is_bundle(name: &str, bytes: &[u8]) -> bool {
    name.starts_with(BUNDLES_PREFIX) && bytes.len() != SEAL_BYTES
}

fn failed(status: &'static str) -> Error {
    Error::Generic { store: "simulated", source: status.into() }
}

fn meta(location: Path, size: u64) -> ObjectMeta {
    ObjectMeta { location, last_modified: Default::default(), size, e_tag: None, version: None }
}

fn folder(prefix: Option<&Path>) -> String {
    prefix.map(|prefix| format!("{prefix}/")).unwrap_or_default()
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} of the simulated store", self.client)
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for Client {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let mut bytes = BytesMut::with_capacity(payload.content_length());
        payload.iter().for_each(|piece| bytes.extend_from_slice(piece));
        let create = options.mode == PutMode::Create;
        self.call(Request::Put { name: location.to_string(), bytes: bytes.freeze(), create }).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let range = match options.range {
            None => None,
            Some(GetRange::Bounded(range)) => Some(range),
            Some(_) => return Err(failed("501 Not Implemented")),
        };
        let outcome = self.call(Request::Get { name: location.to_string(), range: range.clone() }).await?;
        let (Outcome::Object { bytes, size }, cut) = outcome else { unreachable!("a get gives an object") };
        let range = range.map_or(0..size, |range| range.start..range.end.min(size));
        let body = match cut {
            false => vec![Ok(bytes)],
            true => vec![Ok(bytes.slice(..bytes.len() / 2)), Err(failed("connection reset"))],
        };
        let payload = GetResultPayload::Stream(stream::iter(body).boxed());
        Ok(GetResult {
            payload,
            meta: meta(location.clone(), size),
            range,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let client = self.clone();
        let some = locations.ready_chunks(DELETE_MAX).then(move |paths| {
            let client = client.clone();
            async move {
                let paths = match paths.into_iter().collect::<Result<Vec<_>>>() {
                    Ok(paths) => paths,
                    Err(error) => return vec![Err(error)],
                };
                let names = paths.iter().map(Path::to_string).collect();
                match client.call(Request::Delete { names }).await {
                    Ok(_) => paths.into_iter().map(Ok).collect(),
                    Err(error) => vec![Err(error)],
                }
            }
        });
        some.map(stream::iter).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.pages(folder(prefix), String::new())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.pages(folder(prefix), offset.to_string())
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(failed("501 Not Implemented"))
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(failed("501 Not Implemented"))
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(failed("501 Not Implemented"))
    }
}
