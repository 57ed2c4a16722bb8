//! SQL over HTTP, and the static files of the SQL engine for browsers.
//!
//! Contract: a statement is canceled when its client closes the connection, or when the client's login expires. `response` streams the
//! rows.

mod response;

use std::{path::PathBuf, sync::Arc, time::Duration};

use axum::{
    extract::{Extension, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use klamm_broker::Identity;
use klamm_sql::{Caller, Database, Error, ErrorKind, ResultFormat, Statement};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::{Body, Path};
use crate::{AppState, console::read_only::ReadOnlyGuard, problem::Problem};

/// The state of the SQL routes.
#[derive(Clone)]
pub struct Sql {
    /// Runs the statements.
    pub database: Arc<Database>,
    /// The output directory of `clients/web/build`, which is served at `/sql/`.
    pub web: Option<PathBuf>,
}

/// A SQL statement to run.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SqlStatement)]
pub(super) struct SqlRequest {
    /// One statement.
    #[schema(example = "SELECT 1")]
    sql: String,
    /// The values of `$1`, `$2`, ….
    #[serde(default)]
    #[schema(value_type = Vec<Value>)]
    parameters: Vec<Box<RawValue>>,
    /// json, ndjson, arrow, csv, safe-csv, table, box or markdown; json by default.
    format: Option<String>,
    /// A time limit below `sql.timeout.ms`, in milliseconds.
    timeout_ms: Option<u64>,
}

/// Run a SQL statement
#[utoipa::path(post, path = "/api/v1/sql", tag = "sql", request_body = SqlRequest, responses(
    (status = 200, description = "The rows", content(("application/json"), ("application/x-ndjson"), ("application/vnd.apache.arrow.stream"), ("text/csv"), ("text/plain"))),
    (status = 422, description = "The statement exceeds its time or memory limit"),
    Problem))]
pub(super) async fn run(
    State(app): State<AppState>,
    Extension(identity): Extension<Identity>,
    Extension(guard): Extension<ReadOnlyGuard>,
    Body(request): Body<SqlRequest>,
) -> Result<Response, Problem> {
    let sql = app.sql.ok_or_else(|| Problem::not_found("this broker serves no SQL: sql.enable is false"))?;
    let format = request
        .format
        .map_or(Ok(ResultFormat::Json), |name| name.parse())
        .map_err(|error| Problem::bad_request(format!("format: {error}")))?;
    let statement = Statement::one(&request.sql).map_err(Error::from)?;
    let mut session = sql
        .database
        .session(Caller { principal: Some(identity.principal.to_text()), from: identity.address.ip() }, None);
    session.limit_time(request.timeout_ms.map(Duration::from_millis));
    let parameters = request.parameters.iter().zip(1..).map(|(value, number)| {
        klamm_sql::raw_parameter(value)
            .map_err(|error| Problem::bad_request(format!("the parameter ${number}: {error}")))
    });
    let parameters = parameters.collect::<Result<Vec<_>, _>>()?;
    session.set_read_only(guard.is_read_only);
    let result = session.run(statement, parameters).await;
    guard.check(result.as_ref().is_err_and(|error| error.kind == ErrorKind::ReadOnly))?;
    Ok(response::respond(result?, format, identity).await?)
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let status = match error.kind {
            ErrorKind::Syntax
            | ErrorKind::Invalid
            | ErrorKind::NullValue
            | ErrorKind::TooLong
            | ErrorKind::RowChangedTwice
            | ErrorKind::NotTransactional
            | ErrorKind::NoTransaction
            | ErrorKind::FailedTransaction
            | ErrorKind::NoSavepoint => StatusCode::BAD_REQUEST,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Denied | ErrorKind::ReadOnly => StatusCode::FORBIDDEN,
            ErrorKind::Exists | ErrorKind::DuplicateKey | ErrorKind::HasDependents | ErrorKind::Conflict => {
                StatusCode::CONFLICT
            }
            ErrorKind::OutOfMemory | ErrorKind::TimedOut => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.message)
    }
}

pub(super) async fn serve_engine_page(app: State<AppState>) -> Result<Response, Problem> {
    serve_engine_file(app, Path("index.html".to_owned())).await
}

/// Serves a file of the SQL engine for browsers. The files are stored compressed, because every browser that can run them accepts gzip.
pub(super) async fn serve_engine_file(
    State(app): State<AppState>,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let hint =
        "the browser engine is not installed: run clients/web/build, and set sql.web to clients/web/dist";
    let folder = app.sql.and_then(|sql| sql.web).ok_or_else(|| Problem::not_found(hint))?;
    let media_type = match name.split_once('.').filter(|(stem, _)| !stem.contains('/')) {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "js")) => "text/javascript",
        Some((_, "wasm")) => "application/wasm",
        _ => return Err(Problem::not_found("there is no such file")),
    };
    let bytes = app
        .env
        .disk
        .read(&folder.join(format!("{name}.gz")))
        .await
        .map_err(|error| Problem::not_found(format!("{name}: {error}")))?;
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_ENCODING, "gzip"),
        (header::CACHE_CONTROL, "private, max-age=3600"),
    ];
    Ok((headers, bytes).into_response())
}
