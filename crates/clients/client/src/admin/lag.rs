//! How far groups are behind, and where their offsets would go.

use std::collections::{BTreeMap, BTreeSet};

use super::group_details::is_of_other_type;
use crate::{At, Client, Error, GroupType, Result, TopicPartition};

/// How far a group is with a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lag {
    /// The partition.
    pub of: TopicPartition,
    /// What the group has committed: the next offset it reads.
    pub committed: i64,
    /// Where the partition ends. None if it is gone.
    pub end: Option<i64>,
}

impl Lag {
    /// The records behind what is committed.
    pub fn records(&self) -> Option<i64> {
        self.end.map(|end| (end - self.committed).max(0))
    }
}

/// How far a group of any type is with a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffset {
    /// The partition.
    pub of: TopicPartition,
    /// The committed offset; of a share group, the start offset.
    pub offset: i64,
    /// Where the partition ends. None if it is gone.
    pub end: Option<i64>,
    /// The records that are left. A share group may be done with some of those after its start offset.
    pub lag: Option<i64>,
}

/// A reset of a group's offsets that has changed nothing yet: see [`Client::prepare_reset`].
#[derive(Debug, Clone)]
pub struct OffsetReset {
    /// The committed offsets so far; of a share group, the start offsets. Partitions without one are left out.
    pub current: BTreeMap<TopicPartition, i64>,
    group: String,
    is_share: bool,
}

impl OffsetReset {
    /// Sets these offsets.
    pub async fn execute(&self, client: &Client, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        if self.is_share {
            client.set_share_offsets(&self.group, offsets).await
        } else {
            client.set_offsets(&self.group, offsets).await
        }
    }
}

impl Client {
    /// How far a classic or consumer group is. `only_committed` counts up to the first record of an open transaction.
    pub async fn lag(&self, group: &str, only_committed: bool) -> Result<Vec<Lag>> {
        let committed = self.committed(group, None).await?;
        self.behind(committed, only_committed).await
    }

    /// How far a group of any type is; empty if there is no such group. `only_committed` is that of [`Self::lag`], but the broker counts a
    /// share group's lag by its own rule.
    pub async fn group_offsets(&self, group: &str, only_committed: bool) -> Result<Vec<GroupOffset>> {
        let mut lags = or_empty(Box::pin(self.lag(group, only_committed)).await)?;
        let mut counted = BTreeMap::new();
        if lags.is_empty() {
            let mut starts = BTreeMap::new();
            for one in or_empty(Box::pin(self.share_offsets(group)).await)? {
                counted.extend(one.lag.map(|lag| (one.of.clone(), lag)));
                starts.insert(one.of, one.start);
            }
            lags = Box::pin(self.behind(starts, only_committed)).await?;
        }
        let offset = |one: Lag| GroupOffset {
            lag: counted.get(&one.of).copied().or(one.records()),
            offset: one.committed,
            end: one.end,
            of: one.of,
        };
        Ok(lags.into_iter().map(offset).collect())
    }

    /// These offsets beside the ends of their partitions.
    async fn behind(
        &self,
        committed: BTreeMap<TopicPartition, i64>,
        only_committed: bool,
    ) -> Result<Vec<Lag>> {
        let mut topics: Vec<_> = committed.keys().map(|of| of.topic.clone()).collect();
        topics.dedup();
        if topics.is_empty() {
            return Ok(vec![]);
        }
        let known = self.refresh(Some(&topics), false).await?;
        let exists = |of: &&TopicPartition| {
            let topic = known.topics.get(&of.topic);
            topic.is_some_and(|topic| topic.partitions.iter().any(|one| one.index == of.partition))
        };
        let ends = self.offsets(committed.keys().filter(exists), At::Latest, only_committed).await?;
        let lag = |(of, committed)| {
            let end = ends.get(&of).copied();
            Lag { of, committed, end }
        };
        Ok(committed.into_iter().map(lag).collect())
    }

    /// The offset that is nearest to `offset` in each partition.
    pub async fn nearest(
        &self,
        partitions: &[TopicPartition],
        offset: i64,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let begins = self.offsets(partitions, At::Earliest, false).await?;
        let ends = self.offsets(partitions, At::Latest, false).await?;
        // Retention may move a beginning between the two questions.
        let nearest = |(of, end): (TopicPartition, i64)| {
            let begin = begins[&of];
            (of, offset.clamp(begin, end.max(begin)))
        };
        Ok(ends.into_iter().map(nearest).collect())
    }

    /// Makes sure that a group has no members, so that its offsets can be set. The group need not exist.
    pub async fn check_is_empty(&self, group: &str) -> Result<()> {
        self.type_of_empty_group(group).await.map(drop)
    }

    /// Begins to reset the offsets of a group of any type in these partitions. The group must have no members. If it does not exist, the
    /// reset creates it: as a share group if `share` is set.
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

    /// The type of a group without members; None if there is no such group.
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

/// The list, which is empty if the group is not of the type that was asked for.
fn or_empty<T>(list: Result<Vec<T>>) -> Result<Vec<T>> {
    match list {
        Err(error) if is_of_other_type(&error) => Ok(Vec::new()),
        list => list,
    }
}
