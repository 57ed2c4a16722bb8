//! Describes a group. Each type of group has its own API, so they are asked in turn.

use klamm_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, ErrorCode, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use crate::{Client, Error, GroupType, Result, TopicPartition, membership::assigned};

/// A member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id.
    pub id: String,
    /// Its client's name.
    pub client: String,
    /// Where it is.
    pub host: String,
    /// What it reads.
    pub assigned: Vec<TopicPartition>,
}

/// A group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// Its state: Empty, Stable, PreparingRebalance, Dead, ….
    pub state: String,
    /// The assignor.
    pub assignor: String,
    /// Its members.
    pub members: Vec<GroupMember>,
}

/// A member, with all that [`GroupMember`] has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDetails {
    /// Its id.
    pub id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// Its epoch; None in a classic group.
    pub epoch: Option<i32>,
    /// Its client's name.
    pub client: String,
    /// Where it is.
    pub host: String,
    /// What it reads.
    pub assigned: Vec<TopicPartition>,
}

/// A group, with all that [`GroupDescription`] has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDetails {
    /// Its type.
    pub group_type: GroupType,
    /// Its state: Empty, Stable, PreparingRebalance, Reconciling, ….
    pub state: String,
    /// Its epoch; None for a classic group.
    pub epoch: Option<i32>,
    /// The assignor.
    pub assignor: String,
    /// Its members.
    pub members: Vec<MemberDetails>,
}

impl Client {
    /// A group's state and members, whatever its type; `None` if there is no such group.
    pub async fn describe_group(&self, group: &str) -> Result<Option<GroupDescription>> {
        let Some(GroupDetails { state, assignor, members, .. }) = self.group_details(group).await? else {
            return Ok(None);
        };
        let member = |one: MemberDetails| GroupMember {
            id: one.id,
            client: one.client,
            host: one.host,
            assigned: one.assigned,
        };
        Ok(Some(GroupDescription { state, assignor, members: members.into_iter().map(member).collect() }))
    }

    /// As [`Self::describe_group`], with the group's type, the epochs and the instance ids.
    pub async fn group_details(&self, group: &str) -> Result<Option<GroupDetails>> {
        if let Some(details) = self.describe_classic_group(group).await? {
            return Ok(Some(details));
        }
        match self.describe_consumer_group(group).await {
            Err(error) if is_of_other_type(&error) => {}
            described => return described.map(Some),
        }
        match self.describe_share_group(group).await {
            Err(error) if is_of_other_type(&error) => Ok(None),
            described => described.map(Some),
        }
    }

    #[klamm_env::boxed]
    async fn describe_classic_group(&self, group: &str) -> Result<Option<GroupDetails>> {
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let code = |told: &DescribeGroupsResponse<'_>| {
            told.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let found = response.groups.first().ok_or_else(|| omitted(group))?;
        // No classic group has this name: new brokers say that it is not found, old ones that it is dead.
        if found.error_code == ErrorCode::GROUP_ID_NOT_FOUND || &*found.group_state == "Dead" {
            return Ok(None);
        }
        Error::check(found.error_code, found.error_message.as_deref(), || what(group))?;
        let mut members = Vec::new();
        for member in &found.members {
            members.push(MemberDetails {
                id: member.member_id.to_string(),
                instance: member.group_instance_id.as_deref().map(str::to_owned),
                epoch: None,
                client: member.client_id.to_string(),
                host: host(&member.client_host),
                assigned: assigned(&member.member_assignment)?,
            });
        }
        Ok(Some(GroupDetails {
            group_type: GroupType::Classic,
            state: found.group_state.to_string(),
            epoch: None,
            assignor: found.protocol_data.to_string(),
            members,
        }))
    }

    #[klamm_env::boxed]
    async fn describe_consumer_group(&self, group: &str) -> Result<GroupDetails> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code = |told: &ConsumerGroupDescribeResponse<'_>| {
            told.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let found = response.groups.first().ok_or_else(|| omitted(group))?;
        Error::check(found.error_code, found.error_message.as_deref(), || what(group))?;
        let members = found.members.iter().map(|member| MemberDetails {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_deref().map(str::to_owned),
            epoch: Some(member.member_epoch),
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            assigned: (member.assignment.topic_partitions.iter())
                .flat_map(|topic| partitions(&topic.topic_name, &topic.partitions))
                .collect(),
        });
        Ok(GroupDetails {
            group_type: GroupType::Consumer,
            state: found.group_state.to_string(),
            epoch: Some(found.group_epoch),
            assignor: found.assignor_name.to_string(),
            members: members.collect(),
        })
    }

    #[klamm_env::boxed]
    async fn describe_share_group(&self, group: &str) -> Result<GroupDetails> {
        let request = ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code = |told: &ShareGroupDescribeResponse<'_>| {
            told.groups.first().map_or(ErrorCode::NONE, |group| group.error_code)
        };
        let answer = self.ask_coordinator(group, &request, i16::MAX, code).await?;
        let response = answer.get()?;
        let found = response.groups.first().ok_or_else(|| omitted(group))?;
        Error::check(found.error_code, found.error_message.as_deref(), || what(group))?;
        let members = found.members.iter().map(|member| MemberDetails {
            id: member.member_id.to_string(),
            instance: None,
            epoch: Some(member.member_epoch),
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            assigned: (member.assignment.topic_partitions.iter())
                .flat_map(|topic| partitions(&topic.topic_name, &topic.partitions))
                .collect(),
        });
        Ok(GroupDetails {
            group_type: GroupType::Share,
            state: found.group_state.to_string(),
            epoch: Some(found.group_epoch),
            assignor: found.assignor_name.to_string(),
            members: members.collect(),
        })
    }
}

/// Whether an API for one type of group failed because the group is not of that type, or because the cluster has no such groups.
pub(super) fn is_of_other_type(error: &Error) -> bool {
    let codes = [ErrorCode::GROUP_ID_NOT_FOUND, ErrorCode::INVALID_GROUP_ID, ErrorCode::UNSUPPORTED_VERSION];
    matches!(error, Error::NotServed { .. } | Error::NoCommonVersion { .. })
        || error.code().is_some_and(|code| codes.contains(&code))
}

/// The error for a response that lacks the group that was asked for.
pub(super) fn omitted(group: &str) -> Error {
    Error::Other(format!("the broker's response omits group {group}"))
}

fn what(group: &str) -> String {
    format!("describing group {group}")
}

/// Java writes an address with a slash before it.
fn host(address: &str) -> String {
    address.trim_start_matches('/').to_owned()
}

fn partitions(topic: &str, indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new(topic, *index)).collect()
}
