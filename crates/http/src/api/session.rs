//! `/api/v1/session`: the console's login. These routes are called without one, so they make the checks of `caller` by themselves.

use axum::{
    Json,
    extract::{DefaultBodyLimit, FromRequest as _, Request, State},
    http::{HeaderMap, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use klamm_broker::{Identity, Operation, Proof, Resource, Sasl};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Watched, caller, console::ConsoleMode, problem::Problem};

/// As much as the header `Authorization` may have.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Who is logged in, and what this broker offers.
#[derive(Serialize, ToSchema)]
pub(super) struct Session {
    /// Null without a login.
    user: Option<String>,
    /// Whether callers must log in.
    login_required: bool,
    /// Whether passwords are enabled.
    password_login: bool,
    /// Whether tokens are enabled.
    token_login: bool,
    /// Everything but SQL and schemas needs this right.
    may_describe_cluster: bool,
    /// Whether the console's changes are refused.
    read_only: bool,
    /// Whether the broker runs SQL.
    sql: bool,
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

/// Show who is logged in; this needs no login
#[utoipa::path(get, path = "/api/v1/session", tag = "session", responses((status = 200, body = Session), Problem))]
pub(super) async fn show_session(State(watched): State<Watched>, head: Parts) -> Result<Response, Problem> {
    let identity = admit(&watched, &head).await?;
    Ok(describe(&watched, identity.as_ref()).into_response())
}

/// Log in, and get a cookie that holds at this broker
#[utoipa::path(post, path = "/api/v1/session", tag = "session", request_body = Credentials,
    responses((status = 200, body = Session), Problem))]
pub(super) async fn begin_session(
    State(watched): State<Watched>,
    head: Parts,
    mut request: Request,
) -> Result<Response, Problem> {
    admit(&watched, &head).await?;
    DefaultBodyLimit::max(BODY_BYTES_MAX).apply(&mut request);
    let Json(credentials) = Json::<Credentials>::from_request(request, &()).await?;
    let proof = match &credentials {
        Credentials::Password { user, password } => Proof::Password { user, password },
        Credentials::Token { token } => Proof::Token(token),
    };
    let identity = watched.broker.authenticate(proof, caller::peer(&head).address).await?;
    let (sessions, is_https) = (&watched.console.sessions, is_https(&watched, &head.headers));
    let session = describe(&watched, Some(&identity));
    // The new cookie takes the place of the browser's earlier one.
    sessions.end(&head.headers, is_https);
    Ok(([(header::SET_COOKIE, sessions.begin(identity, &watched.env, is_https))], session).into_response())
}

/// Log out
#[utoipa::path(delete, path = "/api/v1/session", tag = "session",
    responses((status = 204, description = "The cookie logs in no more"), Problem))]
pub(super) async fn end_session(State(watched): State<Watched>, head: Parts) -> Result<Response, Problem> {
    admit(&watched, &head).await?;
    let cookie = watched.console.sessions.end(&head.headers, is_https(&watched, &head.headers));
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

/// None for a caller that has to log in first.
async fn admit(watched: &Watched, head: &Parts) -> Result<Option<Identity>, Problem> {
    if watched.console.mode == ConsoleMode::Off {
        return Err(Problem::missing("this broker serves no console: http.console is off"));
    }
    caller::check_origin(watched, head)?;
    let identity = caller::identify(watched, head).await.ok();
    if !identity.as_ref().is_some_and(Identity::is_authenticated) {
        caller::check_host(watched, head)?;
    }
    Ok(identity)
}

/// Whether the browser's own connection uses TLS.
fn is_https(watched: &Watched, headers: &HeaderMap) -> bool {
    let forwarded = headers.get("x-forwarded-proto").and_then(|value| value.to_str().ok()?.split(',').next());
    watched.has_tls || forwarded.is_some_and(|scheme| scheme.trim().eq_ignore_ascii_case("https"))
}

fn describe(watched: &Watched, identity: Option<&Identity>) -> impl IntoResponse + use<> {
    let logins = &watched.console.logins;
    let may_describe = |Identity { principal, address, .. }: &Identity| {
        watched.broker.may(principal, address.ip(), Operation::Describe, Resource::Cluster)
    };
    #[cfg(feature = "sql")]
    let sql = watched.sql.is_some();
    #[cfg(not(feature = "sql"))]
    let sql = false;
    let session = Session {
        user: identity
            .filter(|known| known.is_authenticated())
            .map(|known| known.principal.name().to_owned()),
        login_required: logins.are_asked_by_http,
        password_login: logins.mechanisms.iter().any(|sasl| matches!(sasl, Sasl::Plain | Sasl::Scram(_))),
        token_login: logins.mechanisms.contains(&Sasl::Token) && logins.tokens.is_some(),
        may_describe_cluster: identity.is_some_and(may_describe),
        read_only: watched.console.mode == ConsoleMode::ReadOnly,
        sql,
        version: env!("CARGO_PKG_VERSION"),
    };
    ([(header::CACHE_CONTROL, "no-store")], Json(session))
}
