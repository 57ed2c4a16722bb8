//! A broker by gRPC, for programs without a Kafka client. It has no semantics of its own: calls become requests of Kafka's protocol, which the broker's
//! handlers answer, also where another broker of the cluster has to.
//!
//! `crates/grpc/proto/klamm/v1/broker.proto` has the calls and what they promise. Code map: `caller` knows who calls, `expiry` ends their streams, and `deadline` how long they wait; `topics`, `publish`, `subscribe` and `consume` have the
//! calls; `unacknowledged` knows how far a member of a group has got; `metrics` counts, `health` says whether the broker does its work, and `status` what went wrong.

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

/// What the calls carry, as generated from `proto/`.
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
use klamm_net::serve_each;
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Request, Response, Status, Streaming};
use tonic_health::pb::health_server::{self, HealthServer};
use tower::{ServiceExt as _, util::BoxCloneSyncService};
use v1::broker_service_server::{BrokerService, BrokerServiceServer};

use self::{
    caller::{Peer, client, identity, unauthenticated},
    consume::Consumers,
    expiry::until_expiry,
    health::Health,
};

/// Connections beyond this number wait.
const CONNECTIONS_MAX: usize = 1000;
/// Calls under way on a connection.
const CALLS_MAX: u32 = 200;
/// The largest request, in bytes.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// A connection that says nothing for so long is asked whether it is there.
const ALIVE_EVERY: Duration = Duration::from_secs(30);
/// A connection whose first call takes longer is closed.
const FIRST_CALL_MAX: Duration = Duration::from_secs(30);

/// The server. Dropping this ends it.
pub struct Grpc {
    task: JoinHandle<()>,
    address: SocketAddr,
}

/// What the calls are, for programs that ask the broker.
const DESCRIPTION: &[u8] = include_bytes!("generated/klamm.v1.binpb");

/// The service that gives it.
const REFLECTION: &str = "grpc.reflection.v1.ServerReflection";

/// One of gRPC's services.
type Calls = BoxCloneSyncService<
    hyper::Request<hyper::body::Incoming>,
    hyper::Response<tonic::body::Body>,
    Infallible,
>;

/// The calls.
#[derive(Clone)]
struct Service {
    broker: Arc<Broker>,
    clock: Arc<dyn Clock>,
    consumers: Consumers,
}

impl Grpc {
    /// Serves a broker.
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
            .register_encoded_file_descriptor_set(DESCRIPTION)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1()
            .expect("the descriptions are good");
        let reflection = BoxCloneSyncService::new(reflection);
        let service = Service { consumers: Consumers::new(broker.id()), broker, clock };
        Ok(Self { task: tokio::spawn(serve(listener, service, reflection)), address })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Grpc {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Takes connections for as long as it runs.
async fn serve(listener: Box<dyn Listener>, service: Service, reflection: Calls) {
    let answer = |connection, peer| answer(connection, peer, service.clone(), reflection.clone());
    let failed = |error| tracing::warn!(%error, "cannot accept gRPC connections; trying again");
    serve_each(listener, CONNECTIONS_MAX, answer, failed).await;
}

/// Answers the calls of a connection.
async fn answer(connection: Box<dyn Connection>, address: SocketAddr, service: Service, reflection: Calls) {
    let peer = Arc::new(Peer::new(address));
    let calls = BrokerServiceServer::new(service.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
    let health = HealthServer::new(Health(Arc::clone(&service.broker)));
    let caller = Arc::clone(&peer);
    // Who calls is asked before anything else of the call is read.
    let letting_in = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let (service, calls, caller) = (service.clone(), calls.clone(), Arc::clone(&caller));
        let (health, reflection) = (health.clone(), reflection.clone());
        let is_for =
            |name: &str| request.uri().path().strip_prefix('/').is_some_and(|path| path.starts_with(name));
        let (is_health, is_reflection) = (is_for(health_server::SERVICE_NAME), is_for(REFLECTION));
        async move {
            if is_health {
                caller.calls();
                return health.oneshot(request).await;
            }
            let shown = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
            match service.act_for(&caller, shown).await {
                Ok((identity, client)) => {
                    if is_reflection {
                        return reflection.oneshot(request).await;
                    }
                    request.extensions_mut().insert(client);
                    request.extensions_mut().insert(identity.clone());
                    let left = request
                        .headers()
                        .get("grpc-timeout")
                        .and_then(|value| deadline::time_left(value.to_str().ok()?));
                    let answered = tokio::select! { biased;
                        expired = identity.expired() => return Ok(unauthenticated(expired).into_http()),
                        answered = timeout(left.unwrap_or(Duration::MAX), calls.oneshot(request)) => answered,
                    };
                    answered.unwrap_or_else(|_| {
                        Ok(Status::deadline_exceeded("the call's deadline has passed").into_http())
                    })
                }
                Err(status) => Ok(status.into_http()),
            }
        }
    });
    let mut server = http2::Builder::new(TokioExecutor::new());
    server.timer(TokioTimer::new()).max_concurrent_streams(CALLS_MAX);
    server.keep_alive_interval(ALIVE_EVERY).keep_alive_timeout(ALIVE_EVERY);
    let mut serving = pin!(server.serve_connection(TokioIo::new(connection), letting_in));
    let served = match timeout(FIRST_CALL_MAX, &mut serving).await {
        Ok(served) => served,
        Err(_) if !peer.has_called() => return tracing::debug!(peer = %address, "nobody called by gRPC"),
        Err(_) => serving.await,
    };
    if let Err(error) = served {
        tracing::debug!(%error, peer = %address, "a gRPC connection broke off");
    }
}

type Answered<T> = Result<Response<T>, Status>;
type Streamed<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl BrokerService for Service {
    type PublishStreamStream = Streamed<v1::PublishResponse>;
    type ConsumeStream = Streamed<v1::ConsumeResponse>;

    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Answered<v1::CreateTopicResponse> {
        topics::create(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_topics(&self, request: Request<v1::ListTopicsRequest>) -> Answered<v1::ListTopicsResponse> {
        topics::list(&client(&request)).await.map(Response::new)
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Answered<v1::DeleteTopicResponse> {
        topics::delete(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn publish(&self, request: Request<v1::PublishRequest>) -> Answered<v1::PublishResponse> {
        publish::publish(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishRequest>>,
    ) -> Answered<Self::PublishStreamStream> {
        // Its requests wait for each other, and for no other call.
        let (client, identity) = (client(&request).apart(), identity(&request));
        Ok(Response::new(until_expiry(identity, Box::pin(publish::stream(client, request.into_inner())))))
    }

    async fn register(&self, request: Request<v1::RegisterRequest>) -> Answered<v1::RegisterResponse> {
        subscribe::register(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> Answered<v1::SubscribeResponse> {
        subscribe::subscribe(&client(&request), request.into_inner()).await.map(Response::new)
    }

    async fn consume(&self, request: Request<v1::ConsumeRequest>) -> Answered<Self::ConsumeStream> {
        let (client, identity) = (client(&request).apart(), identity(&request));
        let owner = identity.principal.clone();
        let responses = consume::consume(client, owner, request.into_inner(), self.consumers.clone()).await?;
        Ok(Response::new(until_expiry(identity, responses)))
    }

    async fn acknowledge(
        &self,
        request: Request<v1::AcknowledgeRequest>,
    ) -> Answered<v1::AcknowledgeResponse> {
        self.consumers
            .acknowledge(&identity(&request).principal, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn update_offset(
        &self,
        request: Request<v1::UpdateOffsetRequest>,
    ) -> Answered<v1::UpdateOffsetResponse> {
        let asked = request.get_ref();
        let response = topics::update_offset(&client(&request), asked.clone()).await?;
        if !asked.positions.is_empty() {
            audit::offsets_reset(&identity(&request), &asked.group, asked.positions.len());
        }
        Ok(Response::new(response))
    }

    async fn get_metrics(&self, request: Request<v1::GetMetricsRequest>) -> Answered<v1::GetMetricsResponse> {
        metrics::get(&client(&request)).await.map(Response::new)
    }
}
