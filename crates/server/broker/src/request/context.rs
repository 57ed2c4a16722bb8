//! A request on its way to its handler, and what can come back.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_cluster::Topic;
use klamm_protocol::{
    ApiKey, Decode as _, DecodeError, Decoder, ErrorCode, MetadataRequest, Uuid, decode_request_header,
    metadata::MetadataRequestTopic,
};

use crate::{
    Broker, Principal,
    auth::{
        authorizer::{Operation, Resource},
        sasl::Login,
    },
    observability::{access_log::Requester, outside_commits::OutsideCommits},
    produce::inflate_budget::{ExtraMemory, InflateBudget},
    produce::order::ProduceOrder,
    request::{client_id::ClientId, listener::Endpoint, quotas::Muted},
    share::sessions::ConnectionSessions,
};

/// The first version of Produce and of Fetch that names topics by id.
pub(crate) const TOPIC_IDS_SINCE: i16 = 13;
/// The first version of OffsetCommit and OffsetFetch that names topics by id.
pub(crate) const TOPIC_IDS_SINCE_OFFSETS: i16 = 10;

/// What goes back.
#[derive(Debug)]
pub enum Answer {
    /// A whole frame in segments.
    Frame(Vec<Bytes>),
    /// Nothing (`acks=0`).
    Nothing,
    /// Close the connection; why.
    Close(String),
}

/// An answer, and what the log says of it.
pub(crate) struct Answered {
    pub(crate) answer: Answer,
    /// The first error that the answer tells.
    pub(crate) error: ErrorCode,
}

/// Why a handler has no response.
pub(crate) enum Stop {
    /// The client wants none.
    Nothing,
    /// The client wants none, and is to know that something is wrong; why.
    Close(String),
}

/// A request on its way to its handler.
pub(crate) struct Incoming {
    pub(crate) broker: Arc<Broker>,
    pub(crate) principal: Principal,
    pub(crate) login: Arc<Login>,
    /// Where the client came in.
    pub(crate) endpoint: Endpoint,
    /// The other end.
    pub(crate) peer: SocketAddr,
    pub(crate) client: Arc<ClientId>,
    pub(crate) frame: Bytes,
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) extra_memory: ExtraMemory,
    /// Keeps the connection's Produce requests in order.
    pub(crate) produce_order: Arc<ProduceOrder>,
    pub(crate) share_sessions: Arc<ConnectionSessions>,
    pub(crate) outside_commits: Arc<OutsideCommits>,
    pub(crate) waited_us: AtomicU64,
    /// Whether the client did more than it may.
    pub(crate) muted: Arc<Muted>,
    /// Whether it came by HTTP or through another broker.
    pub(crate) is_passed_on: bool,
}

impl Incoming {
    /// Waits for what the client asked to wait for: new records, or other members. That does not make a request slow.
    pub(crate) async fn wait_for<T>(&self, event: impl Future<Output = T>) -> T {
        let began = self.broker.env.clock.monotonic();
        let done = event.await;
        let waited = self.broker.env.clock.monotonic().saturating_sub(began);
        self.waited_us.fetch_add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        done
    }

    /// How long [`Self::wait_for`] took so far.
    pub(crate) fn waited(&self) -> Duration {
        Duration::from_micros(self.waited_us.load(Ordering::Relaxed))
    }

    /// What the request's batches may inflate to.
    pub(crate) fn budget(&self) -> InflateBudget {
        self.extra_memory.budget(self.broker.config.request_bytes_max)
    }

    pub(crate) fn skip_header(&self, decoder: &mut Decoder<'_>) -> Result<(), DecodeError> {
        decode_request_header(decoder).map(drop)
    }

    /// The topic of a Produce or Fetch, of which the principal needs `operation`: by name, and by id from version 13 on.
    pub(crate) fn topic(&self, operation: Operation, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        if self.version >= TOPIC_IDS_SINCE && id == Uuid::ZERO {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        self.find(operation, name, id)
    }

    /// The topic of committed offsets, likewise: by name, and by id from version 10 on (OffsetCommit, OffsetFetch).
    pub(crate) fn offset_topic(
        &self,
        operation: Operation,
        name: &str,
        id: Uuid,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let by_id = self.version >= TOPIC_IDS_SINCE_OFFSETS;
        if by_id && id == Uuid::ZERO {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        self.find(operation, name, if by_id { id } else { Uuid::ZERO })
    }

    /// A topic by its id if it has one, else by its name. Of a name it is not told whether it is there, unless the principal may.
    pub(crate) fn find(&self, operation: Operation, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        let may = |name: &str| match self.authorize(operation, Resource::Topic(name)) {
            true => Ok(()),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        };
        if id == Uuid::ZERO {
            may(name)?;
            return self.broker.topic(name, id);
        }
        let topic = self.broker.topic(name, id)?;
        may(topic.name.as_str()).map(|()| topic)
    }

    /// Whether this Metadata request names a topic that is not there, and may create it.
    pub(crate) fn auto_creates_topics(&self) -> bool {
        let mut decoder = Decoder::new(&self.frame);
        let broker = &self.broker;
        let request = self.skip_header(&mut decoder);
        let request = request.and_then(|()| MetadataRequest::decode(&mut decoder, self.version));
        let Ok(MetadataRequest { topics: Some(topics), allow_auto_topic_creation: true, .. }) = request
        else {
            return false;
        };
        let is_new = |topic: &MetadataRequestTopic<'_>| {
            topic.name.as_deref().is_some_and(|name| broker.topic(name, Uuid::ZERO).is_err())
        };
        broker.tunables().auto_create_topics && topics.iter().any(is_new)
    }

    /// Whether the principal may make a topic of this name.
    pub(crate) fn may_create(&self, name: &str) -> bool {
        self.may(Operation::Create, Resource::Cluster) && !self.broker.is_audit_topic(Resource::Topic(name))
            || self.authorize(Operation::Create, Resource::Topic(name))
    }

    /// Whether the principal may do what the request attempts. A denial gets an audit line.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_allowed = self.may(operation, resource);
        if !is_allowed {
            let request = Some((&*self.client.name, self.api));
            let requester = Requester { principal: &self.principal, address: self.peer, request };
            self.broker.log_denial(&requester, operation, resource);
        }
        is_allowed
    }

    /// Whether the principal has a right, without an audit line: for filtering a listing, or where another right would do too.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.broker.may(&self.principal, self.peer.ip(), operation, resource)
    }

    /// What the principal may do, as clients are told: a bit for each operation. Who may not see the cluster is told nothing of it.
    pub(crate) fn operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::Cluster && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let allowed = resource.operations().iter().filter(|operation| self.may(**operation, resource));
        allowed.map(|operation| 1 << operation.code()).sum()
    }
}
