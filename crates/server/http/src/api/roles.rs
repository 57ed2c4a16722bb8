//! `/api/v1/roles` and `/api/v1/teams`: roles with their members and caps. `/api/v1/acls` changes their rules, with the principal `Role:NAME`.

use axum::{Json, http::StatusCode};
use klamm_api::access::{AccessClient, Caps, Role, Team};
use klamm_security::{AclFilter, ROLE_PREFIX};
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    Body, Path, Query,
    access::{Rule, SearchWords, Selection},
    page::Page,
};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// A page of roles.
#[derive(Serialize, ToSchema)]
pub(super) struct Roles {
    roles: Vec<Role>,
    /// The value to pass as `after` for the next page; null on the last page.
    next: Option<String>,
}

/// A role with its rules.
#[derive(Serialize, ToSchema)]
pub(super) struct RoleDetails {
    /// The role's name. ACLs refer to the role as `Role:NAME`.
    name: String,
    /// The members, such as `User:alice` and `Group:finance`.
    members: Vec<String>,
    acls: Vec<Rule>,
}

fn access(caller: &Caller) -> AccessClient {
    AccessClient::of(&caller.client())
}

/// List the roles
#[utoipa::path(get, path = "/api/v1/roles", tag = "access", params(Selection), responses((status = 200, body = Roles), Problem))]
pub(super) async fn list_roles(
    caller: Caller,
    Query(selection): Query<Selection>,
) -> Result<Json<Roles>, Problem> {
    let search = SearchWords::new(selection.search.as_deref())?;
    let page = Page { after: selection.after, limit: selection.limit };
    let mut roles = access(&caller).roles().await?;
    roles.retain(|role| search.matches(role.members.iter().chain([&role.name])));
    let (roles, next) = page.of(roles, |role| &role.name)?;
    Ok(Json(Roles { roles, next }))
}

/// Show the members and the rules of a role
#[utoipa::path(get, path = "/api/v1/roles/{role}", tag = "access", params(("role" = String, Path)),
    responses((status = 200, body = RoleDetails), Problem))]
pub(super) async fn show_role(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<RoleDetails>, Problem> {
    let role = access(&caller).roles().await?.into_iter().find(|role| role.name == name);
    let members = role.ok_or_else(|| Problem::not_found(format!("there is no role {name:.255}")))?.members;
    let filter = AclFilter { principal: Some(format!("{ROLE_PREFIX}{name}")), ..AclFilter::default() };
    let acls = caller.client().acls(&filter).await?;
    Ok(Json(RoleDetails { name, members, acls: acls.iter().map(Rule::of).collect() }))
}

/// Delete a role: its members, rules, quotas and caps
#[utoipa::path(delete, path = "/api/v1/roles/{role}", tag = "access", params(("role" = String, Path)),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete_role(caller: Caller, Path(role): Path<String>) -> Result<StatusCode, Problem> {
    access(&caller).delete_role(&role).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Add users and groups to a role, creating the role if necessary
#[utoipa::path(post, path = "/api/v1/roles/{role}/members", tag = "access", params(("role" = String, Path)),
    request_body = Vec<String>, responses((status = 204, description = "They are members"), Problem))]
pub(super) async fn add_members(
    caller: Caller,
    Path(role): Path<String>,
    Body(members): Body<Vec<String>>,
) -> Result<StatusCode, Problem> {
    access(&caller).add_members(&role, members).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove users and groups from a role
#[utoipa::path(delete, path = "/api/v1/roles/{role}/members", tag = "access", params(("role" = String, Path)),
    request_body = Vec<String>, responses((status = 204, description = "They are not members"), Problem))]
pub(super) async fn remove_members(
    caller: Caller,
    Path(role): Path<String>,
    Body(members): Body<Vec<String>>,
) -> Result<StatusCode, Problem> {
    access(&caller).remove_members(&role, members).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A page of teams.
#[derive(Serialize, ToSchema)]
pub(super) struct Teams {
    teams: Vec<Team>,
    /// The value to pass as `after` for the next page; null on the last page.
    next: Option<String>,
}

/// List the teams, with their caps and their use
///
/// A caller without Describe on the cluster gets the teams of which it is a member.
#[utoipa::path(get, path = "/api/v1/teams", tag = "access", params(Selection), responses((status = 200, body = Teams), Problem))]
pub(super) async fn list_teams(
    AnyCaller(caller): AnyCaller,
    Query(selection): Query<Selection>,
) -> Result<Json<Teams>, Problem> {
    let search = SearchWords::new(selection.search.as_deref())?;
    let page = Page { after: selection.after, limit: selection.limit };
    let mut teams = access(&caller).teams().await?;
    teams.retain(|team| search.matches(team.prefixes.iter().chain([&team.name])));
    let (teams, next) = page.of(teams, |team| &team.name)?;
    Ok(Json(Teams { teams, next }))
}

/// Replace the caps of a team
#[utoipa::path(put, path = "/api/v1/teams/{team}/caps", tag = "access", params(("team" = String, Path)),
    request_body = Caps, responses((status = 204, description = "The caps apply"), Problem))]
pub(super) async fn set_caps(
    caller: Caller,
    Path(team): Path<String>,
    Body(caps): Body<Caps>,
) -> Result<StatusCode, Problem> {
    access(&caller).set_caps(&team, caps).await?;
    Ok(StatusCode::NO_CONTENT)
}
