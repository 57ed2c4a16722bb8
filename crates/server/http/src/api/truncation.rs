//! `POST /api/v1/topics/{topic}/truncate`: deletes a topic's oldest records, or all of them.
//!
//! Contract: the rights, the topic's policy and all offsets are checked before anything is deleted, also in a dry run. The handler of
//! DeleteRecords writes the audit events.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use klamm_broker::{Operation, Resource};
use klamm_client::{At, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Body, Path};
use crate::{caller::AnyCaller, problem::Problem};

/// A request to delete records. It has either `all` or `partitions`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Truncation {
    /// Delete all records of all partitions.
    #[serde(default)]
    all: bool,
    /// The partitions to delete from, each at most once.
    #[serde(default)]
    partitions: Vec<PartitionTruncation>,
    /// Delete the records. Without this, the request is a dry run.
    #[serde(default)]
    execute: bool,
}

/// The records to delete from one partition.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PartitionTruncation {
    /// The partition index.
    #[schema(minimum = 0)]
    partition: i32,
    /// The offset of the first record that stays, at most the partition's end offset. If omitted, all its records are deleted.
    #[schema(minimum = 0)]
    before: Option<i64>,
}

/// The records that a truncation deletes.
#[derive(Serialize, ToSchema)]
pub(super) struct Truncated {
    /// Whether the records were deleted.
    executed: bool,
    /// The requested partitions, in order.
    partitions: Vec<TruncatedPartition>,
}

/// The offsets that are deleted from a partition: from `first` up to, but not including, `before`.
#[derive(Serialize, ToSchema)]
struct TruncatedPartition {
    /// The partition index.
    partition: i32,
    /// The partition's first offset before the deletion.
    first: i64,
    /// The partition's first offset after the deletion.
    before: i64,
}

/// Delete the records of a topic up to an offset, or all of them
#[utoipa::path(post, path = "/api/v1/topics/{topic}/truncate", tag = "topics", request_body = Truncation, params(("topic" = String, Path)),
    responses((status = 200, body = Truncated), Problem))]
pub(super) async fn truncate(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
    Body(Truncation { all, partitions, execute }): Body<Truncation>,
) -> Result<Json<Truncated>, Problem> {
    if all != partitions.is_empty() {
        return Err(Problem::bad_request("give either \"all\": true or a list of partitions"));
    }
    let refusal = |status, why: &dyn std::fmt::Display| {
        Problem::new(status, format!("the records of topic {name} can't be deleted: {why}"))
    };
    if !caller.authorize(Operation::Delete, Resource::Topic(&name)) {
        return Err(refusal(StatusCode::FORBIDDEN, &"the user is not authorized for Delete on it"));
    }
    let client = caller.client();
    let topic = client.topic(&name, false).await?;
    if topic.internal {
        return Err(refusal(StatusCode::CONFLICT, &"it is internal"));
    }
    if let Some(protection) = caller.app.broker.metadata.record_protection(&name) {
        return Err(refusal(StatusCode::CONFLICT, &protection));
    }
    let mut requested = BTreeMap::new();
    for PartitionTruncation { partition, before } in partitions {
        if topic.partitions.binary_search_by_key(&partition, |one| one.index).is_err() {
            return Err(Problem::not_found(format!("topic {name} has no partition {partition}")));
        }
        if requested.insert(TopicPartition::new(&name, partition), before).is_some() {
            return Err(Problem::bad_request(format!("partition {partition} is listed twice")));
        }
    }
    if all {
        requested.extend(topic.partitions.iter().map(|one| (TopicPartition::new(&name, one.index), None)));
    }
    let selected: Vec<_> = requested.keys().cloned().collect();
    let firsts = client.offsets(&selected, At::Earliest, false).await?;
    let ends = client.offsets(&selected, At::Latest, false).await?;
    let mut partitions = Vec::with_capacity(requested.len());
    for (of, before) in requested {
        let (first, end) = (firsts[&of], ends[&of]);
        let before = before.unwrap_or(end);
        if !(0..=end).contains(&before) {
            return Err(Problem::bad_request(format!(
                "the offset {before} is outside {of}; expected 0 to its end offset, {end}"
            )));
        }
        partitions.push(TruncatedPartition { partition: of.partition, first, before: before.max(first) });
    }
    if execute {
        let changed = partitions.iter().filter(|one| one.before > one.first);
        let before = changed.map(|one| (one.partition, one.before)).collect();
        client.delete_records(&name, &before).await.map_err(|error| {
            Problem::from(error)
                .with_note("some of the records may have been deleted, and the request can be repeated")
        })?;
    }
    Ok(Json(Truncated { executed: execute, partitions }))
}
