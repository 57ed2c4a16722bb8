//! DescribeGroups and ListGroups: the coordinator's read-only queries.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Coordinator,
    group::{GroupState, Member},
};
use crate::{CONSUMER_PROTOCOL_TYPE, GroupId, InstanceId, MemberId};

impl GroupState {
    /// Returns the state's name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::NotReady => "NotReady",
        }
    }

    /// Parses a state filter of ListGroups (KIP-518), ignoring case and surrounding whitespace.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [
            Self::Empty,
            Self::PreparingRebalance,
            Self::CompletingRebalance,
            Self::Stable,
            Self::Assigning,
            Self::Reconciling,
            Self::NotReady,
        ];
        // Kafka's filter has this spelling, although its responses don't.
        if name.trim().eq_ignore_ascii_case("not_ready") {
            return Some(Self::NotReady);
        }
        all.into_iter().find(|state| state.name().eq_ignore_ascii_case(name.trim()))
    }
}

/// The supported group types, each defined by its membership protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// Members use JoinGroup and SyncGroup.
    Classic,
    /// Members use ConsumerGroupHeartbeat (KIP-848).
    Consumer,
    /// Members use ShareGroupHeartbeat (KIP-932).
    Share,
    /// Members use StreamsGroupHeartbeat (KIP-1071).
    Streams,
}

impl GroupType {
    /// Returns the group type's name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Parses a type filter of ListGroups (KIP-848), ignoring case and surrounding whitespace.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Classic, Self::Consumer, Self::Share, Self::Streams]
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name.trim()))
    }
}

/// One group in the result of ListGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The group id.
    pub group: GroupId,
    /// The protocol type, such as `consumer`; empty for a simple group, which only stores offsets.
    pub protocol_type: Arc<str>,
    /// The group's state.
    pub state: GroupState,
    /// The group's type.
    pub group_type: GroupType,
}

/// One member in the result of DescribeGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub id: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The member's metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment, as the leader encoded it.
    pub assignment: Bytes,
}

/// A classic group in the result of DescribeGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicGroupDescription {
    /// The group's state.
    pub state: GroupState,
    /// The protocol type, such as `consumer`; empty for a simple group, which only stores offsets.
    pub protocol_type: Arc<str>,
    /// The selected protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// The group's members.
    pub members: Vec<DescribedMember>,
}

fn or_empty(text: Option<&Arc<str>>) -> Arc<str> {
    text.cloned().unwrap_or_else(|| "".into())
}

impl Coordinator {
    /// Describes a classic group. Returns None if there is no such group, which clients see as state `Dead`, and from v6 on as
    /// GROUP_ID_NOT_FOUND (KIP-1043).
    pub fn describe(&self, group: &str) -> Option<ClassicGroupDescription> {
        let group = self.groups.get(group)?;
        let protocol = group.protocol.as_ref().filter(|_| group.is(GroupState::Stable));
        let member = |member: &Member| DescribedMember {
            id: member.id.clone(),
            instance: member.instance.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            metadata: member.metadata(protocol.map(|protocol| &**protocol)),
            assignment: member.assignment.clone(),
        };
        Some(ClassicGroupDescription {
            state: group.state,
            protocol_type: or_empty(group.protocol_type.as_ref()),
            protocol: or_empty(protocol),
            members: group.members.values().map(member).collect(),
        })
    }

    /// Lists the groups that have one of `states` and one of `types`; None disables that filter. A filter that contains only unknown names
    /// must be passed as `Some(&[])`, which matches nothing.
    pub fn list(&self, states: Option<&[GroupState]>, types: Option<&[GroupType]>) -> Vec<GroupListing> {
        let classic = self.groups.iter().map(|(id, group)| GroupListing {
            group: id.clone(),
            protocol_type: or_empty(group.protocol_type.as_ref()),
            state: group.state,
            group_type: GroupType::Classic,
        });
        let consumers = self.consumers.iter().map(|(id, entry)| GroupListing {
            group: id.clone(),
            protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
            state: entry.group.as_ref().map_or(GroupState::Assigning, |group| group.state()),
            group_type: GroupType::Consumer,
        });
        let shares = self.shares.iter().map(|(id, entry)| GroupListing {
            group: id.clone(),
            protocol_type: GroupType::Share.name().into(),
            state: entry.state,
            group_type: GroupType::Share,
        });
        let streams = self.streams.iter().map(|(id, entry)| GroupListing {
            group: id.clone(),
            protocol_type: GroupType::Streams.name().into(),
            state: entry.group.as_ref().map_or(GroupState::NotReady, |group| group.state()),
            group_type: GroupType::Streams,
        });
        let matches_filters = |listed: &GroupListing| {
            states.is_none_or(|states| states.contains(&listed.state))
                && types.is_none_or(|types| types.contains(&listed.group_type))
        };
        classic.chain(consumers).chain(shares).chain(streams).filter(matches_filters).collect()
    }
}
