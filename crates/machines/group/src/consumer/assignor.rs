//! The server-side assignors. Each assigns every partition of a subscribed topic to one of its subscribers, and is sticky: a partition
//! stays with its previous member unless the balance requires a move. Their running time is about linear in the number of partitions and
//! subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::{PartitionId, TopicId};

use super::Partitions;

/// The most passes that the uniform assignor makes over the topics to even out the load, when subscriptions differ.
const BALANCING_PASSES_MAX: usize = 16;

/// A strategy for assigning partitions to the members of a consumer group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Members get the same number of partitions, as far as their subscriptions allow.
    #[default]
    Uniform,
    /// Each topic is spread separately. Topics with the same subscribers and partition count are co-partitioned.
    Range,
}

/// A member's subscription and previous target assignment, as input to an assignor.
pub(crate) struct Subscriber<'a> {
    /// The subscribed topics that exist.
    pub(crate) topics: BTreeSet<TopicId>,
    pub(crate) previous: &'a Partitions,
}

impl Assignor {
    /// Returns the assignor's name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Parses an assignor's short name, or the name of its Java class in Kafka.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Self::Uniform),
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// Returns each member's target assignment, in the order of `members`. `counts` has the number of partitions of each subscribed topic.
    pub(crate) fn assign(
        self,
        counts: &BTreeMap<TopicId, i32>,
        members: &[Subscriber<'_>],
    ) -> Vec<Partitions> {
        match self {
            _ if members.is_empty() => Vec::new(),
            Self::Range => assign_by_range(counts, members),
            Self::Uniform if members.iter().all(|member| member.topics.len() == counts.len()) => {
                assign_homogeneous(counts, members)
            }
            Self::Uniform => assign_heterogeneous(counts, members),
        }
    }
}

/// Splits `units` into shares whose sizes differ by at most one, and keeps as much of the previous shares as that allows.
fn distribute_evenly<U: Ord + Copy>(mut units: BTreeSet<U>, previous: Vec<BTreeSet<U>>) -> Vec<Vec<U>> {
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

/// Assigns partitions when all members subscribe to all topics. Partitions are ordered by index first, so that each member gets some of
/// each topic.
fn assign_homogeneous(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let units = counts.iter().flat_map(|(topic, count)| (0..*count).map(|index| (index, *topic)));
    let previous = |member: &Subscriber<'_>| member.previous.iter().map(|id| (id.index, id.topic)).collect();
    let shares = distribute_evenly(units.collect(), members.iter().map(previous).collect());
    let partitions =
        |share: Vec<_>| share.into_iter().map(|(index, topic)| PartitionId { topic, index }).collect();
    shares.into_iter().map(partitions).collect()
}

/// Returns the subscribers of each topic, as indexes into `members`.
fn subscribers_by_topic(members: &[Subscriber<'_>]) -> BTreeMap<TopicId, Vec<usize>> {
    let mut subscribers = BTreeMap::<_, Vec<_>>::new();
    for (member_index, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|topic| subscribers.entry(*topic).or_default().push(member_index));
    }
    subscribers
}

/// Returns the indexes of a topic's partitions in a set.
fn partition_indexes(partitions: &Partitions, topic: TopicId) -> impl Iterator<Item = i32> + '_ {
    let all = PartitionId { topic, index: 0 }..=PartitionId { topic, index: i32::MAX };
    partitions.range(all).map(|partition| partition.index)
}

fn assign_by_range(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut co_partitioned = BTreeMap::<_, Vec<TopicId>>::new();
    for (topic, subscribers) in subscribers_by_topic(members) {
        co_partitioned.entry((counts[&topic], subscribers)).or_default().push(topic);
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for ((count, subscribers), topics) in co_partitioned {
        let previous = |member_index: &usize| {
            topics
                .iter()
                .flat_map(|topic| partition_indexes(members[*member_index].previous, *topic))
                .collect()
        };
        let shares = distribute_evenly((0..count).collect(), subscribers.iter().map(previous).collect());
        for (member_index, share) in subscribers.into_iter().zip(shares) {
            for topic in &topics {
                targets[member_index]
                    .extend(share.iter().map(|index| PartitionId { topic: *topic, index: *index }));
            }
        }
    }
    targets
}

/// The partition indexes of one topic that each subscriber has, keyed by the subscriber's index among the members.
type PartitionsBySubscriber = BTreeMap<usize, Vec<i32>>;

/// Assigns partitions when the members' subscriptions differ. Each unassigned partition goes to its least loaded subscriber, starting with
/// the topics that have the fewest subscribers.
fn assign_heterogeneous(counts: &BTreeMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut topics = Vec::new();
    for (topic, subscribers) in subscribers_by_topic(members) {
        let mut free: BTreeSet<i32> = (0..counts[&topic]).collect();
        let mut shares = PartitionsBySubscriber::new();
        for member_index in subscribers {
            let kept: Vec<i32> = partition_indexes(members[member_index].previous, topic)
                .filter(|index| free.remove(index))
                .collect();
            loads[member_index] += kept.len();
            shares.insert(member_index, kept);
        }
        topics.push((topic, shares, free));
    }
    topics.sort_by_key(|(_, shares, _)| shares.len());
    for (_, shares, free) in &mut topics {
        let mut by_load: BTreeSet<_> =
            shares.keys().map(|member_index| (loads[*member_index], *member_index)).collect();
        for index in std::mem::take(free) {
            let (_, member_index) = by_load.pop_first().expect("a topic has subscribers");
            shares.entry(member_index).or_default().push(index);
            loads[member_index] += 1;
            by_load.insert((loads[member_index], member_index));
        }
    }
    for _ in 0..BALANCING_PASSES_MAX {
        let moves: usize = topics.iter_mut().map(|(_, shares, _)| rebalance_topic(shares, &mut loads)).sum();
        if moves == 0 {
            break;
        }
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (topic, shares, _) in topics {
        for (member_index, share) in shares {
            targets[member_index].extend(share.into_iter().map(|index| PartitionId { topic, index }));
        }
    }
    targets
}

/// Moves a topic's partitions from its most loaded to its least loaded subscribers, while their loads differ by at least two. Returns the
/// number of moves.
fn rebalance_topic(shares: &mut PartitionsBySubscriber, loads: &mut [usize]) -> usize {
    let mut all: BTreeSet<_> =
        shares.keys().map(|member_index| (loads[*member_index], *member_index)).collect();
    let mut donors: BTreeSet<_> =
        all.iter().copied().filter(|(_, member_index)| !shares[member_index].is_empty()).collect();
    let mut moves = 0;
    while let (Some(&(most, from)), Some(&(least, to))) = (donors.last(), all.first())
        && most > least + 1
    {
        let moved = shares.entry(from).or_default().pop();
        shares.entry(to).or_default().extend(moved);
        for (member_index, load) in [(from, most - 1), (to, least + 1)] {
            all.remove(&(loads[member_index], member_index));
            donors.remove(&(loads[member_index], member_index));
            loads[member_index] = load;
            all.insert((load, member_index));
            donors.extend((!shares[&member_index].is_empty()).then_some((load, member_index)));
        }
        moves += 1;
    }
    moves
}

#[cfg(test)]
mod tests;
