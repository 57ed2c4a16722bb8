//! Authenticates requests, and gives handlers the caller and a Kafka client that acts on the caller's behalf.
//!
//! Invariant: every route passes through [`admit`], so a new route requires a login unless it is listed in [`PUBLIC_PATHS`]. The schema registry,
//! which is the fallback for unmatched paths, calls [`log_in`] itself. The Iceberg catalog's token route checks a password itself.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    extract::{FromRequestParts, Request, State},
    http::{StatusCode, header, request::Parts},
    middleware::Next,
    response::Response,
};
use klamm_broker::{IN_PROCESS_ADDRESS, Identity, LoginError, Operation, Resource};
use klamm_client::{Client, Options};

use crate::{AppState, cross_site::is_cross_origin, peer::Peer, problem::Problem};

/// The Kafka client id of HTTP callers, used for quotas and audit events.
pub(crate) const CLIENT_ID: &str = "http";
/// The request timeout of the in-process Kafka client.
const KAFKA_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Distinguishes the Iceberg catalog's tokens, which are sessions, from those of an identity provider.
pub(crate) const CATALOG_TOKEN_PREFIX: &str = "klamm-session.";
pub(crate) const OIDC_LOGIN_PATH: &str = "/api/v1/session/oidc";
pub(crate) const OIDC_CALLBACK_PATH: &str = "/api/v1/session/oidc/callback";
/// Routes that need no login, because they reveal no data and change nothing. Health probes can't log in, and some can't choose their
/// `Host`. The session routes do their own checks.
const PUBLIC_PATHS: [&str; 9] = [
    "/api/v1/session",
    OIDC_LOGIN_PATH,
    OIDC_CALLBACK_PATH,
    "/livez",
    "/startupz",
    "/readyz",
    "/stopz",
    "/api/v1/openapi.json",
    "/sql",
];

/// Middleware that authenticates the caller, and cancels the handler if the login expires. The handler's time is charged to the caller's
/// request quota.
pub(crate) async fn admit(
    State(app): State<AppState>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if PUBLIC_PATHS.contains(&request.uri().path()) {
        return Ok(next.run(request).await);
    }
    let (mut head, body) = request.into_parts();
    let identity = log_in(&app, &head).await?;
    head.extensions.insert(identity.clone());
    head.extensions.insert(app.console.guard(&head.headers));
    let handler = Box::pin(next.run(Request::from_parts(head, body)));
    tokio::select! { biased;
        expired = identity.expired() => Err(expired.into()),
        response = app.broker.limits.within_request_quota(&identity.principal, CLIENT_ID, handler) => Ok(response),
    }
}

/// Authenticates a request. Refuses it if it may come from another site's page, or if it is a change from a read-only console.
pub(crate) async fn log_in(app: &AppState, head: &Parts) -> Result<Identity, Problem> {
    check_origin(app, head)?;
    let identity = identify(app, head).await;
    let identity = identity
        .inspect_err(|error| app.broker.access.audit_missing_login(error, client_address(app, head)))?;
    if !identity.is_authenticated() {
        check_host(app, head)?;
    }
    app.console.guard(&head.headers).check_route(&head.method, head.uri.path())?;
    Ok(identity)
}

/// Authenticates a request by the console's cookie, or else by the `Authorization` header. The cookie comes first, because a browser may
/// send that header for a proxy.
pub(crate) async fn identify(app: &AppState, head: &Parts) -> Result<Identity, LoginError> {
    let (broker, address) = (&app.broker, client_address(app, head));
    let sessions = app.console.cookie.read(&head.headers);
    if let Some(identity) = sessions.iter().find_map(|session| broker.access.resume_session(session, address))
    {
        return Ok(identity);
    }
    let authorization = head.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let is_catalog = head.uri.path().starts_with("/iceberg/");
    // pyiceberg sends this header if it has no credentials.
    let authorization = authorization.filter(|value| !(is_catalog && *value == "Bearer None"));
    if is_catalog
        && let Some((scheme, token)) = authorization.and_then(|value| value.split_once(' '))
        && scheme.eq_ignore_ascii_case("Bearer")
        && let Some(session) = token.trim().strip_prefix(CATALOG_TOKEN_PREFIX)
        && let Some(identity) = broker.access.resume_session(session, address)
    {
        return Ok(identity);
    }
    peer(head).log_in(broker, authorization, address, app.env.clock.monotonic()).await
}

/// Returns the client address for ACLs and audit events: the connection's peer address, or the one that a trusted proxy forwards.
pub(crate) fn client_address(app: &AppState, head: &Parts) -> SocketAddr {
    app.trusted_proxies.client_address(peer(head).address, &head.headers)
}

pub(crate) fn check_origin(app: &AppState, head: &Parts) -> Result<(), Problem> {
    if !head.method.is_safe() && is_cross_origin(&head.headers) {
        let why = "cross-origin requests may not make changes; a proxy must forward the Host header";
        return Err(refuse(app, head, why.to_owned()));
    }
    Ok(())
}

/// Refuses a request whose `Host` is not allowed. Call it only for requests without a login.
pub(crate) fn check_host(app: &AppState, head: &Parts) -> Result<(), Problem> {
    if let Some(host) = head.headers.get(header::HOST).map(|host| String::from_utf8_lossy(host.as_bytes()))
        && !app.allowed_hosts.allows(&host)
    {
        let why = format!(
            "the host {host:.255} is not served without a login; add it to http.allowed.hosts, or use localhost or an IP address"
        );
        return Err(refuse(app, head, why));
    }
    Ok(())
}

pub(crate) fn peer(head: &Parts) -> &Peer {
    head.extensions.get::<Arc<Peer>>().expect("every connection has this extension")
}

fn refuse(app: &AppState, head: &Parts, why: String) -> Problem {
    // Health probes still pass, so only this log line shows that a proxy is locked out.
    if app.refusal_log_limit.allows(app.env.clock.monotonic()) {
        tracing::warn!(why, address = %peer(head).address, "HTTP request refused");
    }
    Problem::new(StatusCode::FORBIDDEN, why)
}

/// The caller of a route. As an extractor, it admits only users who may describe the cluster. The Kafka protocol handlers authorize
/// everything else.
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    pub(crate) app: AppState,
}

impl Caller {
    /// Returns whether the ACLs allow the caller this operation.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.app.broker.access.may(&self.identity.principal, self.identity.address.ip(), operation, resource)
    }

    /// Like [`Self::may`], for an operation that the caller attempts: a denial is written to the audit log.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.app.broker.access.authorize(&self.identity.principal, self.identity.address, operation, resource)
    }

    /// Returns a Kafka client that acts for the caller on this broker and, through it, on all others.
    pub(crate) fn client(&self) -> Client {
        let options = Options {
            bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
            client_id: CLIENT_ID.to_owned(),
            timeout: KAFKA_REQUEST_TIMEOUT,
            ..Options::default()
        };
        let Identity { principal, address, .. } = &self.identity;
        Client::new(self.app.broker.in_process_env(principal.clone(), address.ip()), options)
    }
}

impl FromRequestParts<AppState> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, Problem> {
        let AnyCaller(caller) = AnyCaller::from_request_parts(parts, app).await?;
        if !caller.authorize(Operation::Describe, Resource::Cluster) {
            return Err(Problem::new(
                StatusCode::UNAUTHORIZED,
                "log in as a user who may describe the cluster",
            ));
        }
        Ok(caller)
    }
}

/// An extractor that admits every user. Its routes must show only what the user's ACLs allow.
pub(crate) struct AnyCaller(pub(crate) Caller);

impl FromRequestParts<AppState> for AnyCaller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, Problem> {
        let identity = parts.extensions.get::<Identity>().expect("the request was admitted").clone();
        Ok(Self(Caller { identity, app: app.clone() }))
    }
}
