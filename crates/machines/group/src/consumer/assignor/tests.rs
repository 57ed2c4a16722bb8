//! Property tests of the assignors, with arbitrary topics, subscriptions and previous assignments.

use proptest::{collection::vec, prelude::*};

use super::*;

fn id(topic: usize) -> TopicId {
    TopicId([topic as u8 + 1; 16])
}

/// Runs an assignor, and checks that the result is valid. Bit `n` of a member's mask is set if the member subscribes to topic `n`.
fn assign(assignor: Assignor, sizes: &[i32], masks: &[u8], previous: &[Partitions]) -> Vec<Partitions> {
    let none = Partitions::new();
    let subscriber = |(at, mask): (usize, &u8)| Subscriber {
        topics: (0..sizes.len()).filter(|topic| mask >> topic & 1 == 1).map(id).collect(),
        previous: previous.get(at).unwrap_or(&none),
    };
    let members: Vec<_> = masks.iter().enumerate().map(subscriber).collect();
    let counts = sizes.iter().enumerate().map(|(topic, size)| (id(topic), *size));
    let counts: BTreeMap<_, _> =
        counts.filter(|(topic, _)| members.iter().any(|member| member.topics.contains(topic))).collect();
    let targets = assignor.assign(&counts, &members);
    let mut assigned: Vec<_> = targets.iter().flatten().copied().collect();
    assigned.sort();
    let all = counts
        .iter()
        .flat_map(|(topic, count)| (0..*count).map(|index| PartitionId { topic: *topic, index }));
    assert_eq!(assigned, all.collect::<Vec<_>>(), "each partition once");
    for (member, target) in members.iter().zip(&targets) {
        assert!(target.iter().all(|partition| member.topics.contains(&partition.topic)));
    }
    targets
}

fn spread(sizes: impl Iterator<Item = usize> + Clone) -> usize {
    sizes.clone().max().unwrap() - sizes.min().unwrap()
}

proptest! {
    #[test]
    fn any_change_gives_a_valid_and_stable_assignment(
        (sizes, masks) in (vec(1..20, 1..6), vec(any::<u8>(), 1..8)),
        (new_sizes, new_masks) in (vec(1..20, 1..6), vec(any::<u8>(), 1..8)),
    ) {
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let first = assign(assignor, &sizes, &masks, &[]);
            let second = assign(assignor, &new_sizes, &new_masks, &first);
            prop_assert_eq!(&assign(assignor, &new_sizes, &new_masks, &second), &second);
        }
    }

    #[test]
    fn uniform_leaves_no_move_that_improves_the_balance(sizes in vec(1..20, 1..6), masks in vec(any::<u8>(), 2..8)) {
        let before = assign(Assignor::Uniform, &sizes, &masks[..1], &[]);
        let targets = assign(Assignor::Uniform, &sizes, &masks, &before);
        for (target, (other, mask)) in targets.iter().flat_map(|a| targets.iter().zip(&masks).map(move |b| (a, b))) {
            let can_move = target.iter().any(|partition| mask >> (partition.topic.0[0] - 1) & 1 == 1);
            prop_assert!(!can_move || target.len() <= other.len() + 1);
        }
    }

    #[test]
    fn only_a_joining_or_leaving_member_has_partitions_that_move(sizes in vec(1..40, 1..4), members in 1..9_usize) {
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let before = assign(assignor, &sizes, &vec![0xff; members], &[]);
            let grown = assign(assignor, &sizes, &vec![0xff; members + 1], &before);
            prop_assert!(grown.iter().zip(&before).all(|(after, before)| after.is_subset(before)));
            let shrunk = assign(assignor, &sizes, &vec![0xff; members], &grown[1..]);
            prop_assert!(shrunk.iter().zip(&grown[1..]).all(|(after, before)| after.is_superset(before)));
            prop_assert!(assignor == Assignor::Range || spread(grown.iter().map(Partitions::len)) <= 1);
        }
    }

    #[test]
    fn range_co_partitions_topics(size in 1..20, members in 1..8_usize) {
        let before = assign(Assignor::Uniform, &[size, size], &vec![0xff; members], &[]);
        let targets = assign(Assignor::Range, &[size, size], &vec![0xff; members + 1], &before);
        prop_assert!(targets.iter().all(|target| partition_indexes(target, id(0)).eq(partition_indexes(target, id(1)))));
        prop_assert!(spread(targets.iter().map(|target| partition_indexes(target, id(0)).count())) <= 1);
    }
}
