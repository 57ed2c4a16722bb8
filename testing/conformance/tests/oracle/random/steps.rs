//! Generates the steps of a seed. Each seed uses only some of the features, so that their operations meet often (swarm testing).

const STEPS_PER_SEED: usize = 100;
/// A deleted topic is created again after this many steps.
const ABSENCE_STEPS: usize = 4;
/// The number of topics, and of the group's members.
pub(super) const TOPICS: usize = 3;
/// The number of partitions that steps refer to. A new topic has one less.
pub(super) const PARTITIONS: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(super) enum Operation {
    CreateTopic,
    DeleteTopic,
    AddPartition,
    Produce,
    /// Fetches from the group's committed offset.
    Consume,
    /// The member commits an offset. If it has not joined, an administrator does.
    Commit,
    DeleteOffset,
    DeleteGroup,
    DeleteRecords,
    SetRetentionMs,
    SetRetentionBytes,
    /// The member joins the group, or leaves it if it has joined.
    JoinOrLeave,
    /// The static member restarts, with either protocol.
    RestartStaticMember,
    ProduceInTransaction,
    CommitInTransaction,
    EndTransaction,
    /// A new instance of the producer fences the old one, which aborts its transaction.
    RestartProducer,
    SetQuota,
    RemoveQuota,
    DescribeQuotas,
    ShareFetch,
    ShareAcknowledge,
    CloseShareSession,
}

/// Operations with their relative frequencies.
type Weights = &'static [(Operation, usize)];

/// The operations of every seed.
const BASICS: Weights = &[
    (Operation::CreateTopic, 1),
    (Operation::DeleteTopic, 1),
    (Operation::AddPartition, 1),
    (Operation::Produce, 3),
    (Operation::Consume, 3),
    (Operation::Commit, 4),
    (Operation::DeleteOffset, 1),
    (Operation::DeleteGroup, 1),
];

/// The operations of each feature. A seed has each feature with a probability of one half.
const FEATURES: [Weights; 5] = [
    &[
        (Operation::Produce, 4),
        (Operation::DeleteRecords, 2),
        (Operation::SetRetentionMs, 3),
        (Operation::SetRetentionBytes, 3),
    ],
    &[(Operation::JoinOrLeave, 10), (Operation::RestartStaticMember, 3)],
    &[
        (Operation::ProduceInTransaction, 5),
        (Operation::CommitInTransaction, 10),
        (Operation::EndTransaction, 6),
        (Operation::RestartProducer, 1),
    ],
    &[(Operation::SetQuota, 6), (Operation::RemoveQuota, 2), (Operation::DescribeQuotas, 2)],
    &[(Operation::ShareFetch, 6), (Operation::ShareAcknowledge, 6), (Operation::CloseShareSession, 1)],
];

/// An operation with its arguments. It ignores those that it does not need. The topic or the partition may not exist.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) operation: Operation,
    /// The member, the producer or the share consumer.
    pub(super) client: usize,
    pub(super) topic: usize,
    pub(super) partition: usize,
    pub(super) offset: usize,
    /// The seed of the operation's other arguments.
    variant: usize,
}

impl Step {
    /// Chooses a further argument. The arguments that a step chooses with different values of `draw` are independent.
    pub(super) fn choose<T: Copy>(self, draw: usize, options: &[T]) -> T {
        Rng((self.variant << 16 | draw) as u64).choose(options)
    }
}

/// The generator splitmix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed >> 33) as usize % bound
    }

    fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())]
    }
}

pub(super) fn generate(seed: u64) -> Vec<Step> {
    let mut rng = Rng(seed);
    let weights = FEATURES.into_iter().filter(|_| rng.below(2) == 0).chain([BASICS]).flatten();
    let operations: Vec<_> = weights.flat_map(|&(operation, weight)| vec![operation; weight]).collect();
    // Most steps are about the first partition of the first topic.
    let step = |_| Step {
        operation: rng.choose(&operations),
        client: rng.below(TOPICS),
        topic: rng.choose(&[0, 0, 0, 0, 0, 0, 1, 2]),
        partition: rng.choose(&[0, 0, 0, 0, 0, 0, 1, 2]),
        offset: rng.below(10),
        variant: rng.below(1000),
    };
    let mut steps: Vec<_> = (0..STEPS_PER_SEED).map(step).collect();
    // The first two topics exist from the start, and a deleted topic is created again soon.
    for (topic, step) in steps.iter_mut().enumerate().take(2) {
        (step.operation, step.topic) = (Operation::CreateTopic, topic);
    }
    for number in ABSENCE_STEPS..STEPS_PER_SEED {
        if let Step { operation: Operation::DeleteTopic, topic, .. } = steps[number - ABSENCE_STEPS] {
            (steps[number].operation, steps[number].topic) = (Operation::CreateTopic, topic);
        }
    }
    steps
}
