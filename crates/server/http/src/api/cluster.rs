//! `/api/v1/cluster`.

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// The cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Cluster {
    /// Its id.
    id: Option<String>,
    /// The broker that changes the cluster.
    controller: i32,
    /// The live brokers.
    brokers: Vec<Broker>,
}

/// A broker.
#[derive(Serialize, ToSchema)]
struct Broker {
    /// Its id.
    id: i32,
    /// Where it is, as other brokers and tools know it.
    address: String,
    /// Its rack.
    rack: Option<String>,
}

/// Show the cluster and its brokers
#[utoipa::path(get, path = "/api/v1/cluster", tag = "cluster", responses((status = 200, body = Cluster), Problem))]
pub(super) async fn show(caller: Caller) -> Result<Json<Cluster>, Problem> {
    let known = caller.client().refresh(Some(&[]), false).await?;
    let broker = |broker: &klamm_client::Broker| Broker {
        id: broker.id,
        address: broker.address.clone(),
        rack: broker.rack.clone(),
    };
    Ok(Json(Cluster {
        id: known.cluster_id.clone(),
        controller: known.controller,
        brokers: known.brokers.values().map(broker).collect(),
    }))
}
