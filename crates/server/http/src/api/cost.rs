//! `GET /api/v1/overview/cost`: the monthly cost estimate of the whole cluster. It makes no request to a store.

use axum::Json;

use super::snapshots;
use crate::{
    caller::Caller,
    cost::{CostEstimate, poll},
    problem::Problem,
};

/// Estimate the monthly cost of the cluster's object store and its traffic between zones
#[utoipa::path(get, path = "/api/v1/overview/cost", tag = "cluster", responses((status = 200, body = CostEstimate), Problem))]
pub(super) async fn show_cost(caller: Caller) -> Json<CostEstimate> {
    let broker = &caller.app.broker;
    let (principal, from) = (&caller.identity.principal, caller.identity.address.ip());
    let (local, members) =
        (broker.monitoring.usage(principal, from), broker.monitoring.topology(principal, from).members);
    let peers: Vec<i32> = members
        .iter()
        .filter(|member| member.is_live && member.id != broker.id())
        .map(|member| member.id)
        .collect();
    let mut brokers = poll(&snapshots::client(broker, principal, from), peers).await;
    brokers.insert(broker.id(), Ok(local));
    Json(CostEstimate::of(&brokers))
}
