//! The context that a handler receives with a request, and the possible outcomes of a request.

use std::{
    net::SocketAddr,
    ops::Deref,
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

use super::response_memory::{Recipient, ResponseReader};
use crate::{
    Broker, Principal, RequestService, Session,
    auth::{
        authorizer::{Operation, Resource},
        sasl::Login,
    },
    fetch::connection_cache::ConnectionFetchCache,
    observability::{access_log::DeniedCaller, outside_commits::NonMemberCommitTracker},
    produce::inflate_budget::{DecompressionBudget, OutOfFrameMemory},
    produce::order::ProduceOrder,
    request::{activity::Activity, client_id::ClientId, listener::Endpoint, quotas::MutedUntil},
    share::sessions::ConnectionShareSessions,
};

/// The first version of Produce and of Fetch that names topics by id.
pub(crate) const TOPIC_IDS_VERSION_MIN: i16 = 13;
/// The first version of OffsetCommit and OffsetFetch that names topics by id.
pub(crate) const OFFSET_APIS_TOPIC_IDS_VERSION_MIN: i16 = 10;

/// The action that the connection takes when a request has been handled.
#[derive(Debug)]
pub enum ResponseAction {
    /// Sends this complete response frame, which consists of several buffers.
    Frame(Vec<Bytes>),
    /// Sends no response (a Produce request with `acks=0`).
    Nothing,
    /// Closes the connection, for this reason.
    Close(String),
}

impl ResponseAction {
    /// Returns the size of the response.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Frame(segments) => segments.iter().map(Bytes::len).sum(),
            Self::Nothing | Self::Close(_) => 0,
        }
    }
}

/// The outcome of a request, with its error code for the request log and metrics.
pub(crate) struct CompletedRequest {
    pub(crate) action: ResponseAction,
    /// The first error code in the response, or `NONE`.
    pub(crate) error: ErrorCode,
}

/// The reason why a handler returns no response.
pub(crate) enum NoResponse {
    /// The client expects no response (`acks=0`).
    NotRequested,
    /// The connection must be closed, for this reason. That is also how a client that expects no response learns of an error.
    Close(String),
}

/// An incoming request: its frame, its parsed header, and the state of its connection.
pub(crate) struct Incoming {
    pub(crate) requests: Arc<RequestService>,
    pub(crate) principal: Principal,
    pub(crate) login: Arc<Login>,
    /// The listener and local address that the client connected to.
    pub(crate) endpoint: Endpoint,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    pub(crate) client: Arc<ClientId>,
    pub(crate) frame: Bytes,
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) extra_memory: OutOfFrameMemory,
    /// Keeps the connection's Produce requests in order.
    pub(crate) produce_order: Arc<ProduceOrder>,
    pub(crate) fetch_cache: Arc<ConnectionFetchCache>,
    pub(crate) share_sessions: Arc<ConnectionShareSessions>,
    pub(crate) outside_commits: Arc<NonMemberCommitTracker>,
    pub(crate) reader: Arc<ResponseReader>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) waited_us: AtomicU64,
    /// The time until which the connection is throttled for exceeding a quota.
    pub(crate) muted: Arc<MutedUntil>,
    /// True if the request came from an in-process client, such as the REST API, or was forwarded by another broker.
    pub(crate) is_proxied: bool,
}

/// A request, with the service that the table of APIs names for its handler.
pub(crate) struct Routed<'a, S> {
    pub(crate) service: &'a Arc<S>,
    incoming: &'a Incoming,
    broker: &'a Arc<Broker>,
}

impl<'a, S> Routed<'a, S> {
    pub(super) fn new(service: &'a Arc<S>, incoming: &'a Incoming, broker: &'a Arc<Broker>) -> Self {
        Self { service, incoming, broker }
    }

    /// Opens a session in which a handler can send requests on behalf of the client.
    pub(crate) fn open_session(&self) -> Session {
        let Endpoint { listener, local } = self.endpoint.clone();
        Session::open(Arc::clone(self.broker), listener, local, self.peer)
            .with_principal(self.principal.clone())
    }
}

impl<S> Deref for Routed<'_, S> {
    type Target = Incoming;

    fn deref(&self) -> &Incoming {
        self.incoming
    }
}

impl Incoming {
    pub(crate) fn recipient(&self) -> Recipient<'_> {
        Recipient::new(
            &self.requests.limits,
            &self.principal,
            self.peer.ip(),
            &self.client.name,
            &self.reader,
        )
        .with_login(&self.login)
    }

    /// Awaits an event that the client asked to wait for, such as new records or other group members. This time is excluded from the
    /// request's latency, so it does not make the request count as slow.
    pub(crate) async fn wait_for<T>(&self, event: impl Future<Output = T>) -> T {
        let started = self.requests.env.clock.monotonic();
        let output = event.await;
        let waited = self.requests.env.clock.monotonic().saturating_sub(started);
        self.waited_us.fetch_add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        output
    }

    /// Returns the total time spent in [`Self::wait_for`] so far.
    pub(crate) fn waited(&self) -> Duration {
        Duration::from_micros(self.waited_us.load(Ordering::Relaxed))
    }

    /// Creates the budget that limits the decompression of the request's batches.
    pub(crate) fn budget(&self) -> DecompressionBudget {
        self.extra_memory.budget(self.requests.config.request_bytes_max)
    }

    pub(crate) fn skip_header(&self, decoder: &mut Decoder<'_>) -> Result<(), DecodeError> {
        decode_request_header(decoder).map(drop)
    }

    /// Looks up a topic of a Produce or Fetch request and authorizes `operation` on it. Topics are named by id from version 13 on.
    pub(crate) fn topic(&self, operation: Operation, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        if self.version >= TOPIC_IDS_VERSION_MIN && id == Uuid::ZERO {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        self.find_authorized_topic(operation, name, id)
    }

    /// Looks up a topic of an OffsetCommit or OffsetFetch request and authorizes `operation` on it. Topics are named by id from version 10
    /// on.
    pub(crate) fn authorized_offset_topic(
        &self,
        operation: Operation,
        name: &str,
        id: Uuid,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let by_id = self.version >= OFFSET_APIS_TOPIC_IDS_VERSION_MIN;
        if by_id && id == Uuid::ZERO {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        self.find_authorized_topic(operation, name, if by_id { id } else { Uuid::ZERO })
    }

    /// Looks up a topic by `id`, or by `name` if the id is zero, and authorizes `operation` on it. A name is authorized before the lookup,
    /// so that an unauthorized principal can't learn whether the topic exists.
    pub(crate) fn find_authorized_topic(
        &self,
        operation: Operation,
        name: &str,
        id: Uuid,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let may = |name: &str| match self.authorize(operation, Resource::Topic(name)) {
            true => Ok(()),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        };
        if id == Uuid::ZERO {
            may(name)?;
            return self.requests.metadata.topic(name, id);
        }
        let topic = self.requests.metadata.topic(name, id)?;
        may(topic.name.as_str()).map(|()| topic)
    }

    /// Returns true if this Metadata request names a missing topic, and both the request and the broker allow auto-creation.
    pub(crate) fn auto_creates_topics(&self) -> bool {
        let mut decoder = Decoder::new(&self.frame);
        let service = &self.requests;
        let request = self.skip_header(&mut decoder);
        let request = request.and_then(|()| MetadataRequest::decode(&mut decoder, self.version));
        let Ok(MetadataRequest { topics: Some(topics), allow_auto_topic_creation: true, .. }) = request
        else {
            return false;
        };
        let is_new = |topic: &MetadataRequestTopic<'_>| {
            topic.name.as_deref().is_some_and(|name| service.metadata.topic(name, Uuid::ZERO).is_err())
        };
        service.configs.tunables().auto_create_topics && topics.iter().any(is_new)
    }

    /// Returns true if the principal may create a topic with this name.
    pub(crate) fn may_create(&self, name: &str) -> bool {
        self.may(Operation::Create, Resource::Cluster)
            && !self.requests.access.is_audit_topic(Resource::Topic(name))
            || self.authorize(Operation::Create, Resource::Topic(name))
    }

    /// Checks that the principal may perform the operation that the request attempts, and audits a denial.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_allowed = self.may(operation, resource);
        if !is_allowed {
            let request = Some((&*self.client.name, self.api));
            let requester = DeniedCaller { principal: &self.principal, address: self.peer, request };
            self.requests.audit.log_denial(&requester, operation, resource);
        }
        is_allowed
    }

    /// Checks a permission without auditing a denial. Use it to filter a listing, or where another permission would also suffice.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.requests.access.may(&self.principal, self.peer.ip(), operation, resource)
    }

    /// Returns the `authorized_operations` bit field of a response, with one bit for each operation that the principal may perform on the
    /// resource. A principal that may not describe the cluster gets no bits for the cluster.
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::Cluster && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let allowed = resource.operations().iter().filter(|operation| self.may(**operation, resource));
        allowed.map(|operation| 1 << operation.code()).sum()
    }
}
