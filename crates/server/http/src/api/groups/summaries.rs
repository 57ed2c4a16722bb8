//! Member counts and lag for many groups, limited to the groups and topics that the caller may describe.
//!
//! Data for the groups that this broker coordinates comes from its metrics, in one pass. The other groups are requested from their
//! coordinators concurrently. End offsets of partitions that other brokers lead take one request per leader.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use klamm_broker::{Operation, Resource};
use klamm_client::{Client, Error, ErrorCode, GroupOffset, GroupType, ListedGroup, TopicPartition};
use tokio::task::JoinSet;

use crate::{caller::Caller, problem::Problem};

/// The maximum number of concurrent requests for groups on other brokers.
const CONCURRENT_REQUESTS_MAX: usize = 64;

/// A group's offset and lag in one partition.
pub(super) struct PartitionProgress {
    pub(super) of: TopicPartition,
    /// The committed offset, or -1 without one. For a share group, it is the start offset.
    pub(super) offset: i64,
    /// The lag, or `None` until the partition's end offset is known.
    pub(super) lag: Option<i64>,
}

#[derive(Default)]
struct GroupSummary {
    members: Option<usize>,
    offsets: Vec<PartitionProgress>,
}

/// Loads and holds the member counts and offsets of groups, by group id.
pub(super) struct GroupSummaries<'a> {
    caller: &'a Caller,
    client: &'a Client,
    /// If set, only offsets in this topic are considered.
    topic: Option<&'a str>,
    groups: BTreeMap<String, GroupSummary>,
}

impl<'a> GroupSummaries<'a> {
    pub(super) fn new(
        caller: &'a Caller,
        client: &'a Client,
        topic: Option<&'a str>,
    ) -> Result<Self, Problem> {
        match topic {
            Some(topic) if !caller.authorize(Operation::Describe, Resource::Topic(topic)) => {
                Err(Problem::new(StatusCode::FORBIDDEN, format!("not authorized to describe topic {topic}")))
            }
            _ => Ok(Self { caller, client, topic, groups: BTreeMap::new() }),
        }
    }

    /// Loads the offsets of these groups.
    pub(super) async fn load(&mut self, groups: &[ListedGroup]) -> Result<(), Problem> {
        let caller = self.caller;
        let visible =
            groups.iter().filter(|group| caller.may(Operation::Describe, Resource::Group(&group.id)));
        let mut missing: BTreeMap<_, _> = visible.map(|group| (group.id.as_str(), group)).collect();
        for group in caller.app.broker.monitoring.group_metrics() {
            if missing.remove(group.name.as_str()).is_some() {
                let offsets = group.offsets.into_iter().map(|(topic, partition, offset, lag)| {
                    PartitionProgress { of: TopicPartition { topic, partition }, offset, lag }
                });
                self.insert(group.name, Some(group.members), offsets.collect());
            }
        }
        for group in caller.app.broker.monitoring.share_group_metrics() {
            // Only a partition's leader can compute a share group's lag.
            let is_counted = group.partitions.iter().all(|one| one.lag.is_some());
            if is_counted && missing.remove(group.name.as_str()).is_some() {
                let offsets = group.partitions.into_iter().map(|one| PartitionProgress {
                    of: TopicPartition { topic: one.topic, partition: one.index },
                    offset: one.start,
                    lag: one.lag.and_then(|lag| lag.try_into().ok()),
                });
                self.insert(group.name, Some(group.members), offsets.collect());
            }
        }
        let request = |client: Client, group: ListedGroup| async move {
            fetch_group_offsets(&client, &group.id, group.group_type() == Some(GroupType::Share)).await
        };
        for (name, offsets) in
            request_per_group(self.client, missing.into_values().collect(), request).await?
        {
            self.insert(name, None, offsets);
        }
        Ok(())
    }

    fn insert(&mut self, name: String, members: Option<usize>, mut offsets: Vec<PartitionProgress>) {
        offsets.retain(|one| match self.topic {
            Some(topic) => one.of.topic == topic,
            None => self.caller.may(Operation::Describe, Resource::Topic(&one.of.topic)),
        });
        self.groups.insert(name, GroupSummary { members, offsets });
    }

    /// Retains only these groups, and requests the member counts and lags that are still missing.
    pub(super) async fn load_missing_details(&mut self, groups: &[ListedGroup]) -> Result<(), Problem> {
        self.groups = groups.iter().filter_map(|group| self.groups.remove_entry(&group.id)).collect();
        self.load_missing_members(groups).await?;
        self.load_missing_lags().await
    }

    /// Requests the member counts of those of these groups that other brokers coordinate.
    pub(super) async fn load_missing_members(&mut self, groups: &[ListedGroup]) -> Result<(), Problem> {
        let uncounted =
            |group: &&ListedGroup| self.groups.get(&group.id).is_some_and(|one| one.members.is_none());
        let uncounted = groups.iter().filter(uncounted).collect();
        let request =
            |client: Client, group: ListedGroup| async move { client.describe_group(&group.id).await };
        for (name, details) in request_per_group(self.client, uncounted, request).await? {
            self.groups.entry(name).or_default().members = details.map(|details| details.members.len());
        }
        Ok(())
    }

    /// Requests the end offsets of the partitions that other brokers lead, and computes the lag in them.
    pub(super) async fn load_missing_lags(&mut self) -> Result<(), Problem> {
        let unknown = self.groups.values().flat_map(|group| &group.offsets).filter(|one| one.lag.is_none());
        let mut unknown: BTreeSet<_> = unknown.map(|one| one.of.clone()).collect();
        let mut topics: Vec<_> = unknown.iter().map(|of| of.topic.clone()).collect();
        topics.dedup();
        if topics.is_empty() {
            return Ok(());
        }
        let metadata = self.client.refresh(Some(&topics), false).await?;
        let leader = |of: &TopicPartition| {
            let partitions = &metadata.topics.get(&of.topic)?.partitions;
            Some(partitions[partitions.binary_search_by_key(&of.partition, |one| one.index).ok()?].leader)
        };
        unknown.retain(|of| leader(of).is_some_and(|leader| leader >= 0));
        let logs = self.client.log_ranges(&Vec::from_iter(unknown), false).await?;
        for group in self.groups.values_mut() {
            // A deleted partition has no lag.
            group.offsets.retain(|one| one.lag.is_some() || leader(&one.of).is_some());
            for one in &mut group.offsets {
                one.lag = one.lag.or_else(|| Some(GroupOffset::lag_in(one.offset, logs.get(&one.of)?)));
            }
        }
        Ok(())
    }

    pub(super) fn has_offsets(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|group| !group.offsets.is_empty())
    }

    pub(super) fn members(&self, group: &str) -> Option<usize> {
        self.groups.get(group)?.members
    }

    /// Returns the group's total lag, or `None` if it has no offsets or the lag of any partition is unknown.
    pub(super) fn lag(&self, group: &str) -> Option<i64> {
        let offsets = &self.groups.get(group).filter(|group| !group.offsets.is_empty())?.offsets;
        offsets.iter().map(|one| one.lag).sum()
    }
}

/// Fetches a group's offsets from its coordinator. Returns an empty list if the group no longer exists.
pub(super) async fn fetch_group_offsets(
    client: &Client,
    group: &str,
    is_share: bool,
) -> Result<Vec<PartitionProgress>, Error> {
    let all: Result<Vec<_>, _> = if is_share {
        let all = Box::pin(client.share_offsets(group)).await;
        all.map(|all| {
            all.into_iter()
                .map(|one| PartitionProgress { of: one.of, offset: one.start, lag: one.lag })
                .collect()
        })
    } else {
        let all = Box::pin(client.group_positions(group)).await;
        all.map(|all| {
            all.into_iter().map(|(of, offset)| PartitionProgress { of, offset, lag: None }).collect()
        })
    };
    match all {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(Vec::new()),
        all => all,
    }
}

/// Runs `request` for each group, and returns the responses with the group ids. Omits the groups for which the caller is not authorized.
async fn request_per_group<T, F>(
    client: &Client,
    groups: Vec<&ListedGroup>,
    request: impl Fn(Client, ListedGroup) -> F,
) -> Result<Vec<(String, T)>, Problem>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let mut all = Vec::new();
    for chunk in groups.chunks(CONCURRENT_REQUESTS_MAX) {
        let mut running = JoinSet::new();
        for &group in chunk {
            let (name, response) = (group.id.clone(), Box::pin(request(client.clone(), group.clone())));
            running.spawn(async move { (name, response.await) });
        }
        for (name, response) in running.join_all().await {
            match response {
                Err(error) if is_denied(&error) => {}
                response => all.push((name, response?)),
            }
        }
    }
    Ok(all)
}

/// Returns whether a request failed authorization.
fn is_denied(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        )
    )
}
