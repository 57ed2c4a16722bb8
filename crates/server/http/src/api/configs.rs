//! The configurations of running brokers (`/api/v1/configs`) and of groups.

use std::collections::BTreeMap;

use axum::{Json, extract::State, http::StatusCode};
use klamm_broker::{Operation, Resource, audit};
use klamm_client::{Client, ConfigChange, ConfigOwner};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{Body, Path, Query};
use crate::{
    AppState,
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// Selects one broker's configuration, or the cluster-wide defaults.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct BrokerQuery {
    /// A broker's id. If omitted, the values that were set for all brokers are used.
    pub(super) broker: Option<i32>,
}

type Configs = BTreeMap<String, Option<String>>;

async fn describe_configs(client: &Client, of: &ConfigOwner) -> Result<Json<Configs>, Problem> {
    let all = client.configs(of).await?;
    Ok(Json(all.into_iter().map(|config| (config.name, config.value)).collect()))
}

async fn describe_group_configs(client: &Client, group: &str) -> Result<Json<Configs>, Problem> {
    let all = client.group_configs(group).await?;
    Ok(Json(all.into_iter().map(|config| (config.name, config.value)).collect()))
}

fn to_changes(configs: Configs) -> Vec<ConfigChange> {
    let change = |(name, value)| match value {
        Some(value) => ConfigChange::Set(name, value),
        None => ConfigChange::Delete(name),
    };
    configs.into_iter().map(change).collect()
}

fn config_owner(query: &BrokerQuery) -> ConfigOwner {
    query.broker.map_or(ConfigOwner::Brokers, ConfigOwner::Broker)
}

/// Show a broker's configuration, or the values that were set for all brokers
#[utoipa::path(get, path = "/api/v1/configs", tag = "cluster", params(BrokerQuery),
    responses((status = 200, body = BTreeMap<String, Option<String>>), Problem))]
pub(super) async fn show(caller: Caller, Query(query): Query<BrokerQuery>) -> Result<Json<Configs>, Problem> {
    describe_configs(&caller.client(), &config_owner(&query)).await
}

/// Configure running brokers; null removes a value
#[utoipa::path(patch, path = "/api/v1/configs", tag = "cluster", params(BrokerQuery), request_body = BTreeMap<String, Option<String>>,
    responses((status = 200, body = BTreeMap<String, Option<String>>), Problem))]
pub(super) async fn alter(
    caller: Caller,
    Query(query): Query<BrokerQuery>,
    Body(changes): Body<Configs>,
) -> Result<Json<Configs>, Problem> {
    let (client, config_owner) = (caller.client(), config_owner(&query));
    client.alter_configs(&config_owner, &to_changes(changes)).await?;
    describe_configs(&client, &config_owner).await
}

/// Show a group's configuration, with the defaults
#[utoipa::path(get, path = "/api/v1/groups/{group}/configs", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = BTreeMap<String, Option<String>>), Problem))]
pub(super) async fn show_group_configs(
    AnyCaller(caller): AnyCaller,
    Path(group): Path<String>,
) -> Result<Json<Configs>, Problem> {
    describe_group_configs(&caller.client(), &group).await
}

/// Configure a group, which need not exist yet; null removes a value
#[utoipa::path(patch, path = "/api/v1/groups/{group}/configs", tag = "groups", params(("group" = String, Path)),
    request_body = BTreeMap<String, Option<String>>, responses((status = 200, body = BTreeMap<String, Option<String>>), Problem))]
pub(super) async fn alter_group_configs(
    AnyCaller(caller): AnyCaller,
    Path(group): Path<String>,
    Body(changes): Body<Configs>,
) -> Result<Json<Configs>, Problem> {
    let client = caller.client();
    client.alter_group_configs(&group, &to_changes(changes)).await?;
    describe_group_configs(&client, &group).await
}

/// Make this broker reload its configuration file and its certificates
#[utoipa::path(post, path = "/api/v1/reload", tag = "cluster",
    responses((status = 202, description = "Accepted; the broker logs the result"), Problem))]
pub(super) async fn reload(State(app): State<AppState>, caller: Caller) -> Result<StatusCode, Problem> {
    if !caller.authorize(Operation::AlterConfigs, Resource::Cluster) {
        return Err(Problem::new(StatusCode::FORBIDDEN, "the user may not configure the cluster"));
    }
    audit::reload_requested(&caller.identity);
    app.broker.configs.reload_requested.notify_one();
    Ok(StatusCode::ACCEPTED)
}
