//! The state of a consumer group, and the changes that records make to it. Invariant: the indexes follow from `members` and
//! `matches`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;
use klamm_model::PartitionId;

use super::Assignor;
use crate::{GroupState, InstanceId, MemberId, Protocol};

/// The most topics that a member may subscribe to by name.
pub const TOPICS_MAX: usize = 100_000;
/// The most protocols that a classic member may name.
pub(crate) const PROTOCOLS_MAX: usize = 32;

/// A set of partitions.
pub type Partitions = BTreeSet<PartitionId>;
/// Partitions, each with the epoch in which the member got it (KIP-1251).
pub type Held = BTreeMap<PartitionId, i32>;
/// Names of topics, which need not exist.
pub type TopicNames = Arc<BTreeSet<Arc<str>>>;

/// A subscription by regular expression. Members with equal patterns share what these match.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// The regular expression.
    pub regex: Arc<str>,
    /// Who subscribed, if its rights hide some of the matching topics; else empty.
    pub subscriber: Arc<str>,
}

/// What a member of the classic protocol has beside the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClassicMember {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
}

/// What a member says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    /// Its instance id, if it is static.
    pub instance: Option<InstanceId>,
    /// Its rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// How long it may take to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// The topics that it subscribes to by name.
    pub topics: TopicNames,
    /// The topics that it subscribes to by regular expression.
    pub pattern: Option<Pattern>,
    /// The assignor that it prefers.
    pub assignor: Option<Assignor>,
    pub(crate) classic: Option<ClassicMember>,
}

impl Profile {
    /// Whether the member uses JoinGroup and SyncGroup.
    pub fn is_classic(&self) -> bool {
        self.classic.is_some()
    }
}

/// How far a member is from its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It has the target of its epoch.
    #[default]
    Stable,
    /// It has to revoke partitions before it gets the next epoch.
    Unrevoked,
    /// Other members still hold partitions of its target.
    Unreleased,
}

/// What a member holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Its epoch; [`super::STATIC_LEAVE_EPOCH`] while a static member is away.
    pub epoch: i32,
    /// Its epoch before the last change. A member that missed the response still uses it.
    pub previous_epoch: i32,
    /// How far it is from its target.
    pub state: MemberState,
    /// The partitions that it may read.
    pub assigned: Held,
    /// The partitions that it was told to revoke.
    pub revoking: Held,
}

/// A member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerMember {
    /// What it says about itself.
    pub profile: Arc<Profile>,
    /// What it holds.
    pub progress: Arc<Progress>,
    /// What the assignor gave it in the assignment epoch.
    pub target: Arc<Partitions>,
}

/// What a group has beside its members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) epoch: i32,
    pub(crate) assignment_epoch: i32,
    /// When the targets were computed, wall clock.
    pub(crate) assigned_ms: i64,
    pub(crate) assignor: Assignor,
    /// A hash of the ids and partition counts of the subscribed topics, as of `epoch`.
    pub(crate) topics_hash: u64,
}

/// The parts of a member that changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberChange {
    pub(crate) profile: Option<Arc<Profile>>,
    pub(crate) progress: Option<Arc<Progress>>,
    pub(crate) target: Option<Arc<Partitions>>,
}

impl MemberChange {
    /// What makes `after` of `before`; None if they are equal.
    pub(crate) fn between(before: Option<&ConsumerMember>, after: &ConsumerMember) -> Option<Self> {
        fn changed<T: Eq>(before: Option<&Arc<T>>, after: &Arc<T>) -> Option<Arc<T>> {
            (before != Some(after)).then(|| Arc::clone(after))
        }
        let profile = changed(before.map(|member| &member.profile), &after.profile);
        let progress = changed(before.map(|member| &member.progress), &after.progress);
        let target = changed(before.map(|member| &member.target), &after.target);
        (profile.is_some() || progress.is_some() || target.is_some()).then_some(Self {
            profile,
            progress,
            target,
        })
    }
}

/// What one request changed in a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerChange {
    pub(crate) header: Header,
    pub(crate) removed: Vec<MemberId>,
    pub(crate) members: Vec<(MemberId, MemberChange)>,
    pub(crate) matches: Vec<(Pattern, TopicNames)>,
}

/// A consumer group. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    pub(crate) header: Header,
    pub(crate) members: OrdMap<MemberId, ConsumerMember>,
    /// The topics that each pattern in use matches.
    pub(crate) matches: OrdMap<Pattern, TopicNames>,
    pub(crate) statics: OrdMap<InstanceId, MemberId>,
    pub(crate) classic_members: usize,
    /// How many members and patterns name each topic.
    pub(crate) subscribed: OrdMap<Arc<str>, u32>,
    /// How many members hold each partition. Only a classic group that was upgraded can have more than one.
    pub(crate) holders: OrdMap<PartitionId, u32>,
    patterns: OrdMap<Pattern, u32>,
}

/// Counts the keys of `after` instead of those of `before`.
fn recount<'a, K: Ord + Clone + 'a>(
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

impl Progress {
    fn held(&self) -> impl Iterator<Item = &PartitionId> {
        self.assigned.keys().chain(self.revoking.keys())
    }
}

impl ConsumerGroup {
    /// The group's epoch. It rises whenever members, subscriptions or their topics change.
    pub fn epoch(&self) -> i32 {
        self.header.epoch
    }

    /// The epoch for which the members' targets were computed.
    pub fn assignment_epoch(&self) -> i32 {
        self.header.assignment_epoch
    }

    /// The assignor that computed them.
    pub fn assignor(&self) -> Assignor {
        self.header.assignor
    }

    /// One member.
    pub fn member(&self, id: &str) -> Option<&ConsumerMember> {
        self.members.get(id)
    }

    /// All members, by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &ConsumerMember)> {
        self.members.iter()
    }

    /// What the group is doing.
    pub fn state(&self) -> GroupState {
        let Header { epoch, assignment_epoch, .. } = self.header;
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

    /// The change that removes all members, for a repair.
    pub fn remove_all(&self) -> ConsumerChange {
        let header = Header { epoch: self.header.epoch.saturating_add(1), ..self.header };
        let removed = self.members.keys().cloned().collect();
        ConsumerChange { header, removed, members: Vec::new(), matches: Vec::new() }
    }

    /// The topics that a member subscribes to, some perhaps twice.
    pub(crate) fn subscription<'a>(&'a self, profile: &'a Profile) -> impl Iterator<Item = &'a Arc<str>> {
        let matched = profile.pattern.as_ref().and_then(|pattern| self.matches.get(pattern));
        profile.topics.iter().chain(matched.into_iter().flat_map(|names| names.iter()))
    }

    pub(crate) fn subscribes(&self, profile: &Profile, topic: &str) -> bool {
        let matched = profile.pattern.as_ref().and_then(|pattern| self.matches.get(pattern));
        profile.topics.contains(topic) || matched.is_some_and(|names| names.contains(topic))
    }

    /// Adds, replaces or (None) removes a member.
    pub(crate) fn set_member(&mut self, id: &MemberId, member: Option<ConsumerMember>) {
        let before = match &member {
            Some(member) => self.members.insert(id.clone(), member.clone()),
            None => self.members.remove(id),
        };
        let (before, after) = (before.unwrap_or_default(), member.unwrap_or_default());
        if !Arc::ptr_eq(&before.progress, &after.progress) {
            recount(&mut self.holders, before.progress.held(), after.progress.held());
        }
        if Arc::ptr_eq(&before.profile, &after.profile) {
            return;
        }
        let (before, after) = (before.profile, after.profile);
        recount(&mut self.subscribed, before.topics.iter(), after.topics.iter());
        recount(&mut self.patterns, &before.pattern, &after.pattern);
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
        recount(&mut self.subscribed, before.iter(), names.iter());
    }

    /// Forgets the patterns that no member has.
    pub(crate) fn prune_matches(&mut self) {
        let unused = self.matches.keys().filter(|pattern| !self.patterns.contains_key(*pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            let names = self.matches.remove(&pattern).unwrap_or_default();
            recount(&mut self.subscribed, names.iter(), []);
        }
    }

    pub(crate) fn apply(&mut self, change: &ConsumerChange) {
        self.header = change.header;
        change.removed.iter().for_each(|id| self.set_member(id, None));
        change.members.iter().for_each(|(id, member)| self.change_member(id, member));
        change.matches.iter().for_each(|(pattern, names)| self.set_matches(pattern, names));
        self.prune_matches();
    }
}
