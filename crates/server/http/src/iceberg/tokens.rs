//! Exchanges a user's password for a bearer token (RFC 6749, 4.4), for readers that can't send Basic credentials. The token is a signed
//! session. The route needs no login, so it runs the checks of `caller` itself.

use std::collections::BTreeMap;

use axum::{
    Json,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
    routing::{MethodRouter, post},
};
use klamm_broker::Proof;
use serde_json::json;

use crate::{
    AppState,
    caller::{self, CATALOG_TOKEN_PREFIX},
    problem::Problem,
};

const BODY_BYTES_MAX: usize = 64 << 10;
/// Iceberg's Java client renews its token with the second grant. If the old token is refused, it repeats the request with the password.
const GRANTS: [&str; 2] = ["client_credentials", "urn:ietf:params:oauth:grant-type:token-exchange"];

type Form = BTreeMap<String, String>;

pub(super) fn route() -> MethodRouter<AppState> {
    post(issue_token).layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn issue_token(State(app): State<AppState>, head: Parts, body: Bytes) -> Response {
    let form: Form = url::form_urlencoded::parse(&body).into_owned().collect();
    if !form.get("grant_type").is_some_and(|grant| GRANTS.contains(&grant.as_str())) {
        return error_response(
            "unsupported_grant_type",
            Problem::bad_request("send grant_type=client_credentials"),
        );
    }
    let (session, lifetime_ms) = match begin_session(&app, &head, &form).await {
        Ok(session) => session,
        Err(problem) => return error_response("invalid_client", problem),
    };
    let token = json!({
        "access_token": format!("{CATALOG_TOKEN_PREFIX}{session}"),
        "token_type": "bearer",
        "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        "expires_in": lifetime_ms / 1000,
    });
    ([(header::CACHE_CONTROL, "no-store")], Json(token)).into_response()
}

/// Returns a session and its lifetime in milliseconds. It accepts only a password, so that a token can't prolong itself.
async fn begin_session(app: &AppState, head: &Parts, form: &Form) -> Result<(String, i64), Problem> {
    caller::check_origin(app, head)?;
    let (broker, address) = (&app.broker, caller::client_address(app, head));
    let authorization = head.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let is_basic = authorization.is_some_and(|value| value.to_ascii_lowercase().starts_with("basic "));
    let identity = match (form.get("client_id"), form.get("client_secret")) {
        (Some(user), Some(password)) => {
            broker.access.authenticate(Proof::Password { user, password }, address).await?
        }
        _ if is_basic => broker.access.authenticate_header(authorization, address).await?,
        _ => {
            let message = "send the user as client_id, and its password as client_secret";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, message));
        }
    };
    if !identity.is_authenticated() {
        caller::check_host(app, head)?;
    }
    broker
        .access
        .issue_session(&identity)
        .map(|session| (session, identity.session_lifetime_ms()))
        .ok_or_else(|| Problem::bad_request("this cluster has no logins; connect without credentials"))
}

fn error_response(code: &str, problem: Problem) -> Response {
    let (status, message) = problem.into_parts();
    (status, Json(json!({"error": code, "error_description": message}))).into_response()
}
