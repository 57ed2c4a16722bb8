//! Decides a request for a consumer group. The result is at most one record, and a reply with the group's state before and after.

use std::sync::Arc;

use klamm_machine::Decision;

use super::{
    ConsumerGroup, ConsumerReply, ConsumerRequest, MemberState, Operation, Outcome, Upgrade,
    draft::ConsumerGroupDraft, migration::empty_generation,
};
use crate::{
    Generation, Group, GroupError, GroupRecord, GroupResponse, Groups, MemberId, RemovalReason, Reply,
};

impl Groups {
    pub(crate) fn decide_consumer(
        &self,
        request: ConsumerRequest,
        wall_ms: i64,
    ) -> Decision<GroupRecord, Reply> {
        let ConsumerRequest { group: id, operation, upgrade, topics, config } = request;
        let before = self.get(id.as_str()).cloned();
        let reply = |outcome, after| {
            Reply::Consumer(Box::new(ConsumerReply { outcome, before: before.clone(), after }))
        };
        let changed = |change: &dyn Fn(&mut Group)| {
            let mut group = before.as_deref().cloned().unwrap_or_default();
            change(&mut group);
            Some(Arc::new(group))
        };
        let downgrade = |generation: Generation, outcome| {
            let after = changed(&|group| group.downgrade(&generation, wall_ms));
            Decision::record(GroupRecord::Downgraded { group: id.clone(), generation }, reply(outcome, after))
        };
        let existing = before.as_ref().and_then(|group| group.consumer.as_deref());
        let old = existing.cloned().unwrap_or_default();
        let mut draft = ConsumerGroupDraft::new(&id, old.clone(), &topics, &config, wall_ms);
        match (existing, upgrade) {
            (None, None) => return Decision::reply(reply(Outcome::NotConsumerGroup, before.clone())),
            (None, Some(upgrade)) => draft.apply_upgrade(upgrade),
            (Some(group), _) if is_classic_join_of_empty_group(group, &operation) => {
                return downgrade(empty_generation(), Outcome::NotConsumerGroup);
            }
            (Some(_), _) => {}
        }
        let answer = draft.perform(&operation);
        // A rejected heartbeat must not create a new group.
        let is_refused = matches!(answer, GroupResponse::ConsumerHeartbeat(Err(_)));
        let outcome = Outcome::Responded(answer);
        let Some(change) = draft.change_since(&old).filter(|_| !is_refused) else {
            return Decision::reply(reply(outcome, before.clone()));
        };
        if let Some(generation) = draft.downgrade_generation() {
            return downgrade(generation, outcome);
        }
        let after = changed(&|group| group.set_consumer(draft.group.clone(), wall_ms));
        Decision::record(GroupRecord::ConsumerChanged { group: id.clone(), change }, reply(outcome, after))
    }
}

/// Returns true if a classic member is joining an empty consumer group. The group then becomes a classic one, of any protocol type.
fn is_classic_join_of_empty_group(group: &ConsumerGroup, operation: &Operation) -> bool {
    group.members.is_empty() && matches!(operation, Operation::ClassicJoin(_))
}

impl ConsumerGroupDraft<'_> {
    fn apply_upgrade(&mut self, upgrade: Upgrade) {
        let epoch = upgrade.generation.max(1);
        (self.group.header.epoch, self.group.header.assignment_epoch) = (epoch, epoch);
        self.group.header.topics_hash = self.topics_hash();
        upgrade.members.into_iter().for_each(|(id, member)| self.put(&id, Some(member)));
    }

    fn perform(&mut self, operation: &Operation) -> GroupResponse {
        match operation {
            Operation::Heartbeat(heartbeat) => GroupResponse::ConsumerHeartbeat(self.heartbeat(heartbeat)),
            Operation::ClassicJoin(join) => GroupResponse::Join(self.classic_join(join)),
            Operation::ClassicSync(sync) => GroupResponse::Sync(self.classic_sync(sync)),
            Operation::ClassicHeartbeat(heartbeat) => {
                GroupResponse::Heartbeat(self.classic_heartbeat(heartbeat))
            }
            Operation::Leave(leaving) => GroupResponse::Leave(Ok(self.classic_leave(leaving))),
            Operation::Evict(member, reason) => {
                GroupResponse::Leave(self.evict(member, *reason).map(|()| Vec::new()))
            }
        }
    }

    fn evict(&mut self, id: &MemberId, reason: RemovalReason) -> Result<(), GroupError> {
        let member = self.group.members.get(id).ok_or(GroupError::UnknownMemberId)?;
        // The member may have confirmed the revocation while the timer was expiring.
        if reason == RemovalReason::RevocationTimeout && member.progress.state != MemberState::Unrevoked {
            return Err(GroupError::StaleMemberEpoch);
        }
        self.remove(id);
        self.update_epoch();
        Ok(())
    }
}
