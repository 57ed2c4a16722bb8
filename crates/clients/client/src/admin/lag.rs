//! Computes the lag of groups, and prepares resets of their offsets.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::group_details::is_other_group_type;
use crate::{At, Client, Error, ErrorCode, GroupType, Result, TopicPartition};

/// The offset of a partition in which a group has not committed.
const NO_OFFSET: i64 = -1;

/// A group's lag in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lag {
    /// The partition.
    pub of: TopicPartition,
    /// The committed offset, which is the next offset that the group reads.
    pub committed: i64,
    /// The partition's end offset; None if the partition no longer exists.
    pub end: Option<i64>,
}

impl Lag {
    /// Returns the number of offsets between the committed offset and the end of the partition.
    pub fn records(&self) -> Option<i64> {
        self.end.map(|end| (end - self.committed).max(0))
    }
}

/// The offset and lag of a group of any type in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffset {
    /// The partition.
    pub of: TopicPartition,
    /// The committed offset, or the start offset for a share group. It is -1 if the group reads the partition and has not committed.
    pub offset: i64,
    /// The partition's end offset; None if the partition no longer exists.
    pub end: Option<i64>,
    /// The number of records left to consume, without deleted ones. Without a commit, it counts all records. A share group may already
    /// be done with some of the records after its start offset.
    pub lag: Option<i64>,
}

impl GroupOffset {
    /// Returns the lag of a group at `offset` in a log with these offsets.
    pub fn lag_in(offset: i64, log: &Range<i64>) -> i64 {
        (log.end - offset.max(log.start)).max(0)
    }
}

/// A prepared reset of a group's offsets, which has not changed anything yet: see [`Client::prepare_reset`].
#[derive(Debug, Clone)]
pub struct OffsetReset {
    /// The current committed offsets, or the start offsets for a share group. Partitions without an offset are omitted.
    pub current: BTreeMap<TopicPartition, i64>,
    group: String,
    is_share: bool,
}

impl OffsetReset {
    /// Performs the reset by setting the group's offsets to `offsets`.
    pub async fn execute(&self, client: &Client, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        if self.is_share {
            client.set_share_offsets(&self.group, offsets).await
        } else {
            client.set_offsets(&self.group, offsets).await
        }
    }
}

impl Client {
    /// Returns the committed offsets of a classic, consumer or streams group, with the ends of their partitions. With `only_committed`, the
    /// end is the last stable offset. [`Self::group_offsets`] also knows deleted records, and partitions without a commit.
    pub async fn lag(&self, group: &str, only_committed: bool) -> Result<Vec<Lag>> {
        let committed = self.committed(group, None).await?;
        let existing = self.existing_partitions(committed.keys()).await?;
        let ends = self.offsets(&existing, At::Latest, only_committed).await?;
        Ok(committed
            .into_iter()
            .map(|(of, committed)| Lag { end: ends.get(&of).copied(), of, committed })
            .collect())
    }

    /// Returns the offsets and lag of a group of any type; empty if there is no such group. `only_committed` is as for [`Self::lag`], but
    /// the broker computes a share group's lag by its own rule.
    pub async fn group_offsets(&self, group: &str, only_committed: bool) -> Result<Vec<GroupOffset>> {
        let mut positions = empty_if_other_group_type(Box::pin(self.group_positions(group)).await)?;
        let mut broker_lags = BTreeMap::new();
        if positions.is_empty() {
            for one in empty_if_other_group_type(Box::pin(self.share_offsets(group)).await)? {
                broker_lags.extend(one.lag.map(|lag| (one.of.clone(), lag)));
                positions.insert(one.of, one.start);
            }
        }
        let existing = self.existing_partitions(positions.keys()).await?;
        let logs = Box::pin(self.log_ranges(&existing, only_committed)).await?;
        let offset = |(of, offset)| GroupOffset {
            lag: broker_lags.get(&of).copied().or(logs.get(&of).map(|log| GroupOffset::lag_in(offset, log))),
            end: logs.get(&of).map(|log| log.end),
            offset,
            of,
        };
        Ok(positions.into_iter().map(offset).collect())
    }

    /// Returns the committed offset, or -1, of each partition that a classic, consumer or streams group reads. A group that subscribes
    /// reads all partitions of the topics in which it has an offset or an assignment.
    pub async fn group_positions(&self, group: &str) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut positions = self.committed(group, None).await?;
        let members = match Box::pin(self.describe_group(group)).await {
            // To describe a consumer or streams group takes rights on all its topics. Such a group subscribes.
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Vec::new(),
            details => match details?
                .filter(|details| details.subscribes && details.group_type != GroupType::Share)
            {
                Some(details) => details.members,
                None => return Ok(positions),
            },
        };
        let mut topics = BTreeSet::from_iter(positions.keys().map(|of| of.topic.clone()));
        let assigned =
            BTreeSet::from_iter(members.iter().flat_map(|member| &member.assigned).map(|of| &of.topic));
        // An assignment can name topics that the client may not describe. To ask for those would be audited as a denial.
        let mut known = self.known();
        if assigned.iter().any(|topic| !topics.contains(*topic) && !known.topics.contains_key(*topic)) {
            known = self.refresh(None, false).await?;
        }
        topics.extend(assigned.into_iter().filter(|topic| known.topics.contains_key(*topic)).cloned());
        for of in self.partitions_of(topics).await? {
            positions.entry(of).or_insert(NO_OFFSET);
        }
        Ok(positions)
    }

    /// Returns the start and end offsets of partitions. With `only_committed`, the end is the last stable offset.
    pub async fn log_ranges(
        &self,
        partitions: &[TopicPartition],
        only_committed: bool,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>> {
        let starts = self.offsets(partitions, At::Earliest, false).await?;
        let ends = self.offsets(partitions, At::Latest, only_committed).await?;
        let range = |(of, end): (TopicPartition, i64)| {
            let start = starts[&of].min(end);
            (of, start..end)
        };
        Ok(ends.into_iter().map(range).collect())
    }

    /// Returns the partitions of those topics that exist, and that the client may describe.
    async fn partitions_of(&self, names: BTreeSet<String>) -> Result<Vec<TopicPartition>> {
        let names = Vec::from_iter(names);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let metadata = self.refresh(Some(&names), false).await?;
        let topics = names.iter().filter_map(|name| metadata.topics.get(name));
        Ok(topics
            .flat_map(|topic| topic.partitions.iter().map(|one| TopicPartition::new(&topic.name, one.index)))
            .collect())
    }

    async fn existing_partitions(
        &self,
        wanted: impl Iterator<Item = &TopicPartition>,
    ) -> Result<Vec<TopicPartition>> {
        let wanted: BTreeSet<_> = wanted.collect();
        let mut all = self.partitions_of(wanted.iter().map(|of| of.topic.clone()).collect()).await?;
        all.retain(|of| wanted.contains(of));
        Ok(all)
    }

    /// Returns `offset` for each partition, clamped to the partition's start and end offsets.
    pub async fn nearest(
        &self,
        partitions: &[TopicPartition],
        offset: i64,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let starts = self.offsets(partitions, At::Earliest, false).await?;
        let ends = self.offsets(partitions, At::Latest, false).await?;
        // Retention may advance the start offset between the two requests.
        let nearest = |(tp, end): (TopicPartition, i64)| {
            let start = starts[&tp];
            (tp, offset.clamp(start, end.max(start)))
        };
        Ok(ends.into_iter().map(nearest).collect())
    }

    /// Checks that a group has no members, so that its offsets can be set. The group need not exist.
    pub async fn check_is_empty(&self, group: &str) -> Result<()> {
        self.type_of_empty_group(group).await.map(drop)
    }

    /// Prepares a reset of the offsets of a group of any type in these partitions. The group must have no members. If it does not exist,
    /// the reset creates it, as a share group if `share` is set.
    pub async fn prepare_reset(
        &self,
        group: &str,
        partitions: &[TopicPartition],
        share: bool,
    ) -> Result<OffsetReset> {
        let existing = self.type_of_empty_group(group).await?;
        let (is_share, current): (bool, BTreeMap<TopicPartition, i64>) = match existing {
            Some(GroupType::Share) => {
                let all = self.share_offsets(group).await?;
                let wanted: BTreeSet<_> = partitions.iter().collect();
                (
                    true,
                    all.into_iter()
                        .filter(|one| wanted.contains(&one.of))
                        .map(|one| (one.of, one.start))
                        .collect(),
                )
            }
            Some(other) if share => {
                return Err(Error::Other(format!("{group} is a {other} group, not a share group")));
            }
            None if share => (true, BTreeMap::new()),
            _ => (false, self.committed(group, Some(partitions)).await?),
        };
        Ok(OffsetReset { current, group: group.to_owned(), is_share })
    }

    /// Returns a group's type, or None if there is no such group. Fails if the group has members.
    #[klamm_env::boxed]
    async fn type_of_empty_group(&self, group: &str) -> Result<Option<GroupType>> {
        let Some(details) = self.describe_group(group).await? else { return Ok(None) };
        let members = match details.members.len() {
            0 => return Ok(Some(details.group_type)),
            1 => "1 member".to_owned(),
            count => format!("{count} members"),
        };
        Err(Error::Other(format!(
            "group {group} has {members} ({}); stop its consumers, then reset",
            details.state
        )))
    }
}

/// Returns `list`, or an empty list if the request failed because the group has another type.
fn empty_if_other_group_type<T: Default>(list: Result<T>) -> Result<T> {
    match list {
        Err(error) if is_other_group_type(&error) => Ok(T::default()),
        list => list,
    }
}
