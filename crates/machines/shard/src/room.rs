//! Limits the space that the records of one batch of requests may use on a nearly full disk.

use klamm_machine::{PayloadWriter, Record, SPACE_BYTES_FROM_ENCODING};
use klamm_store::{Segments, entry::HEADER_BYTES};

/// Returns the bytes to reserve for a command before it is decided. A command of unknown size usually needs far less than the estimate.
pub(crate) fn bytes_to_reserve(space: u64) -> u64 {
    if space == SPACE_BYTES_FROM_ENCODING { 16 << 10 } else { space }
}

/// The disk space that one batch of requests may still use. It decreases as records are accepted.
pub(crate) struct SpaceBudget {
    /// The bytes left for records that consume space permanently.
    ordinary: u64,
    /// The bytes left for records that free space or complete promised work, and so may use the disk's reserve. It is never below
    /// `ordinary`.
    with_reserve: u64,
}

impl SpaceBudget {
    /// Creates the budget from the store's free space, and charges the header of the first entry.
    pub(crate) fn new(segments: &dyn Segments) -> Self {
        let mut budget = Self { ordinary: segments.room(), with_reserve: segments.room_owed() };
        budget.charge_entry_header();
        budget
    }

    /// Restricts the budget to records that free space or complete promised work.
    pub(crate) fn restrict_to_reserve(&mut self) {
        self.ordinary = 0;
    }

    /// Charges the header of one more entry.
    pub(crate) fn charge_entry_header(&mut self) {
        self.spend(HEADER_BYTES as u64);
    }

    /// Charges a record to the budget, or returns false if it does not fit. `space` is the command's
    /// [`klamm_machine::Machine::space_bytes`].
    pub(crate) fn try_charge<R: Record>(&mut self, space: Option<u64>, record: &R) -> bool {
        debug_assert!(
            space.is_none_or(|bytes| encoded_bytes(record) <= bytes),
            "space_bytes is an upper bound of the record's size"
        );
        let (bytes, budget) = match space {
            Some(SPACE_BYTES_FROM_ENCODING) => (encoded_bytes(record), self.ordinary),
            Some(bytes) => (bytes, self.ordinary),
            None if self.with_reserve == u64::MAX => return true,
            None => (encoded_bytes(record), self.with_reserve),
        };
        if bytes <= budget {
            self.spend(bytes);
            return true;
        }
        // Reject the rest of the batch too, because it may depend on this record. A producer's next, smaller batch must not be accepted.
        self.ordinary = 0;
        if space.is_none() {
            self.with_reserve = 0;
        }
        false
    }

    fn spend(&mut self, bytes: u64) {
        for budget in [&mut self.ordinary, &mut self.with_reserve] {
            if *budget < u64::MAX {
                *budget = budget.saturating_sub(bytes);
            }
        }
    }
}

fn encoded_bytes(record: &impl Record) -> u64 {
    let mut out = PayloadWriter::default();
    record.encode(&mut out);
    out.len() as u64
}
