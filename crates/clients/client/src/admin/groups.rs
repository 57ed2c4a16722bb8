//! Groups: list and delete; the committed offsets of classic and consumer groups.

use std::{collections::BTreeMap, fmt};

use klamm_protocol::{
    DeleteGroupsRequest, ErrorCode, ListGroupsRequest, OffsetDeleteRequest, OffsetFetchRequest,
    offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics},
};

use crate::{Client, Error, Result, TopicPartition, membership::BY_NAME};

/// The type of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum GroupType {
    /// Its members speak the classic protocol.
    Classic,
    /// A group of the consumer protocol (KIP-848).
    Consumer,
    /// A share group (KIP-932).
    Share,
}

impl GroupType {
    /// Kafka's name, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }

    /// The type of this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Classic, Self::Consumer, Self::Share]
            .into_iter()
            .find(|one| one.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    /// Its id.
    pub id: String,
    /// Its state; empty from old brokers.
    pub state: String,
    /// classic, consumer, share, streams; empty from old brokers.
    pub kind: String,
    /// What it is for: consumer, connect.
    pub protocol: String,
}

impl ListedGroup {
    /// Its type; None for one that this client does not know, such as `streams`.
    pub fn group_type(&self) -> Option<GroupType> {
        if self.kind.is_empty() { Some(GroupType::Classic) } else { GroupType::named(&self.kind) }
    }
}

impl Client {
    /// The groups of all brokers, by id.
    pub async fn groups(&self) -> Result<Vec<ListedGroup>> {
        let known = self.refresh(Some(&[]), false).await?;
        let mut all = Vec::new();
        for broker in known.brokers.keys() {
            let connection = self.node(*broker).await?;
            let answer = connection.ask(&ListGroupsRequest::default(), i16::MAX, self.timeout()).await?;
            let told = answer.get()?;
            Error::check(told.error_code, None, || format!("listing the groups of broker {broker}"))?;
            all.extend(told.groups.into_iter().map(|group| ListedGroup {
                id: group.group_id.into_owned(),
                state: group.group_state.into_owned(),
                kind: group.group_type.into_owned(),
                protocol: group.protocol_type.into_owned(),
            }));
        }
        all.sort();
        Ok(all)
    }

    /// The groups of one type, by id.
    pub async fn groups_of_type(&self, group_type: GroupType) -> Result<Vec<ListedGroup>> {
        let mut all = self.groups().await?;
        all.retain(|group| group.group_type() == Some(group_type));
        Ok(all)
    }

    /// Deletes a group without members.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
        let code = |told: &klamm_protocol::DeleteGroupsResponse<'_>| {
            told.results.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        Error::check(code(&answer.get()?), None, || format!("can't delete group {group}"))
    }

    /// A group's committed offsets: of these partitions, or all there are. Partitions without one are left out.
    pub async fn committed(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        self.fetch_offsets(group, partitions, false).await
    }

    /// The same of these partitions, once no transaction is about to change them: who takes partitions over must not read again what another
    /// member is just committing (KIP-447).
    pub(crate) async fn settled_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        self.fetch_offsets(group, Some(partitions), true).await
    }

    #[klamm_env::boxed]
    async fn fetch_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        settled: bool,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for of in partitions.unwrap_or_default() {
            by_topic.entry(&of.topic).or_default().push(of.partition);
        }
        let topics = |(name, indexes): (&&str, &Vec<i32>)| OffsetFetchRequestTopics {
            name: (*name).to_owned().into(),
            partition_indexes: indexes.clone(),
            ..Default::default()
        };
        let old = |(name, indexes): (&&str, &Vec<i32>)| OffsetFetchRequestTopic {
            name: (*name).to_owned().into(),
            partition_indexes: indexes.clone(),
        };
        let group_asked = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: partitions.map(|_| by_topic.iter().map(topics).collect()),
            ..Default::default()
        };
        let version = self.any().await?.version(klamm_protocol::ApiKey::OffsetFetch, BY_NAME)?;
        let require_stable = settled && version >= 7;
        let newer = OffsetFetchRequest { groups: vec![group_asked], require_stable, ..Default::default() };
        let older = OffsetFetchRequest {
            require_stable,
            group_id: group.into(),
            topics: partitions.map(|_| by_topic.iter().map(old).collect()),
            ..Default::default()
        };
        let request = if version >= 8 { newer } else { older };
        let code = |told: &klamm_protocol::OffsetFetchResponse<'_>| {
            told.groups.first().map_or(told.error_code, |group| group.error_code)
        };
        // Tried again until it is settled.
        let unsettled = |told: &klamm_protocol::OffsetFetchResponse<'_>| {
            let newer =
                told.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
            let older = told.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = newer.map(|one| one.error_code).chain(older.map(|one| one.error_code));
            codes.find(|code| *code == ErrorCode::UNSTABLE_OFFSET_COMMIT).unwrap_or_else(|| code(told))
        };
        let answer = self.ask_coordinator(group, &request, BY_NAME, unsettled).await?;
        let told = answer.get()?;
        let what = || format!("asking for the offsets of group {group}");
        Error::check(code(&told), None, what)?;
        let mut all = BTreeMap::new();
        let mut take = |topic: &str, partition, offset, code| {
            Error::check(code, None, what)?;
            if offset >= 0 {
                all.insert(TopicPartition::new(topic, partition), offset);
            }
            Ok(())
        };
        for topic in told.topics {
            for one in topic.partitions {
                take(&topic.name, one.partition_index, one.committed_offset, one.error_code)?;
            }
        }
        for topic in told.groups.into_iter().flat_map(|group| group.topics) {
            for one in topic.partitions {
                take(&topic.name, one.partition_index, one.committed_offset, one.error_code)?;
            }
        }
        Ok(all)
    }

    /// Sets the offsets of a group without members.
    pub async fn set_offsets(&self, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        self.commit(group, None, offsets).await
    }

    /// Deletes the committed offsets of partitions. No member may subscribe to their topics.
    pub async fn delete_offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<()> {
        let mut by_topic = BTreeMap::<String, Vec<OffsetDeleteRequestPartition>>::new();
        for of in partitions {
            let partition = OffsetDeleteRequestPartition { partition_index: of.partition };
            by_topic.entry(of.topic.clone()).or_default().push(partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| OffsetDeleteRequestTopic { name: name.into(), partitions })
            .collect();
        let request = OffsetDeleteRequest { group_id: group.into(), topics };
        let answer = self.ask_coordinator(group, &request, i16::MAX, |told| told.error_code).await?;
        let response = answer.get()?;
        Error::check(response.error_code, None, || format!("can't delete offsets of group {group}"))?;
        for topic in &response.topics {
            for one in &topic.partitions {
                let of = TopicPartition::new(&*topic.name, one.partition_index);
                Error::check(one.error_code, None, || {
                    format!("can't delete the offset of group {group} in {of}")
                })?;
            }
        }
        Ok(())
    }
}
