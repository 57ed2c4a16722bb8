//! `/api/v1/groups`: classic, consumer and share groups. A share group's start offsets stand where the others have committed offsets.

pub(super) mod diagnosis;
mod facts;
mod findings;
mod summaries;

use axum::{Extension, Json, http::StatusCode};
use klamm_broker::{Operation, Resource, audit};
use klamm_client::{At, Client, GroupDetails, GroupOffset, GroupType, MemberDetails, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Path, Query, page::Page};
use crate::{
    caller::{AnyCaller, Caller},
    console::read_only::Guard,
    problem::Problem,
};

/// Which groups, and which part of their list.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Selection {
    /// Only what comes after this name: `next` of the page before.
    after: Option<String>,
    /// How many at most; 100 if it is not given.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Only groups of this kind: `classic`, `consumer` or `share`.
    kind: Option<String>,
    /// Only groups whose name contains this, in any case.
    search: Option<String>,
    /// Only groups that have offsets in this topic. `lag` then counts this topic alone.
    topic: Option<String>,
    /// Adds `total`, and each group's `members` and `lag`.
    details: Option<bool>,
}

/// Which partitions of a topic.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Partitions {
    /// The partition; all if it is not given. Not for a share group.
    #[param(minimum = 0)]
    partition: Option<i32>,
}

/// A page of groups.
#[derive(Serialize, ToSchema)]
pub(super) struct Groups {
    /// The groups, by name.
    groups: Vec<Listed>,
    /// What to give as `after` for the next page. Null on the last page.
    next: Option<String>,
    /// With `details`: how many groups all pages have together.
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<usize>,
}

/// A group in a list.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedGroup)]
struct Listed {
    /// Its name.
    name: String,
    /// Its state, such as `Stable`.
    state: String,
    /// Its kind: `classic`, `consumer` or `share`.
    kind: String,
    /// With `details`: how many members it has. Left out if the user may not describe the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<usize>,
    /// With `details`: its lag in the topics that the user may describe. Left out if it has no offsets there, or a partition is offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<i64>,
}

/// A group.
#[derive(Serialize, ToSchema)]
pub(super) struct Group {
    /// Its name.
    name: String,
    /// Its state, such as `Stable`.
    state: String,
    /// Its kind: `classic`, `consumer` or `share`.
    kind: String,
    /// Its epoch. Null for a classic group.
    epoch: Option<i32>,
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
    /// The instance id of a static member.
    instance: Option<String>,
    /// The client's id.
    client: String,
    /// From where it connects.
    host: String,
    /// What it reads, such as `orders[0]`.
    partitions: Vec<String>,
}

/// A group's offsets.
#[derive(Serialize, ToSchema)]
pub(super) struct GroupOffsets {
    /// The lag of all partitions together.
    lag: i64,
    /// How far it is with each partition.
    offsets: Vec<Offset>,
}

/// How far a group is.
#[derive(Serialize, ToSchema)]
struct Offset {
    topic: String,
    partition: i32,
    /// The next offset that the group reads. Of a share group, its start offset.
    committed: i64,
    /// Where the partition ends. Null if it is gone.
    end: Option<i64>,
    /// The records between; of a share group, those that it is not done with.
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
    /// Create the group as a share group if it does not exist.
    #[serde(default)]
    share: bool,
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

/// Describes a group. Its members' assignments have only topics that the caller may describe, which DescribeGroups does not check.
async fn known(caller: &Caller, client: &Client, name: &str) -> Result<GroupDetails, Problem> {
    let details = client.group_details(name).await?;
    let mut details = details.ok_or_else(|| Problem::missing(format!("there is no group {name}")))?;
    for member in &mut details.members {
        member.assigned.retain(|of| caller.may(Operation::Describe, Resource::Topic(&of.topic)));
    }
    Ok(details)
}

async fn offsets_of(client: &Client, name: &str) -> Result<Vec<Offset>, Problem> {
    let all = client.group_offsets(name, false).await?;
    let offset = |one: GroupOffset| Offset {
        topic: one.of.topic,
        partition: one.of.partition,
        committed: one.offset,
        end: one.end,
        lag: one.lag,
    };
    Ok(all.into_iter().map(offset).collect())
}

/// List groups
#[utoipa::path(get, path = "/api/v1/groups", tag = "groups", params(Selection), responses((status = 200, body = Groups), Problem))]
pub(super) async fn list(
    AnyCaller(caller): AnyCaller,
    Query(selection): Query<Selection>,
) -> Result<Json<Groups>, Problem> {
    let Selection { after, limit, kind, search, topic, details } = selection;
    let client = caller.client();
    let mut all = match kind {
        None => client.groups().await?,
        Some(kind) => {
            let Some(group_type) = GroupType::named(&kind) else {
                return Err(Problem::bad(format!("kind is {kind:?}; expected classic, consumer or share")));
            };
            client.groups_of_type(group_type).await?
        }
    };
    // Kafka's API lists all groups to a user who may describe the cluster.
    all.retain(|group| caller.may(Operation::Describe, Resource::Group(&group.id)));
    if let Some(search) = search.map(|search| search.to_lowercase()) {
        all.retain(|group| group.id.to_lowercase().contains(&search));
    }
    all.sort_by(|a, b| a.id.cmp(&b.id));
    let mut summaries = summaries::Summaries::new(&caller, &client, topic.as_deref())?;
    if topic.is_some() {
        summaries.load(&all).await?;
        all.retain(|group| summaries.has_offsets(&group.id));
    }
    let details = details.unwrap_or(false);
    let total = details.then_some(all.len());
    let (groups, next) = Page { after, limit }.of(all, |group| &group.id)?;
    if details {
        if topic.is_none() {
            summaries.load(&groups).await?;
        }
        Box::pin(summaries.complete(&groups)).await?;
    }
    let listed = |group: klamm_client::ListedGroup| Listed {
        members: summaries.members(&group.id).filter(|_| details),
        lag: summaries.lag(&group.id).filter(|_| details),
        name: group.id,
        state: group.state,
        kind: group.kind,
    };
    Ok(Json(Groups { groups: groups.into_iter().map(listed).collect(), next, total }))
}

/// Show a group, its members and how far it is
#[utoipa::path(get, path = "/api/v1/groups/{group}", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = Group), Problem))]
pub(super) async fn show(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
) -> Result<Json<Group>, Problem> {
    let client = caller.client();
    let details = known(&caller, &client, &name).await?;
    let offsets = offsets_of(&client, &name).await?;
    let member = |member: MemberDetails| Member {
        id: member.id,
        instance: member.instance,
        client: member.client,
        host: member.host,
        partitions: member.assigned.iter().map(ToString::to_string).collect(),
    };
    Ok(Json(Group {
        name,
        state: details.state,
        kind: details.group_type.name().to_owned(),
        epoch: details.epoch,
        assignor: details.assignor,
        members: details.members.into_iter().map(member).collect(),
        offsets,
    }))
}

/// Show a group's offsets and its lag
#[utoipa::path(get, path = "/api/v1/groups/{group}/offsets", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = GroupOffsets), Problem))]
pub(super) async fn show_offsets(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
) -> Result<Json<GroupOffsets>, Problem> {
    let client = caller.client();
    let offsets = offsets_of(&client, &name).await?;
    if offsets.is_empty() {
        known(&caller, &client, &name).await?;
    }
    let lag = offsets.iter().filter_map(|one| one.lag).sum();
    Ok(Json(GroupOffsets { lag, offsets }))
}

/// Delete a group's offsets in a topic that no member reads; a share group must have no members
#[utoipa::path(delete, path = "/api/v1/groups/{group}/offsets/{topic}", tag = "groups",
    params(("group" = String, Path), ("topic" = String, Path), Partitions),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete_offsets(
    AnyCaller(caller): AnyCaller,
    Path((name, topic)): Path<(String, String)>,
    Query(which): Query<Partitions>,
) -> Result<StatusCode, Problem> {
    let client = caller.client();
    let partitions = client.partitions(&topic, which.partition).await?;
    let group_type = known(&caller, &client, &name).await?.group_type;
    match (group_type, which.partition) {
        (GroupType::Share, None) => client.delete_share_offsets(&name, &topic).await?,
        (GroupType::Share, Some(_)) => {
            return Err(Problem::bad(format!(
                "{name} is a share group, whose offsets are deleted by topic; leave out partition"
            )));
        }
        _ => client.delete_offsets(&name, &partitions).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a group that has no members, with its offsets
#[utoipa::path(delete, path = "/api/v1/groups/{group}", tag = "groups", params(("group" = String, Path)),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
) -> Result<StatusCode, Problem> {
    caller.client().delete_group(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Move the offsets of a group that has no members
#[utoipa::path(post, path = "/api/v1/groups/{group}/reset", tag = "groups", request_body = Reset, params(("group" = String, Path)),
    responses((status = 200, body = Changes), Problem))]
pub(super) async fn reset(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
    Extension(guard): Extension<Guard>,
    Body(reset): Body<Reset>,
) -> Result<Json<Changes>, Problem> {
    guard.check(reset.execute)?;
    let client = caller.client();
    let partitions = client.partitions(&reset.topic, reset.partition).await?;
    let prepared = Box::pin(client.prepare_reset(&name, &partitions, reset.share)).await?;
    let new = match reset.to {
        To::Earliest => client.offsets(&partitions, At::Earliest, false).await?,
        To::Latest => client.offsets(&partitions, At::Latest, false).await?,
        To::Time(ms) => client.offsets(&partitions, At::Time(ms), false).await?,
        To::Offset(offset) => client.nearest(&partitions, offset).await?,
    };
    if reset.execute {
        prepared.execute(&client, &new).await?;
        audit::offsets_reset(&caller.identity, &name, new.len());
    }
    let moved = |(of, new): (TopicPartition, i64)| Moved {
        current: prepared.current.get(&of).copied(),
        topic: of.topic,
        partition: of.partition,
        new,
    };
    Ok(Json(Changes { executed: reset.execute, offsets: new.into_iter().map(moved).collect() }))
}
