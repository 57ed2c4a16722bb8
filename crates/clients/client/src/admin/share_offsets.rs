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

/// How far a share group is with a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// The partition.
    pub of: TopicPartition,
    /// The group is done with all records before this offset.
    pub start: i64,
    /// The records from there on that it is not done with. None if the broker does not count them.
    pub lag: Option<i64>,
}

impl Client {
    /// A share group's start offsets, by partition. Partitions without one are left out.
    pub async fn share_offsets(&self, group: &str) -> Result<Vec<ShareOffset>> {
        let asked = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![asked] };
        let code = |told: &DescribeShareGroupOffsetsResponse<'_>| {
            let partitions =
                told.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
            temporary(
                told.groups.iter().map(|group| group.error_code).chain(partitions.map(|one| one.error_code)),
            )
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
        let what = || format!("asking for the offsets of group {group}");
        Error::check(found.error_code, found.error_message.as_deref(), what)?;
        let mut all = Vec::new();
        for topic in &found.topics {
            for one in topic.partitions.iter().filter(|one| !is_gone(one.error_code)) {
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
                if one.start_offset >= 0 {
                    let of = TopicPartition::new(&*topic.topic_name, one.partition_index);
                    all.push(ShareOffset {
                        of,
                        start: one.start_offset,
                        lag: (one.lag >= 0).then_some(one.lag),
                    });
                }
            }
        }
        all.sort_by(|a, b| a.of.cmp(&b.of));
        Ok(all)
    }

    /// Sets start offsets of a share group without members, and creates the group if need be. All records from there on are delivered
    /// again, and their delivery counts begin anew.
    pub async fn set_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let mut by_topic = BTreeMap::<String, Vec<AlterShareGroupOffsetsRequestPartition>>::new();
        for (of, offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition {
                partition_index: of.partition,
                start_offset: *offset,
            };
            by_topic.entry(of.topic.clone()).or_default().push(partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
                topic_name: name.into(),
                partitions,
            })
            .collect();
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
        let code = |told: &AlterShareGroupOffsetsResponse<'_>| {
            let partitions = told.responses.iter().flat_map(|topic| &topic.partitions);
            temporary(partitions.map(|one| one.error_code).chain([told.error_code]))
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let what = || format!("can't set the offsets of group {group}");
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for topic in &response.responses {
            for one in &topic.partitions {
                let of = TopicPartition::new(&*topic.topic_name, one.partition_index);
                let what = || format!("can't set the offset of group {group} in {of}");
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// Deletes all that a share group without members knows of a topic. It then begins there as `share.auto.offset.reset` says.
    pub async fn delete_share_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
        let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
        let code = |told: &DeleteShareGroupOffsetsResponse<'_>| {
            temporary(told.responses.iter().map(|topic| topic.error_code).chain([told.error_code]))
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let what = || format!("can't delete the offsets of group {group} in topic {topic}");
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for one in &response.responses {
            Error::check(one.error_code, one.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}

fn is_gone(code: ErrorCode) -> bool {
    code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION || code == ErrorCode::UNKNOWN_TOPIC_ID
}

/// The first error that is worth another try, or none.
fn temporary(mut codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    codes.find(|code| code.is_retriable() && !is_gone(*code)).unwrap_or_default()
}
