//! The probes `/livez`, `/startupz`, `/readyz` and `/stopz`. They need no login, and respond even while the broker is loading.

use std::time::Duration;

use axum::{
    Router,
    extract::State,
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
    routing::get,
};

use crate::{AppState, registry};

const OK: &str = "ok\n";
const STOP_WAIT_MAX: Duration = Duration::from_secs(25);

/// Whether the process responds, even while the broker is loading
#[utoipa::path(get, path = "/livez", tag = "health", responses(
    (status = 200, description = "The process responds", body = String, content_type = "text/plain")
))]
pub(crate) async fn live() -> &'static str {
    OK
}

/// Whether the broker has loaded, and serves clients
#[utoipa::path(get, path = "/startupz", tag = "health", responses(
    (status = 200, description = "The broker has started", body = String, content_type = "text/plain"),
    (status = 503, description = "The broker is loading, or waiting for its stores or peers", body = String, content_type = "text/plain")
))]
pub(crate) async fn started() -> &'static str {
    OK
}

/// Whether the broker serves all its shards, and its replicas have caught up
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, description = "The broker is ready", body = String, content_type = "text/plain"),
    (status = 503, description = "The broker is not ready; one line for each reason", body = String, content_type = "text/plain")
))]
pub(crate) async fn ready(State(app): State<AppState>) -> Response {
    match app.broker.monitoring.unready_reasons() {
        reasons if reasons.is_empty() => OK.into_response(),
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n").into_response(),
    }
}

/// Wait up to 25 seconds until this broker may stop, as a hook before its shutdown
#[utoipa::path(get, path = "/stopz", operation_id = "await_stop", tag = "health", responses(
    (status = 200, description = "The broker may stop", body = String, content_type = "text/plain"),
    (status = 503, description = "Its stop would cause an outage; one line for each reason", body = String, content_type = "text/plain")
))]
pub(crate) async fn may_stop(State(app): State<AppState>) -> Response {
    let (mut blockers, deadline) = (Vec::new(), app.env.clock.monotonic() + STOP_WAIT_MAX);
    while app.env.clock.monotonic() < deadline {
        blockers = app.broker.monitoring.may_stop(app.broker.id()).await.unwrap_or_default().blockers;
        if blockers.is_empty() {
            return OK.into_response();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    (StatusCode::SERVICE_UNAVAILABLE, blockers.join("\n") + "\n").into_response()
}

/// Returns a router with only the probes.
pub(crate) fn router() -> Router<AppState> {
    Router::new().route("/livez", get(live)).route("/startupz", get(started)).route("/readyz", get(ready))
}

/// Returns the router that handles all paths until the broker has started. Each response closes its connection, so that the next request
/// can reach the real routes.
pub(crate) fn startup_router() -> Router {
    Router::new().route("/livez", get(live_while_starting)).fallback(respond_while_starting)
}

async fn live_while_starting() -> Response {
    ([(header::CONNECTION, "close")], OK).into_response()
}

async fn respond_while_starting(uri: Uri) -> Response {
    let (status, message) = (StatusCode::SERVICE_UNAVAILABLE, "the broker is starting");
    let response = match registry::has_path(uri.path()) {
        true => registry::error(status, message),
        false => (status, format!("{message}\n")).into_response(),
    };
    ([(header::CONNECTION, "close")], response).into_response()
}
