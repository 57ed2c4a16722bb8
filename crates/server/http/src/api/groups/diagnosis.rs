//! `/api/v1/groups/{group}/diagnosis`: explains why a group is not making progress. The route is read-only.

use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    describe_group, facts,
    findings::{self, Finding},
};
use crate::{api::Path, caller::AnyCaller, problem::Problem};

/// The reasons why a group is not making progress.
#[derive(Serialize, ToSchema)]
#[schema(as = GroupDiagnosis)]
pub(crate) struct Diagnosis {
    /// The observed findings, then the possible ones.
    findings: Vec<Finding>,
    /// The checks that were skipped for lack of permissions.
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
    let group = describe_group(&caller, &client, &name).await?;
    let facts = Box::pin(facts::gather_facts(&caller, &client, &name, group)).await?;
    Ok(Json(Diagnosis { findings: findings::from_facts(&facts), unchecked: facts.unchecked }))
}
