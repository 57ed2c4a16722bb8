//! The private API of `klamm cluster status`, `may-stop`, `disks` and `balance`. Its bodies are a [`Request`] and a [`Response`].
//!
//! Contract: any broker serves it. A change of the placement and the peer addresses need Alter on the cluster, and all else Describe.

mod disruption;
mod judgement;

use prost::Message;

pub use self::judgement::{Removal, Verdict};
pub use crate::cluster::placement::{DiskPlan, PlacementAction, ReplicaPlacement, WriteProof};
pub use crate::health::{Health, HealthSource};
use crate::{
    Operation, Resource,
    observability::audit,
    request::private_api::{self, Caller, PrivateApi},
};

/// The API key, which is the bytes `KO`, and its only version.
pub const API: (i16, i16) = klamm_protocol::PrivateApiKey::Operations.with_version();
/// ApiVersions lists this API only for clients with this client id.
pub const CLIENT_ID: &str = klamm_protocol::PrivateApiKey::Operations.client_name();

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: API,
    call_name: "call about the cluster",
    response_name: "the response",
    handle,
};

/// A request. Exactly one field is set.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// The broker that is about to stop.
    #[prost(int32, optional, tag = "1")]
    pub may_stop: Option<i32>,
    /// The requested operation on the placement of replicas.
    #[prost(enumeration = "PlacementAction", optional, tag = "2")]
    pub placement: Option<i32>,
    /// Whether the cluster's health is requested.
    #[prost(bool, tag = "3")]
    pub health: bool,
    /// Whether the addresses for changes of the membership are requested.
    #[prost(bool, tag = "4")]
    pub seeds: bool,
}

/// A response.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Response {
    /// The reason why the request failed.
    #[prost(string, optional, tag = "1")]
    pub error: Option<String>,
    /// The response to `may_stop`.
    #[prost(message, optional, tag = "2")]
    pub verdict: Option<Verdict>,
    /// The response to `placement`. It is empty if the cluster has no replicas.
    #[prost(message, repeated, tag = "3")]
    pub disks: Vec<DiskPlan>,
    /// The response to `health`.
    #[prost(message, optional, tag = "5")]
    pub health: Option<Health>,
    /// The response to `seeds`.
    #[prost(message, optional, tag = "6")]
    pub seeds: Option<Seeds>,
}

/// The peer addresses of the brokers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Seeds {
    /// There are none unless the brokers replicate to their own disks.
    #[prost(string, repeated, tag = "1")]
    pub addresses: Vec<String>,
}

fn handle(caller: Caller, request: private_api::Request) -> Option<private_api::Response> {
    let request = Request::decode(request.body).ok()?;
    request.placement.map(PlacementAction::try_from).transpose().ok()?;
    Some(Box::pin(async move { vec![respond(caller, request).await.encode_to_vec().into()] }))
}

async fn respond(Caller { broker, principal, peer }: Caller, request: Request) -> Response {
    let failed = |error| Response { error: Some(error), ..Response::default() };
    let is_balance = request.placement().is_change();
    let operation = if is_balance || request.seeds { Operation::Alter } else { Operation::Describe };
    if !broker.access.authorize(&principal, peer, operation, Resource::Cluster) {
        return failed(format!("not authorized: this needs {operation:?} on the cluster"));
    }
    if let Some(id) = request.may_stop {
        return match broker.monitoring.may_stop(id).await {
            None => failed(format!("the cluster has no broker {id}; `klamm cluster brokers` lists them")),
            verdict => Response { verdict, ..Response::default() },
        };
    }
    if request.seeds {
        let (image, has_replicas) =
            (broker.local_shards.image.load(), broker.local_shards.replica_placement().is_some());
        let addresses =
            image.brokers().filter(|_| has_replicas).map(|known| known.registration.peer.clone()).collect();
        return Response { seeds: Some(Seeds { addresses }), ..Response::default() };
    }
    if request.health {
        let Some(source) = broker.monitoring.process.health() else { return Response::default() };
        return Response { health: source.health(&principal, peer.ip()).await, ..Response::default() };
    }
    let (Some(placement), image) =
        (broker.local_shards.replica_placement(), broker.local_shards.image.load())
    else {
        return Response::default();
    };
    if is_balance {
        audit::disks_balanced(&broker.audit, &principal, peer);
    }
    match placement.plan(&image, request.placement()).await {
        Ok(disks) => Response { disks, ..Response::default() },
        Err(error) => failed(error.to_string()),
    }
}
