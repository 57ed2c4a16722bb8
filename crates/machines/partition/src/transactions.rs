//! The transactions of a partition (KIP-98): which are open, and which were aborted. Readers and the machine both keep them,
//! each as of its own end of the log.

use std::collections::BTreeMap;

use imbl::Vector;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Bug, Offset, ProducerEpoch, ProducerId, planted};

use crate::StoredBatch;

/// A transaction of which the partition has records, but no end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// The transaction's number, from its coordinator.
    pub number: u64,
    /// Its first record here.
    pub first_offset: Offset,
}

/// A transaction whose records are not to be shown to `read_committed` consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Who wrote it.
    pub producer: ProducerId,
    /// Its first record here.
    pub first_offset: Offset,
    /// The marker that ended it.
    pub last_offset: Offset,
    /// The last stable offset after it. Transactions that are aborted later begin there or behind.
    stable: Offset,
}

/// The transactions of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// By their last offset.
    aborted: Vector<AbortedTransaction>,
}

impl Transactions {
    /// Whether there are none that matter.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.aborted.is_empty()
    }

    /// The open transaction of a producer.
    pub fn open(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.open.get(&producer).copied()
    }

    /// The open transactions, by producer.
    pub fn all_open(&self) -> impl Iterator<Item = (ProducerId, OpenTransaction)> {
        self.open.iter().map(|(producer, open)| (*producer, *open))
    }

    /// None are open, and these were aborted: each is its producer, its first offset and that of its marker.
    pub(crate) fn of_aborted(mut all: Vec<(ProducerId, Offset, Offset)>) -> Self {
        all.sort_unstable_by_key(|(_, _, last_offset)| *last_offset);
        all.dedup_by_key(|(_, _, last_offset)| *last_offset);
        let (mut aborted, mut first_of_later) = (Vector::new(), Offset::MAX);
        for (producer, first_offset, last_offset) in all.into_iter().rev() {
            let stable = first_of_later.min(last_offset.saturating_add(1));
            aborted.push_front(AbortedTransaction { producer, first_offset, last_offset, stable });
            first_of_later = first_of_later.min(first_offset);
        }
        Self { open: BTreeMap::new(), aborted }
    }

    /// Forgets a producer's open transaction, so its records count as committed.
    pub(crate) fn forget(&mut self, producer: ProducerId) {
        self.open.remove(&producer);
    }

    /// Aborts a producer's open transaction with a marker below the log's end.
    pub(crate) fn abort_at(&mut self, producer: ProducerId, last_offset: Offset) {
        let Some(OpenTransaction { first_offset, .. }) = self.open.remove(&producer) else { return };
        let (Ok(at) | Err(at)) =
            self.aborted.binary_search_by_key(&last_offset, |aborted| aborted.last_offset);
        // The last stable offset of that time is not known. A lower one only makes searches longer.
        self.aborted.insert(at, AbortedTransaction { producer, first_offset, last_offset, stable: 0 });
    }

    /// The last stable offset of a log that ends at `end`: the first record that may still be committed or aborted, or the end.
    pub fn stable_end(&self, end: Offset) -> Offset {
        if planted(Bug::ShowUndecided) {
            return end;
        }
        self.open.values().map(|open| open.first_offset).min().unwrap_or(end)
    }

    /// The aborted transactions with records or a marker from `from` on, and records before `until`, by their first offset: some
    /// clients rely on that.
    pub fn aborted(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let first = match self.aborted.binary_search_by_key(&from, |aborted| aborted.last_offset) {
            Ok(at) | Err(at) => at,
        };
        let mut found = Vec::new();
        for aborted in self.aborted.focus().narrow(first..) {
            found.extend((aborted.first_offset < until).then_some(*aborted));
            if aborted.stable >= until {
                break;
            }
        }
        found.sort_unstable_by_key(|aborted| aborted.first_offset);
        found
    }

    /// Takes in a batch that was appended.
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
            let stable = self.stable_end(offset + 1);
            let first_offset = open.first_offset;
            self.aborted.push_back(AbortedTransaction {
                producer,
                first_offset,
                last_offset: offset,
                stable,
            });
        }
    }

    /// Forgets what ended before the log's start.
    pub fn trim(&mut self, log_start: Offset) {
        while self.aborted.front().is_some_and(|aborted| aborted.last_offset < log_start) {
            self.aborted.pop_front();
        }
    }

    /// What a fork has that goes on by itself at an offset: nobody will end there what is open.
    pub fn before(&self, end: Offset) -> Self {
        let aborted = self.aborted.iter().take_while(|aborted| aborted.last_offset < end);
        Self { open: BTreeMap::new(), aborted: aborted.copied().collect() }
    }

    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        let open = if planted(Bug::ForgetOpen) { &BTreeMap::new() } else { &self.open };
        out.u32(open.len() as u32);
        for (producer, open) in open {
            out.i64(*producer);
            out.i32(open.epoch.into());
            out.u64(open.number);
            out.i64(open.first_offset);
        }
        let aborted = if planted(Bug::ForgetAborted) { &Vector::new() } else { &self.aborted };
        out.u32(aborted.len() as u32);
        for aborted in aborted {
            out.i64(aborted.producer);
            out.i64(aborted.first_offset);
            out.i64(aborted.last_offset);
            out.i64(aborted.stable);
        }
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut transactions = Self::default();
        for _ in 0..input.count(28)? {
            let (producer, epoch) = (input.i64()?, input.i32()?);
            let epoch = epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch"))?;
            let open = OpenTransaction { epoch, number: input.u64()?, first_offset: input.i64()? };
            transactions.open.insert(producer, open);
        }
        for _ in 0..input.count(32)? {
            transactions.aborted.push_back(AbortedTransaction {
                producer: input.i64()?,
                first_offset: input.i64()?,
                last_offset: input.i64()?,
                stable: input.i64()?,
            });
        }
        Ok(transactions)
    }
}
