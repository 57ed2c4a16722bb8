//! A connection's session: from a frame to its handler.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{self, BoxFuture, Either},
};
use klamm_model::{Bug, planted};
use klamm_protocol::{
    ApiKey, ApiVersionsResponse, Decoder, ErrorCode, decode_request_header, encode_response_frame,
};
use klamm_shard::ShardError;
use tracing::{Instrument as _, Span, field::Empty, trace_span};

use crate::{
    Broker, Listener, PeerClient, Principal, Served,
    auth::{
        access_api,
        sasl::{FAILURE_DELAY, Login, SaslError, SaslStep},
    },
    backup,
    cluster::calls::ForwardedRequest,
    handlers, mirror,
    observability::outside_commits::OutsideCommits,
    produce::{inflate_budget::ExtraMemory, order::ProduceOrder},
    registry,
    request::{
        apis::{self, BEFORE_LOGIN},
        client_id::ClientId,
        context::{Answer, Answered, Incoming},
        dispatch,
        listener::Endpoint,
        private_api::{Caller, PrivateApi},
        quotas::Muted,
        restoring,
    },
    share::sessions::ConnectionSessions,
    snapshot,
};

/// The APIs that the Kafka listeners serve beside Kafka's.
const PRIVATE_APIS: &[PrivateApi] = &[
    backup::PRIVATE_API,
    registry::wire::PRIVATE_API,
    snapshot::wire::PRIVATE_API,
    mirror::wire::PRIVATE_API,
    access_api::PRIVATE_API,
];

/// Requests that only the controller answers. A Metadata request is one if it may create a topic.
const FOR_CONTROLLER: [ApiKey; 17] = [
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

/// The largest request before a login. Tokens are much smaller.
const FRAME_BYTES_BEFORE_LOGIN: usize = 64 << 10;

/// Other requests whose answers come from memory and must not be old.
const FRESH: [ApiKey; 4] = [
    ApiKey::ListOffsets,
    ApiKey::OffsetFetch,
    ApiKey::DescribeTransactions,
    ApiKey::DescribeShareGroupOffsets,
];

/// The other brokers, if one of them has to answer.
fn forwards(incoming: &Incoming) -> Option<PeerClient> {
    let parts = &incoming.broker.local_shards;
    let is_for_controller = FOR_CONTROLLER.contains(&incoming.api)
        || (incoming.api == ApiKey::Metadata && incoming.auto_creates_topics());
    let is_for_controller = is_for_controller
        && !(incoming.api == ApiKey::IncrementalAlterConfigs
            && handlers::incremental_alter_configs::alters_loggers(incoming));
    if !is_for_controller || parts.cluster().is_ok() { None } else { parts.peers() }
}

async fn forward(incoming: &Incoming, others: &PeerClient) -> Answered {
    let request = ForwardedRequest {
        principal: incoming.principal.clone(),
        listener: incoming.endpoint.listener.name.clone(),
        local: incoming.endpoint.local,
        peer: incoming.peer,
        frame: incoming.frame.clone(),
    };
    match others.forward_to_controller(&incoming.broker.local_shards.image.load(), &request).await {
        Ok(answer) => Answered { answer, error: ErrorCode::NONE },
        // Clients connect again and ask for the controller.
        Err(error) => {
            let answer = Answer::Close(format!("the controller does not respond: {error}"));
            Answered { answer, error: ErrorCode::NOT_CONTROLLER }
        }
    }
}

async fn is_fresh(incoming: &Incoming) -> Result<(), ShardError> {
    let broker = &incoming.broker;
    let is_for_controller = FOR_CONTROLLER.contains(&incoming.api) && !planted(Bug::AnswerOldTopics);
    if is_for_controller && broker.local_shards.is_cut_off() {
        return Err(ShardError::NotServing);
    }
    if is_for_controller || FRESH.contains(&incoming.api) {
        broker.read_barrier.prove(broker).await
    } else {
        Ok(())
    }
}

/// The span of a request, if anybody collects traces.
fn traced(incoming: &Incoming) -> Span {
    let (api, client, address) = (incoming.api.name(), &*incoming.client.name, incoming.peer);
    trace_span!("request", otel.name = api, otel.kind = "server", version = incoming.version, client, %address, error = Empty, otel.status_code = Empty)
}

async fn answer(incoming: Incoming) -> Answer {
    let broker = Arc::clone(&incoming.broker);
    let wait = incoming.owed();
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    let began = broker.env.clock.monotonic();
    let answered = match (restoring::refusal(&incoming), forwards(&incoming)) {
        (Some(why), _) => Answered { answer: Answer::Close(why), error: ErrorCode::BROKER_NOT_AVAILABLE },
        (None, Some(others)) => forward(&incoming, &others).await,
        (None, None) => match is_fresh(&incoming).await {
            Ok(()) => dispatch::dispatch(&incoming).await,
            Err(error) => {
                let why = format!(
                    "another broker may have taken over, and the store can't confirm ownership: {error}"
                );
                Answered { answer: Answer::Close(why), error: ErrorCode::NOT_COORDINATOR }
            }
        },
    };
    broker.request_log.log_completed(&incoming, began, &answered);
    if answered.error != ErrorCode::NONE {
        Span::current().record("otel.status_code", "ERROR").record("error", answered.error.name());
    }
    answered.answer
}

/// A connection's state.
pub struct Session {
    broker: Arc<Broker>,
    endpoint: Endpoint,
    peer: SocketAddr,
    login: Arc<Login>,
    /// The last request's; clients say the same each time.
    client: Arc<ClientId>,
    extra_memory: ExtraMemory,
    muted: Arc<Muted>,
    produce_order: Arc<ProduceOrder>,
    share_sessions: Arc<ConnectionSessions>,
    outside_commits: Arc<OutsideCommits>,
    /// Whether requests come by HTTP or through another broker.
    is_passed_on: bool,
}

impl Session {
    /// A new connection that came in by a listener; `local` is the address by which it reached the broker.
    pub fn open(broker: Arc<Broker>, listener: Arc<Listener>, local: SocketAddr, peer: SocketAddr) -> Self {
        Self {
            broker,
            login: Arc::new(Login::new(listener.has_sasl)),
            endpoint: Endpoint { listener, local },
            peer,
            client: Arc::new(ClientId::new("")),
            extra_memory: ExtraMemory::default(),
            muted: Arc::default(),
            produce_order: Arc::default(),
            share_sessions: Arc::default(),
            outside_commits: Arc::default(),
            is_passed_on: false,
        }
    }

    /// The same of a client that another broker has made sure of.
    pub(crate) fn of(self, principal: Principal) -> Self {
        Self { login: Arc::new(Login::authenticated(principal)), is_passed_on: true, ..self }
    }

    /// The client showed a certificate for this name. To be called before its first request.
    pub fn has_certificate(&mut self, subject: &str) {
        if self.endpoint.listener.has_sasl {
            return;
        }
        let Some(name) = self.endpoint.listener.names.name(subject) else {
            let why =
                format!("no rule of ssl.principal.mapping.rules applies to '{subject}'; add one, or DEFAULT");
            self.broker.log_failed_login(Some(subject), self.peer, &why);
            return self.login.reject_certificate();
        };
        if name.is_empty() && self.broker.empty_name_log_limit.allows(self.broker.env.clock.monotonic()) {
            tracing::warn!(
                subject,
                "all certificates that map to an empty name are one user; check the subject and ssl.principal.mapping.rules"
            );
        }
        let principal = Principal::user(&name);
        self.broker.log_login(&principal, self.peer, "certificate");
        self.login.accept_certificate(principal);
    }

    /// How large a request may be. Nobody gets much memory before it is known who that is.
    pub fn frame_bytes_max(&self) -> usize {
        match self.login.principal(self.broker.env.clock.monotonic()) {
            Some(_) => usize::MAX,
            None => FRAME_BYTES_BEFORE_LOGIN,
        }
    }

    /// Whether it is not known yet who the client is.
    pub fn is_before_login(&self) -> bool {
        self.login.is_unauthenticated()
    }

    /// Bytes that requests under way keep in memory beside their frames.
    pub fn extra_bytes(&self) -> usize {
        self.extra_memory.bytes()
    }

    /// Takes a request up. The flag says whether it may run beside others of the connection.
    pub fn call(&mut self, frame: Bytes) -> (bool, impl Future<Output = Answer> + Send + use<>) {
        let is_raw = self.login.is_raw();
        if !is_raw && let Some(api) = PRIVATE_APIS.iter().find(|api| api.matches(&frame)) {
            return (false, Either::Left(self.call_private(api, frame)));
        }
        let (overlaps, taken) = match is_raw {
            true => (false, Err(self.take_token(&frame))),
            false => match self.take_up(frame) {
                // Requests that wait keep their order.
                Ok((served, incoming)) => (served.overlaps && self.wait().is_zero(), Ok(incoming)),
                Err(answer) => (false, Err(answer)),
            },
        };
        let answer = async move {
            match taken {
                Ok(incoming) => {
                    let span = traced(&incoming);
                    answer(incoming).instrument(span).await
                }
                Err(answer) => {
                    if is_raw && matches!(answer, Answer::Close(_)) {
                        tokio::time::sleep(FAILURE_DELAY).await;
                    }
                    answer
                }
            }
        };
        (overlaps, Either::Right(answer))
    }

    /// Starts a call of a private API.
    fn call_private(&self, api: &PrivateApi, frame: Bytes) -> BoxFuture<'static, Answer> {
        let principal = self.login.principal(self.broker.env.clock.monotonic());
        let caller = principal.map(|principal| Caller {
            broker: Arc::clone(&self.broker),
            principal,
            peer: self.peer,
        });
        api.call(caller, frame).unwrap_or_else(|error| future::ready(self.refuse(error.to_string())).boxed())
    }

    /// How long requests wait for what the client did before.
    fn wait(&self) -> Duration {
        self.muted.left(self.broker.env.clock.monotonic())
    }

    /// Answers a token that came without a header.
    fn take_token(&self, token: &[u8]) -> Answer {
        match self.login.step(&self.broker, &self.endpoint.listener, self.peer, token) {
            Ok(SaslStep { token, .. }) => {
                let length = (token.len() as u32).to_be_bytes();
                Answer::Frame(vec![Bytes::copy_from_slice(&length), token.into()])
            }
            Err(SaslError::IllegalState(why)) => self.refuse(why.to_owned()),
            Err(SaslError::Failed(why)) => Answer::Close(why),
        }
    }

    /// The request in a frame, or the answer to what is none that is served.
    fn take_up(&mut self, frame: Bytes) -> Result<(&'static Served, Incoming), Answer> {
        let header = decode_request_header(&mut Decoder::new(&frame)).and_then(|header| {
            let client_id = header.client_id.as_deref().unwrap_or_default();
            if !self.client.is(client_id) {
                self.client = Arc::new(ClientId::new(client_id));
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
                return Err(unsupported_version(correlation_id));
            }
            return Err(self.refuse(format!("{api} version {version} is not served")));
        }
        let known = self.login.principal(self.broker.env.clock.monotonic());
        if known.is_none() && !BEFORE_LOGIN.contains(&api) {
            return Err(self.refuse(format!("{api} came before the client logged in")));
        }
        let incoming = Incoming {
            broker: Arc::clone(&self.broker),
            principal: known.unwrap_or_else(Principal::anonymous),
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
            share_sessions: Arc::clone(&self.share_sessions),
            outside_commits: Arc::clone(&self.outside_commits),
            waited_us: AtomicU64::new(0),
            muted: Arc::clone(&self.muted),
            is_passed_on: self.is_passed_on,
        };
        Ok((served, incoming))
    }

    /// Closes the connection for a request that has no handler.
    fn refuse(&self, why: String) -> Answer {
        self.broker.request_log.log_unhandled(
            self.broker.env.clock.monotonic(),
            &why,
            &self.client.name,
            self.peer,
        );
        Answer::Close(why)
    }
}

/// ApiVersions of a version that is not served is answered in version 0, so that the client can choose (KIP-511).
fn unsupported_version(correlation_id: i32) -> Answer {
    let api_keys = vec![handlers::api_versions::advertised_versions(ApiKey::ApiVersions)];
    let response =
        ApiVersionsResponse { error_code: ErrorCode::UNSUPPORTED_VERSION, api_keys, ..Default::default() };
    let (frame, _) = encode_response_frame(0, correlation_id, &response).expect("version 0 carries it");
    Answer::Frame(frame)
}
