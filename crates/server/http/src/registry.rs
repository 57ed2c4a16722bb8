//! The schema registry's HTTP layer: Confluent's REST API at the root of a listener. The broker handles the requests; this module adds
//! authentication, content negotiation and body limits.
//!
//! Contract: a request is authenticated like any other, and needs no permission on the cluster. Every error has Confluent's format.

use std::sync::{Arc, LazyLock};

use axum::{
    body::Bytes,
    extract::{DefaultBodyLimit, FromRequest as _, Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use klamm_broker::registry::{self, BODY_BYTES_MAX, CONTENT_TYPE, ROOTS};

use crate::{
    AppState, caller,
    problem::{Problem, WWW_AUTHENTICATE_CHALLENGE},
};

/// The media types of responses, the preferred one first.
const RESPONSE_MEDIA_TYPES: [&str; 3] =
    [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json"];
/// An additional media type that is accepted for request bodies.
const OCTET_STREAM: &str = "application/octet-stream";

static CLIENT_ID: LazyLock<Arc<str>> = LazyLock::new(|| caller::CLIENT_ID.into());

/// Returns whether a path belongs to the registry.
pub(crate) fn has_path(path: &str) -> bool {
    path.split('/').find(|segment| !segment.is_empty()).is_none_or(|root| ROOTS.contains(&root))
}

/// The fallback handler on a listener that also has other routes. It serves the registry's paths, and returns 404 for the rest.
pub(crate) async fn fallback(app: State<Arc<AppState>>, request: Request) -> Response {
    match has_path(request.uri().path()) {
        true => respond(app, request).await,
        false => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Handles a request as a registry request, whatever its path.
pub(crate) async fn respond(State(app): State<Arc<AppState>>, request: Request) -> Response {
    let media_type = negotiate_media_type(request.headers());
    let response = forward_to_broker(&app, request).await.unwrap_or_else(|problem| {
        let (status, message) = problem.into_parts();
        app.broker.registry.count_registry_response(status.as_u16());
        registry::Response::error(status.as_u16().into(), &message)
    });
    to_http(response, media_type)
}

/// Builds an error response in Confluent's format, without involving the broker.
pub(crate) fn error(status: StatusCode, message: &str) -> Response {
    to_http(registry::Response::error(status.as_u16().into(), message), CONTENT_TYPE)
}

async fn forward_to_broker(app: &AppState, request: Request) -> Result<registry::Response, Problem> {
    let (head, body) = request.into_parts();
    let identity = caller::log_in(app, &head).await?;
    let caller = registry::Caller {
        service: Arc::clone(&app.broker.registry),
        principal: identity.principal.clone(),
        address: identity.address,
        client: Arc::clone(&CLIENT_ID),
    };
    let responding = async {
        let (method, body) = match head.method {
            Method::GET | Method::HEAD => (Method::GET.as_str(), Bytes::new()),
            _ => (head.method.as_str(), read_body(&head.headers, body).await?),
        };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        Ok(caller
            .respond(registry::Request { method: method.to_owned(), target: target.to_owned(), body })
            .await)
    };
    tokio::select! { biased;
        expired = identity.expired() => Err(expired.into()),
        response = responding => response,
    }
}

async fn read_body(headers: &HeaderMap, body: axum::body::Body) -> Result<Bytes, Problem> {
    let mut request = Request::new(body);
    DefaultBodyLimit::max(BODY_BYTES_MAX).apply(&mut request);
    let body = Bytes::from_request(request, &()).await.map_err(|rejection| match rejection.status() {
        status @ StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::new(status, format!("a request may have {BODY_BYTES_MAX} bytes at most"))
        }
        status => Problem::new(status, rejection.body_text()),
    })?;
    let declared = headers.get(header::CONTENT_TYPE).filter(|value| !value.is_empty() && !body.is_empty());
    let Some(declared) = declared else { return Ok(body) };
    let declared = String::from_utf8_lossy(declared.as_bytes());
    if RESPONSE_MEDIA_TYPES.into_iter().chain([OCTET_STREAM]).any(|known| is_media_type(&declared, known)) {
        return Ok(body);
    }
    let message =
        format!("the Content-Type {declared:.255} is not supported; send {CONTENT_TYPE} or application/json");
    Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message))
}

/// Compares media types, ignoring parameters such as the charset.
fn is_media_type(declared: &str, known: &str) -> bool {
    declared.split(';').next().is_some_and(|name| name.trim().eq_ignore_ascii_case(known))
}

/// Chooses the response's media type. The body is the same for all types, so no `Accept` header is refused.
fn negotiate_media_type(headers: &HeaderMap) -> &'static str {
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_accepted = |known: &&str| accepted.split(',').any(|range| is_media_type(range, known));
    RESPONSE_MEDIA_TYPES.into_iter().find(is_accepted).unwrap_or(CONTENT_TYPE)
}

fn to_http(from: registry::Response, media_type: &'static str) -> Response {
    let mut response = Response::new(from.body.into());
    *response.status_mut() = StatusCode::from_u16(from.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    if response.status() == StatusCode::UNAUTHORIZED {
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(WWW_AUTHENTICATE_CHALLENGE));
    }
    response
}
