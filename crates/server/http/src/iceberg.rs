//! `/iceberg/v1`: the read-only Iceberg REST catalog. It calls the broker's private API as the caller, and that API authorizes.
//!
//! Left out: pagination, so each list is complete; vended credentials; scan planning.

pub(crate) mod metrics;
mod tokens;

use std::collections::BTreeSet;

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path, Query, Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::any,
};
use klamm_api::iceberg::{Error, Failure, IcebergClient, Namespace, TableName};
use klamm_broker::{Operation, Resource};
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
    if let (["namespaces", _, "tables", _, "metrics"], &Method::POST) = (&segments[..], &method) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    } else if !method.is_safe() {
        return Err(Problem::new(StatusCode::FORBIDDEN, READ_ONLY).into());
    }
    let (client, broker) = (IcebergClient::of(&caller.client()), &caller.app.broker);
    let catalog = client.catalog(broker.id()).await?;
    let tables_in = |name| tables_in(&catalog.tables, name);
    let response = match segments[..] {
        // A table's own settings would override those of the reader, who may reach the store at another address.
        ["config"] => Json(json!({"defaults": catalog.defaults, "overrides": {}, "endpoints": ENDPOINTS}))
            .into_response(),
        ["namespaces"] if parent.is_empty() => {
            let used =
                catalog.tables.iter().flat_map(|table| Namespace::ALL.map(|kind| [table.namespace_of(kind)]));
            let names: BTreeSet<_> =
                used.chain(Namespace::ALL.map(|kind| [kind.name().to_owned()])).collect();
            Json(json!({"namespaces": names})).into_response()
        }
        ["namespaces"] => {
            tables_in(&parent)?;
            Json(json!({"namespaces": []})).into_response()
        }
        ["namespaces", name] => {
            tables_in(name)?;
            Json(json!({"namespace": [name], "properties": {}})).into_response()
        }
        ["namespaces", name, kind @ ("tables" | "views")] => {
            let names: BTreeSet<_> =
                tables_in(name)?.iter().filter(|_| kind == "tables").map(|(_, table)| &table.table).collect();
            let tables: Vec<_> =
                names.iter().map(|table| json!({"namespace": [name], "name": table})).collect();
            Json(json!({"identifiers": tables})).into_response()
        }
        ["namespaces", name, "tables", table] => {
            // Spark first looks up `topics.orders.snapshots` as a table, and finds the metadata table only after this kind of error.
            let tables = tables_in(name).map_err(|error| CatalogError::no_table(error.message))?;
            let is_topic = broker.metadata.has_topic(table);
            // A hidden table looks like a missing one, but the attempt is audited.
            let (kind, found) = resolve(&tables, table, is_topic).inspect_err(|_| {
                _ = is_topic && caller.authorize(Operation::Describe, Resource::Topic(table));
            })?;
            Json(client.load(broker.id(), kind, &found.topic).await?).into_response()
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

/// Returns the tables of a namespace, each with its topic's names. The default namespaces exist even if they are empty.
fn tables_in<'a>(
    all: &'a [TableName],
    namespace: &str,
) -> Result<Vec<(Namespace, &'a TableName)>, CatalogError> {
    let both = all.iter().flat_map(|table| Namespace::ALL.map(|kind| (kind, table)));
    let tables: Vec<_> = both.filter(|(kind, table)| table.namespace_of(*kind) == namespace).collect();
    if tables.is_empty() && !Namespace::ALL.iter().any(|kind| kind.name() == namespace) {
        let message = format!(
            "there is no namespace {namespace:.255}; by default, the namespaces are topics and errors"
        );
        return Err(CatalogError::not_found("NoSuchNamespaceException", message));
    }
    Ok(tables)
}

/// Finds a table by its name. Trino sends names in lower case, so such a name matches in any case, unless it `is_topic` itself.
fn resolve<'a>(
    tables: &[(Namespace, &'a TableName)],
    name: &str,
    is_topic: bool,
) -> Result<(Namespace, &'a TableName), CatalogError> {
    let has_exact = tables.iter().any(|(_, table)| table.table == name);
    let matches = |table: &TableName| {
        if has_exact || is_topic { table.table == name } else { table.table.to_ascii_lowercase() == name }
    };
    match Vec::from_iter(tables.iter().filter(|(_, table)| matches(table)))[..] {
        [only] => Ok(*only),
        [] => Err(CatalogError::no_table(format!(
            "there is no table {name:.255} that you may see; klamm.iceberg.mode exports a topic"
        ))),
        _ => Err(CatalogError::no_table(format!(
            "several topics have a table named {name:.255}; set their klamm.iceberg.table"
        ))),
    }
}

/// The specification's `IcebergErrorResponse`.
struct CatalogError {
    status: StatusCode,
    exception: &'static str,
    message: String,
}

impl CatalogError {
    fn no_table(message: String) -> Self {
        Self::not_found("NoSuchTableException", message)
    }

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
            Error::Refused(Failure::NotFound(message)) => Self::no_table(message),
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
fn only_a_lower_case_name_that_is_no_topic_matches_in_any_case() {
    let table = |name: &str| TableName {
        topic: name.to_owned(),
        namespace: "topics".to_owned(),
        table: name.to_owned(),
    };
    let all = ["Orders", "Bills", "BILLS", "pk"].map(table);
    let tables = Vec::from_iter(all.iter().map(|table| (Namespace::Topics, table)));
    let names = [("orders", false), ("orders", true), ("bills", false), ("BILLS", true), ("PK", false)];
    let resolved =
        names.map(|(name, is_topic)| resolve(&tables, name, is_topic).ok().map(|(_, table)| &*table.topic));
    assert_eq!(resolved, [Some("Orders"), None, None, Some("BILLS"), None]);
}
