//! Judges one consumer group (KIP-848): the owners of its partitions, and the epochs of its members.
//!
//! A member owns a partition from the response that assigns it until it sends a heartbeat without it. Two owners at a time are
//! no anomaly yet, since the coordinator may have removed one that does not know it. But a removed member never reaches the
//! epoch in which its partition went to another. So an overlap is an anomaly once the earlier owner reaches that epoch in the
//! same membership. A mere successful heartbeat proves less: a replaced coordinator may have responded.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, ConsumerEvent, Part, Subscriptions};

#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    members: BTreeMap<String, Member>,
}

#[derive(Debug, Default)]
struct Member {
    /// 0 between memberships.
    epoch: i32,
    /// Its partitions, each with the epoch in which it got it.
    owned: BTreeMap<Part, i32>,
    /// The highest epoch in which it gave up each partition.
    released: BTreeMap<Part, i32>,
    /// The overlaps of this membership in which it is the earlier owner.
    overlaps: Vec<Overlap>,
}

/// Another member got a partition in an epoch, and both owned it at once.
#[derive(Debug)]
struct Overlap {
    part: Part,
    other: String,
    epoch: i32,
}

impl Member {
    /// The epoch since which it owns a partition. None also if it got the partition back without a newer epoch: a replaced
    /// coordinator may repeat an old assignment.
    fn since(&self, part: Part) -> Option<i32> {
        let since = *self.owned.get(&part)?;
        self.released.get(&part).is_none_or(|released| *released < since).then_some(since)
    }

    fn sent(&mut self, epoch: i32, owned: &[Part]) {
        for part in self.owned.keys().filter(|part| !owned.contains(part)) {
            let released = self.released.entry(*part).or_default();
            *released = self.epoch.max(*released);
        }
        self.owned.retain(|part, _| owned.contains(part));
        if epoch <= 0 {
            self.epoch = 0;
            self.overlaps.clear();
        }
    }
}

impl ConsumerGroup {
    pub(crate) fn record(&mut self, event: &ConsumerEvent, found: &mut Vec<Anomaly>) {
        match event {
            ConsumerEvent::HeartbeatInvoke { member, epoch, owned, .. } => {
                self.member(member).sent(*epoch, owned);
            }
            ConsumerEvent::HeartbeatOk { group, member, epoch, assigned } => {
                let from = std::mem::replace(&mut self.member(member).epoch, *epoch);
                if *epoch < from.max(1) {
                    let (group, member) = (group.clone(), member.clone());
                    found.push(Anomaly::MemberEpochBack { group, member, from, to: *epoch });
                }
                for part in assigned {
                    self.assign(member, *part, *epoch);
                }
                self.judge_overlaps(group, found);
            }
            ConsumerEvent::Settled { group, subscriptions } => {
                found.extend(self.misassigned(group, subscriptions));
            }
        }
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.entry(id.to_owned()).or_default()
    }

    fn assign(&mut self, id: &str, part: Part, epoch: i32) {
        if self.member(id).owned.contains_key(&part) {
            return;
        }
        let others: Vec<(String, i32)> =
            self.members.iter().filter_map(|(id, other)| Some((id.clone(), other.since(part)?))).collect();
        self.member(id).owned.insert(part, epoch);
        if self.member(id).since(part).is_none() {
            return;
        }
        for (other, since) in others {
            if since <= epoch {
                self.member(&other).overlaps.push(Overlap { part, other: id.to_owned(), epoch });
            } else {
                // Its response was slow: it is the earlier owner.
                self.member(id).overlaps.push(Overlap { part, other, epoch: since });
            }
        }
    }

    fn judge_overlaps(&mut self, group: &str, found: &mut Vec<Anomaly>) {
        for (id, member) in &mut self.members {
            let reached = member.epoch;
            for overlap in member.overlaps.iter().filter(|overlap| overlap.epoch <= reached) {
                found.push(Anomaly::AssignedBeforeRevoked {
                    group: group.to_owned(),
                    part: overlap.part,
                    epoch: overlap.epoch,
                    first: id.clone(),
                    second: overlap.other.clone(),
                });
            }
            member.overlaps.retain(|overlap| overlap.epoch > reached);
        }
    }

    /// The subscribed or owned partitions that do not have one subscriber as their only owner.
    pub(crate) fn misassigned(&self, group: &str, subscriptions: &Subscriptions) -> Vec<Anomaly> {
        let mut parts: BTreeSet<Part> = subscriptions.values().flatten().copied().collect();
        parts.extend(self.members.values().flat_map(|member| member.owned.keys().copied()));
        let mut found = Vec::new();
        for part in parts {
            let owners = self.members.iter().filter(|(_, member)| member.owned.contains_key(&part));
            let owners: Vec<String> = owners.map(|(id, _)| id.clone()).collect();
            let subscribes = |id: &String| subscriptions.get(id).is_some_and(|parts| parts.contains(&part));
            if owners.len() != 1 || !subscribes(&owners[0]) {
                found.push(Anomaly::Misassigned { group: group.to_owned(), part, owners });
            }
        }
        found
    }
}
