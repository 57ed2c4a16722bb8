//! Computes the lag of groups, and prepares resets of their offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::group_details::is_other_group_type;
use crate::{At, Client, Error, GroupType, Result, TopicPartition};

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
    /// The committed offset, or the start offset for a share group.
    pub offset: i64,
    /// The partition's end offset; None if the partition no longer exists.
    pub end: Option<i64>,
    /// The number of records left to consume. A share group may already be done with some of the records after its start offset.
    pub lag: Option<i64>,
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
    /// Returns the lag of a classic, consumer or streams group. With `only_committed`, the lag is measured to the last stable offset.
    pub async fn lag(&self, group: &str, only_committed: bool) -> Result<Vec<Lag>> {
        let committed = self.committed(group, None).await?;
        self.with_end_offsets(committed, only_committed).await
    }

    /// Returns the offsets and lag of a group of any type; empty if there is no such group. `only_committed` is as for [`Self::lag`], but
    /// the broker computes a share group's lag by its own rule.
    pub async fn group_offsets(&self, group: &str, only_committed: bool) -> Result<Vec<GroupOffset>> {
        let mut lags = empty_if_other_group_type(Box::pin(self.lag(group, only_committed)).await)?;
        let mut broker_lags = BTreeMap::new();
        if lags.is_empty() {
            let mut starts = BTreeMap::new();
            for one in empty_if_other_group_type(Box::pin(self.share_offsets(group)).await)? {
                broker_lags.extend(one.lag.map(|lag| (one.of.clone(), lag)));
                starts.insert(one.of, one.start);
            }
            lags = Box::pin(self.with_end_offsets(starts, only_committed)).await?;
        }
        let offset = |one: Lag| GroupOffset {
            lag: broker_lags.get(&one.of).copied().or(one.records()),
            offset: one.committed,
            end: one.end,
            of: one.of,
        };
        Ok(lags.into_iter().map(offset).collect())
    }

    /// Pairs each committed offset with the end offset of its partition.
    async fn with_end_offsets(
        &self,
        committed: BTreeMap<TopicPartition, i64>,
        only_committed: bool,
    ) -> Result<Vec<Lag>> {
        let mut topics: Vec<_> = committed.keys().map(|tp| tp.topic.clone()).collect();
        topics.dedup();
        if topics.is_empty() {
            return Ok(vec![]);
        }
        let metadata = self.refresh(Some(&topics), false).await?;
        let exists = |tp: &&TopicPartition| {
            let topic = metadata.topics.get(&tp.topic);
            topic.is_some_and(|topic| topic.partitions.iter().any(|one| one.index == tp.partition))
        };
        let ends = self.offsets(committed.keys().filter(exists), At::Latest, only_committed).await?;
        let lag = |(tp, committed)| {
            let end = ends.get(&tp).copied();
            Lag { of: tp, committed, end }
        };
        Ok(committed.into_iter().map(lag).collect())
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
        let Some(details) = self.group_details(group).await? else { return Ok(None) };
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
fn empty_if_other_group_type<T>(list: Result<Vec<T>>) -> Result<Vec<T>> {
    match list {
        Err(error) if is_other_group_type(&error) => Ok(Vec::new()),
        list => list,
    }
}
