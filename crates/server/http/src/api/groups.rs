//! `/api/v1/groups`: classic, consumer, share and streams groups. For a share group, start offsets take the place of committed offsets.

pub(super) mod diagnosis;
mod facts;
mod findings;
mod streams;
mod summaries;

use axum::{Extension, Json, http::StatusCode};
use klamm_broker::{Operation, Resource, audit};
use klamm_client::{At, Client, GroupDetails, GroupOffset, GroupType, MemberDetails, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use self::streams::{StreamsMember, StreamsTopology};
use super::{
    Body, Path, Query,
    page::{Order, Page},
};
use crate::{
    caller::{AnyCaller, Caller},
    console::read_only::ReadOnlyGuard,
    problem::Problem,
};

/// Filters and paging for the list of groups.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Selection {
    /// Only groups after this position, which is a name unless `sort` is given. Pass the `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of groups; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Only groups of this kind: `classic`, `consumer`, `share` or `streams`.
    kind: Option<String>,
    /// Only groups whose name contains this text, ignoring case.
    search: Option<String>,
    /// Only groups that have offsets in this topic. `lag` then counts this topic alone.
    topic: Option<String>,
    /// Adds `total`, and each group's `members` and `lag`.
    details: Option<bool>,
    /// The value by which all pages are sorted; `name` by default. Groups for which it is unknown come last.
    #[param(inline)]
    sort: Option<GroupSort>,
    /// The direction of `sort`. By default names ascend, and numbers descend.
    #[param(inline)]
    order: Option<Order>,
}

/// A value by which groups can be sorted.
#[derive(Clone, Copy, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum GroupSort {
    Name,
    Members,
    Lag,
}

/// Selects partitions of a topic.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PartitionQuery {
    /// The partition; all partitions if omitted. Not allowed for a share group.
    #[param(minimum = 0)]
    partition: Option<i32>,
}

/// A page of groups.
#[derive(Serialize, ToSchema)]
pub(super) struct Groups {
    /// The groups, in the requested order.
    groups: Vec<Listed>,
    /// The value to pass as `after` for the next page. Null on the last page.
    next: Option<String>,
    /// With `details`: the number of groups on all pages together.
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<usize>,
}

/// A group in a list.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedGroup)]
struct Listed {
    /// The group's name.
    name: String,
    /// The group's state, such as `Stable`.
    state: String,
    /// The group's kind: `classic`, `consumer`, `share` or `streams`.
    kind: String,
    /// With `details`: the number of members. Omitted if the user may not describe the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<usize>,
    /// With `details`: the group's lag in the topics that the user may describe. Omitted if it has no offsets there, or a partition is
    /// offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<i64>,
}

/// A group.
#[derive(Serialize, ToSchema)]
pub(super) struct Group {
    /// The group's name.
    name: String,
    /// The group's state, such as `Stable`.
    state: String,
    /// The group's kind: `classic`, `consumer`, `share` or `streams`.
    kind: String,
    /// The group epoch. Null for a classic group.
    epoch: Option<i32>,
    /// The assignor that distributes the partitions among the members.
    assignor: String,
    /// The group's members.
    members: Vec<Member>,
    /// The group's offset and lag in each partition.
    offsets: Vec<Offset>,
    /// The topology of a streams group. Omitted for other groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    topology: Option<StreamsTopology>,
}

/// A member of a group.
#[derive(Serialize, ToSchema)]
struct Member {
    /// The member id.
    id: String,
    /// The instance id of a static member.
    instance: Option<String>,
    /// The client's id.
    client: String,
    /// The host from which the member connects.
    host: String,
    /// The assigned partitions, such as `orders[0]`. In a streams group, they are the input of the active tasks.
    partitions: Vec<String>,
    /// The process and the tasks of a member of a streams group. Omitted in other groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    streams: Option<StreamsMember>,
}

/// A group's offsets.
#[derive(Serialize, ToSchema)]
pub(super) struct GroupOffsets {
    /// The lag of all partitions together.
    lag: i64,
    /// The group's offset and lag in each partition.
    offsets: Vec<Offset>,
}

/// A group's offset and lag in one partition.
#[derive(Serialize, ToSchema)]
struct Offset {
    topic: String,
    partition: i32,
    /// The next offset that the group reads, or -1 if it has not committed. For a share group, its start offset.
    committed: i64,
    /// The partition's end offset. Null if the partition no longer exists.
    end: Option<i64>,
    /// The number of records between `committed` and `end`, without deleted ones. For a share group, only those that it has not completed.
    lag: Option<i64>,
}

/// A request to reset a group's offsets.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = OffsetReset)]
pub(super) struct Reset {
    /// The topic.
    topic: String,
    /// The partition; all partitions if omitted.
    #[schema(minimum = 0)]
    partition: Option<i32>,
    /// The position to reset to.
    to: To,
    /// Create the group as a share group if it does not exist.
    #[serde(default)]
    share: bool,
    /// Apply the reset. Without this, the request is a dry run.
    #[serde(default)]
    execute: bool,
}

/// A position in a partition.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Place)]
enum To {
    /// The first record.
    Earliest,
    /// The end of the partition.
    Latest,
    /// An offset, or the nearest existing one.
    Offset(i64),
    /// The first record with this timestamp or a later one, in milliseconds since 1970.
    Time(i64),
}

/// The changes that a reset makes.
#[derive(Serialize, ToSchema)]
pub(super) struct Changes {
    /// Whether the reset was applied.
    executed: bool,
    /// The current and new offset of each partition.
    offsets: Vec<Moved>,
}

/// An offset that changes.
#[derive(Serialize, ToSchema)]
struct Moved {
    topic: String,
    partition: i32,
    /// The offset before the reset.
    current: Option<i64>,
    /// The offset after the reset.
    new: i64,
}

/// Describes a group. Removes from the members' assignments the topics that the caller may not describe, because DescribeGroups does not
/// check that.
async fn describe_group(caller: &Caller, client: &Client, name: &str) -> Result<GroupDetails, Problem> {
    let details = client.describe_group(name).await?;
    let mut details = details.ok_or_else(|| Problem::not_found(format!("there is no group {name}")))?;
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
    let Selection { after, limit, kind, search, topic, details, sort, order } = selection;
    let client = caller.client();
    let mut all = match kind {
        None => client.groups().await?,
        Some(kind) => {
            let Some(group_type) = GroupType::named(&kind) else {
                return Err(Problem::bad_request(format!(
                    "kind is {kind:?}; expected classic, consumer, share or streams"
                )));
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
    let mut summaries = summaries::GroupSummaries::new(&caller, &client, topic.as_deref())?;
    let sort = sort.unwrap_or(GroupSort::Name);
    let loads_all = topic.is_some() || sort != GroupSort::Name;
    if loads_all {
        summaries.load(&all).await?;
    }
    if topic.is_some() {
        all.retain(|group| summaries.has_offsets(&group.id));
    }
    let details = details.unwrap_or(false);
    let total = details.then_some(all.len());
    let page = Page { after, limit };
    let (groups, next) = match sort {
        GroupSort::Name => page.by_name(all, order, |group| &group.id)?,
        GroupSort::Members => {
            Box::pin(summaries.load_missing_members(&all)).await?;
            page.by_number(all, order, |group| {
                (summaries.members(&group.id).map(|count| count as u64), &group.id)
            })?
        }
        GroupSort::Lag => {
            Box::pin(summaries.load_missing_lags()).await?;
            page.by_number(all, order, |group| (summaries.lag(&group.id).map(i64::unsigned_abs), &group.id))?
        }
    };
    if details {
        if !loads_all {
            summaries.load(&groups).await?;
        }
        Box::pin(summaries.load_missing_details(&groups)).await?;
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

/// Show a group with its members, offsets and lag
#[utoipa::path(get, path = "/api/v1/groups/{group}", tag = "groups", params(("group" = String, Path)),
    responses((status = 200, body = Group), Problem))]
pub(super) async fn show(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
) -> Result<Json<Group>, Problem> {
    let client = caller.client();
    let details = describe_group(&caller, &client, &name).await?;
    let offsets = offsets_of(&client, &name).await?;
    let member = |member: MemberDetails| Member {
        id: member.id,
        instance: member.instance,
        client: member.client,
        host: member.host,
        partitions: member.assigned.iter().map(ToString::to_string).collect(),
        streams: member.streams.map(StreamsMember::from),
    };
    Ok(Json(Group {
        name,
        state: details.state,
        kind: details.group_type.name().to_owned(),
        epoch: details.epoch,
        assignor: details.assignor,
        members: details.members.into_iter().map(member).collect(),
        offsets,
        topology: details.topology.map(StreamsTopology::from),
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
        describe_group(&caller, &client, &name).await?;
    }
    let lag = offsets.iter().filter_map(|one| one.lag).sum();
    Ok(Json(GroupOffsets { lag, offsets }))
}

/// Delete a group's offsets in a topic that no member reads; a share group must have no members
#[utoipa::path(delete, path = "/api/v1/groups/{group}/offsets/{topic}", tag = "groups",
    params(("group" = String, Path), ("topic" = String, Path), PartitionQuery),
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn delete_offsets(
    AnyCaller(caller): AnyCaller,
    Path((name, topic)): Path<(String, String)>,
    Query(query): Query<PartitionQuery>,
) -> Result<StatusCode, Problem> {
    let client = caller.client();
    let partitions = client.partitions(&topic, query.partition).await?;
    let group_type = describe_group(&caller, &client, &name).await?.group_type;
    match (group_type, query.partition) {
        (GroupType::Share, None) => client.delete_share_offsets(&name, &topic).await?,
        (GroupType::Share, Some(_)) => {
            return Err(Problem::bad_request(format!(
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

/// Reset the offsets of a group that has no members
#[utoipa::path(post, path = "/api/v1/groups/{group}/reset", tag = "groups", request_body = Reset, params(("group" = String, Path)),
    responses((status = 200, body = Changes), Problem))]
pub(super) async fn reset(
    AnyCaller(caller): AnyCaller,
    Path(name): Path<String>,
    Extension(guard): Extension<ReadOnlyGuard>,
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
