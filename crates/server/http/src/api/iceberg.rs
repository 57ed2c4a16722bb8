//! `/api/v1/iceberg`: the status of the topics' Iceberg tables. A broker without the feature `iceberg` responds with 404.

use axum::{Json, http::request::Parts};
use klamm_api::iceberg::{IcebergClient, TableDetails, TableStatus};
use serde::Serialize;
use utoipa::ToSchema;

use super::Path;
use crate::{
    caller::{AnyCaller, peer},
    console::{cookies::is_https, oidc::console_url},
    problem::Problem,
};

/// The tables of all exported topics that the user may describe.
#[derive(Serialize, ToSchema)]
pub(super) struct IcebergTables {
    /// The tables, by topic.
    tables: Vec<TableStatus>,
}

/// List the Iceberg tables, with their lag
#[utoipa::path(get, path = "/api/v1/iceberg/tables", tag = "iceberg", responses((status = 200, body = IcebergTables), Problem))]
pub(super) async fn list_iceberg_tables(
    AnyCaller(caller): AnyCaller,
) -> Result<Json<IcebergTables>, Problem> {
    Ok(Json(IcebergTables { tables: IcebergClient::of(&caller.client()).statuses().await? }))
}

/// Show a topic's Iceberg table, and a snippet for each reader
#[utoipa::path(get, path = "/api/v1/iceberg/tables/{topic}", tag = "iceberg", params(("topic" = String, Path)),
    responses((status = 200, body = TableDetails), Problem))]
pub(super) async fn show_iceberg_table(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    head: Parts,
) -> Result<Json<TableDetails>, Problem> {
    let status = IcebergClient::of(&caller.client()).status(&topic).await?;
    let root = console_url(&caller.app, &head.headers, is_https(peer(&head).has_tls, &head.headers));
    Ok(Json(TableDetails::new(status, format!("{root}iceberg"))))
}
