//! `/api/v1/groups/{group}/diagnosis`: why a group does not advance. It changes nothing.

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    facts,
    findings::{self, Finding},
    known,
};
use crate::{api::Path, caller::AnyCaller, problem::Problem};

/// What holds a group back.
#[derive(Serialize, ToSchema)]
#[schema(as = GroupDiagnosis)]
pub(crate) struct Diagnosis {
    /// The observed findings, then the possible ones.
    findings: Vec<Finding>,
    /// What could not be checked for lack of rights.
    unchecked: Vec<String>,
}

/// Find out why a group does not advance
#[utoipa::path(get, path = "/api/v1/groups/{group}/diagnosis", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = Diagnosis), Problem))]
pub(crate) async fn diagnose(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
) -> Result<Json<Diagnosis>, Problem> {
    let client = caller.client();
    let group = known(&caller, &client, &name).await?;
    let facts = Box::pin(facts::gather(&caller, &client, &name, group)).await?;
    Ok(Json(Diagnosis { findings: findings::of(&facts), unchecked: facts.unchecked }))
}
