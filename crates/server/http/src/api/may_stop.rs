//! `/api/v1/brokers/{id}/may-stop`: whether a broker can stop without an outage.

use axum::Json;
use klamm_broker::operations::Verdict;
use serde::Serialize;
use utoipa::ToSchema;

use super::Path;
use crate::{caller::Caller, problem::Problem};

/// The consequences of stopping a broker now.
#[derive(Serialize, ToSchema)]
pub(super) struct MayStop {
    /// True if there is neither a blocker nor a warning.
    may_stop: bool,
    /// The reasons to wait.
    blockers: Vec<String>,
    /// The outages and losses that no waiting avoids.
    warnings: Vec<String>,
}

/// Check whether a broker may stop now
#[utoipa::path(get, path = "/api/v1/brokers/{id}/may-stop", operation_id = "may_stop", tag = "cluster",
    params(("id" = i32, Path, description = "The broker's id")), responses((status = 200, body = MayStop), Problem))]
pub(super) async fn check(caller: Caller, Path(id): Path<i32>) -> Result<Json<MayStop>, Problem> {
    let verdict = caller.app.broker.monitoring.may_stop(id).await;
    let Verdict { blockers, outages: warnings } =
        verdict.ok_or_else(|| Problem::not_found(format!("the cluster has no broker {id}")))?;
    Ok(Json(MayStop { may_stop: blockers.is_empty() && warnings.is_empty(), blockers, warnings }))
}
