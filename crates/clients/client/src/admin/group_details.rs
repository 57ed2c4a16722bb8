//! Describes a group. Each type of group has its own API, so the APIs are tried in turn.

use klamm_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, ErrorCode, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use super::streams::{StreamsMember, StreamsTopology};
use crate::{
    Client, Error, GroupType, Result, TopicPartition,
    membership::{PROTOCOL_TYPE, decode_assignment},
};

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDetails {
    /// The member's id.
    pub id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The member epoch; None in a classic group.
    pub epoch: Option<i32>,
    /// The member's `client.id`.
    pub client: String,
    /// The host from which the member connects.
    pub host: String,
    /// The partitions that are assigned to the member; empty if it is not a consumer, such as a Kafka Connect worker.
    /// In a streams group, they are the input of the member's active tasks.
    pub assigned: Vec<TopicPartition>,
    /// The member's process and tasks; None unless the group is a streams group.
    pub streams: Option<StreamsMember>,
}

/// The state and members of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDetails {
    /// The group's type.
    pub group_type: GroupType,
    /// The group's state: Empty, Stable, PreparingRebalance, Reconciling, ….
    pub state: String,
    /// The group epoch; None for a classic group.
    pub epoch: Option<i32>,
    /// The name of the group's partition assignor.
    pub assignor: String,
    /// The group's members.
    pub members: Vec<MemberDetails>,
    /// The topology of a streams group; None for other groups.
    pub topology: Option<StreamsTopology>,
    /// Whether the group's consumers subscribe to topics. Otherwise they choose their partitions, or are no consumers.
    pub(super) subscribes: bool,
}

impl Client {
    /// Returns the state and members of a group of any type, or `None` if there is no such group.
    pub async fn describe_group(&self, group: &str) -> Result<Option<GroupDetails>> {
        if let Some(details) = self.describe_classic_group(group).await? {
            return Ok(Some(details));
        }
        match self.describe_consumer_group(group).await {
            Err(error) if is_other_group_type(&error) => {}
            described => return described.map(Some),
        }
        match self.describe_share_group(group).await {
            Err(error) if is_other_group_type(&error) => {}
            described => return described.map(Some),
        }
        match self.describe_streams_group(group).await {
            Err(error) if is_other_group_type(&error) => Ok(None),
            described => described.map(Some),
        }
    }

    #[klamm_env::boxed]
    async fn describe_classic_group(&self, group: &str) -> Result<Option<GroupDetails>> {
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let code = |response: &DescribeGroupsResponse<'_>| {
            response.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
        // No classic group has this name: new brokers report GROUP_ID_NOT_FOUND, and old ones report the state Dead.
        if found.error_code == ErrorCode::GROUP_ID_NOT_FOUND || &*found.group_state == "Dead" {
            return Ok(None);
        }
        Error::check(found.error_code, found.error_message.as_deref(), || describe_error_context(group))?;
        // Other protocol types, such as Kafka Connect's, assign something other than partitions, in their own formats.
        let assigns_partitions = &*found.protocol_type == PROTOCOL_TYPE;
        let mut members = Vec::new();
        for member in &found.members {
            members.push(MemberDetails {
                id: member.member_id.to_string(),
                instance: member.group_instance_id.as_deref().map(str::to_owned),
                epoch: None,
                client: member.client_id.to_string(),
                host: strip_leading_slash(&member.client_host),
                assigned: if assigns_partitions {
                    decode_assignment(&member.member_assignment)?
                } else {
                    Vec::new()
                },
                streams: None,
            });
        }
        Ok(Some(GroupDetails {
            group_type: GroupType::Classic,
            state: found.group_state.to_string(),
            epoch: None,
            assignor: found.protocol_data.to_string(),
            members,
            topology: None,
            subscribes: assigns_partitions,
        }))
    }

    #[klamm_env::boxed]
    async fn describe_consumer_group(&self, group: &str) -> Result<GroupDetails> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code = |response: &ConsumerGroupDescribeResponse<'_>| {
            response.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
        Error::check(found.error_code, found.error_message.as_deref(), || describe_error_context(group))?;
        let members = found.members.iter().map(|member| MemberDetails {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_deref().map(str::to_owned),
            epoch: Some(member.member_epoch),
            client: member.client_id.to_string(),
            host: strip_leading_slash(&member.client_host),
            assigned: (member.assignment.topic_partitions.iter())
                .flat_map(|topic| topic_partitions(&topic.topic_name, &topic.partitions))
                .collect(),
            streams: None,
        });
        Ok(GroupDetails {
            subscribes: true,
            group_type: GroupType::Consumer,
            state: found.group_state.to_string(),
            epoch: Some(found.group_epoch),
            assignor: found.assignor_name.to_string(),
            members: members.collect(),
            topology: None,
        })
    }

    #[klamm_env::boxed]
    async fn describe_share_group(&self, group: &str) -> Result<GroupDetails> {
        let request = ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code = |response: &ShareGroupDescribeResponse<'_>| {
            response.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let response = raw_response.get()?;
        let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
        Error::check(found.error_code, found.error_message.as_deref(), || describe_error_context(group))?;
        let members = found.members.iter().map(|member| MemberDetails {
            id: member.member_id.to_string(),
            instance: None,
            epoch: Some(member.member_epoch),
            client: member.client_id.to_string(),
            host: strip_leading_slash(&member.client_host),
            assigned: (member.assignment.topic_partitions.iter())
                .flat_map(|topic| topic_partitions(&topic.topic_name, &topic.partitions))
                .collect(),
            streams: None,
        });
        Ok(GroupDetails {
            subscribes: true,
            group_type: GroupType::Share,
            state: found.group_state.to_string(),
            epoch: Some(found.group_epoch),
            assignor: found.assignor_name.to_string(),
            members: members.collect(),
            topology: None,
        })
    }

    #[klamm_env::boxed]
    async fn describe_streams_group(&self, group: &str) -> Result<GroupDetails> {
        let request = StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code = |response: &StreamsGroupDescribeResponse<'_>| {
            response.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let raw_response = self.send_to_coordinator(group, &request, i16::MAX, code).await?;
        let mut details = streams_group_details(group, &raw_response.get()?)?;
        if !details.members.is_empty()
            && let Some(topology) = &details.topology
        {
            let topics = topology.topics();
            let metadata = self.refresh(Some(&topics), false).await?;
            let partition_count =
                |name: &str| metadata.topics.get(name).map_or(0, |topic| topic.partitions.len());
            for member in &mut details.members {
                let Some(streams) = &member.streams else { continue };
                member.assigned = topology.input_partitions(&streams.active_tasks, partition_count);
            }
        }
        Ok(details)
    }
}

/// Converts the description of a streams group. The members have no partitions yet, because the response has only their tasks.
fn streams_group_details(group: &str, response: &StreamsGroupDescribeResponse<'_>) -> Result<GroupDetails> {
    let found = response.groups.first().ok_or_else(|| group_omitted_error(group))?;
    Error::check(found.error_code, found.error_message.as_deref(), || describe_error_context(group))?;
    let members = found.members.iter().map(|member| MemberDetails {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_deref().map(str::to_owned),
        epoch: Some(member.member_epoch),
        client: member.client_id.to_string(),
        host: strip_leading_slash(&member.client_host),
        assigned: Vec::new(),
        streams: Some(StreamsMember::from_wire(member)),
    });
    Ok(GroupDetails {
        subscribes: true,
        group_type: GroupType::Streams,
        state: found.group_state.to_string(),
        epoch: Some(found.group_epoch),
        assignor: found.assignor_name.as_deref().unwrap_or_default().to_owned(),
        members: members.collect(),
        topology: found.topology.as_ref().map(StreamsTopology::from_wire),
    })
}

/// Whether a request for one type of group failed because the group has another type, or because the cluster does not support that type.
pub(super) fn is_other_group_type(error: &Error) -> bool {
    let codes = [ErrorCode::GROUP_ID_NOT_FOUND, ErrorCode::INVALID_GROUP_ID, ErrorCode::UNSUPPORTED_VERSION];
    matches!(error, Error::NotServed { .. } | Error::NoCommonVersion { .. })
        || error.code().is_some_and(|code| codes.contains(&code))
}

/// Returns the error for a response that omits the requested group.
pub(super) fn group_omitted_error(group: &str) -> Error {
    Error::Other(format!("the broker's response omits group {group}"))
}

fn describe_error_context(group: &str) -> String {
    format!("describing group {group}")
}

/// Strips the leading slash with which Java formats an IP address.
fn strip_leading_slash(address: &str) -> String {
    address.trim_start_matches('/').to_owned()
}

fn topic_partitions(topic: &str, indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new(topic, *index)).collect()
}
