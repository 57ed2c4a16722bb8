//! Offset commits, offset and group deletion, and offset expiry (KIP-211). The coordinator validates each request against the group's
//! members, and the state machine applies it.

use std::{ops::Bound, sync::Arc};

use super::{
    Coordinator,
    context::{ClassicGroupHandle, PendingAction},
    event::{Commit, DeleteOffsets, RequestToken},
    group::{ClassicGroup, GroupState},
    output::GroupResponse,
};
use klamm_model::{Bug, planted};

use crate::{
    CONSUMER_PROTOCOL_TYPE, Committer, ConsumerCommitter, ConsumerGroup, ExpiryScope, GroupError, GroupId,
    Request, StreamsGroup,
};

/// The maximum number of groups that one command checks for expired offsets.
const GROUPS_PER_EXPIRY_MAX: usize = 256;

impl ClassicGroup {
    /// Validates a commit against the group's members (KIP-345), and returns on whose behalf it is made. Errors are returned to the client.
    fn committer(&self, commit: &Commit) -> Result<Committer, GroupError> {
        if commit.generation < 0 && self.is(GroupState::Empty) {
            return Ok(Committer::Simple);
        }
        if commit.generation < 0 && commit.member.is_empty() && commit.instance.is_none() {
            return commit.transaction.map(|_| Committer::Producer).ok_or(GroupError::UnknownMemberId);
        }
        self.check_member(&commit.member, commit.instance.as_ref())?;
        if commit.generation != self.generation && !planted(Bug::SkipGenerationCheck) {
            return Err(GroupError::IllegalGeneration);
        }
        // In CompletingRebalance, the member knows the new generation but has no assignment yet, so it has nothing to commit.
        match self.state {
            GroupState::CompletingRebalance if commit.transaction.is_none() => {
                Err(GroupError::RebalanceInProgress)
            }
            _ => Ok(Committer::Member(commit.generation)),
        }
    }

    /// Returns which of the group's offsets may expire; None if all are in use, or if the subscriptions are unknown.
    fn expiry_scope(&self) -> Option<ExpiryScope> {
        if self.has_no_members() {
            return Some(ExpiryScope::Empty);
        }
        let readable =
            self.is(GroupState::Stable) && self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE);
        let topics = self.subscribed.as_ref().filter(|_| readable)?;
        Some(ExpiryScope::Subscribed(Arc::clone(topics)))
    }
}

impl ConsumerGroup {
    fn expiry_scope(&self) -> ExpiryScope {
        match self.members.is_empty() {
            true => ExpiryScope::Empty,
            false => {
                ExpiryScope::Subscribed(Arc::new(self.subscribed.keys().map(ToString::to_string).collect()))
            }
        }
    }
}

impl StreamsGroup {
    fn expiry_scope(&self) -> ExpiryScope {
        match self.member_count() {
            0 => ExpiryScope::Empty,
            _ => ExpiryScope::Subscribed(Arc::new(self.input_topics().map(ToString::to_string).collect())),
        }
    }

    fn uses_topic(&self, topic: &str) -> bool {
        self.member_count() > 0 && self.reader_of(topic).is_some()
    }
}

impl Coordinator {
    pub(crate) fn commit(&mut self, token: RequestToken, commit: Commit) {
        let classic = self.groups.get(&commit.group);
        let has_member_epochs = self.has_member_epochs(&commit.group);
        let committer = match classic {
            None if has_member_epochs => Ok(Committer::Consumer(ConsumerCommitter {
                member: commit.member.clone(),
                instance: commit.instance.clone(),
                epoch: commit.generation,
                supports_member_epochs: commit.supports_member_epochs,
            })),
            Some(group) => group.committer(&commit),
            None if self.shares.contains_key(&commit.group) => Err(GroupError::GroupIdNotFound),
            None if commit.generation < 0 => Ok(Committer::Simple),
            None if commit.supports_member_epochs => Err(GroupError::GroupIdNotFound),
            None => Err(GroupError::IllegalGeneration),
        };
        let committer = match committer {
            Ok(committer) => committer,
            Err(error) => return self.context.respond(token, GroupResponse::Offsets(Err(error))),
        };
        let metadata_max = self.context.config.offset_metadata_max;
        let (mut offsets, mut results) = (Vec::new(), Vec::new());
        for offset in commit.offsets {
            let fits = offset.metadata.encode_utf16().count() <= metadata_max;
            results.push(if fits { Ok(()) } else { Err(GroupError::OffsetMetadataTooLarge) });
            offsets.extend(fits.then_some(offset));
        }
        let (id, is_empty, is_member) =
            (commit.group, offsets.is_empty(), matches!(committer, Committer::Member(_)));
        let Commit { retention_ms, transaction, member, .. } = commit;
        let request = Request::Commit { group: id.clone(), committer, retention_ms, transaction, offsets };
        if has_member_epochs {
            self.context.submit(request, PendingAction::Offsets(token, results));
            return;
        }
        if is_empty && classic.is_none() {
            return self.context.respond(token, GroupResponse::Offsets(Ok(results)));
        }
        let group = self.groups.entry(id.clone()).or_default();
        let mut handle = ClassicGroupHandle { id: &id, group, context: &mut self.context };
        // A commit counts as a heartbeat.
        if is_member {
            handle.renew_session(&member);
        }
        if is_empty {
            return handle.context.respond(token, GroupResponse::Offsets(Ok(results)));
        }
        handle.write(request, PendingAction::Offsets(token, results));
    }

    /// Handles OffsetDelete (KIP-496), which deletes only offsets of topics that no member subscribes to.
    pub(crate) fn delete_offsets(&mut self, token: RequestToken, delete: DeleteOffsets) {
        let (classic, consumers) = (self.groups.get(&delete.group), self.consumers.get(&delete.group));
        let refused = match classic {
            None if self.has_member_epochs(&delete.group) => None,
            None => Some(GroupError::GroupIdNotFound),
            Some(group)
                if !group.is(GroupState::Empty)
                    && group.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) =>
            {
                Some(GroupError::NonEmptyGroup)
            }
            Some(_) => None,
        };
        if let Some(error) = refused {
            return self.context.respond(token, GroupResponse::Offsets(Err(error)));
        }
        let used = |topic: &klamm_model::TopicName| match consumers {
            // The subscriptions are unknown while an upgrade is in flight, so every topic counts as used.
            Some(entry) => {
                entry.group.as_ref().is_none_or(|group| group.subscribed.contains_key(topic.as_str()))
            }
            None if let Some(entry) = self.streams.get(&delete.group) => {
                entry.group.as_ref().is_none_or(|group| group.uses_topic(topic.as_str()))
            }
            None => classic.is_some_and(|group| group.uses_topic(topic.as_str())),
        };
        let result = |used: bool| if used { Err(GroupError::GroupSubscribedToTopic) } else { Ok(()) };
        let results = delete.partitions.iter().map(|(topic, _)| result(used(topic))).collect();
        let unused = delete.partitions.into_iter().filter(|(topic, _)| !used(topic)).collect();
        let request = Request::DeleteOffsets { group: delete.group, partitions: unused };
        self.context.submit(request, PendingAction::Offsets(token, results));
    }

    /// Deletes an empty group. The coordinator keeps the group until the state machine has deleted it, because a full disk may refuse the
    /// write.
    pub(crate) fn delete_group(&mut self, token: RequestToken, id: GroupId) {
        let has_other_type = self.has_member_epochs(&id) || self.shares.contains_key(&id);
        let refused = match self.groups.get_mut(&id) {
            // For all but classic groups, the state machine checks that there are no members.
            None if has_other_type => None,
            None => Some(GroupError::GroupIdNotFound),
            Some(group) if !group.is(GroupState::Empty) => Some(GroupError::NonEmptyGroup),
            Some(group) => {
                for member in std::mem::take(&mut group.pending_join) {
                    self.context.timers.cancel(&super::timers::Timer::Session(id.clone(), member));
                }
                None
            }
        };
        if let Some(error) = refused {
            return self.context.respond(token, GroupResponse::DeleteGroup(Err(error)));
        }
        self.context
            .submit(Request::DeleteGroup { group: id.clone() }, PendingAction::DeleteGroup(token, id));
    }

    /// Submits a command that expires offsets in the next batch of groups, starting after the group `after`.
    pub(crate) fn expire_offsets_after(&mut self, after: Option<GroupId>) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let classic = self.groups.range::<GroupId, _>((from.clone(), Bound::Unbounded));
        let classic = classic.filter_map(|(id, group)| Some((id.clone(), group.expiry_scope()?)));
        let streams = self.streams.range::<GroupId, _>((from.clone(), Bound::Unbounded));
        let streams =
            streams.filter_map(|(id, entry)| Some((id.clone(), entry.group.as_ref()?.expiry_scope())));
        let consumers = self.consumers.range::<GroupId, _>((from, Bound::Unbounded));
        let consumers =
            consumers.filter_map(|(id, entry)| Some((id.clone(), entry.group.as_ref()?.expiry_scope())));
        let mut groups: Vec<_> =
            classic.take(GROUPS_PER_EXPIRY_MAX).chain(consumers.take(GROUPS_PER_EXPIRY_MAX)).collect();
        groups.extend(streams.take(GROUPS_PER_EXPIRY_MAX));
        groups.sort_by(|a, b| a.0.cmp(&b.0));
        groups.truncate(GROUPS_PER_EXPIRY_MAX);
        self.expiry_cursor = groups.last().map(|(id, _)| id.clone());
        if !groups.is_empty() {
            let retention_ms = self.context.config.offsets_retention_ms;
            self.context.submit(Request::Expire { groups, retention_ms }, PendingAction::Expire);
        }
    }
}
