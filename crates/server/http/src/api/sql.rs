//! SQL by HTTP, and the files of the engine for browsers.
//!
//! Contract: a client that closes the connection cancels its statement, and so does the end of its login. `response` sends the rows.

mod response;
mod writes;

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
use crate::{Watched, console::read_only::Guard, problem::Problem};

/// What a broker with SQL serves.
#[derive(Clone)]
pub struct Sql {
    /// Runs the statements.
    pub database: Arc<Database>,
    /// The folder that `clients/web/build` has made. It is served at `/sql/`.
    pub web: Option<PathBuf>,
}

/// A statement.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SqlStatement)]
pub(super) struct Asked {
    /// One statement.
    #[schema(example = "SELECT 1")]
    sql: String,
    /// The values of `$1`, `$2`, ….
    #[serde(default)]
    #[schema(value_type = Vec<Value>)]
    parameters: Vec<Box<RawValue>>,
    /// json, ndjson, arrow, csv, safe-csv, table, box or markdown; json if it is not given.
    format: Option<String>,
    /// Less time than `sql.timeout.ms`, in milliseconds.
    timeout_ms: Option<u64>,
}

/// Run a statement of SQL
#[utoipa::path(post, path = "/api/v1/sql", tag = "sql", request_body = Asked, responses(
    (status = 200, description = "The rows", content(("application/json"), ("application/x-ndjson"), ("application/vnd.apache.arrow.stream"), ("text/csv"), ("text/plain"))),
    (status = 422, description = "The statement exceeds its time or memory limit"),
    Problem))]
pub(super) async fn run(
    State(watched): State<Watched>,
    Extension(identity): Extension<Identity>,
    Extension(guard): Extension<Guard>,
    Body(asked): Body<Asked>,
) -> Result<Response, Problem> {
    let sql =
        watched.sql.ok_or_else(|| Problem::missing("this broker serves no SQL: sql.enable is false"))?;
    let form = asked
        .format
        .map_or(Ok(ResultFormat::Json), |name| name.parse())
        .map_err(|why| Problem::bad(format!("format: {why}")))?;
    let statement = Statement::one(&asked.sql).map_err(Error::from)?;
    let mut session = sql
        .database
        .session(Caller { principal: Some(identity.principal.to_text()), from: identity.address.ip() }, None);
    session.limit_time(asked.timeout_ms.map(Duration::from_millis));
    let parameters = asked.parameters.iter().zip(1..).map(|(value, number)| {
        klamm_sql::raw_parameter(value).map_err(|why| Problem::bad(format!("the parameter ${number}: {why}")))
    });
    let parameters = parameters.collect::<Result<Vec<_>, _>>()?;
    if guard.is_read_only {
        let types = parameters.iter().map(|value| Some(value.data_type())).collect();
        guard.check(writes::may_write(&session, &statement, types).await?)?;
    }
    let answer = session.run(statement, parameters).await?;
    Ok(response::respond(answer, form, identity).await?)
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let status = match error.kind {
            ErrorKind::Syntax | ErrorKind::Invalid => StatusCode::BAD_REQUEST,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Denied => StatusCode::FORBIDDEN,
            ErrorKind::Exists | ErrorKind::DuplicateKey => StatusCode::CONFLICT,
            ErrorKind::OutOfMemory | ErrorKind::TimedOut => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.message)
    }
}

pub(super) async fn page(watched: State<Watched>) -> Result<Response, Problem> {
    file(watched, Path("index.html".to_owned())).await
}

/// A file of the engine for browsers. They are kept compressed, and every browser that runs them takes gzip.
pub(super) async fn file(
    State(watched): State<Watched>,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let how =
        "the browser engine is not installed: run clients/web/build, and set sql.web to clients/web/dist";
    let folder = watched.sql.and_then(|sql| sql.web).ok_or_else(|| Problem::missing(how))?;
    let media_type = match name.split_once('.').filter(|(stem, _)| !stem.contains('/')) {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "js")) => "text/javascript",
        Some((_, "wasm")) => "application/wasm",
        _ => return Err(Problem::missing("there is no such file")),
    };
    let bytes = watched
        .env
        .disk
        .read(&folder.join(format!("{name}.gz")))
        .await
        .map_err(|error| Problem::missing(format!("{name}: {error}")))?;
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_ENCODING, "gzip"),
        (header::CACHE_CONTROL, "private, max-age=3600"),
    ];
    Ok((headers, bytes).into_response())
}
