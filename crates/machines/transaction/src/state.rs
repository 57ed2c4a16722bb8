//! The state of transactional ids.

use std::{borrow::Borrow, collections::BTreeSet, fmt, sync::Arc};

use imbl::{OrdMap, OrdSet, ordset::DiffItem};
use klamm_model::{PartitionId, ProducerEpoch, ProducerId};

/// A transactional id (`transactional.id`), which identifies a producer across restarts. It is cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TransactionalId(pub(crate) Arc<str>);

impl TransactionalId {
    /// Returns the id as a string.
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

/// A producer id and epoch, which identify one incarnation of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The highest epoch with which a producer can write. The epoch after it is reserved for the markers that end its last transaction.
    const EPOCH_MAX: ProducerEpoch = ProducerEpoch::MAX - 1;

    /// Returns true if a producer may write with this epoch.
    pub fn can_write(self) -> bool {
        self.epoch <= Self::EPOCH_MAX
    }

    /// Returns the same producer id with the next epoch, or None if its epochs are exhausted.
    pub(crate) fn with_next_epoch(self) -> Option<Self> {
        (self.epoch < Self::EPOCH_MAX).then(|| self.fence())
    }

    /// Returns the producer with its epoch raised by one, which fences earlier epochs once the partitions have seen it.
    pub(crate) fn fence(self) -> Self {
        Self { epoch: self.epoch.saturating_add(1), ..self }
    }
}

/// The stage of a transaction, with the names of Kafka's transaction states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The producer has not started a transaction yet.
    Empty,
    /// The transaction is open.
    Ongoing,
    /// The commit is decided, and the markers are being sent to the participants.
    PrepareCommit,
    /// The abort is decided, and the markers are being sent to the participants.
    PrepareAbort,
    /// The transaction is committed, and all participants have the marker.
    CompleteCommit,
    /// The transaction is aborted, and all participants have the marker.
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

    /// Returns Kafka's name for this stage.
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

    /// Returns true if the outcome is decided, and the markers are still being sent.
    pub fn awaits_markers(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Returns the stage that follows once all participants have the marker.
    pub(crate) fn complete(self) -> Self {
        match self {
            Self::PrepareCommit => Self::CompleteCommit,
            Self::PrepareAbort => Self::CompleteAbort,
            other => other,
        }
    }
}

/// The partitions and consumer groups that are part of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Participants {
    /// The partitions that the transaction writes to.
    pub partitions: BTreeSet<PartitionId>,
    /// The groups whose offsets the transaction commits.
    pub groups: BTreeSet<Arc<str>>,
}

impl Participants {
    /// Returns true if there are no partitions and no groups.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.groups.is_empty()
    }

    /// Whether all participants of `other` are among these.
    pub fn includes(&self, other: &Self) -> bool {
        self.partitions.is_superset(&other.partitions) && self.groups.is_superset(&other.groups)
    }
}

/// The state of a transactional id: its producer, and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer id and epoch that are currently valid.
    pub producer: Producer,
    /// The producer id and epoch before the last epoch bump, by which a retried request is recognized.
    pub(crate) previous_producer: Option<Producer>,
    /// The producer id and epoch that the markers of the last transaction carry.
    pub marker: Producer,
    /// The transaction timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The stage of the current or last transaction.
    pub stage: Stage,
    /// The transaction's number, which increases with each transaction of the id.
    pub number: u64,
    /// The wall-clock time at which the transaction started, in milliseconds; -1 if there was none.
    pub started_ms: i64,
    /// The wall-clock time of the last change, in milliseconds.
    pub changed_ms: i64,
    /// The partitions and groups that are part of the transaction.
    pub participants: Participants,
}

/// The state machine that holds the transactional ids of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    pub(crate) all: OrdMap<TransactionalId, Arc<Transaction>>,
    /// The ids whose transaction markers are being sent.
    pub(crate) ending: OrdSet<TransactionalId>,
    /// The ids that have an open transaction.
    pub(crate) open: OrdSet<TransactionalId>,
}

impl Transactions {
    /// Returns the state of a transactional id.
    pub fn get(&self, id: &str) -> Option<&Arc<Transaction>> {
        self.all.get(id)
    }

    /// Iterates over all transactional ids, in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.all.iter()
    }

    /// Iterates over the transactions whose markers must still be sent.
    pub fn ending(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.ending.iter().map(|id| (id, &self.all[id]))
    }

    /// Returns the ids that are ending in this state, but were not in `earlier`. The cost is proportional to the changes between the two.
    pub fn newly_awaiting_markers<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = &'a TransactionalId> {
        earlier.ending.diff(&self.ending).filter_map(|change| match change {
            DiffItem::Add(id) => Some(id),
            DiffItem::Remove(_) => None,
        })
    }

    /// Iterates over the open transactions.
    pub fn open(&self) -> impl Iterator<Item = (&TransactionalId, &Arc<Transaction>)> {
        self.open.iter().map(|id| (id, &self.all[id]))
    }

    pub(crate) fn put(&mut self, id: &TransactionalId, transaction: Transaction) {
        let sets = [
            (&mut self.open, transaction.stage == Stage::Ongoing),
            (&mut self.ending, transaction.stage.awaits_markers()),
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
