//! The assignors. Each gives every partition of a subscribed topic to one of its subscribers, and leaves a partition with its
//! previous member unless the balance needs it elsewhere. Their time is about linear in partitions and subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::{PartitionId, TopicId};

use super::Partitions;

/// How often the uniform assignor goes through the topics of differing subscriptions to even out the load.
const ROUNDS_MAX: usize = 16;

/// A way to assign partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Members get equally many partitions, as far as their subscriptions allow.
    #[default]
    Uniform,
    /// Each topic is spread on its own. Topics with the same subscribers and partition count are co-partitioned.
    Range,
}

/// A member, as assignors see it.
pub(crate) struct Subscriber<'a> {
    /// Its topics that exist.
    pub(crate) topics: BTreeSet<TopicId>,
    pub(crate) previous: &'a Partitions,
}

impl Assignor {
    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Reads a name, or the name of Kafka's class.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Self::Uniform),
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// The members' targets, in their order. `counts` has the number of partitions of each subscribed topic.
    pub(crate) fn assign(
        self,
        counts: &BTreeMap<TopicId, i32>,
        members: &[Subscriber<'_>],
    ) -> Vec<Partitions> {
        match self {
            _ if members.is_empty() => Vec::new(),
            Self::Range => range(counts, members),
            Self::Uniform if members.iter().all(|member| member.topics.len() == counts.len()) => {
                homogeneous(counts, members)
            }
            Self::Uniform => heterogeneous(counts, members),
        }
    }
}

/// Splits `units` into shares that differ by one at most, and keeps as much of the previous shares as that allows.
fn even_out<U: Ord + Copy>(mut units: BTreeSet<U>, previous: Vec<BTreeSet<U>>) -> Vec<Vec<U>> {
    let (quota, mut extra) = (units.len() / previous.len(), units.len() % previous.len());
    let (mut shares, mut larger) = (Vec::new(), Vec::new());
    for previous in previous {
        let size = quota + usize::from(extra > 0);
        let share: Vec<U> = previous.into_iter().filter(|unit| units.remove(unit)).take(size).collect();
        larger.push(share.len() > quota);
        extra -= usize::from(share.len() > quota);
        shares.push(share);
    }
    let mut free = units.into_iter();
    for (share, _) in shares.iter_mut().zip(larger).filter(|(_, is_larger)| !is_larger) {
        let size = quota + usize::from(extra > 0);
        extra = extra.saturating_sub(1);
        share.extend(free.by_ref().take(size - share.len()));
    }
    shares
}

/// All members have all topics. Partitions are ordered by index first, so that each member gets some of each topic.
fn homogeneous(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let units = counts.iter().flat_map(|(topic, count)| (0..*count).map(|index| (index, *topic)));
    let previous = |member: &Subscriber<'_>| member.previous.iter().map(|id| (id.index, id.topic)).collect();
    let shares = even_out(units.collect(), members.iter().map(previous).collect());
    let partitions =
        |share: Vec<_>| share.into_iter().map(|(index, topic)| PartitionId { topic, index }).collect();
    shares.into_iter().map(partitions).collect()
}

/// The positions of each topic's subscribers among the members.
fn subscribers(members: &[Subscriber<'_>]) -> BTreeMap<TopicId, Vec<usize>> {
    let mut subscribers = BTreeMap::<_, Vec<_>>::new();
    for (at, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(at));
    }
    subscribers
}

/// The indexes of a topic's partitions in a set.
fn indexes(partitions: &Partitions, topic: TopicId) -> impl Iterator<Item = i32> + '_ {
    let all = PartitionId { topic, index: 0 }..=PartitionId { topic, index: i32::MAX };
    partitions.range(all).map(|partition| partition.index)
}

fn range(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut alike = BTreeMap::<_, Vec<TopicId>>::new();
    for (topic, subscribers) in subscribers(members) {
        alike.entry((counts[&topic], subscribers)).or_default().push(topic);
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for ((count, subscribers), topics) in alike {
        let previous =
            |at: &usize| topics.iter().flat_map(|topic| indexes(members[*at].previous, *topic)).collect();
        let shares = even_out((0..count).collect(), subscribers.iter().map(previous).collect());
        for (at, share) in subscribers.into_iter().zip(shares) {
            for topic in &topics {
                targets[at].extend(share.iter().map(|index| PartitionId { topic: *topic, index: *index }));
            }
        }
    }
    targets
}

/// The partitions of one topic, by the position of each subscriber.
type Shares = BTreeMap<usize, Vec<i32>>;

/// Members have different topics. Free partitions go to the least loaded subscriber, those of rarely subscribed topics first.
fn heterogeneous(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut topics = Vec::new();
    for (topic, subscribers) in subscribers(members) {
        let mut free: BTreeSet<i32> = (0..counts[&topic]).collect();
        let mut shares = Shares::new();
        for at in subscribers {
            let kept: Vec<i32> =
                indexes(members[at].previous, topic).filter(|index| free.remove(index)).collect();
            loads[at] += kept.len();
            shares.insert(at, kept);
        }
        topics.push((topic, shares, free));
    }
    topics.sort_by_key(|(_, shares, _)| shares.len());
    for (_, shares, free) in &mut topics {
        let mut by_load: BTreeSet<_> = shares.keys().map(|at| (loads[*at], *at)).collect();
        for index in std::mem::take(free) {
            let (_, at) = by_load.pop_first().expect("a topic has subscribers");
            shares.entry(at).or_default().push(index);
            loads[at] += 1;
            by_load.insert((loads[at], at));
        }
    }
    for _ in 0..ROUNDS_MAX {
        let moves: usize = topics.iter_mut().map(|(_, shares, _)| relieve(shares, &mut loads)).sum();
        if moves == 0 {
            break;
        }
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (topic, shares, _) in topics {
        for (at, share) in shares {
            targets[at].extend(share.into_iter().map(|index| PartitionId { topic, index }));
        }
    }
    targets
}

/// Moves a topic's partitions from its most to its least loaded subscribers, while they differ by two. Returns how many.
fn relieve(shares: &mut Shares, loads: &mut [usize]) -> usize {
    let mut all: BTreeSet<_> = shares.keys().map(|at| (loads[*at], *at)).collect();
    let mut donors: BTreeSet<_> = all.iter().copied().filter(|(_, at)| !shares[at].is_empty()).collect();
    let mut moves = 0;
    while let (Some(&(most, from)), Some(&(least, to))) = (donors.last(), all.first())
        && most > least + 1
    {
        let moved = shares.entry(from).or_default().pop();
        shares.entry(to).or_default().extend(moved);
        for (at, load) in [(from, most - 1), (to, least + 1)] {
            all.remove(&(loads[at], at));
            donors.remove(&(loads[at], at));
            loads[at] = load;
            all.insert((load, at));
            donors.extend((!shares[&at].is_empty()).then_some((load, at)));
        }
        moves += 1;
    }
    moves
}

#[cfg(test)]
mod tests;
