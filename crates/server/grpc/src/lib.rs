//! The broker's gRPC API, for programs without a Kafka client. It has no semantics of its own: each call becomes Kafka protocol requests,
//! which the regular handlers serve on this broker or on the responsible peer.
//!
//! `crates/grpc/proto/klamm/v1/broker.proto` defines the calls and their guarantees.
//!
//! Code map: `topics`, `publish`, `subscribe`, `consume` and `metrics` implement the calls. `caller` authenticates callers, `expiry` closes
//! their streams when a login expires, and `deadline` parses their timeouts. `unacknowledged` tracks a group member's progress, `health`
//! reports readiness, and `status` maps errors to gRPC statuses.

mod caller;
mod consume;
mod deadline;
mod expiry;
mod health;
mod metrics;
mod publish;
mod status;
mod subscribe;
mod topics;
mod unacknowledged;

/// The request and response messages, generated from `proto/`.
pub mod v1 {
    #![allow(missing_docs, clippy::all, unreachable_pub, reason = "the proto file has the documentation")]
    include!("generated/klamm.v1.rs");
}

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures_util::Stream;
use hyper::{header::AUTHORIZATION, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use klamm_broker::{Broker, audit};
use klamm_env::{Clock, Connection, Listener};
use klamm_net::serve_connections;
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Request, Response, Status, Streaming};
use tonic_health::pb::health_server::{self, HealthServer};
use tower::{ServiceExt as _, util::BoxCloneSyncService};
use v1::broker_service_server::{BrokerService, BrokerServiceServer};

use self::{
    caller::{Peer, client, identity, unauthenticated},
    consume::ConsumeStreams,
    expiry::fail_at_login_expiry,
    health::Health,
};

/// The maximum number of open connections. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 1000;
/// The maximum number of concurrent calls on one connection.
const CALLS_PER_CONNECTION_MAX: u32 = 200;
/// The largest request, in bytes.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The interval of HTTP/2 keep-alive pings on a silent connection, and also their timeout.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// A connection that makes no admitted call within this time is closed.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The gRPC server. Dropping it stops the server.
pub struct Grpc {
    task: JoinHandle<()>,
    address: SocketAddr,
}

/// The encoded file descriptor set that the reflection service serves.
const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/klamm.v1.binpb");

/// The name of the reflection service.
const REFLECTION_SERVICE_NAME: &str = "grpc.reflection.v1.ServerReflection";

/// A type-erased gRPC service.
type BoxedService = BoxCloneSyncService<
    hyper::Request<hyper::body::Incoming>,
    hyper::Response<tonic::body::Body>,
    Infallible,
>;

/// The implementation of `BrokerService`.
#[derive(Clone)]
struct Service {
    broker: Arc<Broker>,
    clock: Arc<dyn Clock>,
    consumers: ConsumeStreams,
}

impl Grpc {
    /// Starts serving the broker's gRPC API on `listener`.
    ///
    /// # Errors
    /// If the listener has no address.
    pub fn start(
        listener: Box<dyn Listener>,
        broker: Arc<Broker>,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let address = listener.local_address()?;
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1()
            .expect("the descriptions are good");
        let reflection = BoxCloneSyncService::new(reflection);
        let service = Service { consumers: ConsumeStreams::new(broker.id()), broker, clock };
        Ok(Self { task: tokio::spawn(serve(listener, service, reflection)), address })
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Grpc {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Accepts and serves connections until the task is aborted.
async fn serve(listener: Box<dyn Listener>, service: Service, reflection: BoxedService) {
    let handle = |connection, peer| serve_connection(connection, peer, service.clone(), reflection.clone());
    let failed = |error| tracing::warn!(%error, "cannot accept gRPC connections; trying again");
    serve_connections(listener, CONNECTIONS_MAX, handle, failed).await;
}

/// Serves the calls on one connection.
async fn serve_connection(
    connection: Box<dyn Connection>,
    address: SocketAddr,
    service: Service,
    reflection: BoxedService,
) {
    let peer = Arc::new(Peer::new(address));
    let calls = BrokerServiceServer::new(service.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let health = HealthServer::new(Health(Arc::clone(&service.broker)));
    let caller = Arc::clone(&peer);
    // Authenticate the caller before reading anything else of the call.
    let authenticating = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let (service, calls, caller) = (service.clone(), calls.clone(), Arc::clone(&caller));
        let (health, reflection) = (health.clone(), reflection.clone());
        let is_for =
            |name: &str| request.uri().path().strip_prefix('/').is_some_and(|path| path.starts_with(name));
        let (is_health, is_reflection) =
            (is_for(health_server::SERVICE_NAME), is_for(REFLECTION_SERVICE_NAME));
        async move {
            if is_health {
                caller.record_admitted_call();
                return health.oneshot(request).await;
            }
            let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
            match service.authenticate(&caller, authorization).await {
                Ok((identity, client)) => {
                    if is_reflection {
                        return reflection.oneshot(request).await;
                    }
                    request.extensions_mut().insert(client);
                    request.extensions_mut().insert(identity.clone());
                    let time_left = request
                        .headers()
                        .get("grpc-timeout")
                        .and_then(|value| deadline::parse_grpc_timeout(value.to_str().ok()?));
                    let result = tokio::select! { biased;
                        expired = identity.expired() => return Ok(unauthenticated(expired).into_http()),
                        result = timeout(time_left.unwrap_or(Duration::MAX), calls.oneshot(request)) => result,
                    };
                    result.unwrap_or_else(|_| {
                        Ok(Status::deadline_exceeded("the call's deadline has passed").into_http())
                    })
                }
                Err(status) => Ok(status.into_http()),
            }
        }
    });
    let mut server = http2::Builder::new(TokioExecutor::new());
    server.timer(TokioTimer::new()).max_concurrent_streams(CALLS_PER_CONNECTION_MAX);
    server.keep_alive_interval(KEEP_ALIVE_INTERVAL).keep_alive_timeout(KEEP_ALIVE_INTERVAL);
    let mut serving = pin!(server.serve_connection(TokioIo::new(connection), authenticating));
    let served = match timeout(FIRST_CALL_TIMEOUT, &mut serving).await {
        Ok(served) => served,
        Err(_) if !peer.has_called() => {
            return tracing::debug!(peer = %address, "closing a gRPC connection that made no call");
        }
        Err(_) => serving.await,
    };
    if let Err(error) = served {
        tracing::debug!(%error, peer = %address, "a gRPC connection failed");
    }
}

type CallResult<T> = Result<Response<T>, Status>;
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl BrokerService for Service {
    type PublishStreamStream = ResponseStream<v1::PublishResponse>;
    type ConsumeStream = ResponseStream<v1::ConsumeResponse>;

    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> CallResult<v1::CreateTopicResponse> {
        topics::create(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> CallResult<v1::ListTopicsResponse> {
        topics::list(&client(&request)).await.map(Response::new)
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> CallResult<v1::DeleteTopicResponse> {
        topics::delete(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn publish(&self, request: Request<v1::PublishRequest>) -> CallResult<v1::PublishResponse> {
        publish::publish(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishRequest>>,
    ) -> CallResult<Self::PublishStreamStream> {
        // A separate client, so that this stream's requests queue behind each other but not behind other calls.
        let (client, identity) = (client(&request).apart(), identity(&request));
        Ok(Response::new(fail_at_login_expiry(
            identity,
            Box::pin(publish::publish_stream(client, request.into_inner())),
        )))
    }

    async fn register(&self, request: Request<v1::RegisterRequest>) -> CallResult<v1::RegisterResponse> {
        subscribe::register(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> CallResult<v1::SubscribeResponse> {
        subscribe::subscribe(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn consume(&self, request: Request<v1::ConsumeRequest>) -> CallResult<Self::ConsumeStream> {
        let (client, identity) = (client(&request).apart(), identity(&request));
        let owner = identity.principal.clone();
        let responses = consume::consume(client, owner, request.into_inner(), self.consumers.clone()).await?;
        Ok(Response::new(fail_at_login_expiry(identity, responses)))
    }

    async fn acknowledge(
        &self,
        request: Request<v1::AcknowledgeRequest>,
    ) -> CallResult<v1::AcknowledgeResponse> {
        self.consumers
            .acknowledge(&identity(&request).principal, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn update_offset(
        &self,
        request: Request<v1::UpdateOffsetRequest>,
    ) -> CallResult<v1::UpdateOffsetResponse> {
        let update = request.get_ref();
        let response = topics::update_offset(&client(&request), update.clone()).await?;
        if !update.positions.is_empty() {
            audit::offsets_reset(&identity(&request), &update.group, update.positions.len());
        }
        Ok(Response::new(response))
    }

    async fn get_metrics(
        &self,
        request: Request<v1::GetMetricsRequest>,
    ) -> CallResult<v1::GetMetricsResponse> {
        metrics::get(&client(&request)).await.map(Response::new)
    }
}
