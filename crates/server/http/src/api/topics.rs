//! `/api/v1/topics`.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use klamm_broker::{Operation, Resource};
use klamm_client::{At, Client, ConfigChange, ConfigOwner, Error, NewTopic, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Path, Query};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// A topic.
#[derive(Serialize, ToSchema)]
pub(super) struct Topic {
    /// The topic's name.
    name: String,
    /// The topic's partitions, in order.
    partitions: Vec<Partition>,
    /// The configuration that was set for this topic; with `defaults`, its complete configuration.
    configs: BTreeMap<String, Option<String>>,
}

/// A partition.
#[derive(Serialize, ToSchema)]
struct Partition {
    /// The partition index.
    partition: i32,
    /// The id of the leader. Null if there is none.
    leader: Option<i32>,
    /// The brokers that are assigned a replica.
    replicas: Vec<i32>,
    /// The brokers whose replica is in sync.
    in_sync: Vec<i32>,
    /// The offset of the partition's first record.
    first: Option<i64>,
    /// The offset that the partition's next record will get.
    end: Option<i64>,
}

/// The options for showing a topic.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ShowQuery {
    /// Include the complete configuration, not only the values that were set for the topic.
    #[serde(default)]
    defaults: bool,
}

/// A topic to create.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewTopic)]
pub(super) struct New {
    /// The topic's name.
    #[schema(example = "orders", min_length = 1, max_length = 249)]
    name: String,
    /// The number of partitions; the cluster's default if omitted.
    #[schema(minimum = 1)]
    partitions: Option<i32>,
    /// The number of replicas; the cluster's default if omitted.
    #[schema(minimum = 1)]
    replicas: Option<i16>,
    /// Configurations, such as `{"retention.ms": "86400000"}`.
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

/// Changes to a topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TopicChange)]
pub(super) struct Change {
    /// The new number of partitions, which must exceed the current one.
    #[schema(minimum = 1)]
    partitions: Option<i32>,
    /// Configurations to set; null resets one to its default.
    #[serde(default)]
    configs: BTreeMap<String, Option<String>>,
}

/// Create a topic
#[utoipa::path(post, path = "/api/v1/topics", tag = "topics", request_body = New, responses((status = 201, body = Topic), Problem))]
pub(super) async fn create(
    AnyCaller(caller): AnyCaller,
    Body(new): Body<New>,
) -> Result<(StatusCode, Json<Topic>), Problem> {
    let New { name, partitions, replicas, configs } = new;
    if partitions.is_some_and(|count| count < 1) || replicas.is_some_and(|count| count < 1) {
        return Err(Problem::bad_request("a topic has at least one partition and one replica"));
    }
    let client = caller.client();
    let new = NewTopic { name, partitions, replicas, configs: configs.into_iter().collect() };
    client.create_topic(&new).await?;
    Ok((StatusCode::CREATED, Json(describe_after_change(&caller, &client, new.name).await?)))
}

/// Show a topic, its partitions and its configuration
#[utoipa::path(get, path = "/api/v1/topics/{topic}", tag = "topics", params(("topic" = String, Path), ShowQuery),
    responses((status = 200, body = Topic), Problem))]
pub(super) async fn show(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Query(detail): Query<ShowQuery>,
) -> Result<Json<Topic>, Problem> {
    Ok(Json(describe_topic(&caller, &caller.client(), &topic, detail.defaults).await?))
}

/// Builds the response to a create or alter request. Create and AlterConfigs do not imply Describe, so a caller without Describe gets only
/// the name: a change that succeeded must not look refused.
async fn describe_after_change(caller: &Caller, client: &Client, name: String) -> Result<Topic, Problem> {
    match caller.may(Operation::Describe, Resource::Topic(&name)) {
        true => describe_topic(caller, client, &name, false).await,
        false => Ok(Topic { name, partitions: Vec::new(), configs: BTreeMap::new() }),
    }
}

async fn describe_topic(
    caller: &Caller,
    client: &Client,
    name: &str,
    defaults: bool,
) -> Result<Topic, Problem> {
    let metadata = client.refresh(Some(&[name.to_owned()]), false).await?;
    let topic = metadata.topics.get(name).filter(|topic| !topic.partitions.is_empty());
    let Some(topic) = topic else {
        // This call fails with the specific error.
        client.topic(name, false).await?;
        return Err(Problem::not_found(format!("there is no topic {name}")));
    };
    let led = topic.partitions.iter().filter(|one| metadata.brokers.contains_key(&one.leader));
    let led: Vec<_> = led.map(|one| TopicPartition::new(name, one.index)).collect();
    let first = client.offsets(&led, At::Earliest, false).await?;
    let end = client.offsets(&led, At::Latest, false).await?;
    let partition = |one: &klamm_client::Partition| {
        let of = TopicPartition::new(name, one.index);
        Partition {
            partition: one.index,
            leader: end.contains_key(&of).then_some(one.leader),
            replicas: one.replicas.clone(),
            in_sync: one.isr.clone(),
            first: first.get(&of).copied(),
            end: end.get(&of).copied(),
        }
    };
    let partitions = topic.partitions.iter().map(partition).collect();
    // A user may be allowed to describe a topic, but not its configuration.
    let configs = match caller.may(Operation::DescribeConfigs, Resource::Topic(name)) {
        true => client.configs(&ConfigOwner::Topic(name.to_owned())).await?,
        false => Vec::new(),
    };
    let shown = configs.into_iter().filter(|config| config.own || defaults);
    let configs = shown.map(|config| (config.name, config.value)).collect();
    Ok(Topic { name: name.to_owned(), partitions, configs })
}

/// Give a topic more partitions, or change its configuration
#[utoipa::path(patch, path = "/api/v1/topics/{topic}", tag = "topics", request_body = Change, params(("topic" = String, Path)),
    responses((status = 200, body = Topic), Problem))]
pub(super) async fn alter(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Body(change): Body<Change>,
) -> Result<Json<Topic>, Problem> {
    let client = caller.client();
    let changes = change.configs.into_iter().map(|(name, value)| match value {
        Some(value) => ConfigChange::Set(name, value),
        None => ConfigChange::Delete(name),
    });
    let changes: Vec<_> = changes.collect();
    if !changes.is_empty() {
        client.alter_configs(&ConfigOwner::Topic(topic.clone()), &changes).await?;
    }
    if let Some(count) = change.partitions {
        client.grow_topic(&topic, count).await?;
    }
    Ok(Json(describe_after_change(&caller, &client, topic).await?))
}

/// Delete a topic with all its records
#[utoipa::path(delete, path = "/api/v1/topics/{topic}", tag = "topics", params(("topic" = String, Path)),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
) -> Result<StatusCode, Problem> {
    let deleted = caller.client().delete_topics(&[topic]).await?;
    deleted.into_iter().try_for_each(|(_, done)| done).map_err(|error: Error| error)?;
    Ok(StatusCode::NO_CONTENT)
}
