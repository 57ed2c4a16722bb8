//! `/api/v1/groups`.

use axum::{Json, http::StatusCode};
use klamm_broker::audit;
use klamm_client::{At, Lag, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Body, Path, Query, page::Page};
use crate::{caller::Caller, problem::Problem};

/// A page of groups.
#[derive(Serialize, ToSchema)]
pub(super) struct Groups {
    /// The groups, by name.
    groups: Vec<Listed>,
    /// What to give as `after` for the next page. Null on the last page.
    next: Option<String>,
}

/// A group in a list.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedGroup)]
struct Listed {
    /// Its name.
    name: String,
    /// Its state, such as `Stable`.
    state: String,
    /// Its kind: `classic` or `consumer`.
    kind: String,
}

/// A group.
#[derive(Serialize, ToSchema)]
pub(super) struct Group {
    /// Its name.
    name: String,
    /// Its state, such as `Stable`.
    state: String,
    /// What shares the partitions out.
    assignor: String,
    /// Its members.
    members: Vec<Member>,
    /// How far it is with each partition.
    offsets: Vec<Offset>,
}

/// A member.
#[derive(Serialize, ToSchema)]
struct Member {
    /// Its id.
    id: String,
    /// The client's id.
    client: String,
    /// From where it connects.
    host: String,
    /// What it reads, such as `orders[0]`.
    partitions: Vec<String>,
}

/// How far a group is.
#[derive(Serialize, ToSchema)]
struct Offset {
    topic: String,
    partition: i32,
    /// The next offset that the group reads.
    committed: i64,
    /// Where the partition ends. Null if it is gone.
    end: Option<i64>,
    /// The records between.
    lag: Option<i64>,
}

/// Where a group's offsets shall go.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = OffsetReset)]
pub(super) struct Reset {
    /// The topic.
    topic: String,
    /// The partition; all if it is not given.
    #[schema(minimum = 0)]
    partition: Option<i32>,
    /// Where to.
    to: To,
    /// Do it. Without this it is a dry run.
    #[serde(default)]
    execute: bool,
}

/// A place in a partition.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Place)]
enum To {
    /// The first record.
    Earliest,
    /// The end.
    Latest,
    /// An offset, or the nearest one that there is.
    Offset(i64),
    /// The first record of this time or later, in milliseconds since 1970.
    Time(i64),
}

/// What a reset changes.
#[derive(Serialize, ToSchema)]
pub(super) struct Changes {
    /// Whether it was done.
    executed: bool,
    /// The offsets.
    offsets: Vec<Moved>,
}

/// An offset that changes.
#[derive(Serialize, ToSchema)]
struct Moved {
    topic: String,
    partition: i32,
    /// The offset so far.
    current: Option<i64>,
    /// The new one.
    new: i64,
}

/// List consumer groups
#[utoipa::path(get, path = "/api/v1/groups", tag = "groups", params(Page), responses((status = 200, body = Groups), Problem))]
pub(super) async fn list(caller: Caller, Query(page): Query<Page>) -> Result<Json<Groups>, Problem> {
    let mut all = caller.client().groups().await?;
    all.sort_by(|a, b| a.id.cmp(&b.id));
    let (groups, next) = page.of(all, |group| &group.id)?;
    let listed =
        |group: klamm_client::ListedGroup| Listed { name: group.id, state: group.state, kind: group.kind };
    Ok(Json(Groups { groups: groups.into_iter().map(listed).collect(), next }))
}

/// Show a group, its members and how far it is
#[utoipa::path(get, path = "/api/v1/groups/{group}", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = Group), Problem))]
pub(super) async fn show(caller: Caller, Path(name): Path<String>) -> Result<Json<Group>, Problem> {
    let client = caller.client();
    let described = client.describe_group(&name).await?;
    let described = described.ok_or_else(|| Problem::missing(format!("there is no group {name}")))?;
    let member = |member: klamm_client::GroupMember| Member {
        id: member.id,
        client: member.client,
        host: member.host,
        partitions: member.assigned.iter().map(ToString::to_string).collect(),
    };
    let offset = |lag: Lag| Offset {
        lag: lag.records(),
        topic: lag.of.topic,
        partition: lag.of.partition,
        committed: lag.committed,
        end: lag.end,
    };
    let offsets = client.lag(&name, false).await?.into_iter().map(offset).collect();
    Ok(Json(Group {
        name,
        state: described.state,
        assignor: described.assignor,
        members: described.members.into_iter().map(member).collect(),
        offsets,
    }))
}

/// Delete a group that has no members, with its offsets
#[utoipa::path(delete, path = "/api/v1/groups/{group}", tag = "groups", params(("group" = String, Path)),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete(caller: Caller, Path(name): Path<String>) -> Result<StatusCode, Problem> {
    caller.client().delete_group(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Move the offsets of a group that has no members
#[utoipa::path(post, path = "/api/v1/groups/{group}/reset", tag = "groups", request_body = Reset, params(("group" = String, Path)),
    responses((status = 200, body = Changes), Problem))]
pub(super) async fn reset(
    caller: Caller,
    Path(name): Path<String>,
    Body(reset): Body<Reset>,
) -> Result<Json<Changes>, Problem> {
    let client = caller.client();
    let partitions = client.partitions(&reset.topic, reset.partition).await?;
    client.check_is_empty(&name).await?;
    let current = client.committed(&name, Some(&partitions)).await?;
    let new = match reset.to {
        To::Earliest => client.offsets(&partitions, At::Earliest, false).await?,
        To::Latest => client.offsets(&partitions, At::Latest, false).await?,
        To::Time(ms) => client.offsets(&partitions, At::Time(ms), false).await?,
        To::Offset(offset) => client.nearest(&partitions, offset).await?,
    };
    if reset.execute {
        client.set_offsets(&name, &new).await?;
        audit::offsets_reset(&caller.identity, &name, new.len());
    }
    let moved = |(of, new): (TopicPartition, i64)| Moved {
        current: current.get(&of).copied(),
        topic: of.topic,
        partition: of.partition,
        new,
    };
    Ok(Json(Changes { executed: reset.execute, offsets: new.into_iter().map(moved).collect() }))
}
