//! Lists and deletes groups, and manages the committed offsets of classic, consumer and streams groups.

use std::{collections::BTreeMap, fmt};

use klamm_protocol::{
    DeleteGroupsRequest, ErrorCode, ListGroupsRequest, OffsetDeleteRequest, OffsetFetchRequest,
    offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics},
};

use crate::{Client, Error, Result, TopicPartition, membership::OFFSET_COMMIT_FETCH_VERSION_MAX};

/// The type of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum GroupType {
    /// A group whose members use the classic protocol.
    Classic,
    /// A group whose members use the consumer protocol (KIP-848).
    Consumer,
    /// A share group (KIP-932).
    Share,
    /// The group of a Kafka Streams application that uses the streams protocol (KIP-1071).
    Streams,
}

impl GroupType {
    /// Returns Kafka's name for this type, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Parses the name of a type, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Classic, Self::Consumer, Self::Share, Self::Streams]
            .into_iter()
            .find(|one| one.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A group, as ListGroups reports it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    /// The group's id.
    pub id: String,
    /// The group's state; empty if the broker is too old to report it.
    pub state: String,
    /// The group's type: `classic`, `consumer`, `share` or `streams`; empty if the broker is too old to report it.
    pub kind: String,
    /// The group's protocol type, such as `consumer` or `connect`.
    pub protocol: String,
}

impl ListedGroup {
    /// Returns the group's type, or None for a type that this client does not know.
    pub fn group_type(&self) -> Option<GroupType> {
        if self.kind.is_empty() { Some(GroupType::Classic) } else { GroupType::named(&self.kind) }
    }
}

type OffsetsWithMetadata = BTreeMap<TopicPartition, (i64, String)>;

/// Returns the offsets that are committed.
fn without_metadata(offsets: OffsetsWithMetadata) -> BTreeMap<TopicPartition, i64> {
    offsets.into_iter().map(|(of, (offset, _))| (of, offset)).filter(|(_, offset)| *offset >= 0).collect()
}

impl Client {
    /// Returns the groups of all brokers, sorted by id.
    pub async fn groups(&self) -> Result<Vec<ListedGroup>> {
        let metadata = self.refresh(Some(&[]), false).await?;
        let mut all = Vec::new();
        for broker in metadata.brokers.keys() {
            let connection = self.broker_connection(*broker).await?;
            let raw_response =
                connection.request(&ListGroupsRequest::default(), i16::MAX, self.timeout()).await?;
            let response = raw_response.get()?;
            Error::check(response.error_code, None, || format!("listing the groups of broker {broker}"))?;
            all.extend(response.groups.into_iter().map(|group| ListedGroup {
                id: group.group_id.into_owned(),
                state: group.group_state.into_owned(),
                kind: group.group_type.into_owned(),
                protocol: group.protocol_type.into_owned(),
            }));
        }
        all.sort();
        Ok(all)
    }

    /// Returns the groups of one type, sorted by id.
    pub async fn groups_of_type(&self, group_type: GroupType) -> Result<Vec<ListedGroup>> {
        let mut all = self.groups().await?;
        all.retain(|group| group.group_type() == Some(group_type));
        Ok(all)
    }

    /// Deletes a group, which must have no members.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
        let code = |response: &klamm_protocol::DeleteGroupsResponse<'_>| {
            response.results.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        Error::check(code(&raw_response.get()?), None, || format!("can't delete group {group}"))
    }

    /// Returns a group's committed offsets for `partitions`, or all of them if that is None. Partitions without an offset are omitted.
    pub async fn committed(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        Ok(without_metadata(self.fetch_offsets(group, partitions, false).await?))
    }

    /// Returns a group's committed offsets for `partitions`, once no open transaction can change them. A member that takes over partitions
    /// must not read records whose offsets the previous owner is still committing (KIP-447).
    pub(crate) async fn stable_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        Ok(without_metadata(self.fetch_offsets(group, Some(partitions), true).await?))
    }

    /// Returns the text that [`Producer::send_note`](crate::Producer::send_note) has committed; empty if there is none. With
    /// `wants_stable`, it waits for open transactions.
    pub async fn committed_note(
        &self,
        group: &str,
        of: &TopicPartition,
        wants_stable: bool,
    ) -> Result<String> {
        let mut offsets = self.fetch_offsets(group, Some(std::slice::from_ref(of)), wants_stable).await?;
        Ok(offsets.remove(of).map(|(_, metadata)| metadata).unwrap_or_default())
    }

    #[klamm_env::boxed]
    async fn fetch_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        wants_stable: bool,
    ) -> Result<OffsetsWithMetadata> {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for tp in partitions.unwrap_or_default() {
            by_topic.entry(&tp.topic).or_default().push(tp.partition);
        }
        let topics = |(name, indexes): (&&str, &Vec<i32>)| OffsetFetchRequestTopics {
            name: (*name).to_owned().into(),
            partition_indexes: indexes.clone(),
            ..Default::default()
        };
        let old_topics = |(name, indexes): (&&str, &Vec<i32>)| OffsetFetchRequestTopic {
            name: (*name).to_owned().into(),
            partition_indexes: indexes.clone(),
        };
        let requested_group = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: partitions.map(|_| by_topic.iter().map(topics).collect()),
            ..Default::default()
        };
        let version = self
            .any_connection()
            .await?
            .version(klamm_protocol::ApiKey::OffsetFetch, OFFSET_COMMIT_FETCH_VERSION_MAX)?;
        let require_stable = wants_stable && version >= 7;
        let newer =
            OffsetFetchRequest { groups: vec![requested_group], require_stable, ..Default::default() };
        let older = OffsetFetchRequest {
            require_stable,
            group_id: group.into(),
            topics: partitions.map(|_| by_topic.iter().map(old_topics).collect()),
            ..Default::default()
        };
        let request = if version >= 8 { newer } else { older };
        let code = |response: &klamm_protocol::OffsetFetchResponse<'_>| {
            response.groups.first().map_or(response.error_code, |group| group.error_code)
        };
        // UNSTABLE_OFFSET_COMMIT in any partition makes the request retry until the offsets are stable.
        let unstable_or_group_error = |response: &klamm_protocol::OffsetFetchResponse<'_>| {
            let newer =
                response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
            let older = response.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = newer.map(|one| one.error_code).chain(older.map(|one| one.error_code));
            codes.find(|code| *code == ErrorCode::UNSTABLE_OFFSET_COMMIT).unwrap_or_else(|| code(response))
        };
        let raw_response = self
            .send_to_coordinator(group, &request, OFFSET_COMMIT_FETCH_VERSION_MAX, unstable_or_group_error)
            .await?;
        let response = raw_response.get()?;
        let what = || format!("fetching the offsets of group {group}");
        Error::check(code(&response), None, what)?;
        let mut offsets = BTreeMap::new();
        let mut add_offset = |topic: &str, partition, offset, metadata: Option<&str>, code| {
            Error::check(code, None, what)?;
            offsets.insert(
                TopicPartition::new(topic, partition),
                (offset, metadata.unwrap_or_default().to_owned()),
            );
            Ok(())
        };
        for topic in response.topics {
            for one in topic.partitions {
                add_offset(
                    &topic.name,
                    one.partition_index,
                    one.committed_offset,
                    one.metadata.as_deref(),
                    one.error_code,
                )?;
            }
        }
        for topic in response.groups.into_iter().flat_map(|group| group.topics) {
            for one in topic.partitions {
                add_offset(
                    &topic.name,
                    one.partition_index,
                    one.committed_offset,
                    one.metadata.as_deref(),
                    one.error_code,
                )?;
            }
        }
        Ok(offsets)
    }

    /// Sets the committed offsets of a group, which must have no members.
    pub async fn set_offsets(&self, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        self.commit(group, None, offsets).await
    }

    /// Deletes the committed offsets of partitions. No member may subscribe to their topics.
    pub async fn delete_offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<()> {
        let mut by_topic = BTreeMap::<String, Vec<OffsetDeleteRequestPartition>>::new();
        for tp in partitions {
            let partition = OffsetDeleteRequestPartition { partition_index: tp.partition };
            by_topic.entry(tp.topic.clone()).or_default().push(partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| OffsetDeleteRequestTopic { name: name.into(), partitions })
            .collect();
        let request = OffsetDeleteRequest { group_id: group.into(), topics };
        let raw_response =
            self.send_to_coordinator(group, &request, i16::MAX, |response| response.error_code).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, None, || format!("can't delete offsets of group {group}"))?;
        for topic in &response.topics {
            for one in &topic.partitions {
                let tp = TopicPartition::new(&*topic.name, one.partition_index);
                Error::check(one.error_code, None, || {
                    format!("can't delete the offset of group {group} in {tp}")
                })?;
            }
        }
        Ok(())
    }
}
