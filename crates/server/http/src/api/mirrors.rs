//! `/api/v1/mirrors`: manages mirrors of other clusters. The controller makes all decisions, including authorization.
//!
//! Contract: no response contains a secret from the settings, not even the error for a malformed body.

use axum::{Json, http::StatusCode};
use klamm_api::mirror::{MirrorClient, MirrorStatus, Plan, Promotion, Settings, Verification};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Path, Query};
use crate::{
    caller::Caller,
    problem::{MirrorSourceProblem, Problem},
};

/// All mirrors.
#[derive(Serialize, ToSchema)]
#[schema(as = MirrorList)]
pub(super) struct List {
    /// The mirrors, by name.
    mirrors: Vec<MirrorStatus>,
}

/// The options for starting a mirror.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Start {
    /// Only report what would be copied, and what would not.
    #[serde(default)]
    dry_run: bool,
}

/// The topics to compare with the source.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorVerify)]
pub(super) struct Verify {
    /// The topics; `*` matches any characters. An empty list selects all topics.
    #[serde(default)]
    topics: Vec<String>,
    /// The names of the differences to accept, such as `group:billing`; `*` matches any characters after the colon.
    #[serde(default)]
    accept: Vec<String>,
}

/// The topics to promote.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorPromote)]
pub(super) struct Promote {
    /// The topics; `*` matches any characters. An empty list selects all topics, which ends the mirror.
    #[serde(default)]
    topics: Vec<String>,
    /// Promote in spite of obstacles, and list what is missing.
    #[serde(default)]
    force: bool,
    /// The names of the differences to accept, such as `group:billing`; `*` matches any characters after the colon.
    #[serde(default)]
    accept: Vec<String>,
}

/// The topics that a stopped mirror leaves read-only.
#[derive(Serialize, ToSchema)]
#[schema(as = MirrorStopped)]
pub(super) struct Stopped {
    /// The topics that were not promoted. If there are none, the mirror is gone.
    read_only_topics: Vec<String>,
}

fn mirrors(caller: &Caller) -> MirrorClient {
    MirrorClient::of(&caller.client())
}

/// List the mirrors, with their lag
#[utoipa::path(get, path = "/api/v1/mirrors", tag = "mirrors", responses((status = 200, body = List), Problem))]
pub(super) async fn list_mirrors(caller: Caller) -> Result<Json<List>, Problem> {
    Ok(Json(List { mirrors: mirrors(&caller).list().await? }))
}

/// Show a mirror's lag, its estimated time left, and its failures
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
    request_body = Settings, responses((status = 200, body = Plan), Problem, MirrorSourceProblem))]
pub(super) async fn start_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Query(start): Query<Start>,
    body: Result<Body<Settings>, Problem>,
) -> Result<Json<Plan>, Problem> {
    let Body(settings) = body.map_err(|problem| {
        let (status, error) = problem.into_parts();
        Problem::new(status, redact_quoted_string(&error))
    })?;
    Ok(Json(mirrors(&caller).start(&name, settings, start.dry_run).await?))
}

/// Removes the quoted string from a serde error, because it may be a secret. Serde quotes a string that it finds in place of an object, as
/// in `"registry": "https://user:password@host"`.
fn redact_quoted_string(error: &str) -> String {
    let Some((before, quoted)) = error.split_once("string \"") else { return error.to_owned() };
    format!("{before}a string{}", quoted.rsplit_once('"').map_or("", |(_, after)| after))
}

/// Stop a mirror, and delete its secrets
#[utoipa::path(delete, path = "/api/v1/mirrors/{name}", tag = "mirrors", params(("name" = String, Path)),
    responses((status = 200, body = Stopped), Problem))]
pub(super) async fn stop_mirror(caller: Caller, Path(name): Path<String>) -> Result<Json<Stopped>, Problem> {
    Ok(Json(Stopped { read_only_topics: mirrors(&caller).stop(&name).await? }))
}

/// Start comparing a mirror's records and metadata with the source's
#[utoipa::path(post, path = "/api/v1/mirrors/{name}/verification", tag = "mirrors", params(("name" = String, Path)),
    request_body = Verify, responses((status = 200, body = Verification), Problem, MirrorSourceProblem))]
pub(super) async fn verify_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Body(verify): Body<Verify>,
) -> Result<Json<Verification>, Problem> {
    Ok(Json(mirrors(&caller).verify(&name, &verify.topics, &verify.accept).await?))
}

/// Show the last comparison, which may still be running
#[utoipa::path(get, path = "/api/v1/mirrors/{name}/verification", tag = "mirrors", params(("name" = String, Path)),
    responses((status = 200, body = Verification), Problem))]
pub(super) async fn show_verification(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Verification>, Problem> {
    Ok(Json(mirrors(&caller).verification(&name).await?))
}

/// Make a mirror's topics writable, unless there are obstacles
#[utoipa::path(post, path = "/api/v1/mirrors/{name}/promotion", tag = "mirrors", params(("name" = String, Path)),
    request_body = Promote, responses((status = 200, body = Promotion), (status = 422, body = Promotion, description = "Nothing was promoted"), Problem, MirrorSourceProblem))]
pub(super) async fn promote_mirror(
    caller: Caller,
    Path(name): Path<String>,
    Body(promote): Body<Promote>,
) -> Result<(StatusCode, Json<Promotion>), Problem> {
    let promotion = mirrors(&caller).promote(&name, &promote.topics, &promote.accept, promote.force).await?;
    let is_refused = promotion.promoted.is_empty() && !promotion.obstacles.is_empty();
    Ok((if is_refused { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::OK }, Json(promotion)))
}
