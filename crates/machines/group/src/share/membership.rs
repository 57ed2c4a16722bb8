//! Decides the membership changes of a share group, and an administrator's changes to its offsets.
//!
//! Members share partitions, so no member waits for another to revoke one. A member's assignment is derived from its rank among each
//! topic's subscribers, and is delivered with its next heartbeat.

use std::sync::Arc;

use klamm_machine::Decision;
use klamm_model::{PartitionId, TopicId};

use super::{ShareChange, ShareGroup, ShareHeartbeat, ShareMember, ShareOperation, ShareReply, ShareRequest};
use crate::{
    GroupError, GroupId, GroupRecord, Groups, HeartbeatResponse, MemberId, Partitions, Refusal, Reply,
    TopicNames, Topics,
};

/// The epoch of a group that never had a member.
const INITIAL_GROUP_EPOCH: i32 = 1;

/// A share group, with the change that the current request accumulates for it.
struct ShareGroupDraft<'a> {
    id: &'a GroupId,
    group: &'a ShareGroup,
    topics: &'a Topics,
    change: ShareChange,
}

impl Groups {
    pub(crate) fn decide_share(&self, request: &ShareRequest) -> Decision<GroupRecord, Reply> {
        let ShareRequest { group: id, operation, topics } = request;
        let before = self.share_group(id.as_str()).cloned();
        let reply =
            |result, after| Reply::Share(Box::new(ShareReply { result, before: before.clone(), after }));
        let mut group = match &before {
            Some(group) => ShareGroup::clone(group),
            None if self.get(id.as_str()).is_some() => {
                return Decision::reply(reply(Err(not_a_share_group(id)), None));
            }
            None if operation.creates_group() => {
                ShareGroup { epoch: INITIAL_GROUP_EPOCH, ..ShareGroup::default() }
            }
            None => return Decision::reply(reply(Err(group_not_found(id, operation)), None)),
        };
        let mut draft = ShareGroupDraft { id, group: &group, topics, change: ShareChange::none(group.epoch) };
        let (result, change) = (draft.perform(operation), draft.change);
        if result.is_err() || before.is_some() && change == ShareChange::none(group.epoch) {
            return Decision::reply(reply(result, before.clone()));
        }
        group.apply(&change);
        Decision::record(
            GroupRecord::ShareChanged { group: id.clone(), change },
            reply(result, Some(Arc::new(group))),
        )
    }
}

pub(crate) fn not_a_share_group(id: &GroupId) -> Refusal {
    Refusal::new(GroupError::GroupIdNotFound, format!("Group {id} is not a share group."))
}

fn group_not_found(id: &GroupId, operation: &ShareOperation) -> Refusal {
    let is_member = matches!(operation, ShareOperation::Heartbeat(ShareHeartbeat { epoch: 1.., .. }));
    let kind = if is_member { "Share group" } else { "Group" };
    Refusal::new(GroupError::GroupIdNotFound, format!("{kind} {id} not found."))
}

impl ShareGroupDraft<'_> {
    fn perform(&mut self, operation: &ShareOperation) -> Result<HeartbeatResponse, Refusal> {
        match operation {
            ShareOperation::Heartbeat(heartbeat) if heartbeat.epoch >= 0 => return self.heartbeat(heartbeat),
            ShareOperation::Heartbeat(ShareHeartbeat { member, .. }) | ShareOperation::Evict(member) => {
                self.member(member)?;
                self.change.epoch += 1;
                self.change.members.push((member.clone(), None));
            }
            _ if !self.group.members.is_empty() => {
                return Err(Refusal::new(GroupError::NonEmptyGroup, "The group is not empty.".to_owned()));
            }
            ShareOperation::SetOffsets(offsets) => {
                for (id, start, done) in offsets {
                    let name = self.topics.name_of(id.topic);
                    let Some((topic, count)) = name.and_then(|name| self.topics.by_name(name.as_str()))
                    else {
                        continue;
                    };
                    self.track_topic(topic, count);
                    self.change.reset(*id, *start, done);
                }
            }
            ShareOperation::DeleteOffsets(topics) => {
                let known = topics.iter().filter(|topic| self.group.topics.contains_key(*topic));
                self.change.topics.extend(known.map(|topic| (*topic, None)));
            }
        }
        Ok(HeartbeatResponse { epoch: crate::LEAVE_EPOCH, assigned: None })
    }

    fn member(&self, id: &MemberId) -> Result<&ShareMember, Refusal> {
        let message = || format!("Member {id} is not a member of group {}.", self.id);
        self.group
            .members
            .get(id)
            .map(|member| &**member)
            .ok_or_else(|| Refusal::new(GroupError::UnknownMemberId, message()))
    }

    fn track_topic(&mut self, id: TopicId, count: i32) {
        let is_noted = self.change.topics.last().is_some_and(|(last, _)| *last == id);
        if !is_noted && !self.group.topics.contains_key(&id) {
            self.change.topics.push((id, Some(count)));
        }
    }

    fn heartbeat(&mut self, request: &ShareHeartbeat) -> Result<HeartbeatResponse, Refusal> {
        let existing = self.group.members.get(&request.member);
        if request.epoch > 0 {
            check_epoch(self.member(&request.member)?, request.epoch)?;
        } else if existing.is_none() && self.group.members.len() >= request.members_max {
            let message = format!(
                "The share group has reached its maximum capacity of {} members.",
                request.members_max
            );
            return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
        }
        let old = existing.cloned().unwrap_or_default();
        let topics = request.topics.as_ref().filter(|topics| **topics != old.topics).unwrap_or(&old.topics);
        let mut member = ShareMember {
            rack: request.rack.clone().or_else(|| old.rack.clone()),
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            session_timeout_ms: request.session_timeout_ms,
            topics: Arc::clone(topics),
            topics_hash: self.topics.hash(topics.iter()),
            ..ShareMember::clone(&old)
        };
        // Every member detects a change in its topics' metadata, but only the first one needs to increase the group epoch.
        let has_topic_change = member.topics_hash != old.topics_hash && old.epoch == self.group.epoch;
        if existing.is_none() || has_topic_change || !Arc::ptr_eq(&member.topics, &old.topics) {
            self.change.epoch += 1;
        }
        if member.epoch != self.change.epoch {
            (member.previous_epoch, member.epoch) = (old.epoch, self.change.epoch);
            member.assigned = self.assign(&request.member, &member.topics);
        }
        let sends_assignment =
            request.epoch != old.epoch || request.topics.is_some() || member.assigned != old.assigned;
        let progress = HeartbeatResponse {
            epoch: member.epoch,
            assigned: sends_assignment.then(|| member.assigned.clone()),
        };
        if member != *old {
            self.change.members.push((request.member.clone(), Some(Arc::new(member))));
        }
        Ok(progress)
    }

    /// Computes a member's assignment. Every partition gets at least one member, and every member gets at least one partition of each of
    /// its topics.
    fn assign(&mut self, id: &MemberId, names: &TopicNames) -> Partitions {
        let mut assigned = Partitions::new();
        for name in names.iter() {
            let Some((topic, count)) = self.topics.by_name(name) else { continue };
            self.track_topic(topic, count);
            let others = self
                .group
                .members
                .iter()
                .filter(|(other, state)| *other != id && state.topics.contains(name));
            let (rank, members) =
                others.fold((0, 1), |(rank, all), (other, _)| (rank + usize::from(other < id), all + 1));
            // Rotate the ranks by topic id, so that the first member does not get the leftover partition of every topic.
            let rank = (rank + usize::from(topic.0[15])) % members;
            let Some(first) = rank.checked_rem(usize::try_from(count).unwrap_or(0)) else { continue };
            assigned
                .extend((0..count).skip(first).step_by(members).map(|index| PartitionId { topic, index }));
        }
        assigned
    }
}

fn check_epoch(member: &ShareMember, sent: i32) -> Result<(), Refusal> {
    if sent == member.epoch || sent == member.previous_epoch {
        return Ok(());
    }
    let (relation, previous) = match sent > member.epoch {
        true => ("greater", String::new()),
        false => (
            "smaller",
            format!(", and it does not match the previous member epoch ({})", member.previous_epoch),
        ),
    };
    let message = format!(
        "The share group member has a {relation} member epoch ({sent}) than the one known by the group coordinator ({}){previous}. \
         The member must abandon all its partitions and rejoin.",
        member.epoch
    );
    Err(Refusal::new(GroupError::FencedMemberEpoch, message))
}
