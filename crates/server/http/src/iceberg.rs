//! `/iceberg/v1`: the read-only Iceberg REST catalog. It calls the broker's private API as the caller, and that API authorizes.
//!
//! Left out: pagination, so each list is complete; vended credentials; scan planning.

pub(crate) mod metrics;
mod tokens;

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path, Query, Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::any,
};
use klamm_iceberg_api::{Error, Failure, IcebergClient, Namespace};
use serde::Deserialize;
use serde_json::json;

use crate::{
    AppState,
    caller::{self, AnyCaller},
    problem::{Problem, WWW_AUTHENTICATE_CHALLENGE},
};

/// The routes that the catalog advertises, in the specification's notation.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];
const READ_ONLY: &str =
    "this catalog is read-only: produce to the topic, or change its klamm.iceberg.* settings";

pub(crate) fn router(app: &AppState) -> Router<AppState> {
    Router::new()
        .route("/iceberg/v1/{*path}", any(respond))
        .route_layer(from_fn_with_state(app.clone(), admit))
        .route("/iceberg/v1/oauth/tokens", tokens::route())
}

/// [`caller::admit`], with refusals in Iceberg's format.
async fn admit(app: State<AppState>, request: Request, next: Next) -> Result<Response, CatalogError> {
    Ok(caller::admit(app, request, next).await?)
}

#[derive(Deserialize)]
struct Parameters {
    #[serde(default)]
    parent: String,
}

/// Serves all routes but the login. The body is read only so that the connection stays usable.
async fn respond(
    AnyCaller(caller): AnyCaller,
    method: Method,
    Path(path): Path<String>,
    Query(Parameters { parent }): Query<Parameters>,
    _body: Bytes,
) -> Result<Response, CatalogError> {
    let segments: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let (client, broker) = (IcebergClient::of(&caller.client()), caller.app.broker.id());
    let response = match segments[..] {
        ["namespaces", _, "tables", _, "metrics"] if method == Method::POST => {
            StatusCode::NO_CONTENT.into_response()
        }
        _ if !method.is_safe() => return Err(Problem::new(StatusCode::FORBIDDEN, READ_ONLY).into()),
        ["config"] => Json(json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS})).into_response(),
        ["namespaces"] if parent.is_empty() => {
            let names = Namespace::ALL.map(|namespace| [namespace.name()]);
            Json(json!({"namespaces": names})).into_response()
        }
        ["namespaces"] => {
            namespace(&parent)?;
            Json(json!({"namespaces": []})).into_response()
        }
        ["namespaces", name] => {
            namespace(name)?;
            Json(json!({"namespace": [name], "properties": {}})).into_response()
        }
        ["namespaces", name, kind @ ("tables" | "views")] => {
            namespace(name)?;
            let topics = if kind == "tables" { client.list(broker).await? } else { Vec::new() };
            let tables: Vec<_> =
                topics.iter().map(|topic| json!({"namespace": [name], "name": topic})).collect();
            Json(json!({"identifiers": tables})).into_response()
        }
        ["namespaces", name, "tables", table] => {
            // Spark first looks up `topics.orders.snapshots` as a table, and finds the metadata table only after this kind of error.
            let namespace = namespace(name)
                .map_err(|error| CatalogError::not_found("NoSuchTableException", error.message))?;
            let topics = client.list(broker).await?;
            Json(client.load(broker, namespace, resolve_topic(&topics, table)).await?).into_response()
        }
        ["namespaces", _, "views", _] => {
            return Err(CatalogError::not_found(
                "NoSuchViewException",
                "this catalog has no views".to_owned(),
            ));
        }
        _ => return Err(Problem::not_found("this catalog has no such route").into()),
    };
    Ok(if method == Method::HEAD { StatusCode::NO_CONTENT.into_response() } else { response })
}

fn namespace(name: &str) -> Result<Namespace, CatalogError> {
    Namespace::ALL.into_iter().find(|namespace| namespace.name() == name).ok_or_else(|| {
        let message = format!("there is no namespace {name:.255}; the namespaces are topics and errors");
        CatalogError::not_found("NoSuchNamespaceException", message)
    })
}

/// Returns the only topic that matches a table's name in any case, or else that name. Trino sends names in lower case.
fn resolve_topic<'a>(topics: &'a [String], table: &'a str) -> &'a str {
    let mut matches = topics.iter().filter(|topic| topic.eq_ignore_ascii_case(table));
    match (matches.next(), matches.next()) {
        (Some(topic), None) => topic.as_str(),
        _ => table,
    }
}

/// The specification's `IcebergErrorResponse`.
struct CatalogError {
    status: StatusCode,
    exception: &'static str,
    message: String,
}

impl CatalogError {
    fn not_found(exception: &'static str, message: String) -> Self {
        Self { status: StatusCode::NOT_FOUND, exception, message }
    }
}

impl From<Problem> for CatalogError {
    fn from(problem: Problem) -> Self {
        let (status, message) = problem.into_parts();
        let exception = match status {
            StatusCode::BAD_REQUEST => "BadRequestException",
            StatusCode::UNAUTHORIZED => "NotAuthorizedException",
            StatusCode::FORBIDDEN => "ForbiddenException",
            StatusCode::NOT_FOUND => "NotFoundException",
            StatusCode::SERVICE_UNAVAILABLE => "ServiceUnavailableException",
            _ => "RESTException",
        };
        Self { status, exception, message }
    }
}

impl From<Error> for CatalogError {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(Failure::NotFound(message)) => Self::not_found("NoSuchTableException", message),
            // Readers would report a 404 as a missing table, without its message.
            Error::Refused(Failure::Unsupported(message)) => Problem::bad_request(message).into(),
            error => Problem::from(error).into(),
        }
    }
}

impl IntoResponse for CatalogError {
    fn into_response(self) -> Response {
        let error = json!({"message": self.message, "type": self.exception, "code": self.status.as_u16()});
        let mut response = (self.status, Json(json!({"error": error}))).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(WWW_AUTHENTICATE_CHALLENGE);
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

#[cfg(test)]
#[test]
fn table_names_ignore_case_only_if_unique() {
    let topics = ["Orders", "Bills", "BILLS"].map(str::to_owned);
    let resolved = ["orders", "bills", "BILLS"].map(|table| resolve_topic(&topics, table));
    assert_eq!(resolved, ["Orders", "bills", "BILLS"]);
}
