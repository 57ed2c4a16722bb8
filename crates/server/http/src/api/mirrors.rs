//! `/api/v1/mirrors`: copies of other clusters. The controller decides everything, also who may call.
//!
//! Contract: no response has a secret of the settings, not even the error about a malformed body.

use axum::Json;
use klamm_mirror_api::{MirrorStatus, Mirrors, Plan, Promotion, Settings, Verification};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Path, Query};
use crate::{
    caller::Caller,
    problem::{Problem, SourceProblem},
};

/// All mirrors.
#[derive(Serialize, ToSchema)]
#[schema(as = MirrorList)]
pub(super) struct List {
    /// The mirrors, by name.
    mirrors: Vec<MirrorStatus>,
}

/// How to start.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Start {
    /// Only report what would be copied, and what would not.
    #[serde(default)]
    dry_run: bool,
}

/// What to compare.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorVerify)]
pub(super) struct Verify {
    /// The topics; `*` stands for any characters. All if it is empty.
    #[serde(default)]
    topics: Vec<String>,
}

/// What to promote.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorPromote)]
pub(super) struct Promote {
    /// The topics; `*` stands for any characters. All if it is empty, which ends the mirror.
    #[serde(default)]
    topics: Vec<String>,
    /// Promote in spite of obstacles, and list what is missing.
    #[serde(default)]
    force: bool,
}

/// What a stopped mirror leaves.
#[derive(Serialize, ToSchema)]
#[schema(as = MirrorStopped)]
pub(super) struct Stopped {
    /// The topics that were not promoted. If there are none, the mirror is gone.
    read_only_topics: Vec<String>,
}

fn mirrors(caller: &Caller) -> Mirrors {
    Mirrors::of(&caller.client())
}

/// List the mirrors, with their lag
#[utoipa::path(get, path = "/api/v1/mirrors", tag = "mirrors", responses((status = 200, body = List), Problem))]
pub(super) async fn list_mirrors(caller: Caller) -> Result<Json<List>, Problem> {
    Ok(Json(List { mirrors: mirrors(&caller).list().await? }))
}

/// Show a mirror: its lag, the time left, and what failed
#[utoipa::path(get, path = "/api/v1/mirrors/{name}", tag = "mirrors", params(("name" = String, Path)),
    responses((status = 200, body = MirrorStatus), Problem))]
pub(super) async fn show_mirror(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<MirrorStatus>, Problem> {
    Ok(Json(mirrors(&caller).status(&name).await?))
}

/// Start a mirror, or replace its settings; the brokers connect to the source
#[utoipa::path(put, path = "/api/v1/mirrors/{name}", tag = "mirrors", params(("name" = String, Path), Start),
    request_body = Settings, responses((status = 200, body = Plan), Problem, SourceProblem))]
pub(super) async fn start_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Query(start): Query<Start>,
    body: Result<Body<Settings>, Problem>,
) -> Result<Json<Plan>, Problem> {
    let Body(settings) = body.map_err(|problem| {
        let (status, error) = problem.into_parts();
        Problem::new(status, without_string(&error))
    })?;
    Ok(Json(mirrors(&caller).start(&name, settings, start.dry_run).await?))
}

/// serde quotes a string that stands in the place of an object, as in `"registry": "https://user:password@host"`.
fn without_string(error: &str) -> String {
    let Some((before, quoted)) = error.split_once("string \"") else { return error.to_owned() };
    format!("{before}a string{}", quoted.rsplit_once('"').map_or("", |(_, after)| after))
}

/// Stop a mirror, and forget its secrets
#[utoipa::path(delete, path = "/api/v1/mirrors/{name}", tag = "mirrors", params(("name" = String, Path)),
    responses((status = 200, body = Stopped), Problem))]
pub(super) async fn stop_mirror(caller: Caller, Path(name): Path<String>) -> Result<Json<Stopped>, Problem> {
    Ok(Json(Stopped { read_only_topics: mirrors(&caller).stop(&name).await? }))
}

/// Begin to compare a mirror's records with the source's
#[utoipa::path(post, path = "/api/v1/mirrors/{name}/verification", tag = "mirrors", params(("name" = String, Path)),
    request_body = Verify, responses((status = 200, body = Verification), Problem, SourceProblem))]
pub(super) async fn verify_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Body(verify): Body<Verify>,
) -> Result<Json<Verification>, Problem> {
    Ok(Json(mirrors(&caller).verify(&name, &verify.topics).await?))
}

/// Show the last comparison, which may still run
#[utoipa::path(get, path = "/api/v1/mirrors/{name}/verification", tag = "mirrors", params(("name" = String, Path)),
    responses((status = 200, body = Verification), Problem))]
pub(super) async fn show_verification(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Verification>, Problem> {
    Ok(Json(mirrors(&caller).verification(&name).await?))
}

/// Make a mirror's topics writable, unless the response has obstacles
#[utoipa::path(post, path = "/api/v1/mirrors/{name}/promotion", tag = "mirrors", params(("name" = String, Path)),
    request_body = Promote, responses((status = 200, body = Promotion), Problem, SourceProblem))]
pub(super) async fn promote_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Body(promote): Body<Promote>,
) -> Result<Json<Promotion>, Problem> {
    Ok(Json(mirrors(&caller).promote(&name, &promote.topics, promote.force).await?))
}
