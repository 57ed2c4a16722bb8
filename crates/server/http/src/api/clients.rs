//! `/api/v1/clients`: the connections of all brokers, with their load.

use axum::Json;
use klamm_api::access::{AccessClient, ConnectionQuery, ConnectionSort, Connections};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{Query, page::validate_limit};
use crate::{caller::AnyCaller, problem::Problem};

/// Filters and the order for the list of connections.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ClientSelection {
    /// Only the connections of this user, such as `alice` or `User:alice`.
    user: Option<String>,
    /// Only those that have written or read records of this topic.
    topic: Option<String>,
    /// Only those whose user, client id, software or address contains this text, ignoring case.
    search: Option<String>,
    /// One row for all connections with the same user, client id and software.
    #[serde(default)]
    by_client: bool,
    /// The figure by which the rows descend; `bytes` by default.
    #[param(inline)]
    sort: Option<ConnectionSort>,
    /// The maximum number of rows; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// List the connections of Kafka clients; a user without Describe on the cluster sees only itself and its teams
#[utoipa::path(get, path = "/api/v1/clients", tag = "cluster", params(ClientSelection), responses((status = 200, body = Connections), Problem))]
pub(super) async fn list_clients(
    AnyCaller(caller): AnyCaller,
    Query(selection): Query<ClientSelection>,
) -> Result<Json<Connections>, Problem> {
    let ClientSelection { user, topic, search, by_client, sort, limit } = selection;
    let query = ConnectionQuery {
        user: user.map(|user| if user.starts_with("User:") { user } else { format!("User:{user}") }),
        search,
        topic,
        by_client,
        sort: sort.unwrap_or_default(),
        limit: validate_limit(limit)?,
    };
    Ok(Json(AccessClient::of(&caller.client()).connections(&query).await?))
}
