//! `decide` and `replay` of the group state machine. The coordinator has already validated each request against the group's members.
//! `decide` rechecks the conditions that the replayed state can verify: the coordinator's epoch, the generation, and whether the group has
//! members.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use klamm_machine::{
    Corrupt, DecideContext, Decision, Machine, ReplayContext, SPACE_BYTES_FROM_ENCODING, SnapshotPair,
    SpaceError,
};
use klamm_model::{Bug, TopicId, TopicName, planted};

use crate::{
    Command, CommittedOffset, Committer, ExpiryScope, Generation, Group, GroupError, GroupId, GroupRecord,
    Groups, NewOffset, Reply, Request, Transaction, snapshot,
};

type GroupDecision = Decision<GroupRecord, Reply>;

fn to_committed_offsets(offsets: Vec<NewOffset>, wall_ms: i64, retention_ms: Option<i64>) -> GroupOffsets {
    let expire_ms = retention_ms.map(|retention_ms| wall_ms.saturating_add(retention_ms));
    let commit = |new: NewOffset| {
        let offset = CommittedOffset {
            topic_id: new.topic_id,
            offset: new.offset,
            leader_epoch: new.leader_epoch,
            metadata: new.metadata,
            committed_ms: wall_ms,
            expire_ms,
        };
        (new.topic, new.partition, offset)
    };
    offsets.into_iter().map(commit).collect()
}

type GroupOffsets = Vec<(TopicName, i32, CommittedOffset)>;

impl Group {
    /// Returns the error for a commit that conflicts with the group's replayed state, or None if the commit is allowed.
    fn commit_error(&self, committer: &Committer) -> Option<GroupError> {
        match *committer {
            Committer::Member(generation) => {
                let newer = self.generation.as_ref().is_some_and(|recorded| recorded.id > generation);
                newer.then_some(GroupError::IllegalGeneration)
            }
            Committer::Simple => self.has_members().then_some(GroupError::UnknownMemberId),
            Committer::Producer | Committer::Consumer(_) => None,
        }
    }

    /// Returns the partitions whose offsets have expired. The retention time counts from the commit, or from when the group became empty
    /// (KIP-211) if that is later.
    fn expired_offsets(
        &self,
        expiry: &ExpiryScope,
        wall_ms: i64,
        retention_ms: i64,
    ) -> Vec<(TopicName, i32)> {
        let emptied_ms = match expiry {
            ExpiryScope::Empty if self.has_members() => return Vec::new(),
            ExpiryScope::Empty => (self.generation.is_some() || !self.is_classic()).then_some(self.since_ms),
            ExpiryScope::Subscribed(_) => None,
        };
        let is_subscribed = |topic: &TopicName| matches!(expiry, ExpiryScope::Subscribed(topics) if topics.contains(topic.as_str()));
        let is_expired = |offset: &CommittedOffset| match offset.expire_ms {
            None if offset.is_note() => false,
            Some(expire_ms) => wall_ms >= expire_ms,
            None => {
                let retained_since_ms = offset.committed_ms.max(emptied_ms.unwrap_or(i64::MIN));
                wall_ms.saturating_sub(retained_since_ms) >= retention_ms
            }
        };
        let topics = self.offsets.iter().filter(|(topic, _)| !is_subscribed(topic));
        let partitions = topics.flat_map(|(topic, offsets)| {
            offsets
                .iter()
                .filter(|(_, offset)| is_expired(offset))
                .map(|(partition, _)| (topic.clone(), *partition))
        });
        partitions.collect()
    }
}

impl Groups {
    fn commit(
        &self,
        group: GroupId,
        committer: Committer,
        transaction: Option<Transaction>,
        offsets: impl FnOnce() -> GroupOffsets,
    ) -> GroupDecision {
        let refused = self.get(group.as_str()).and_then(|known| known.commit_error(&committer));
        if let Some(error) = refused.filter(|_| !planted(Bug::SkipGenerationCheck)) {
            return Decision::reply(Reply::Refused(error));
        }
        let record = match transaction {
            None => GroupRecord::Committed { group, offsets: offsets() },
            Some(transaction) if self.transactional.has_ended(&group, transaction) => {
                return Decision::reply(Reply::Refused(GroupError::InvalidTxnState));
            }
            Some(Transaction { producer, .. }) => {
                let offsets = offsets();
                let is_ordered = offsets.iter().any(|(topic, partition, _)| {
                    self.transactional.next_rank(&group, producer, &(topic.clone(), *partition)) > 0
                });
                GroupRecord::CommittedInTransaction { group, producer, offsets, is_ordered }
            }
        };
        Decision::record(record, Reply::Done)
    }

    fn delete_offsets(&self, group: GroupId, mut partitions: Vec<(TopicName, i32)>) -> GroupDecision {
        // Refuse while a transaction has a pending offset: the record deletes only committed offsets, so the transaction's commit would
        // undo the deletion.
        if partitions
            .iter()
            .any(|(topic, partition)| self.transactional.is_unstable(&group, topic, *partition))
        {
            return Decision::reply(Reply::Refused(GroupError::NonEmptyGroup));
        }
        let exists = |(topic, partition): &(TopicName, i32)| {
            self.offset(group.as_str(), topic.as_str(), TopicId::ZERO, *partition).is_some()
        };
        let mut seen = BTreeSet::new();
        partitions.retain(|partition| exists(partition) && seen.insert(partition.clone()));
        if partitions.is_empty() {
            return Decision::reply(Reply::Done);
        }
        Decision::record(GroupRecord::OffsetsDeleted { group, partitions }, Reply::Done)
    }

    fn expire(
        &self,
        candidates: Vec<(GroupId, ExpiryScope)>,
        retention_ms: i64,
        wall_ms: i64,
    ) -> GroupDecision {
        let (mut offsets, mut groups, mut gone) = (Vec::new(), Vec::new(), Vec::new());
        for (id, expiry) in candidates {
            let is_open = self.transactional.has_pending_offsets(&id);
            let Some(group) = self.get(id.as_str()) else {
                gone.extend((expiry == ExpiryScope::Empty && !is_open).then_some(id));
                continue;
            };
            let mut expired = group.expired_offsets(&expiry, wall_ms, retention_ms);
            // Keep offsets with a pending transactional commit: if the transaction aborts, its consumer resumes from the committed offset.
            expired.retain(|(topic, partition)| !self.transactional.is_unstable(&id, topic, *partition));
            let all_expired =
                expired.len() == group.offsets.values().map(|offsets| offsets.len()).sum::<usize>();
            if all_expired && expiry == ExpiryScope::Empty && !group.has_members() && !is_open {
                gone.push(id.clone());
                groups.push(id);
            } else if !expired.is_empty() {
                offsets.push((id, expired));
            }
        }
        if offsets.is_empty() && groups.is_empty() && !self.transactional.has_expired_producers(wall_ms) {
            return Decision::reply(Reply::Expired(gone));
        }
        Decision::record(GroupRecord::Expired { offsets, groups }, Reply::Expired(gone))
    }

    fn group_mut(&mut self, id: &GroupId) -> &mut Group {
        Arc::make_mut(self.groups.entry(id.clone()).or_default())
    }

    fn remove_offsets(&mut self, group: &GroupId, partitions: &[(TopicName, i32)]) {
        if let Some(group) = self.groups.get_mut(group) {
            let group = Arc::make_mut(group);
            partitions.iter().for_each(|(topic, partition)| group.remove_offset(topic, *partition));
        }
    }

    /// Returns the groups that have offsets for a topic, each with those partitions. An offset matches by topic id, or by name alone if it
    /// was committed without an id.
    fn groups_with_offsets_for(
        &self,
        topic: &TopicName,
        id: TopicId,
    ) -> Vec<(GroupId, Vec<(TopicName, i32)>)> {
        let partitions_of = |(group, state): (&GroupId, &Arc<Group>)| {
            let offsets = state.offsets.get(topic)?.iter();
            let matching = offsets.filter(|(_, offset)| offset.topic_id.is_zero() || offset.topic_id == id);
            let partitions: Vec<_> = matching.map(|(partition, _)| (topic.clone(), *partition)).collect();
            (!partitions.is_empty()).then(|| (group.clone(), partitions))
        };
        self.groups.iter().filter_map(partitions_of).collect()
    }

    /// Returns the share groups that have state for a topic.
    fn share_groups_with_topic(&self, topic: TopicId) -> Vec<GroupId> {
        self.shares
            .iter()
            .filter(|(_, group)| group.topics.contains_key(&topic))
            .map(|(id, _)| id.clone())
            .collect()
    }
}

impl Machine for Groups {
    const CONTENTS: &'static str = "groups";

    type Command = Command;
    type Reply = Reply;
    type Record = GroupRecord;

    fn decide(&self, command: Command, now: DecideContext) -> GroupDecision {
        if command.epoch.is_some_and(|epoch| epoch != now.epoch) {
            return Decision::reply(Reply::Fenced);
        }
        match command.request {
            Request::StoreGeneration { group, generation } => {
                let known = self.get(group.as_str()).and_then(|known| known.generation.as_ref());
                if known.is_some_and(|known| known.id > generation.id) {
                    return Decision::reply(Reply::Fenced);
                }
                Decision::record(GroupRecord::Completed { group, generation }, Reply::Done)
            }
            Request::Consumer(request) => self.decide_consumer(*request, now.wall_ms),
            Request::Share(request) => self.decide_share(&request),
            Request::Streams(request) => self.decide_streams(&request, now.wall_ms),
            Request::Deliver(delivery) => self.decide_delivery(&delivery, now.wall_ms),
            Request::Commit { group, committer, retention_ms, transaction, offsets } => {
                if let Committer::Consumer(committer) = &committer {
                    let (known, is_transactional) = (self.get(group.as_str()), transaction.is_some());
                    let checked = match known.map(|known| (known.consumer(), known.streams())) {
                        Some((Some(known), _)) => known.check_commit(committer, is_transactional, &offsets),
                        Some((_, Some(known))) => known.check_commit(committer, is_transactional, &offsets),
                        // The group has just become a classic group, so the client gets a retriable error.
                        _ => Err(GroupError::CoordinatorNotAvailable),
                    };
                    if let Err(error) = checked {
                        return Decision::reply(Reply::Refused(error));
                    }
                    if offsets.is_empty() {
                        return Decision::reply(Reply::Done);
                    }
                }
                self.commit(group, committer, transaction, || {
                    to_committed_offsets(offsets, now.wall_ms, retention_ms)
                })
            }
            Request::EndTransaction { group, transaction, commit } => {
                match self.transactional.has_ended(&group, transaction) {
                    true => Decision::reply(Reply::Done),
                    false => Decision::record(
                        GroupRecord::TransactionEnded { group, transaction, commit },
                        Reply::Done,
                    ),
                }
            }
            Request::DeleteOffsets { group, partitions } => self.delete_offsets(group, partitions),
            Request::DeleteGroup { group } => match self.get(group.as_str()) {
                None if let Some(share) = self.shares.get(&group) => match share.members.is_empty() {
                    true => Decision::record(GroupRecord::GroupDeleted { group }, Reply::Done),
                    false => Decision::reply(Reply::Refused(GroupError::NonEmptyGroup)),
                },
                None if !self.transactional.has_pending_offsets(&group) => Decision::reply(Reply::Done),
                Some(known) if known.has_members() => {
                    Decision::reply(Reply::Refused(GroupError::NonEmptyGroup))
                }
                _ => Decision::record(GroupRecord::GroupDeleted { group }, Reply::Done),
            },
            Request::DeleteTopicOffsets { topic, id } => {
                match self.groups_with_offsets_for(&topic, id).is_empty()
                    && self.share_groups_with_topic(id).is_empty()
                {
                    true => Decision::reply(Reply::Done),
                    false => Decision::record(GroupRecord::TopicForgotten { topic, id }, Reply::Done),
                }
            }
            Request::DeletePendingOffsets { topic, id } => {
                match self.transactional.pending_for_topic(&topic, id).is_empty() {
                    true => Decision::reply(Reply::Done),
                    false => {
                        Decision::record(GroupRecord::PendingOffsetsForgotten { topic, id }, Reply::Done)
                    }
                }
            }
            Request::Expire { groups, retention_ms } => self.expire(groups, retention_ms, now.wall_ms),
        }
    }

    fn space_bytes(command: &Command) -> Option<u64> {
        match &command.request {
            // Recording an empty group must succeed on a full disk, because its members have already left.
            Request::StoreGeneration { generation, .. } if generation.members.is_empty() => None,
            Request::StoreGeneration { group, generation } => {
                let Generation { protocol_type, protocol, leader, members, .. } = generation;
                let names = [
                    group.as_str(),
                    protocol_type,
                    protocol.as_deref().unwrap_or_default(),
                    leader.as_ref().map_or("", |leader| leader.as_str()),
                ];
                let member = |member: &crate::GenerationMember| {
                    let texts = member.id.as_str().len() + member.client_id.len() + member.client_host.len();
                    let instance = member.instance.as_ref().map_or(0, |instance| instance.as_str().len());
                    64 + texts + instance + member.metadata.len() + member.assignment.len()
                };
                let names = names.into_iter().map(str::len).sum::<usize>();
                Some(512 + (names + members.iter().map(member).sum::<usize>()) as u64)
            }
            Request::Commit { group, offsets, .. } => {
                let offset = |offset: &NewOffset| 80 + offset.topic.as_str().len() + offset.metadata.len();
                Some(512 + (group.as_str().len() + offsets.iter().map(offset).sum::<usize>()) as u64)
            }
            Request::Consumer(request) => {
                (!request.operation.only_removes()).then_some(SPACE_BYTES_FROM_ENCODING)
            }
            Request::Share(request) => {
                (!request.operation.only_removes()).then_some(SPACE_BYTES_FROM_ENCODING)
            }
            Request::Streams(request) => {
                (!request.operation.only_removes()).then_some(SPACE_BYTES_FROM_ENCODING)
            }
            Request::Deliver(_) => Some(SPACE_BYTES_FROM_ENCODING),
            // Ending a transaction and deleting state must be possible on a full disk.
            Request::EndTransaction { .. }
            | Request::DeleteOffsets { .. }
            | Request::DeleteGroup { .. }
            | Request::DeleteTopicOffsets { .. }
            | Request::DeletePendingOffsets { .. }
            | Request::Expire { .. } => None,
        }
    }

    fn refuse(reply: Reply, reason: SpaceError) -> Reply {
        let (refusal, error) = match reason {
            SpaceError::Full => (Reply::Full, GroupError::CoordinatorNotAvailable),
            SpaceError::TooLarge => (Reply::TooLarge, GroupError::TooLarge),
        };
        match reply {
            Reply::Consumer(reply) => Reply::Consumer(Box::new(reply.failed(error))),
            Reply::Share(reply) => Reply::Share(Box::new(reply.failed(error))),
            Reply::Streams(reply) => Reply::Streams(Box::new(reply.failed(error))),
            _ => refusal,
        }
    }

    fn replay(&mut self, record: &GroupRecord, at: ReplayContext) {
        match record {
            GroupRecord::Completed { group, generation } => {
                let leader = |id: &crate::MemberId| generation.members.iter().any(|member| member.id == *id);
                assert_eq!(
                    generation.leader.is_some(),
                    !generation.members.is_empty(),
                    "members have a leader"
                );
                assert!(generation.leader.as_ref().is_none_or(leader), "the leader is a member");
                let group = self.group_mut(group);
                let before = group.generation.replace(Arc::new(generation.clone()));
                (group.since_ms, group.must_rebalance) = (at.time_ms, false);
                (group.consumer, group.streams) = (None, None);
                assert!(before.is_none_or(|before| before.id <= generation.id), "generations rise");
            }
            GroupRecord::ConsumerChanged { group, change } => {
                let group = self.group_mut(group);
                let mut consumer = group.consumer.take().map(Arc::unwrap_or_clone).unwrap_or_default();
                consumer.apply(change);
                group.set_consumer(consumer, at.time_ms);
            }
            GroupRecord::StreamsChanged { group, change } => {
                let group = self.group_mut(group);
                let mut streams = group.streams.take().map(Arc::unwrap_or_clone).unwrap_or_default();
                streams.apply(change);
                group.set_streams(streams, at.time_ms);
            }
            GroupRecord::ShareChanged { group, change } => self.share_group_mut(group.clone()).apply(change),
            GroupRecord::Downgraded { group, generation } => {
                self.group_mut(group).downgrade(generation, at.time_ms)
            }
            GroupRecord::Committed { group: id, offsets } => {
                for (topic, partition, _) in offsets {
                    self.transactional.discard_partition(id, topic, *partition);
                }
                let group = self.group_mut(id);
                let kept = if planted(Bug::LoseCommit) { 1 } else { offsets.len() };
                for (topic, partition, offset) in offsets.iter().take(kept) {
                    let topic = group.offsets.entry(topic.clone()).or_default();
                    topic.insert(*partition, Arc::new(offset.clone()));
                }
            }
            GroupRecord::CommittedInTransaction { group, producer, offsets, is_ordered } => {
                self.transactional.add(group, *producer, offsets, *is_ordered, at.time_ms);
            }
            GroupRecord::TransactionEnded { group: id, transaction, commit } => {
                let offsets = self.transactional.end(id, *transaction, *commit, at.time_ms);
                if !offsets.is_empty() {
                    let group = self.group_mut(id);
                    for ((topic, partition), offset) in offsets {
                        group.offsets.entry(topic).or_default().insert(partition, Arc::new(offset));
                    }
                }
            }
            GroupRecord::OffsetsDeleted { group, partitions } => self.remove_offsets(group, partitions),
            GroupRecord::GroupDeleted { group } => {
                self.transactional.discard_group(group);
                self.groups.remove(group);
                self.shares.remove(group);
            }
            GroupRecord::PendingOffsetsForgotten { topic, id } => {
                self.transactional.discard_topic(topic, *id)
            }
            GroupRecord::TopicForgotten { topic, id } => {
                let found = self.groups_with_offsets_for(topic, *id);
                found.iter().for_each(|(group, partitions)| self.remove_offsets(group, partitions));
                for group in self.share_groups_with_topic(*id) {
                    self.share_group_mut(group).topics.remove(id);
                }
            }
            GroupRecord::Expired { offsets, groups } => {
                offsets.iter().for_each(|(group, partitions)| self.remove_offsets(group, partitions));
                groups.iter().for_each(|group| drop(self.groups.remove(group)));
                self.transactional.expire(at.time_ms);
            }
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        snapshot::encode(self)
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        snapshot::restore(self, key, value)
    }
}
