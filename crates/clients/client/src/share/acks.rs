//! The pending acknowledgements of one partition. It has no I/O.
//!
//! Invariant: the batches are sorted by offset, and adjacent offsets with the same acknowledge type form one batch.

use std::{collections::BTreeMap, ops::Range};

use klamm_protocol::share_fetch::{AcknowledgementBatch, AcquiredRecords};

use crate::Record;

/// Kafka's acknowledge types. A gap is an acquired offset without a record.
const ACK_TYPE_GAP: i8 = 0;
const ACK_TYPE_ACCEPT: i8 = 1;
const ACK_TYPE_RELEASE: i8 = 2;
const ACK_TYPE_REJECT: i8 = 3;
const ACK_TYPE_RENEW: i8 = 4;

/// The type of acknowledgement for an acquired record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledgement {
    /// The record was processed, and is not delivered again.
    Accept,
    /// The record is delivered again, to any member, unless it has reached the group's delivery limit.
    Release,
    /// The record can't be processed, and is not delivered again.
    Reject,
    /// The record is still being processed, and its lock timeout restarts (KIP-1222). Another acknowledgement must follow.
    Renew,
}

/// Acknowledged offset ranges. Maps the start of each range to its exclusive end and its acknowledge type.
#[derive(Debug, Default)]
pub(super) struct PendingAcks(BTreeMap<i64, (i64, i8)>);

impl PendingAcks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_renewal(&self) -> bool {
        self.0.values().any(|(_, kind)| *kind == ACK_TYPE_RENEW)
    }

    /// Acknowledges a record. That replaces its earlier acknowledgement, but a renewal replaces nothing.
    pub(super) fn add(&mut self, offset: i64, acknowledgement: Acknowledgement) {
        let kind = match acknowledgement {
            Acknowledgement::Accept => ACK_TYPE_ACCEPT,
            Acknowledgement::Release => ACK_TYPE_RELEASE,
            Acknowledgement::Reject => ACK_TYPE_REJECT,
            Acknowledgement::Renew if self.0.contains_key(&offset) => return,
            Acknowledgement::Renew => ACK_TYPE_RENEW,
        };
        self.set(offset..offset.saturating_add(1), kind);
    }

    fn set(&mut self, offsets: Range<i64>, kind: i8) {
        if !offsets.is_empty() {
            self.0.insert(offsets.start, (offsets.end, kind));
        }
    }

    /// Returns the records of a response that were acquired, with their delivery counts. Acquired offsets without a record, such as those
    /// of markers and compacted records, are acknowledged as gaps. Acquired offsets at or after `end`, where the response's batches end,
    /// are released instead, because they may have records.
    pub(super) fn select_acquired_records(
        &mut self,
        records: Vec<Record>,
        end: i64,
        acquired: &[AcquiredRecords],
    ) -> Vec<(Record, i16)> {
        let mut ranges: Vec<_> = acquired.iter().collect();
        ranges.sort_by_key(|range| range.first_offset);
        let (mut records, mut picked) = (records.into_iter().peekable(), Vec::new());
        for range in ranges {
            let (mut next, range_end) = (range.first_offset, range.last_offset.saturating_add(1));
            while let Some(record) = records.next_if(|record| record.offset < range_end) {
                if record.offset >= next {
                    self.set(next..record.offset, ACK_TYPE_GAP);
                    next = record.offset + 1;
                    picked.push((record, range.delivery_count));
                }
            }
            let gap_end = end.min(range_end);
            self.set(next..gap_end, ACK_TYPE_GAP);
            self.set(next.max(gap_end)..range_end, ACK_TYPE_RELEASE);
        }
        picked
    }

    pub(super) fn into_batches(self) -> Vec<AcknowledgementBatch> {
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        for (start, (end, kind)) in self.0 {
            match batches.last_mut() {
                Some(last) if last.last_offset + 1 == start && last.acknowledge_types == [kind] => {
                    last.last_offset = end - 1;
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset: start,
                    last_offset: end - 1,
                    acknowledge_types: vec![kind],
                }),
            }
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(acks: PendingAcks) -> String {
        let show = |batch: &AcknowledgementBatch| {
            let name = ["gap", "accept", "release", "reject", "renew"][batch.acknowledge_types[0] as usize];
            format!("{}-{}:{name}", batch.first_offset, batch.last_offset)
        };
        acks.into_batches().iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn adjacent_offsets_of_one_type_form_one_batch() {
        use Acknowledgement::{Accept, Reject, Release, Renew};
        let mut acks = PendingAcks::default();
        for (offset, acknowledgement) in [
            (3, Accept),
            (1, Renew),
            (2, Accept),
            (1, Accept),
            (2, Renew),
            (4, Reject),
            (6, Reject),
            (7, Release),
        ] {
            acks.add(offset, acknowledgement);
        }
        assert!(!acks.has_renewal());
        acks.add(8, Renew);
        assert!(acks.has_renewal());
        assert_eq!(show(acks), "1-3:accept 4-4:reject 6-6:reject 7-7:release 8-8:renew");
    }

    fn check(
        offsets: &[i64],
        end: i64,
        acquired: &[(i64, i64, i16)],
        picked: &[(i64, i16)],
        acknowledged: &str,
    ) {
        let records = offsets.iter().map(|offset| Record { offset: *offset, ..Record::default() }).collect();
        let range = |&(first_offset, last_offset, delivery_count): &(i64, i64, i16)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let mut acks = PendingAcks::default();
        let found =
            acks.select_acquired_records(records, end, &acquired.iter().map(range).collect::<Vec<_>>());
        assert_eq!(found.iter().map(|(record, count)| (record.offset, *count)).collect::<Vec<_>>(), picked);
        assert_eq!(show(acks), acknowledged);
    }

    #[test]
    fn only_acquired_records_are_picked() {
        check(&[0, 1, 2, 3, 4], 5, &[(3, 3, 1), (1, 1, 2)], &[(1, 2), (3, 1)], "");
        check(&[2, 900], 1000, &[(0, 999, 1)], &[(2, 1), (900, 1)], "0-1:gap 3-899:gap 901-999:gap");
        check(&[0], 2, &[(0, 3, 1), (7, 8, 1)], &[(0, 1)], "1-1:gap 2-3:release 7-8:release");
    }
}
