//! The start offsets of share groups: describe, set and delete them.

use std::collections::BTreeMap;

use klamm_protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    ErrorCode,
    alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup,
};

use super::group_details::group_omitted_error;
use crate::{Client, Error, Result, TopicPartition};

/// A share group's start offset and lag in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// The partition.
    pub of: TopicPartition,
    /// The start offset: the group is done with all records before it.
    pub start: i64,
    /// The number of records from the start offset on that the group is not done with. None if the broker does not report it.
    pub lag: Option<i64>,
}

impl Client {
    /// Returns a share group's start offsets, sorted by partition. Partitions without a start offset are omitted.
    pub async fn share_offsets(&self, group: &str) -> Result<Vec<ShareOffset>> {
        let requested_group = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![requested_group] };
        let code = |response: &DescribeShareGroupOffsetsResponse<'_>| {
            let partitions =
                response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
            first_retriable_code(
                response
                    .groups
                    .iter()
                    .map(|group| group.error_code)
                    .chain(partitions.map(|one| one.error_code)),
            )
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
        let what = || format!("fetching the offsets of group {group}");
        Error::check(found.error_code, found.error_message.as_deref(), what)?;
        let mut offsets = Vec::new();
        for topic in &found.topics {
            for one in topic.partitions.iter().filter(|one| !is_unknown_topic(one.error_code)) {
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
                if one.start_offset >= 0 {
                    let tp = TopicPartition::new(&*topic.topic_name, one.partition_index);
                    offsets.push(ShareOffset {
                        of: tp,
                        start: one.start_offset,
                        lag: (one.lag >= 0).then_some(one.lag),
                    });
                }
            }
        }
        offsets.sort_by(|a, b| a.of.cmp(&b.of));
        Ok(offsets)
    }

    /// Sets the start offsets of a share group without members, and creates the group if needed. All records from these offsets on are
    /// delivered again, and their delivery counts are reset.
    pub async fn set_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let mut by_topic = BTreeMap::<String, Vec<AlterShareGroupOffsetsRequestPartition>>::new();
        for (tp, offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition {
                partition_index: tp.partition,
                start_offset: *offset,
            };
            by_topic.entry(tp.topic.clone()).or_default().push(partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
                topic_name: name.into(),
                partitions,
            })
            .collect();
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
        let code = |response: &AlterShareGroupOffsetsResponse<'_>| {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            first_retriable_code(partitions.map(|one| one.error_code).chain([response.error_code]))
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let what = || format!("can't set the offsets of group {group}");
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for topic in &response.responses {
            for one in &topic.partitions {
                let tp = TopicPartition::new(&*topic.topic_name, one.partition_index);
                let what = || format!("can't set the offset of group {group} in {tp}");
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// Deletes the state of a topic from a share group without members. The group then starts in that topic as `share.auto.offset.reset`
    /// specifies.
    pub async fn delete_share_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
        let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
        let code = |response: &DeleteShareGroupOffsetsResponse<'_>| {
            first_retriable_code(
                response.responses.iter().map(|topic| topic.error_code).chain([response.error_code]),
            )
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let what = || format!("can't delete the offsets of group {group} in topic {topic}");
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for one in &response.responses {
            Error::check(one.error_code, one.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}

fn is_unknown_topic(code: ErrorCode) -> bool {
    code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION || code == ErrorCode::UNKNOWN_TOPIC_ID
}

/// Returns the first retriable error code, ignoring those of deleted topics, or NONE.
fn first_retriable_code(mut codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    codes.find(|code| code.is_retriable() && !is_unknown_topic(*code)).unwrap_or_default()
}
