//! A working copy of a consumer group that one request changes, and the computation of the group's target assignment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Assignor, ConsumerChange, ConsumerGroup, ConsumerMember, MemberChange, Pattern, TopicNames, Topics,
    assignor::Subscriber,
};
use crate::{GroupConfig, GroupError, GroupId, InstanceId, MemberId, Refusal};

/// A group with more partitions and subscriptions than this gets a new target assignment at most once in each assignment interval.
/// Otherwise the cost of all its members' joins would be quadratic in its size.
const IMMEDIATE_ASSIGNMENT_GROUP_SIZE_MAX: usize = 20_000;
/// The assignment interval for requests that do not carry the group's configured one.
const DEFAULT_ASSIGNMENT_INTERVAL_MS: i32 = 1_000;

pub(super) struct ConsumerGroupDraft<'a> {
    pub(super) id: &'a GroupId,
    pub(super) group: ConsumerGroup,
    pub(super) topics: &'a Topics,
    pub(super) config: &'a GroupConfig,
    pub(super) assignment_interval_ms: i32,
    wall_ms: i64,
    touched: BTreeSet<MemberId>,
    matches: Vec<(Pattern, TopicNames)>,
    /// True if members or subscriptions have changed since the group's epoch was last bumped.
    is_outdated: bool,
}

impl<'a> ConsumerGroupDraft<'a> {
    pub(super) fn new(
        id: &'a GroupId,
        group: ConsumerGroup,
        topics: &'a Topics,
        config: &'a GroupConfig,
        wall_ms: i64,
    ) -> Self {
        let (touched, matches) = <_>::default();
        Self {
            id,
            group,
            topics,
            config,
            assignment_interval_ms: DEFAULT_ASSIGNMENT_INTERVAL_MS,
            wall_ms,
            touched,
            matches,
            is_outdated: false,
        }
    }

    /// Sets a member, or removes it for None, without causing a new group epoch.
    pub(super) fn put(&mut self, id: &MemberId, member: Option<ConsumerMember>) {
        self.touched.insert(id.clone());
        self.group.set_member(id, member);
    }

    /// Adds or updates a member, and marks the group as outdated if the subscription changed. The member replaces `replaced`, which may be
    /// its own id.
    pub(super) fn subscribe(&mut self, id: &MemberId, member: ConsumerMember, replaced: Option<&MemberId>) {
        let before = replaced.and_then(|replaced| self.group.members.get(replaced));
        if replaced == Some(id) && before == Some(&member) {
            return;
        }
        let new = &member.profile;
        let old = before.map(|before| Arc::clone(&before.profile)).unwrap_or_default();
        self.is_outdated |=
            old.topics != new.topics || old.pattern != new.pattern || old.assignor != new.assignor;
        if let Some(replaced) = replaced.filter(|replaced| *replaced != id) {
            self.put(replaced, None);
        }
        self.put(id, Some(member));
        self.group.prune_pattern_matches();
    }

    pub(super) fn set_matches(&mut self, pattern: &Pattern, names: &TopicNames) {
        if self.group.matches.get(pattern) != Some(names) {
            self.group.set_matches(pattern, names);
            self.matches.push((pattern.clone(), Arc::clone(names)));
            self.is_outdated = true;
        }
    }

    pub(super) fn remove(&mut self, id: &MemberId) {
        self.put(id, None);
        self.group.prune_pattern_matches();
        self.is_outdated = true;
    }

    /// Returns a copy of a member. If an instance id is given, the member must be that id's current holder.
    pub(super) fn member(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
    ) -> Result<ConsumerMember, Refusal> {
        if let Some(instance) = instance {
            Refusal::check_instance_holder(id, instance, self.group.statics.get(instance))?;
        }
        self.group.members.get(id).cloned().ok_or_else(|| Refusal::unknown_member(self.id, id))
    }

    /// Returns an error if the group has reached its maximum size.
    pub(super) fn check_capacity(&self) -> Result<(), Refusal> {
        let members_max = self.config.consumer.members_max;
        if self.group.members.len() < members_max {
            return Ok(());
        }
        let message =
            format!("The consumer group has reached its maximum capacity of {members_max} members.");
        Err(Refusal::new(GroupError::GroupMaxSizeReached, message))
    }

    pub(super) fn topics_hash(&self) -> u64 {
        self.topics.hash(self.group.subscribed.keys())
    }

    /// Bumps the group's epoch if its members, their subscriptions or the subscribed topics have changed.
    pub(super) fn update_epoch(&mut self) {
        let hash = self.topics_hash();
        let header = &mut self.group.header;
        if std::mem::take(&mut self.is_outdated) || hash != header.topics_hash {
            (header.epoch, header.topics_hash) = (header.epoch.saturating_add(1), hash);
        }
        if self.group.members.is_empty() {
            header.assignment_epoch = header.epoch;
        }
    }

    /// Recomputes the members' target assignments if they are from an earlier epoch, unless the group is large and its assignment interval
    /// has not elapsed.
    pub(super) fn update_target_assignments(&mut self) {
        let group = self.group.clone();
        let size = group.holders.len() + group.members.len() * (1 + group.subscribed.len());
        let is_recent = (0..i64::from(self.assignment_interval_ms))
            .contains(&self.wall_ms.saturating_sub(group.header.assigned_ms));
        if group.header.assignment_epoch == group.header.epoch
            || (size > IMMEDIATE_ASSIGNMENT_GROUP_SIZE_MAX && is_recent)
        {
            return;
        }
        let existing = group.subscribed.keys().filter_map(|name| Some((name, self.topics.by_name(name)?)));
        let existing: BTreeMap<_, _> = existing.collect();
        let subscribers = group.members.values().map(|member| Subscriber {
            topics: group
                .subscription(&member.profile)
                .filter_map(|name| Some(existing.get(name)?.0))
                .collect(),
            previous: &member.target,
        });
        let assignor = self.preferred_assignor();
        let targets =
            assignor.assign(&existing.values().copied().collect(), &subscribers.collect::<Vec<_>>());
        for ((id, member), target) in group.members.iter().zip(targets) {
            if *member.target != target {
                self.put(id, Some(ConsumerMember { target: Arc::new(target), ..member.clone() }));
            }
        }
        let header = &mut self.group.header;
        (header.assignment_epoch, header.assigned_ms, header.assignor) =
            (header.epoch, self.wall_ms, assignor);
    }

    /// Returns the assignor that the most members request. The order in the configuration breaks ties.
    fn preferred_assignor(&self) -> Assignor {
        let votes = |assignor: &Assignor| {
            self.group.members.values().filter(|member| member.profile.assignor == Some(*assignor)).count()
        };
        self.config.consumer.assignors.iter().copied().rev().max_by_key(votes).unwrap_or_default()
    }

    /// Returns the change that turns `before` into this draft, or None if nothing changed.
    pub(super) fn change_since(&self, before: &ConsumerGroup) -> Option<ConsumerChange> {
        let (mut removed, mut members) = (Vec::new(), Vec::new());
        for id in &self.touched {
            match (before.members.get(id), self.group.members.get(id)) {
                (Some(_), None) => removed.push(id.clone()),
                (None, None) => {}
                (old, Some(new)) => {
                    members.extend(MemberChange::between(old, new).map(|change| (id.clone(), change)))
                }
            }
        }
        let header = self.group.header;
        let is_same =
            header == before.header && removed.is_empty() && members.is_empty() && self.matches.is_empty();
        (!is_same).then(|| ConsumerChange { header, removed, members, matches: self.matches.clone() })
    }
}
