//! The state of a consumer group, and the changes that records make to it. Invariant: all indexes of `ConsumerGroup` are derived from
//! `members` and `matches`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;
use klamm_model::PartitionId;

use super::Assignor;
use crate::{GroupState, InstanceId, MemberId, Protocol};

/// The maximum number of topics that a member may subscribe to by name.
pub const TOPICS_MAX: usize = 100_000;
/// The maximum number of protocols that a classic member of a consumer group may list.
pub(crate) const CLASSIC_PROTOCOLS_MAX: usize = 32;

/// A set of partitions.
pub type Partitions = BTreeSet<PartitionId>;
/// A member's partitions, each with the epoch in which it was assigned to the member (KIP-1251).
pub type PartitionEpochs = BTreeMap<PartitionId, i32>;
/// Names of topics, which need not exist.
pub type TopicNames = Arc<BTreeSet<Arc<str>>>;

/// A subscription by regular expression. Members with equal patterns share one set of matching topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// The regular expression.
    pub regex: Arc<str>,
    /// The subscribing principal, if its permissions hide some of the matching topics; otherwise empty.
    pub subscriber: Arc<str>,
}

/// The additional state of a consumer group member that uses the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClassicMember {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
}

/// The identity, subscription and settings that a member reports in its requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberProfile {
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time that the member may take to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// The topics that the member subscribes to by name.
    pub topics: TopicNames,
    /// The member's subscription by regular expression.
    pub pattern: Option<Pattern>,
    /// The server-side assignor that the member prefers.
    pub assignor: Option<Assignor>,
    pub(crate) classic: Option<ClassicMember>,
}

impl MemberProfile {
    /// Returns whether the member uses the classic protocol (JoinGroup and SyncGroup).
    pub fn is_classic(&self) -> bool {
        self.classic.is_some()
    }
}

/// The state of a member's reconciliation with its target assignment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has the complete target assignment of its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions before it advances to the next epoch.
    Unrevoked,
    /// The member is waiting for other members to release partitions of its target assignment.
    Unreleased,
}

/// A member's current assignment and epoch: its progress toward the target assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member epoch; [`super::STATIC_LEAVE_EPOCH`] while a static member has left temporarily.
    pub epoch: i32,
    /// The member epoch before the last change. A member that missed the response still sends this one.
    pub previous_epoch: i32,
    /// The state of the member's reconciliation.
    pub state: MemberState,
    /// The partitions that the member may consume.
    pub assigned: PartitionEpochs,
    /// The partitions that the member must revoke, and has not yet reported as revoked.
    pub revoking: PartitionEpochs,
}

/// A member of a consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerMember {
    /// The member's identity, subscription and settings.
    pub profile: Arc<MemberProfile>,
    /// The member's current assignment and epoch.
    pub progress: Arc<MemberProgress>,
    /// The target assignment, which the assignor computed for the group's assignment epoch.
    pub target: Arc<Partitions>,
}

/// The group-level fields of a consumer group, as opposed to the state of its members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GroupHeader {
    pub(crate) epoch: i32,
    pub(crate) assignment_epoch: i32,
    /// The wall-clock time at which the target assignments were computed.
    pub(crate) assigned_ms: i64,
    pub(crate) assignor: Assignor,
    /// A hash of the ids and partition counts of the subscribed topics, as of `epoch`.
    pub(crate) topics_hash: u64,
}

/// The parts of a member's state that changed. None means unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberChange {
    pub(crate) profile: Option<Arc<MemberProfile>>,
    pub(crate) progress: Option<Arc<MemberProgress>>,
    pub(crate) target: Option<Arc<Partitions>>,
}

impl MemberChange {
    /// Returns the change that turns `before` into `after`, or None if they are equal.
    pub(crate) fn between(before: Option<&ConsumerMember>, after: &ConsumerMember) -> Option<Self> {
        fn if_changed<T: Eq>(before: Option<&Arc<T>>, after: &Arc<T>) -> Option<Arc<T>> {
            (before != Some(after)).then(|| Arc::clone(after))
        }
        let profile = if_changed(before.map(|member| &member.profile), &after.profile);
        let progress = if_changed(before.map(|member| &member.progress), &after.progress);
        let target = if_changed(before.map(|member| &member.target), &after.target);
        (profile.is_some() || progress.is_some() || target.is_some()).then_some(Self {
            profile,
            progress,
            target,
        })
    }
}

/// The changes that one request made to a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerChange {
    pub(crate) header: GroupHeader,
    pub(crate) removed: Vec<MemberId>,
    pub(crate) members: Vec<(MemberId, MemberChange)>,
    pub(crate) matches: Vec<(Pattern, TopicNames)>,
}

/// A consumer group. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    pub(crate) header: GroupHeader,
    pub(crate) members: OrdMap<MemberId, ConsumerMember>,
    /// The matching topics of each pattern that a member subscribes to.
    pub(crate) matches: OrdMap<Pattern, TopicNames>,
    pub(crate) statics: OrdMap<InstanceId, MemberId>,
    pub(crate) classic_members: usize,
    /// For each subscribed topic, the number of members that name it plus the number of patterns that match it.
    pub(crate) subscribed: OrdMap<Arc<str>, u32>,
    /// The number of members that hold each partition. It can exceed 1 only after an upgrade from a classic group.
    pub(crate) holders: OrdMap<PartitionId, u32>,
    patterns: OrdMap<Pattern, u32>,
}

/// Updates reference counts: increments those of the keys in `after`, and decrements those of the keys in `before`.
fn update_ref_counts<'a, K: Ord + Clone + 'a>(
    counts: &mut OrdMap<K, u32>,
    before: impl IntoIterator<Item = &'a K>,
    after: impl IntoIterator<Item = &'a K>,
) {
    for key in after {
        *counts.entry(key.clone()).or_default() += 1;
    }
    for key in before {
        let count = counts.get_mut(key).expect("each key was counted");
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl MemberProgress {
    fn held_partitions(&self) -> impl Iterator<Item = &PartitionId> {
        self.assigned.keys().chain(self.revoking.keys())
    }
}

impl ConsumerGroup {
    /// Returns the group epoch, which increases whenever members, subscriptions or subscribed topics change.
    pub fn epoch(&self) -> i32 {
        self.header.epoch
    }

    /// Returns the group epoch for which the target assignments were computed.
    pub fn assignment_epoch(&self) -> i32 {
        self.header.assignment_epoch
    }

    /// Returns the assignor that computed the target assignments.
    pub fn assignor(&self) -> Assignor {
        self.header.assignor
    }

    /// Returns the member with this id.
    pub fn member(&self, id: &str) -> Option<&ConsumerMember> {
        self.members.get(id)
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &ConsumerMember)> {
        self.members.iter()
    }

    /// Returns the group's state, which is derived from its epochs and its members.
    pub fn state(&self) -> GroupState {
        let GroupHeader { epoch, assignment_epoch, .. } = self.header;
        let is_reconciled = |member: &ConsumerMember| {
            member.progress.state == MemberState::Stable && member.progress.epoch == assignment_epoch
        };
        if self.members.is_empty() {
            GroupState::Empty
        } else if epoch > assignment_epoch {
            GroupState::Assigning
        } else if self.members.values().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Returns the change that removes all members. Offline repair uses it.
    pub fn remove_all(&self) -> ConsumerChange {
        let header = GroupHeader { epoch: self.header.epoch.saturating_add(1), ..self.header };
        let removed = self.members.keys().cloned().collect();
        ConsumerChange { header, removed, members: Vec::new(), matches: Vec::new() }
    }

    /// Returns the topics that a member subscribes to. A topic that is both named and matched by the pattern appears twice.
    pub(crate) fn subscription<'a>(
        &'a self,
        profile: &'a MemberProfile,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let matched = profile.pattern.as_ref().and_then(|pattern| self.matches.get(pattern));
        profile.topics.iter().chain(matched.into_iter().flat_map(|names| names.iter()))
    }

    pub(crate) fn subscribes(&self, profile: &MemberProfile, topic: &str) -> bool {
        let matched = profile.pattern.as_ref().and_then(|pattern| self.matches.get(pattern));
        profile.topics.contains(topic) || matched.is_some_and(|names| names.contains(topic))
    }

    /// Adds or replaces a member, or removes it if `member` is None, and updates the indexes.
    pub(crate) fn set_member(&mut self, id: &MemberId, member: Option<ConsumerMember>) {
        let before = match &member {
            Some(member) => self.members.insert(id.clone(), member.clone()),
            None => self.members.remove(id),
        };
        let (before, after) = (before.unwrap_or_default(), member.unwrap_or_default());
        if !Arc::ptr_eq(&before.progress, &after.progress) {
            update_ref_counts(
                &mut self.holders,
                before.progress.held_partitions(),
                after.progress.held_partitions(),
            );
        }
        if Arc::ptr_eq(&before.profile, &after.profile) {
            return;
        }
        let (before, after) = (before.profile, after.profile);
        update_ref_counts(&mut self.subscribed, before.topics.iter(), after.topics.iter());
        update_ref_counts(&mut self.patterns, &before.pattern, &after.pattern);
        self.classic_members += usize::from(after.is_classic());
        self.classic_members -= usize::from(before.is_classic());
        if let Some(instance) = &before.instance {
            self.statics.remove(instance);
        }
        if let Some(instance) = &after.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
    }

    pub(crate) fn change_member(&mut self, id: &MemberId, change: &MemberChange) {
        let before = self.members.get(id).cloned().unwrap_or_default();
        let member = ConsumerMember {
            profile: change.profile.clone().unwrap_or(before.profile),
            progress: change.progress.clone().unwrap_or(before.progress),
            target: change.target.clone().unwrap_or(before.target),
        };
        self.set_member(id, Some(member));
    }

    pub(crate) fn set_matches(&mut self, pattern: &Pattern, names: &TopicNames) {
        let before = self.matches.insert(pattern.clone(), Arc::clone(names)).unwrap_or_default();
        update_ref_counts(&mut self.subscribed, before.iter(), names.iter());
    }

    /// Drops the matches of patterns that no member subscribes to anymore.
    pub(crate) fn prune_pattern_matches(&mut self) {
        let unused = self.matches.keys().filter(|pattern| !self.patterns.contains_key(*pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            let names = self.matches.remove(&pattern).unwrap_or_default();
            update_ref_counts(&mut self.subscribed, names.iter(), []);
        }
    }

    pub(crate) fn apply(&mut self, change: &ConsumerChange) {
        self.header = change.header;
        change.removed.iter().for_each(|id| self.set_member(id, None));
        change.members.iter().for_each(|(id, member)| self.change_member(id, member));
        change.matches.iter().for_each(|(pattern, names)| self.set_matches(pattern, names));
        self.prune_pattern_matches();
    }
}
