//! Online migration. A classic group is upgraded to a consumer group when a member that uses the consumer protocol joins, and downgraded
//! when the last such member has left and the others have the same epoch. Members keep their partitions in both directions.

use std::sync::Arc;

use super::{
    CLASSIC_PROTOCOLS_MAX, ClassicMember, ConsumerMember, MemberProfile, MemberProgress, MemberState,
    PartitionEpochs, Topics, draft::ConsumerGroupDraft, embedded,
};
use crate::{CONSUMER_PROTOCOL_TYPE, Generation, GenerationMember, MemberId, Protocol};

/// The assignors whose user data may be dropped in an upgrade, because it is only a hint for the next leader. librdkafka's assignments
/// contain such data.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// The reason that a classic member can't be converted to a member of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpgradeError {
    /// The member's subscription or assignment can't be decoded.
    Malformed,
    /// The member's assignment has user data of a custom assignor, which the broker's assignors would drop.
    CustomAssignor,
}

/// Converts a classic member to a member of a consumer group. The first of `protocols` is the one that the member expects in responses.
pub(crate) fn upgrade_classic_member(
    member: &GenerationMember,
    protocols: Vec<Protocol>,
    generation: i32,
    topics: &Topics,
) -> Result<ConsumerMember, UpgradeError> {
    let first = protocols.first().filter(|_| protocols.len() <= CLASSIC_PROTOCOLS_MAX);
    let Protocol { name, metadata } = first.cloned().ok_or(UpgradeError::Malformed)?;
    let subscription = embedded::subscription(&metadata, topics).ok_or(UpgradeError::Malformed)?;
    let (target, has_user_data) =
        embedded::assignment(&member.assignment, topics).ok_or(UpgradeError::Malformed)?;
    if has_user_data && !STANDARD_ASSIGNORS.contains(&&*name) {
        return Err(UpgradeError::CustomAssignor);
    }
    // A cooperative member may still be consuming partitions that are not in its last assignment.
    let revoking: PartitionEpochs =
        subscription.owned.difference(&target).map(|id| (*id, generation)).collect();
    let progress = MemberProgress {
        epoch: generation,
        previous_epoch: generation,
        state: if revoking.is_empty() { MemberState::Stable } else { MemberState::Unrevoked },
        assigned: target.iter().map(|id| (*id, generation)).collect(),
        revoking,
    };
    let profile = MemberProfile {
        instance: member.instance.clone(),
        rack: subscription.rack.map(Into::into),
        client_id: Arc::clone(&member.client_id),
        client_host: Arc::clone(&member.client_host),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        topics: Arc::new(subscription.topics.into_iter().map(Into::into).collect()),
        pattern: None,
        assignor: None,
        classic: Some(ClassicMember { session_timeout_ms: member.session_timeout_ms, protocols }),
    };
    Ok(ConsumerMember { profile: Arc::new(profile), progress: Arc::new(progress), target: Arc::new(target) })
}

/// Returns the first generation of a classic group that replaces an empty consumer group or streams group.
pub(crate) fn empty_generation() -> Generation {
    Generation {
        id: 0,
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocol: None,
        leader: None,
        members: Vec::new(),
    }
}

impl ConsumerGroupDraft<'_> {
    /// Returns the classic generation to downgrade the group to, if only classic members are left and the migration policy allows it.
    ///
    /// The members' epoch becomes the generation id, so the downgrade waits until they all have the same one. A member with another epoch
    /// would get ILLEGAL_GENERATION, and lose its partitions without a chance to commit.
    pub(super) fn downgrade_generation(&self) -> Option<Generation> {
        let members = &self.group.members;
        if members.len() != self.group.classic_members
            || members.len() > self.config.members_max
            || !self.config.consumer.migration.allows_downgrade()
        {
            return None;
        }
        let mut epochs = members.values().map(|member| member.progress.epoch);
        let epoch = epochs.next()?;
        if epochs.any(|other| other != epoch) {
            return None;
        }
        let classics = || members.values().filter_map(|member| member.profile.classic.as_ref());
        let is_common =
            |protocol: &&Protocol| classics().all(|classic| classic.protocol(&protocol.name).is_some());
        let name = &classics().next()?.protocols.iter().find(is_common)?.name;
        let member = |(id, member): (&MemberId, &ConsumerMember)| {
            let (profile, classic) = (&member.profile, member.profile.classic.as_ref()?);
            let metadata = classic.protocol(name)?.metadata.clone();
            Some(GenerationMember {
                id: id.clone(),
                instance: profile.instance.clone(),
                client_id: Arc::clone(&profile.client_id),
                client_host: Arc::clone(&profile.client_host),
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: embedded::encode_assignment(
                    member.progress.assigned.keys(),
                    &metadata,
                    self.topics,
                ),
                metadata,
            })
        };
        Some(Generation {
            id: epoch,
            protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
            protocol: Some(Arc::clone(name)),
            leader: members.keys().next().cloned(),
            members: members.iter().map(member).collect::<Option<_>>()?,
        })
    }
}
