//! The error responses of the group types whose members send heartbeats with epochs. The messages are Kafka's.

use crate::{GroupError, GroupId, InstanceId, MemberId};

/// The error response to a request about a consumer group, share group or streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error code.
    pub error: GroupError,
    /// A human-readable explanation, sent along with the error code.
    pub message: Option<String>,
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        Self { error, message: None }
    }
}

impl Refusal {
    pub(crate) fn new(error: GroupError, message: String) -> Self {
        Self { error, message: Some(message) }
    }

    pub(crate) fn unknown_member(group: &GroupId, member: &MemberId) -> Self {
        Self::new(GroupError::UnknownMemberId, format!("Member {member} is not a member of group {group}."))
    }

    pub(crate) fn unreleased_instance(member: &MemberId, instance: &InstanceId, holder: &MemberId) -> Self {
        let message = format!(
            "Static member {member} with instance id {instance} cannot join the group because the instance id is \
             owned by {holder} member."
        );
        Self::new(GroupError::UnreleasedInstanceId, message)
    }

    pub(crate) fn fenced_epoch(group_type: &str, sent: i32, known: i32) -> Self {
        let relation = if sent > known { "greater" } else { "smaller" };
        let message = format!(
            "The {group_type} group member has a {relation} member epoch ({sent}) than the one known by the group coordinator \
             ({known}). The member must abandon all its partitions and rejoin."
        );
        Self::new(GroupError::FencedMemberEpoch, message)
    }

    /// Checks that `member` is the current holder of its instance id.
    pub(crate) fn check_instance_holder(
        member: &MemberId,
        instance: &InstanceId,
        holder: Option<&MemberId>,
    ) -> Result<(), Self> {
        match holder {
            Some(holder) if holder == member => Ok(()),
            Some(holder) => {
                let message = format!(
                    "Static member {member} with instance id {instance} was fenced by member {holder}."
                );
                Err(Self::new(GroupError::FencedInstanceId, message))
            }
            None => {
                Err(Self::new(GroupError::UnknownMemberId, format!("Instance id {instance} is unknown.")))
            }
        }
    }
}
