//! Admits requests, and gives handlers the caller and a Kafka client that acts for it.
//!
//! Invariant: every route passes [`admit`], so a new one needs a login unless it is listed in [`PUBLIC`]. The schema registry, which
//! gets what no route matches, calls [`log_in`] by itself.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    extract::{FromRequestParts, Request, State},
    http::{StatusCode, header, request::Parts},
    middleware::Next,
    response::Response,
};
use klamm_broker::{IN_PROCESS_ADDRESS, Identity, LoginError, Operation, Resource};
use klamm_client::{Client, Options};

use crate::{Watched, cross_site::is_cross_origin, peer::Peer, problem::Problem};

/// The client id of HTTP's callers, for quotas and audit lines.
pub(crate) const CLIENT_ID: &str = "http";
/// After this time a call gives up.
const TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const OIDC_LOGIN_PATH: &str = "/api/v1/session/oidc";
pub(crate) const OIDC_CALLBACK_PATH: &str = "/api/v1/session/oidc/callback";
/// Routes that reveal no data and change nothing. Health probes can't log in, and some can't choose their `Host`.
/// The routes of the session make their own checks.
const PUBLIC: [&str; 8] = [
    "/api/v1/session",
    OIDC_LOGIN_PATH,
    OIDC_CALLBACK_PATH,
    "/livez",
    "/startupz",
    "/readyz",
    "/api/v1/openapi.json",
    "/sql",
];

/// Logs the caller in, and runs the handler for as long as the login holds. The handler's time counts for the caller's quota.
pub(crate) async fn admit(
    State(watched): State<Watched>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if PUBLIC.contains(&request.uri().path()) {
        return Ok(next.run(request).await);
    }
    let (mut head, body) = request.into_parts();
    let identity = log_in(&watched, &head).await?;
    head.extensions.insert(identity.clone());
    head.extensions.insert(watched.console.guard(&head.headers));
    let handler = Box::pin(next.run(Request::from_parts(head, body)));
    tokio::select! { biased;
        expired = identity.expired() => Err(expired.into()),
        response = watched.broker.within_request_quota(&identity.principal, CLIENT_ID, handler) => Ok(response),
    }
}

/// Says who sent a request. Refuses it if it may come from a page of another site, or is a change by a read-only console.
pub(crate) async fn log_in(watched: &Watched, head: &Parts) -> Result<Identity, Problem> {
    check_origin(watched, head)?;
    let identity = identify(watched, head).await?;
    if !identity.is_authenticated() {
        check_host(watched, head)?;
    }
    watched.console.guard(&head.headers).check_route(&head.method, head.uri.path())?;
    Ok(identity)
}

/// By the console's cookie, or else by the header `Authorization`, which a browser may send for a proxy.
pub(crate) async fn identify(watched: &Watched, head: &Parts) -> Result<Identity, LoginError> {
    let (broker, address) = (&watched.broker, client_address(watched, head));
    let sessions = watched.console.cookie.read(&head.headers);
    if let Some(identity) = sessions.iter().find_map(|session| broker.resume_session(session, address)) {
        return Ok(identity);
    }
    let authorization = head.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    peer(head).log_in(broker, authorization, address, watched.env.clock.monotonic()).await
}

/// The address by which ACLs and audit events go: the connection's, or the one that a trusted proxy names.
pub(crate) fn client_address(watched: &Watched, head: &Parts) -> SocketAddr {
    watched.trusted_proxies.client_address(peer(head).address, &head.headers)
}

pub(crate) fn check_origin(watched: &Watched, head: &Parts) -> Result<(), Problem> {
    if !head.method.is_safe() && is_cross_origin(&head.headers) {
        let why = "cross-origin requests may not make changes; a proxy must forward the Host header";
        return Err(refuse(watched, head, why.to_owned()));
    }
    Ok(())
}

/// For a request without a login.
pub(crate) fn check_host(watched: &Watched, head: &Parts) -> Result<(), Problem> {
    if let Some(host) = head.headers.get(header::HOST).map(|host| String::from_utf8_lossy(host.as_bytes()))
        && !watched.allowed_hosts.allows(&host)
    {
        let why = format!(
            "the host {host:.255} is not served without a login; add it to http.allowed.hosts, or use localhost or an IP address"
        );
        return Err(refuse(watched, head, why));
    }
    Ok(())
}

fn peer(head: &Parts) -> &Peer {
    head.extensions.get::<Arc<Peer>>().expect("each connection has it")
}

fn refuse(watched: &Watched, head: &Parts, why: String) -> Problem {
    // Health probes still pass, so without this line nothing would show that a proxy is locked out.
    if watched.refusal_log_limit.allows(watched.env.clock.monotonic()) {
        tracing::warn!(why, address = %peer(head).address, "HTTP request refused");
    }
    Problem::new(StatusCode::FORBIDDEN, why)
}

/// The caller of a route. As an extractor, it admits only users who may describe the cluster. The handlers of Kafka's protocol
/// decide what else they may do.
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    pub(crate) watched: Watched,
}

impl Caller {
    /// Whether the access control lists allow it.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.watched.broker.may(&self.identity.principal, self.identity.address.ip(), operation, resource)
    }

    /// [`Self::may`] for an operation that the caller attempts. A denial gets an audit line.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.watched.broker.authorize(&self.identity.principal, self.identity.address, operation, resource)
    }

    /// Acts for the caller at this broker, and through it at all others.
    pub(crate) fn client(&self) -> Client {
        let options = Options {
            bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
            client_id: CLIENT_ID.to_owned(),
            timeout: TIMEOUT,
            ..Options::default()
        };
        let Identity { principal, address, .. } = &self.identity;
        Client::new(self.watched.broker.in_process_env(principal.clone(), address.ip()), options)
    }
}

impl FromRequestParts<Watched> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, watched: &Watched) -> Result<Self, Problem> {
        let AnyCaller(caller) = AnyCaller::from_request_parts(parts, watched).await?;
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

impl FromRequestParts<Watched> for AnyCaller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, watched: &Watched) -> Result<Self, Problem> {
        let identity = parts.extensions.get::<Identity>().expect("the request was admitted").clone();
        Ok(Self(Caller { identity, watched: watched.clone() }))
    }
}
