//! `/api/v1/session`: the console's login. These routes are called without a login, so they run the checks of `caller` themselves.

use axum::{
    Json,
    extract::{DefaultBodyLimit, FromRequest as _, Request, State},
    http::{StatusCode, header, request::Parts},
    response::{AppendHeaders, IntoResponse, Response},
};
use klamm_broker::{Identity, Operation, Proof, Resource, Sasl};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AppState, caller,
    console::{ConsoleMode, cookies::is_https},
    problem::Problem,
};

/// The maximum size of a login request's body, which matches the limit for the `Authorization` header.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The logged-in user, and the features that this broker offers.
#[derive(Serialize, ToSchema)]
pub(super) struct Session {
    /// The user's name; null without a login.
    user: Option<String>,
    /// The groups listed in the user's token.
    groups: Vec<String>,
    /// The roles of the user and of its groups.
    roles: Vec<String>,
    /// Whether callers must log in.
    login_required: bool,
    /// Whether passwords are enabled.
    password_login: bool,
    /// Whether tokens are enabled.
    token_login: bool,
    /// Whether `/api/v1/session/oidc` starts a single sign-on.
    oidc_login: bool,
    /// The topic with the audit events. Null if there is none, or the user may not read it.
    audit_topic: Option<String>,
    /// Whether the user may describe the cluster, which the cluster-wide routes require.
    may_describe_cluster: bool,
    /// Whether the broker refuses changes from the console.
    read_only: bool,
    /// Whether the broker runs SQL.
    sql: bool,
    /// The value of `http.console.name`, or else the cluster's id. Null before a required login.
    cluster: Option<String>,
    /// The broker's version.
    version: &'static str,
}

/// A user and its password, or a token.
#[derive(Deserialize, ToSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "send the strings user and password, or the string token")]
#[schema(as = SessionCredentials)]
enum Credentials {
    /// A password.
    Password { user: String, password: String },
    /// A token of an identity provider.
    Token { token: String },
}

/// Show the logged-in user; this needs no login
#[utoipa::path(get, path = "/api/v1/session", tag = "session", responses((status = 200, body = Session), Problem))]
pub(super) async fn show_session(State(app): State<AppState>, head: Parts) -> Result<Response, Problem> {
    let identity = admit(&app, &head).await?;
    Ok(session_response(&app, identity.as_ref()).into_response())
}

/// Log in, and get a cookie that is valid on every broker
#[utoipa::path(post, path = "/api/v1/session", tag = "session", request_body = Credentials,
    responses((status = 200, body = Session), Problem))]
pub(super) async fn begin_session(
    State(app): State<AppState>,
    head: Parts,
    mut request: Request,
) -> Result<Response, Problem> {
    admit(&app, &head).await?;
    DefaultBodyLimit::max(BODY_BYTES_MAX).apply(&mut request);
    let Json(credentials) = Json::<Credentials>::from_request(request, &()).await?;
    let proof = match &credentials {
        Credentials::Password { user, password } => Proof::Password { user, password },
        Credentials::Token { token } => Proof::Token(token),
    };
    let (broker, address) = (&app.broker, caller::client_address(&app, &head));
    let identity = broker.access.authenticate(proof, address).await?;
    let (cookie, session) = (&app.console.cookie, broker.access.issue_session(&identity).unwrap_or_default());
    let set_cookies =
        cookie.replace(&session, &head.headers, is_https(caller::peer(&head).has_tls, &head.headers));
    let set_cookies = set_cookies
        .ok_or_else(|| Problem::bad_request("the user's name and groups do not fit into cookies"))?;
    for replaced in cookie.read(&head.headers) {
        // Ignore a failure, because a login must work without a controller. The browser drops the replaced session in any case.
        let _ = broker.access.end_session(&replaced, address).await;
    }
    Ok((AppendHeaders(set_cookies), session_response(&app, Some(&identity))).into_response())
}

/// Log out
#[utoipa::path(delete, path = "/api/v1/session", tag = "session",
    responses((status = 204, description = "The cookie is no longer valid"), Problem))]
pub(super) async fn end_session(State(app): State<AppState>, head: Parts) -> Result<Response, Problem> {
    admit(&app, &head).await?;
    let cookie = &app.console.cookie;
    let (address, mut ended) = (caller::client_address(&app, &head), Ok(()));
    for session in cookie.read(&head.headers) {
        ended = ended.and(app.broker.access.end_session(&session, address).await);
    }
    let ended = ended.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()));
    let deleted = cookie.delete(&head.headers, is_https(caller::peer(&head).has_tls, &head.headers));
    Ok((AppendHeaders(deleted), ended.map(|()| StatusCode::NO_CONTENT)).into_response())
}

/// Checks the console's mode and the request's origin and host. Returns the caller's identity, or `None` if the caller has to log in first.
async fn admit(app: &AppState, head: &Parts) -> Result<Option<Identity>, Problem> {
    if app.console.mode == ConsoleMode::Off {
        return Err(Problem::not_found("this broker serves no console: http.console is off"));
    }
    caller::check_origin(app, head)?;
    let identity = caller::identify(app, head).await.ok();
    if !identity.as_ref().is_some_and(Identity::is_authenticated) {
        caller::check_host(app, head)?;
    }
    Ok(identity)
}

fn session_response(app: &AppState, identity: Option<&Identity>) -> impl IntoResponse + use<> {
    let logins = &app.console.logins;
    let (broker, principal) = (&app.broker, identity.map(|identity| &identity.principal));
    let may = |operation, resource: Resource<'_>| {
        identity.is_some_and(|caller| {
            broker.access.may(&caller.principal, caller.address.ip(), operation, resource)
        })
    };
    #[cfg(feature = "sql")]
    let sql = app.sql.is_some();
    #[cfg(not(feature = "sql"))]
    let sql = false;
    let session = Session {
        user: identity
            .filter(|caller| caller.is_authenticated())
            .map(|caller| caller.principal.name().to_owned()),
        groups: principal.iter().flat_map(|principal| principal.group_names()).map(str::to_owned).collect(),
        roles: principal.map(|principal| broker.access.roles_of(principal)).unwrap_or_default(),
        login_required: logins.http_requires_login,
        password_login: logins.mechanisms.iter().any(|sasl| matches!(sasl, Sasl::Plain | Sasl::Scram(_))),
        token_login: logins.mechanisms.contains(&Sasl::Token) && logins.tokens.is_some(),
        oidc_login: app.console.provider.is_some(),
        audit_topic: broker
            .audit
            .audit_topic()
            .filter(|topic| may(Operation::Read, Resource::Topic(topic)))
            .map(str::to_owned),
        may_describe_cluster: may(Operation::Describe, Resource::Cluster),
        read_only: app.console.mode == ConsoleMode::ReadOnly,
        sql,
        cluster: identity.and_then(|_| match &*app.cluster_name {
            "" => broker.monitoring.cluster_id(),
            name => Some(name.to_owned()),
        }),
        version: env!("CARGO_PKG_VERSION"),
    };
    ([(header::CACHE_CONTROL, "no-store")], Json(session))
}
