//! `/api/v1/acls/check`: reports whether a principal may perform an operation, and why.

use axum::Json;
use klamm_api::access::{Check, Decision, Reason};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Body, access::Rule};
use crate::{caller::Caller, problem::Problem};

/// The authorizer's verdict.
#[derive(Serialize, ToSchema)]
pub(super) struct AclCheckResult {
    /// Whether the principal may perform the operation.
    allowed: bool,
    reason: Reason,
    /// The client address for which the check was made.
    host: String,
    /// The roles of the principal and of its groups.
    roles: Vec<String>,
    /// The rules that apply to the principal, its groups and its roles: at most 1000. The first one decides.
    rules: Vec<Rule>,
}

/// Check whether a principal may perform an operation on a resource
#[utoipa::path(post, path = "/api/v1/acls/check", tag = "access", request_body = Check,
    responses((status = 200, body = AclCheckResult), Problem))]
pub(super) async fn check_access(
    caller: Caller,
    Body(check): Body<Check>,
) -> Result<Json<AclCheckResult>, Problem> {
    let Decision { allowed, reason, host, roles, rules } =
        caller.app.broker.access.check_access(&check, caller.identity.address.ip())?;
    Ok(Json(AclCheckResult { allowed, reason, host, roles, rules: rules.iter().map(Rule::of).collect() }))
}
