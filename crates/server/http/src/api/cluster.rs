//! `/api/v1/cluster`.

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// The cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Cluster {
    /// The cluster's id.
    id: Option<String>,
    /// The id of the controller, the broker that applies metadata changes.
    controller: i32,
    /// The live brokers.
    brokers: Vec<Broker>,
}

/// A broker.
#[derive(Serialize, ToSchema)]
struct Broker {
    /// The broker's id.
    id: i32,
    /// The address at which other brokers and tools reach the broker.
    address: String,
    /// The broker's rack.
    rack: Option<String>,
}

/// Show the cluster and its brokers
#[utoipa::path(get, path = "/api/v1/cluster", tag = "cluster", responses((status = 200, body = Cluster), Problem))]
pub(super) async fn show(caller: Caller) -> Result<Json<Cluster>, Problem> {
    let metadata = caller.client().refresh(Some(&[]), false).await?;
    let broker = |broker: &klamm_client::Broker| Broker {
        id: broker.id,
        address: broker.address.clone(),
        rack: broker.rack.clone(),
    };
    Ok(Json(Cluster {
        id: metadata.cluster_id.clone(),
        controller: metadata.controller,
        brokers: metadata.brokers.values().map(broker).collect(),
    }))
}
