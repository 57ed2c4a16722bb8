//! Judges transactions. Each takes effect as a whole or not at all: its records, for readers of committed records, and the
//! offset that it commits for a group.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, CommittedRead, Part, Txn, TxnEvent, numbers::Highest};

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    all: BTreeMap<Txn, Transaction>,
    parts: BTreeMap<Part, Committed>,
    /// The final committed offset of each group.
    offsets: BTreeMap<String, Option<i64>>,
}

#[derive(Debug, Default)]
struct Transaction {
    sent: BTreeMap<Part, u32>,
    read: BTreeMap<Part, u32>,
    group: Option<String>,
    fate: Fate,
}

/// The outcome of a transaction, as far as its producer knows.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Its commit was never requested.
    #[default]
    Aborted,
    Unknown,
    Committed,
}

/// The committed records of a partition.
#[derive(Debug, Default)]
struct Committed {
    records: BTreeMap<i64, Txn>,
    /// Readers have gone past all below.
    until: i64,
    stable: Highest,
    is_complete: bool,
}

impl Transactions {
    pub(crate) fn record(&mut self, at: u64, event: &TxnEvent, found: &mut Vec<Anomaly>) {
        match event {
            TxnEvent::Sent { of, part, count } => {
                *self.all.entry(*of).or_default().sent.entry(*part).or_default() += count;
            }
            TxnEvent::Offset { of, group } => {
                self.all.entry(*of).or_default().group = Some(group.clone());
            }
            TxnEvent::CommitInvoke { of } => self.all.entry(*of).or_default().fate = Fate::Unknown,
            TxnEvent::CommitOk { of } => self.all.entry(*of).or_default().fate = Fate::Committed,
            TxnEvent::Read(read) => self.read(at, read, found),
            TxnEvent::GroupOffset { group, offset } => {
                self.offsets.insert(group.clone(), *offset);
            }
        }
    }

    fn read(&mut self, at: u64, read: &CommittedRead, found: &mut Vec<Anomaly>) {
        let CommittedRead { part, stable, .. } = *read;
        let known = self.parts.entry(part).or_default();
        let before = read.begun.and_then(|begun| known.stable.when(begun));
        if let Some(from) = before.filter(|before| *before > stable) {
            found.push(Anomaly::StableBack { part, from, to: stable });
        }
        known.stable.at_least(at, stable);
        let got: BTreeMap<i64, Txn> = read.records.iter().copied().collect();
        for (offset, txn) in &got {
            let offset = *offset;
            if offset >= stable {
                found.push(Anomaly::BeyondStable { part, offset, stable });
            }
            if self.all.get(txn).is_none_or(|known| known.fate == Fate::Aborted) {
                found.push(Anomaly::AbortedRead { part, offset, txn: *txn });
            }
        }
        let changed = |offset: &i64| *offset < known.until && got.get(offset) != known.records.get(offset);
        let both: BTreeSet<i64> = known
            .records
            .range(read.from..read.next)
            .map(|(offset, _)| *offset)
            .chain(got.keys().copied())
            .collect();
        found.extend(both.iter().filter(|offset| changed(offset)).map(|offset| Anomaly::CommittedChanged {
            part,
            offset: *offset,
            first: known.records.get(offset).copied(),
            second: got.get(offset).copied(),
        }));
        for (offset, txn) in got {
            if known.records.insert(offset, txn).is_none() {
                *self.all.entry(txn).or_default().read.entry(part).or_default() += 1;
            }
        }
        known.until = known.until.max(read.next);
        known.is_complete |= read.is_end;
    }

    pub(crate) fn finish(&self, found: &mut Vec<Anomaly>) {
        let is_complete = |part: &Part| self.parts.get(part).is_some_and(|known| known.is_complete);
        for (txn, one) in &self.all {
            let has_to = one.fate == Fate::Committed || !one.read.is_empty();
            if has_to && one.read != one.sent && one.sent.keys().all(is_complete) {
                let (sent, read) = (one.sent.clone(), one.read.clone());
                found.push(Anomaly::Torn { txn: *txn, sent, read });
            }
        }
        for (group, got) in &self.offsets {
            let mut own = self.all.iter().rev().filter(|(_, one)| one.group.as_ref() == Some(group));
            let last = own.find(|(_, one)| one.fate == Fate::Committed || !one.read.is_empty());
            let expected = last.map(|(txn, _)| i64::from(txn.number));
            if *got != expected {
                found.push(Anomaly::OffsetApart { group: group.clone(), got: *got, expected });
            }
        }
    }
}
