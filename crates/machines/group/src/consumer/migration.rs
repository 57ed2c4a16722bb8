//! Online migration. A classic group becomes a consumer group when a member of the consumer protocol joins, and a classic group
//! again when the last such member is gone. Members keep their partitions through both.

use std::sync::Arc;

use super::{
    ClassicMember, ConsumerMember, Held, MemberState, PROTOCOLS_MAX, Profile, Progress, Topics, draft::Draft,
    embedded,
};
use crate::{CONSUMER, Generation, GenerationMember, MemberId, Protocol};

/// Their user data only helps the next leader, and may be dropped. librdkafka's assignments have some.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// Why a classic member can't be part of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Incompatible {
    /// Its subscription or assignment can't be read.
    Malformed,
    /// Its assignment has user data, which the broker's assignors would drop.
    CustomAssignor,
}

/// A classic member as a member of a consumer group. `protocols` begins with the one that it expects in responses.
pub(crate) fn upgraded(
    member: &GenerationMember,
    protocols: Vec<Protocol>,
    generation: i32,
    topics: &Topics,
) -> Result<ConsumerMember, Incompatible> {
    let first = protocols.first().filter(|_| protocols.len() <= PROTOCOLS_MAX);
    let Protocol { name, metadata } = first.cloned().ok_or(Incompatible::Malformed)?;
    let subscription = embedded::subscription(&metadata, topics).ok_or(Incompatible::Malformed)?;
    let (target, has_user_data) =
        embedded::assignment(&member.assignment, topics).ok_or(Incompatible::Malformed)?;
    if has_user_data && !STANDARD_ASSIGNORS.contains(&&*name) {
        return Err(Incompatible::CustomAssignor);
    }
    // A cooperative member may still read partitions that its last assignment lacks.
    let revoking: Held = subscription.owned.difference(&target).map(|id| (*id, generation)).collect();
    let progress = Progress {
        epoch: generation,
        previous_epoch: generation,
        state: if revoking.is_empty() { MemberState::Stable } else { MemberState::Unrevoked },
        assigned: target.iter().map(|id| (*id, generation)).collect(),
        revoking,
    };
    let profile = Profile {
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

/// The generation of a classic group that replaces an empty consumer group.
pub(super) fn empty_generation() -> Generation {
    Generation { id: 0, protocol_type: CONSUMER.into(), protocol: None, leader: None, members: Vec::new() }
}

impl Draft<'_> {
    /// The classic generation that replaces the group, if only classic members are left and the policy allows it. Its number is
    /// the newest epoch that a member knows.
    pub(super) fn downgraded(&self) -> Option<Generation> {
        let members = &self.group.members;
        if members.len() != self.group.classic_members
            || members.len() > self.config.members_max
            || !self.config.consumer.migration.allows_downgrade()
        {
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
            id: members.values().map(|member| member.progress.epoch).max()?,
            protocol_type: CONSUMER.into(),
            protocol: Some(Arc::clone(name)),
            leader: members.keys().next().cloned(),
            members: members.iter().map(member).collect::<Option<_>>()?,
        })
    }
}
