//! The state of transactional ids.

use std::{borrow::Borrow, collections::BTreeSet, fmt, sync::Arc};

use imbl::{OrdMap, OrdSet, ordset::DiffItem};
use klamm_model::{PartitionId, ProducerEpoch, ProducerId};

/// A transactional id (`transactional.id`): a name that a producer keeps when it starts anew. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TransactionalId(Arc<str>);

impl TransactionalId {
    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for TransactionalId {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl Borrow<str> for TransactionalId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TransactionalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A producer as partitions know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The last epoch with which a producer can write. The one after it is for the markers that end its last transaction.
    const EPOCH_MAX: ProducerEpoch = ProducerEpoch::MAX - 1;

    /// Whether its epoch is one with which a producer can write.
    pub(crate) fn can_write(self) -> bool {
        self.epoch <= Self::EPOCH_MAX
    }

    /// Who comes next on a transactional id; None if its epochs are used up.
    pub(crate) fn next(self) -> Option<Self> {
        (self.epoch < Self::EPOCH_MAX).then(|| self.fence())
    }

    /// Nobody can write with an earlier epoch any more, once partitions have heard of this one.
    pub(crate) fn fence(self) -> Self {
        Self { epoch: self.epoch.saturating_add(1), ..self }
    }
}

/// How far a transaction is, in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The producer has not begun a transaction yet.
    Empty,
    /// It is open.
    Ongoing,
    /// It will be committed: the participants are told.
    PrepareCommit,
    /// It will be aborted: the participants are told.
    PrepareAbort,
    /// It was committed, and all know.
    CompleteCommit,
    /// It was aborted, and all know.
    CompleteAbort,
}

impl Stage {
    /// All stages.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    pub(crate) fn prepare(commit: bool) -> Self {
        if commit { Self::PrepareCommit } else { Self::PrepareAbort }
    }

    /// Whether the participants are being told of the end.
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// The stage after the participants were told.
    pub(crate) fn complete(self) -> Self {
        match self {
            Self::PrepareCommit => Self::CompleteCommit,
            Self::PrepareAbort => Self::CompleteAbort,
            other => other,
        }
    }
}

/// What takes part in a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Participants {
    /// Partitions that get records.
    pub partitions: BTreeSet<PartitionId>,
    /// Groups whose offsets are committed.
    pub groups: BTreeSet<Arc<str>>,
}

impl Participants {
    /// Whether nothing takes part.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.groups.is_empty()
    }

    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.partitions.is_superset(&other.partitions) && self.groups.is_superset(&other.groups)
    }
}

/// A transactional id's producer and its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that may go on.
    pub producer: Producer,
    /// What it was before its last epoch: a request that is sent again is known by it.
    pub(crate) before: Option<Producer>,
    /// As whom the last transaction is ended.
    pub marker: Producer,
    /// How long a transaction may take, in milliseconds.
    pub timeout_ms: i32,
    /// How far it is.
    pub stage: Stage,
    /// Rises with each transaction of the id.
    pub number: u64,
    /// When it began, wall clock.
    pub started_ms: i64,
    /// When it last changed, wall clock.
    pub changed_ms: i64,
    /// Who takes part.
    pub participants: Participants,
}

/// The transactional ids of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    pub(crate) all: OrdMap<TransactionalId, Arc<Transaction>>,
    /// Those whose participants are being told.
    pub(crate) ending: OrdSet<TransactionalId>,
    /// Those that are open.
    pub(crate) open: OrdSet<TransactionalId>,
}

impl Transactions {
    /// One id's transaction.
    pub fn get(&self, id: &str) -> Option<&Arc<Transaction>> {
        self.all.get(id)
    }

    /// All, by id.
    pub fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.all.iter()
    }

    /// Those whose participants are to be told of the end.
    pub fn ending(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.ending.iter().map(|id| (id, &self.all[id]))
    }

    /// The ids that are ending here, and were not in an earlier state. The cost follows the changes between the two.
    pub fn newly_ending<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a TransactionalId> {
        earlier.ending.diff(&self.ending).filter_map(|change| match change {
            DiffItem::Add(id) => Some(id),
            DiffItem::Remove(_) => None,
        })
    }

    /// Those that are open.
    pub fn open(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.open.iter().map(|id| (id, &self.all[id]))
    }

    pub(crate) fn put(&mut self, id: &TransactionalId, transaction: Transaction) {
        let sets = [
            (&mut self.open, transaction.stage == Stage::Ongoing),
            (&mut self.ending, transaction.stage.is_ending()),
        ];
        for (set, is_in) in sets {
            match is_in {
                true => drop(set.insert(id.clone())),
                false => drop(set.remove(id)),
            }
        }
        self.all.insert(id.clone(), Arc::new(transaction));
    }

    pub(crate) fn remove(&mut self, id: &TransactionalId) {
        self.all.remove(id);
        self.open.remove(id);
        self.ending.remove(id);
    }
}
