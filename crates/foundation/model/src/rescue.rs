//! What the brokers tell each other after shards have gone on from surviving replicas (`docs/adr/0105`).

use std::collections::{BTreeMap, BTreeSet};

use crate::{Epoch, ProducerId};

impl Epoch {
    /// How many epochs a rescue skips. The lost entries may include takeovers, and clients ignore a leader whose epoch goes back.
    pub const SKIPPED_BY_RESCUE: u32 = 1000;

    /// Returns whether a replicated shard that serves in this epoch has been rescued since it served in `earlier`.
    pub fn follows_rescue(self, earlier: Self) -> bool {
        self.0.saturating_sub(earlier.0) > Self::SKIPPED_BY_RESCUE / 2
    }
}

/// A producer's newest transaction, as its coordinator knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewestTransaction {
    /// Its number.
    pub number: u64,
    /// Whether it was committed. None until it has all its markers.
    pub is_committed: Option<bool>,
    /// Whether the producer id can begin no further transaction.
    pub is_last: bool,
}

impl NewestTransaction {
    /// That of a producer that no coordinator knows.
    pub const UNKNOWN: Self = Self { number: 0, is_committed: Some(false), is_last: true };

    /// Returns whether to commit or to abort a transaction that is open in a partition, or None if the coordinator will end it. Only the
    /// newest outcome is recorded, so any other transaction is aborted.
    pub fn outcome_of(self, open: u64) -> Option<bool> {
        if open == self.number {
            self.is_committed
        } else {
            (open < self.number || self.is_last).then_some(false)
        }
    }
}

/// Asks a broker to make its shards agree with the metadata and the coordinators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reconciliation {
    /// The shards that have been rescued.
    pub rescued: BTreeSet<u32>,
    /// The newest transactions of the producers that had an open one before their coordinators were asked.
    pub newest: BTreeMap<ProducerId, NewestTransaction>,
}

/// The response to a [`Reconciliation`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// The shards for which it is done.
    pub shards: BTreeSet<u32>,
    /// The producers that had open transactions in their partitions or groups.
    pub open: BTreeSet<ProducerId>,
    /// The newest transactions of the coordinators among them.
    pub newest: BTreeMap<ProducerId, NewestTransaction>,
}

#[test]
fn only_transactions_that_no_coordinator_will_end_get_a_marker() {
    let of_open_five = |number, is_last| {
        [None, Some(false), Some(true)]
            .map(|is_committed| NewestTransaction { number, is_committed, is_last }.outcome_of(5))
    };
    assert_eq!(of_open_five(4, false), [None; 3], "it began after the coordinator was asked");
    assert_eq!(of_open_five(4, true), [Some(false); 3], "the coordinator has lost it");
    assert_eq!(of_open_five(5, true), [None, Some(false), Some(true)]);
    assert_eq!(of_open_five(6, false), [Some(false); 3]);
    assert_eq!(NewestTransaction::UNKNOWN.outcome_of(1), Some(false));
}
