//! Decides a request for a streams group. The result is at most one record, and a reply with the group's state before and after.

use std::sync::Arc;

use klamm_machine::Decision;

use super::{
    StreamsGroup, StreamsOperation, StreamsOutcome, StreamsReply, StreamsRequest, draft::StreamsGroupDraft,
};
use crate::{
    Group, GroupError, GroupRecord, Groups, Join, MemberId, MemberState, Refusal, RemovalReason, Reply,
    consumer::migration::empty_generation,
};

/// The epoch of a group that never had a member.
const INITIAL_GROUP_EPOCH: i32 = 1;

impl Groups {
    pub(crate) fn decide_streams(
        &self,
        request: &StreamsRequest,
        wall_ms: i64,
    ) -> Decision<GroupRecord, Reply> {
        let before = self.get(request.group.as_str()).cloned();
        let mut group = before.as_deref().cloned().unwrap_or_default();
        let reply =
            |result, after| Reply::Streams(Box::new(StreamsReply { result, before: before.clone(), after }));
        match perform(&mut group, request, wall_ms) {
            Ok((outcome, Some(record))) => {
                Decision::record(record, reply(Ok(outcome), Some(Arc::new(group))))
            }
            Ok((outcome, None)) => Decision::reply(reply(Ok(outcome), before.clone())),
            Err(refusal) => Decision::reply(reply(Err(refusal), before.clone())),
        }
    }
}

/// Applies a request to a copy of its group, and returns the record that makes the same change.
fn perform(
    group: &mut Group,
    request: &StreamsRequest,
    wall_ms: i64,
) -> Result<(StreamsOutcome, Option<GroupRecord>), Refusal> {
    let before = match group.streams() {
        Some(existing) => existing.clone(),
        // The coordinator has checked that the id is free, or belongs to an empty classic group.
        None if request.operation.creates_group() => new_group(),
        None => return Ok((StreamsOutcome::NotStreamsGroup, None)),
    };
    let mut after = before.clone();
    let outcome = match &*request.operation {
        StreamsOperation::Heartbeat(heartbeat) => {
            let mut draft = StreamsGroupDraft {
                group: &mut after,
                request: heartbeat,
                topics: &request.topics,
                wall_ms,
                is_in_initial_delay: request.is_in_initial_delay,
            };
            StreamsOutcome::Responded(draft.heartbeat()?)
        }
        StreamsOperation::Evict(member, reason) => {
            evict(&mut after, member, *reason)?;
            StreamsOutcome::Evicted
        }
        StreamsOperation::ClassicJoin(join) => {
            check_classic_join(&before, join)?;
            let generation = empty_generation();
            group.downgrade(&generation, wall_ms);
            let record = GroupRecord::Downgraded { group: request.group.clone(), generation };
            return Ok((StreamsOutcome::NotStreamsGroup, Some(record)));
        }
    };
    let change = after.change_since(&before);
    group.set_streams(after, wall_ms);
    Ok((outcome, change.map(|change| GroupRecord::StreamsChanged { group: request.group.clone(), change })))
}

fn new_group() -> StreamsGroup {
    let mut group = StreamsGroup::default();
    (group.header.epoch, group.header.assignment_epoch) = (INITIAL_GROUP_EPOCH, INITIAL_GROUP_EPOCH);
    group
}

/// Checks that a JoinGroup request may turn the group into a classic one. As in Kafka, a group changes its protocol only while empty.
fn check_classic_join(group: &StreamsGroup, join: &Join) -> Result<(), GroupError> {
    if group.member_count() > 0 {
        return Err(GroupError::InconsistentGroupProtocol);
    }
    if join.member.is_empty() { Ok(()) } else { Err(GroupError::UnknownMemberId) }
}

fn evict(group: &mut StreamsGroup, id: &MemberId, reason: RemovalReason) -> Result<(), GroupError> {
    let member = group.member(id.as_str()).ok_or(GroupError::UnknownMemberId)?;
    // The member may have confirmed the revocation while the timer was expiring.
    if reason == RemovalReason::RevocationTimeout && member.progress.state != MemberState::Unrevoked {
        return Err(GroupError::StaleMemberEpoch);
    }
    group.remove_member(id);
    Ok(())
}
