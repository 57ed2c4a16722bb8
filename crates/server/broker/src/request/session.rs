//! The session of one client connection. It parses each frame's header, checks the login, and routes the request to its handler or to the
//! controller.

use std::{
    fmt::Display,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicU64},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{self, BoxFuture, Either},
};
use klamm_env::Backoff;
use klamm_model::{Bug, planted};
use klamm_peer::{PeerError, Unreachable};
use klamm_protocol::{
    ApiKey, ApiVersionsResponse, Decoder, ErrorCode, decode_request_header, encode_response_frame,
};
use klamm_shard::ShardError;
use tracing::{Instrument as _, Span, field::Empty, trace_span};

use crate::{
    Broker, Listener, PeerClient, Principal, ServedApi,
    auth::{
        access_api, delegation_tokens,
        revocation::REVOKED_MESSAGE,
        sasl::{FAILED_LOGIN_DELAY, Login, SaslStep},
    },
    backup,
    cluster::{calls::ForwardedRequest, local_shards::STALE_METADATA_MESSAGE},
    fetch::connection_cache::ConnectionFetchCache,
    handlers, mirror,
    observability::outside_commits::NonMemberCommitTracker,
    produce::{inflate_budget::OutOfFrameMemory, order::ProduceOrder},
    registry,
    request::{
        activity::Activity,
        apis::{self, APIS_ALLOWED_BEFORE_LOGIN},
        client_id::{ClientId, is_klamm_client},
        connections::Registration,
        context::{CompletedRequest, Incoming, ResponseAction},
        dispatch,
        error_response::error_response,
        listener::{Endpoint, INTERNAL_ADDRESS},
        private_api::{Caller, PrivateApi},
        quotas::MutedUntil,
        response_memory::{ResponseReader, frame_bytes},
        restoring,
    },
    share::sessions::ConnectionShareSessions,
    snapshot,
    zones::map::zone_in_client_id,
};

/// Klamm's own APIs, which the Kafka listeners serve in addition to Kafka's.
const PRIVATE_APIS: &[PrivateApi] = &[
    backup::PRIVATE_API,
    registry::wire::PRIVATE_API,
    snapshot::wire::PRIVATE_API,
    mirror::wire::PRIVATE_API,
    access_api::PRIVATE_API,
    crate::iceberg::PRIVATE_API,
    crate::operations::PRIVATE_API,
];

/// The APIs that only the controller handles; other brokers forward them. A Metadata request is forwarded too if it may create a topic.
const CONTROLLER_APIS: [ApiKey; 17] = [
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::UpdateFeatures,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::DescribeQuorum,
    ApiKey::UnregisterBroker,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
    ApiKey::AlterClientQuotas,
];

/// How long a request waits for a controller that it can be forwarded to. It covers a failover, which some clients would not retry.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(5);

const LOGGED_ZONE_BYTES_MAX: usize = 100;

/// The size limit of a request before the client has logged in.
const PRE_LOGIN_FRAME_BYTES_MAX: usize = 64 << 10;
/// The same for a bearer token, which lists the user's groups. 1,000 groups of 512 bytes take 671 KiB.
const TOKEN_FRAME_BYTES_MAX: usize = 768 << 10;

/// The APIs, besides the controller's, whose responses come from memory and must not be stale. The broker first confirms that it still owns
/// its shards.
const APIS_NEEDING_FRESH_STATE: [ApiKey; 4] = [
    ApiKey::ListOffsets,
    ApiKey::OffsetFetch,
    ApiKey::DescribeTransactions,
    ApiKey::DescribeShareGroupOffsets,
];

/// Returns the client for calls to peers if this request must be forwarded to the controller, and None if this broker handles it.
fn peer_client_if_forwarded(incoming: &Incoming) -> Option<PeerClient> {
    let local_shards = &incoming.requests.local_shards;
    let is_for_controller = CONTROLLER_APIS.contains(&incoming.api)
        || (incoming.api == ApiKey::Metadata && incoming.auto_creates_topics());
    let is_for_controller = is_for_controller
        && !(incoming.api == ApiKey::IncrementalAlterConfigs
            && handlers::incremental_alter_configs::alters_loggers(incoming));
    if !is_for_controller || local_shards.cluster().is_ok() { None } else { local_shards.peers() }
}

async fn forward(incoming: &Incoming, peers: &PeerClient) -> Result<ResponseAction, PeerError> {
    // A request that is lost at a hung controller could not be sent to its successor, because it may have been executed.
    if incoming.requests.local_shards.responsive_controller().is_none() {
        return Err(PeerError::NotSent(Unreachable::NoController));
    }
    let request = ForwardedRequest {
        principal: incoming.principal.clone(),
        listener: incoming.endpoint.listener.name.clone(),
        local: incoming.endpoint.local,
        peer: incoming.peer,
        frame: incoming.frame.clone(),
    };
    peers.forward_to_controller(&incoming.requests.local_shards.image.load(), &request).await
}

/// Forwards the request if it is for the controller, and retries while no controller accepts it. Returns None if this broker must handle
/// the request.
async fn forward_if_needed(incoming: &Incoming) -> Option<CompletedRequest> {
    let clock = &incoming.requests.env.clock;
    let (mut deadline, mut failures) = (None, 0);
    loop {
        let peers = peer_client_if_forwarded(incoming)?;
        let error = match forward(incoming, &peers).await {
            Ok(action) => return Some(CompletedRequest { action, error: ErrorCode::NONE }),
            // The local handler describes the existing topics, and reports the missing ones as LEADER_NOT_AVAILABLE.
            Err(_) if incoming.api == ApiKey::Metadata => return None,
            Err(error) => error,
        };
        // The controller may have executed the request, so it must not be sent again.
        if matches!(error, PeerError::NoResponse(_) | PeerError::BadResponse(_)) {
            return Some(fail_request(incoming, ErrorCode::REQUEST_TIMED_OUT, &error));
        }
        let now = clock.monotonic();
        if now >= *deadline.get_or_insert(now + CONTROLLER_WAIT_MAX) {
            return Some(fail_request(incoming, ErrorCode::NOT_CONTROLLER, &error));
        }
        failures += 1;
        tokio::time::sleep(Backoff::BROKER.delay(failures)).await;
    }
}

/// Fails a request with an error. The connection stays open, because closing it would fail its other requests too.
fn fail_request(incoming: &Incoming, error: ErrorCode, cause: &dyn Display) -> CompletedRequest {
    let (api, mut body) = (incoming.api, Decoder::new(&incoming.frame));
    tracing::debug!(%api, %cause, "a request fails before its handler");
    let frame = incoming
        .skip_header(&mut body)
        .ok()
        .and_then(|()| error_response(api, incoming.version, incoming.correlation_id, body, error));
    let action =
        frame.map_or_else(|| ResponseAction::Close(format!("a bad {api} request")), ResponseAction::Frame);
    CompletedRequest { action, error }
}

/// Returns the error with which a broker that can't confirm its ownership makes the client look for the owner again.
fn not_owner_error(api: ApiKey) -> ErrorCode {
    match api {
        ApiKey::ListOffsets => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ if CONTROLLER_APIS.contains(&api) => ErrorCode::NOT_CONTROLLER,
        _ => ErrorCode::NOT_COORDINATOR,
    }
}

async fn confirm_freshness(incoming: &Incoming) -> Result<(), ShardError> {
    let is_for_controller = CONTROLLER_APIS.contains(&incoming.api) && !planted(Bug::AnswerOldTopics);
    if is_for_controller && incoming.requests.local_shards.is_cut_off() {
        return Err(ShardError::NotServing);
    }
    if is_for_controller || APIS_NEEDING_FRESH_STATE.contains(&incoming.api) {
        let metadata = &incoming.requests.metadata;
        metadata.read_barrier.confirm_shard_ownership(metadata).await
    } else {
        Ok(())
    }
}

/// Creates the tracing span of a request. The span is disabled unless traces are being collected.
fn request_span(incoming: &Incoming) -> Span {
    let (api, client, address) = (incoming.api.name(), &*incoming.client.name, incoming.peer);
    trace_span!("request", otel.name = api, otel.kind = "server", version = incoming.version, client, %address, error = Empty, otel.status_code = Empty)
}

/// Returns whether a broker with stale metadata should close the connection. These APIs have no error that sends a client elsewhere.
fn must_turn_away(incoming: &Incoming) -> bool {
    let shards = &incoming.requests.local_shards;
    let is_affected = match incoming.api {
        ApiKey::Metadata | ApiKey::FindCoordinator => true,
        // A client that gets this far spends its retries here. But no other broker can serve a single replica.
        ApiKey::ApiVersions => !shards.shards().keys().any(|id| id.is_single()),
        _ => false,
    };
    is_affected && shards.condition().is_outdated && *incoming.client.name != *snapshot::CLIENT_ID
}

/// Forwards the request to the controller, or handles it with state that is known to be current.
async fn route_request(broker: &Arc<Broker>, incoming: &Incoming) -> CompletedRequest {
    if must_turn_away(incoming) {
        let action = ResponseAction::Close(STALE_METADATA_MESSAGE.to_owned());
        return CompletedRequest { action, error: ErrorCode::BROKER_NOT_AVAILABLE };
    }
    if let Some(forwarded) = forward_if_needed(incoming).await {
        return forwarded;
    }
    match confirm_freshness(incoming).await {
        Ok(()) => dispatch::dispatch(broker, incoming).await,
        Err(error) => fail_request(incoming, not_owner_error(incoming.api), &error),
    }
}

/// Routes a request. If a large response to a read does not fit into the memory for responses, it is built again once it does.
async fn route_within_memory(broker: &Arc<Broker>, incoming: &Incoming) -> CompletedRequest {
    loop {
        let completed = route_request(broker, incoming).await;
        let ResponseAction::Frame(frame) = &completed.action else { return completed };
        let bytes = frame_bytes(frame);
        if incoming.recipient().has_room(bytes) || !is_repeatable(incoming.api) {
            return completed;
        }
        drop(completed);
        incoming.recipient().await_room(bytes).await;
    }
}

/// Returns whether handling a request twice has no further effect.
fn is_repeatable(api: ApiKey) -> bool {
    matches!(api, ApiKey::Metadata | ApiKey::OffsetFetch)
        || api.name().starts_with("List")
        || api.name().contains("Describe")
}

/// Routes a request about delegation tokens. Only the client's own broker knows how the client logged in.
async fn route_token_request(broker: &Arc<Broker>, incoming: &Incoming) -> CompletedRequest {
    let routed = async {
        delegation_tokens::check_login(incoming)?;
        let completed = route_request(broker, incoming).await;
        // The user may have been deleted just before the token was stored, and must not learn its password.
        delegation_tokens::check_login(incoming).map(|()| completed)
    };
    routed.await.unwrap_or_else(|code| fail_request(incoming, code, &code))
}

async fn handle_request(broker: &Arc<Broker>, incoming: &Incoming) -> ResponseAction {
    let wait = incoming.throttle_delay();
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    let started = broker.env.clock.monotonic();
    let mut completed = if let Some(reason) = restoring::refusal(incoming) {
        CompletedRequest { action: ResponseAction::Close(reason), error: ErrorCode::BROKER_NOT_AVAILABLE }
    } else if matches!(incoming.api, ApiKey::Produce | ApiKey::Fetch) {
        // These need no routing, whose large future would be copied for each request.
        dispatch::dispatch(broker, incoming).await
    } else if delegation_tokens::APIS.contains(&incoming.api) {
        Box::pin(route_token_request(broker, incoming)).await
    } else {
        Box::pin(route_within_memory(broker, incoming)).await
    };
    if let ResponseAction::Frame(frame) = &mut completed.action {
        incoming.recipient().charge(frame);
    }
    broker.requests.request_log.log_completed(incoming, started, &completed);
    if completed.error != ErrorCode::NONE {
        Span::current().record("otel.status_code", "ERROR").record("error", completed.error.name());
    }
    completed.action
}

/// The state of one client connection.
pub struct Session {
    broker: Arc<Broker>,
    endpoint: Endpoint,
    peer: SocketAddr,
    login: Arc<Login>,
    /// The parsed client id of the last request. It is cached because clients send the same id with every request.
    client: Arc<ClientId>,
    /// False before the first request, and while the client names a zone that no broker has.
    is_zone_settled: bool,
    extra_memory: OutOfFrameMemory,
    muted: Arc<MutedUntil>,
    produce_order: Arc<ProduceOrder>,
    fetch_cache: Arc<ConnectionFetchCache>,
    share_sessions: Arc<ConnectionShareSessions>,
    outside_commits: Arc<NonMemberCommitTracker>,
    reader: Arc<ResponseReader>,
    activity: Arc<Activity>,
    /// True if the requests come from an in-process client, such as the REST API, or are forwarded by another broker.
    is_proxied: bool,
    registration: Option<Registration>,
}

impl Session {
    /// Opens the session of a new connection to `listener`. `local` is the address by which the client reached the broker.
    pub fn open(broker: Arc<Broker>, listener: Arc<Listener>, local: SocketAddr, peer: SocketAddr) -> Self {
        Self {
            login: Arc::new(Login::new(listener.has_sasl, broker.access.last_revocation())),
            activity: Arc::new(Activity::new(peer, Arc::clone(&listener), broker.env.clock.monotonic())),
            broker,
            endpoint: Endpoint { listener, local },
            peer,
            client: Arc::new(ClientId::new("")),
            is_zone_settled: false,
            extra_memory: OutOfFrameMemory::default(),
            muted: Arc::default(),
            produce_order: Arc::default(),
            fetch_cache: Arc::default(),
            share_sessions: Arc::default(),
            outside_commits: Arc::default(),
            reader: Arc::default(),
            is_proxied: false,
            registration: None,
        }
    }

    /// Turns this into the session of a proxied client, which another broker or interface has already authenticated as `principal`.
    pub(crate) fn with_principal(self, principal: Principal) -> Self {
        Self {
            login: Arc::new(Login::authenticated(principal, self.broker.access.last_revocation())),
            is_proxied: true,
            ..self
        }
    }

    /// Authenticates the client by the subject of its TLS certificate, unless the listener uses SASL. Call this before the first request.
    pub fn authenticate_by_certificate(&mut self, subject: &str) {
        if self.endpoint.listener.has_sasl {
            return;
        }
        let Some(name) = self.endpoint.listener.principal_mapper.name(subject) else {
            let reason =
                format!("no rule of ssl.principal.mapping.rules applies to '{subject}'; add one, or DEFAULT");
            self.broker.audit.log_failed_login(Some(subject), self.peer, &reason);
            return self.login.reject_certificate();
        };
        if let Err(error) = self.broker.access.check_issued_name(&name) {
            self.broker.audit.log_failed_login(Some(&name), self.peer, &error.to_string());
            return self.login.reject_certificate();
        }
        if name.is_empty()
            && self.broker.access.empty_name_log_limit.allows(self.broker.env.clock.monotonic())
        {
            tracing::warn!(
                subject,
                "all certificates that map to an empty name are one user; check the subject and ssl.principal.mapping.rules"
            );
        }
        let principal = Principal::user(&name);
        self.broker.audit.log_login(&principal, self.peer, "certificate");
        self.login.accept_certificate(principal);
    }

    /// Returns the size limit of the next request. It is small until the client has authenticated, so unknown clients can't use much
    /// memory.
    pub fn frame_bytes_max(&self) -> usize {
        match self.login.principal(&*self.broker.env.clock) {
            Some(_) => usize::MAX,
            None if self.login.chosen_mechanism() == Some(crate::Sasl::Token) => TOKEN_FRAME_BYTES_MAX,
            None => PRE_LOGIN_FRAME_BYTES_MAX,
        }
    }

    /// Whether the next frame may be empty. A GSSAPI exchange without request headers has such a token.
    pub fn allows_empty_frame(&self) -> bool {
        self.endpoint.listener.kerberos.is_some() && self.login.is_raw()
    }

    /// Returns true if the client has not authenticated yet.
    pub fn is_before_login(&self) -> bool {
        self.login.is_unauthenticated()
    }

    /// Returns the bytes that in-flight requests hold in memory in addition to their frames.
    pub fn extra_bytes(&self) -> usize {
        self.extra_memory.bytes()
    }

    /// Returns the reason once the broker wants the connection closed. It must not be polled after that.
    pub fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let connections = self.broker.local_shards.connections();
        self.registration
            .get_or_insert_with(|| connections.register(&self.login, &self.activity))
            .poll_closed(context)
    }

    /// Returns whether the broker turns clients away, because its metadata is stale.
    pub fn is_broker_outdated(&self) -> bool {
        self.broker.local_shards.condition().is_outdated
    }

    /// Starts handling a request frame. Returns whether the request may run concurrently with others of the connection, and its future.
    pub fn call(&mut self, frame: Bytes) -> (bool, impl Future<Output = ResponseAction> + Send + use<>) {
        if self.endpoint.listener.kerberos.is_some() && klamm_kerberos::is_initial_token(&frame) {
            self.login.select_kerberos_without_handshake();
        }
        if self.login.is_revoked(&self.broker.local_shards.image.load()) {
            self.audit_missing_login();
            return (false, Either::Left(future::ready(self.refuse(REVOKED_MESSAGE.to_owned())).boxed()));
        }
        if self.login.is_raw() {
            return (false, Either::Left(self.handle_raw_sasl_token(frame)));
        }
        if let Some(api) = PRIVATE_APIS.iter().find(|api| api.matches(&frame)) {
            return (false, Either::Left(self.call_private_api(api, frame)));
        }
        let (overlaps, parsed) = match self.parse_request(frame) {
            // Throttled requests don't overlap, so that they stay in order.
            Ok((served, incoming)) => (served.overlaps && self.throttle_remaining().is_zero(), Ok(incoming)),
            Err(action) => (false, Err(action)),
        };
        let broker = Arc::clone(&self.broker);
        let handling = async move {
            match parsed {
                Ok(ref incoming) => {
                    handle_request(&broker, incoming).instrument(request_span(incoming)).await
                }
                Err(action) => action,
            }
        };
        (overlaps, Either::Right(handling))
    }

    /// Starts a call of a private API.
    fn call_private_api(&self, api: &PrivateApi, frame: Bytes) -> BoxFuture<'static, ResponseAction> {
        let principal = self.login.principal(&*self.broker.env.clock);
        if principal.is_none() {
            self.audit_missing_login();
        }
        let caller = principal.map(|principal| Caller {
            broker: Arc::clone(&self.broker),
            principal,
            peer: self.peer,
        });
        let (activity, clock, bytes_in) =
            (Arc::clone(&self.activity), Arc::clone(&self.broker.env.clock), frame.len());
        let count = move |action: &ResponseAction| {
            activity.count_request(clock.monotonic(), bytes_in, action.bytes(), ErrorCode::NONE)
        };
        match api.call(caller, frame) {
            Ok(response) => response.inspect(count).boxed(),
            Err(error) => future::ready(self.refuse(error.to_string())).boxed(),
        }
    }

    /// Returns how long the connection's requests are still throttled.
    fn throttle_remaining(&self) -> Duration {
        self.muted.remaining(&*self.broker.env.clock)
    }

    /// Handles a raw SASL token, which has no Kafka request header.
    fn handle_raw_sasl_token(&self, token: Bytes) -> BoxFuture<'static, ResponseAction> {
        let (broker, login) = (Arc::clone(&self.broker), Arc::clone(&self.login));
        let (listener, peer) = (Arc::clone(&self.endpoint.listener), self.peer);
        Box::pin(async move {
            match login.step(&broker.access, &listener, peer, &token).await {
                Ok(SaslStep { token: None, .. }) => ResponseAction::Nothing,
                Ok(SaslStep { token: Some(token), .. }) => {
                    let length = (token.len() as u32).to_be_bytes();
                    ResponseAction::Frame(vec![Bytes::copy_from_slice(&length), token.into()])
                }
                Err(error) => {
                    tokio::time::sleep(FAILED_LOGIN_DELAY).await;
                    ResponseAction::Close(error.to_string())
                }
            }
        })
    }

    /// Parses and checks a frame's header, and builds the request's context. If the request can't be served, the error is the action to
    /// take.
    fn parse_request(&mut self, frame: Bytes) -> Result<(&'static ServedApi, Incoming), ResponseAction> {
        let header = decode_request_header(&mut Decoder::new(&frame)).and_then(|header| {
            let client_id = header.client_id.as_deref().unwrap_or_default();
            if !self.client.matches(client_id) || !self.is_zone_settled {
                self.identify_client(client_id);
            }
            Ok((header.api()?, header.api_version, header.correlation_id))
        });
        let (api, version, correlation_id) = match header {
            Ok(header) => header,
            Err(error) => return Err(self.refuse(format!("a bad request header: {error}"))),
        };
        let Some(served) = apis::find(api) else { return Err(self.refuse(format!("{api} is not served"))) };
        if !served.key.versions().contains(&version) {
            if api == ApiKey::ApiVersions {
                return Err(unsupported_api_versions_response(correlation_id));
            }
            return Err(self.refuse(format!("{api} version {version} is not served")));
        }
        let principal = self.login.principal(&*self.broker.env.clock);
        if principal.is_none() && !APIS_ALLOWED_BEFORE_LOGIN.contains(&api) {
            self.audit_missing_login();
            return Err(self.refuse(format!("{api} came before the client logged in")));
        }
        let incoming = Incoming {
            requests: Arc::clone(&self.broker.requests),
            principal: principal.unwrap_or_else(Principal::anonymous),
            login: Arc::clone(&self.login),
            endpoint: self.endpoint.clone(),
            peer: self.peer,
            client: Arc::clone(&self.client),
            frame,
            api,
            version,
            correlation_id,
            extra_memory: self.extra_memory.clone(),
            produce_order: Arc::clone(&self.produce_order),
            fetch_cache: Arc::clone(&self.fetch_cache),
            share_sessions: Arc::clone(&self.share_sessions),
            outside_commits: Arc::clone(&self.outside_commits),
            reader: Arc::clone(&self.reader),
            activity: Arc::clone(&self.activity),
            waited_us: AtomicU64::new(0),
            muted: Arc::clone(&self.muted),
            is_proxied: self.is_proxied,
        };
        Ok((served, incoming))
    }

    /// Parses a client id, and finds the client's zone.
    fn identify_client(&mut self, client_id: &str) {
        let (broker, mut client) = (&self.broker, ClientId::new(client_id));
        let image = broker.local_shards.image.load();
        let racks = || image.brokers().filter_map(|broker| broker.registration.rack.as_deref());
        client.zone = match zone_in_client_id(&client.name, racks()) {
            _ if self.endpoint.local == INTERNAL_ADDRESS => None,
            Some(zone) => Some(zone.into()),
            // Backups and the other commands have calls that must reach the real leader.
            None if is_klamm_client(&client) => None,
            None => broker
                .process
                .zone_map()
                .and_then(|map| map.zone_of(&self.endpoint.listener.name, self.peer.ip())),
        };
        let unknown = client.zone.as_deref().filter(|zone| !racks().any(|rack| rack == *zone));
        if let Some(zone) = unknown
            && broker.zones.unknown_zone_log_limit.allows(broker.env.clock.monotonic())
        {
            let zone = &zone[..zone.floor_char_boundary(LOGGED_ZONE_BYTES_MAX)];
            tracing::warn!(zone, address = %self.peer, "a client's zone is no broker's rack; its records can cross zones");
        }
        self.is_zone_settled = unknown.is_none();
        if !self.client.matches(client_id) || self.client.zone != client.zone {
            self.activity.set_client_id(&client.name);
            self.client = Arc::new(client);
        }
    }

    /// Audits a request of a client that has not logged in, or whose login has ended.
    fn audit_missing_login(&self) {
        let earlier = self.login.last_principal();
        self.broker.audit.log_failed_login(
            earlier.as_ref().map(Principal::name),
            self.peer,
            "the request has no valid login",
        );
    }

    /// Logs a request that is rejected before it reaches a handler, and returns the action that closes the connection.
    fn refuse(&self, reason: String) -> ResponseAction {
        self.broker.requests.request_log.log_rejected_before_handler(
            self.broker.env.clock.monotonic(),
            &reason,
            &self.client.name,
            self.peer,
        );
        ResponseAction::Close(reason)
    }
}

/// Responds in version 0 to an ApiVersions request of an unsupported version, so that the client can pick a supported one (KIP-511).
fn unsupported_api_versions_response(correlation_id: i32) -> ResponseAction {
    let api_keys = vec![handlers::api_versions::advertised_versions(ApiKey::ApiVersions)];
    let response =
        ApiVersionsResponse { error_code: ErrorCode::UNSUPPORTED_VERSION, api_keys, ..Default::default() };
    let (frame, _) = encode_response_frame(0, correlation_id, &response).expect("version 0 carries it");
    ResponseAction::Frame(frame)
}
