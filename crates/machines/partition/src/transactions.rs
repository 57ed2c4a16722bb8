//! A partition's open and aborted transactions (KIP-98). The state machine and the readers' view each have a copy, as of their own log end
//! offset.

use std::collections::BTreeMap;

use imbl::Vector;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter};
use klamm_model::{Bug, Offset, ProducerEpoch, ProducerId, planted};

use crate::codec::PartitionFormat;

use crate::StoredBatch;

/// A transaction that has records in the partition, but no marker yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// The transaction's number, which its coordinator assigned.
    pub number: u64,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
}

/// A transaction whose records `read_committed` consumers must skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer that wrote the transaction.
    pub producer: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset just after the abort. Transactions that are aborted later start at or after it.
    pub(crate) stable_offset: Offset,
}

impl AbortedTransaction {
    /// Creates a transaction as a Fetch response lists it, without its end.
    pub fn starting_at(producer: ProducerId, first_offset: Offset) -> Self {
        Self { producer, first_offset, last_offset: Offset::MAX, stable_offset: first_offset }
    }
}

/// The open and aborted transactions of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// The aborted transactions, sorted by the offset of their markers.
    aborted: Vector<AbortedTransaction>,
}

impl Transactions {
    /// Returns true if there are no open and no aborted transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.aborted.is_empty()
    }

    /// Returns a producer's open transaction, if it has one.
    pub fn open(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.open.get(&producer).copied()
    }

    /// Iterates over the open transactions, sorted by producer id.
    pub fn all_open(&self) -> impl Iterator<Item = (ProducerId, OpenTransaction)> {
        self.open.iter().map(|(producer, open)| (*producer, *open))
    }

    /// Creates the state from a list of aborted transactions, with none open. Each is given as its producer id, its first offset and the
    /// offset of its marker.
    pub(crate) fn from_aborted(mut all: Vec<(ProducerId, Offset, Offset)>) -> Self {
        all.sort_unstable_by_key(|(_, _, last_offset)| *last_offset);
        all.dedup_by_key(|(_, _, last_offset)| *last_offset);
        let (mut aborted, mut first_of_later) = (Vector::new(), Offset::MAX);
        for (producer, first_offset, last_offset) in all.into_iter().rev() {
            let stable_offset = first_of_later.min(last_offset.saturating_add(1));
            aborted.push_front(AbortedTransaction { producer, first_offset, last_offset, stable_offset });
            first_of_later = first_of_later.min(first_offset);
        }
        Self { open: BTreeMap::new(), aborted }
    }

    /// Removes a producer's open transaction without aborting it, so its records count as committed.
    pub(crate) fn forget(&mut self, producer: ProducerId) {
        self.open.remove(&producer);
    }

    /// Aborts a producer's open transaction with a marker at `last_offset`, which is below the log end offset.
    pub(crate) fn abort_at(&mut self, producer: ProducerId, last_offset: Offset) {
        let Some(OpenTransaction { first_offset, .. }) = self.open.remove(&producer) else { return };
        let (Ok(at) | Err(at)) =
            self.aborted.binary_search_by_key(&last_offset, |aborted| aborted.last_offset);
        // The last stable offset at that time is unknown. A lower value is safe, and only makes searches longer.
        self.aborted.insert(at, AbortedTransaction { producer, first_offset, last_offset, stable_offset: 0 });
    }

    /// Returns the last stable offset of a log that ends at `end`: the first offset of the oldest open transaction, or `end` if none is
    /// open.
    pub fn last_stable_offset(&self, end: Offset) -> Offset {
        if planted(Bug::ShowUndecided) {
            return end;
        }
        self.open.values().map(|open| open.first_offset).min().unwrap_or(end)
    }

    /// Returns the aborted transactions that overlap `from..until`, counting their markers. They are sorted by first offset, because some
    /// clients rely on that order.
    pub fn aborted(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let first = match self.aborted.binary_search_by_key(&from, |aborted| aborted.last_offset) {
            Ok(at) | Err(at) => at,
        };
        let mut found = Vec::new();
        for aborted in self.aborted.focus().narrow(first..) {
            found.extend((aborted.first_offset < until).then_some(*aborted));
            if aborted.stable_offset >= until {
                break;
            }
        }
        found.sort_unstable_by_key(|aborted| aborted.first_offset);
        found
    }

    /// Updates the transactions for an appended batch or marker.
    pub fn append(&mut self, batch: &StoredBatch) {
        let Some(number) = batch.transaction else { return };
        let header = batch.header();
        let (producer, offset) = (header.producer_id, header.base_offset);
        let Some(marker) = batch.marker() else {
            let new = OpenTransaction { epoch: header.producer_epoch, number, first_offset: offset };
            self.open.entry(producer).or_insert(new);
            return;
        };
        if let Some(open) = self.open.remove(&producer)
            && !marker.commit
        {
            let stable_offset = self.last_stable_offset(offset + 1);
            let first_offset = open.first_offset;
            self.aborted.push_back(AbortedTransaction {
                producer,
                first_offset,
                last_offset: offset,
                stable_offset,
            });
        }
    }

    /// Drops the aborted transactions that ended before `log_start`.
    pub fn trim(&mut self, log_start: Offset) {
        while self.aborted.front().is_some_and(|aborted| aborted.last_offset < log_start) {
            self.aborted.pop_front();
        }
    }

    /// Returns the transactions that a fork at offset `end` inherits. Open transactions are left out, because no coordinator would end them
    /// in the fork.
    pub fn before(&self, end: Offset) -> Self {
        let aborted = self.aborted.iter().take_while(|aborted| aborted.last_offset < end);
        Self { open: BTreeMap::new(), aborted: aborted.copied().collect() }
    }
}

impl Codec<PartitionFormat> for Transactions {
    fn put(&self, out: &mut PayloadWriter) {
        let open = if planted(Bug::ForgetOpen) { &BTreeMap::new() } else { &self.open };
        PartitionFormat::put(out, open);
        let aborted = if planted(Bug::ForgetAborted) { &Vector::new() } else { &self.aborted };
        PartitionFormat::put_list(out, aborted.iter());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self { open: PartitionFormat::get(input)?, aborted: PartitionFormat::get_list(input)? })
    }
}
