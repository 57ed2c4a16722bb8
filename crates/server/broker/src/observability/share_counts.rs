//! Counts the records that share groups acquire and acknowledge in the partitions that this broker leads.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_group::Acknowledgement;
use klamm_model::Offset;

use crate::ShareService;

#[derive(Default)]
pub(crate) struct ShareDeliveryCounters {
    first_deliveries: AtomicU64,
    redeliveries: AtomicU64,
    /// The number of acknowledged records for each acknowledgement type, in the order of [`Acknowledgement::ALL`].
    acknowledged: [AtomicU64; 5],
}

/// Counts of the records that share groups have consumed from this broker since it started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareMetrics {
    /// The number of records that were delivered for the first time.
    pub first_deliveries: u64,
    /// The number of records that were redelivered.
    pub redeliveries: u64,
    /// The number of acknowledged records, by the name of the acknowledgement type.
    pub acknowledged: [(&'static str, u64); 5],
}

impl ShareDeliveryCounters {
    pub(crate) fn acquired(&self, ranges: &[(Range<Offset>, i16)]) {
        for (offsets, deliveries) in ranges {
            let count = if *deliveries > 1 { &self.redeliveries } else { &self.first_deliveries };
            count.fetch_add(offsets.end.abs_diff(offsets.start), Relaxed);
        }
    }

    pub(crate) fn acknowledged(&self, ranges: &[(Range<Offset>, Acknowledgement)]) {
        for (offsets, acknowledgement) in ranges {
            self.acknowledged[*acknowledgement as usize]
                .fetch_add(offsets.end.abs_diff(offsets.start), Relaxed);
        }
    }
}

impl ShareService {
    /// Returns the delivery and acknowledgement counts of share groups, for the partitions that this broker leads.
    pub fn share_metrics(&self) -> ShareMetrics {
        let (counts, names) = (&self.share_counts, ["gap", "accept", "release", "reject", "renew"]);
        ShareMetrics {
            first_deliveries: counts.first_deliveries.load(Relaxed),
            redeliveries: counts.redeliveries.load(Relaxed),
            acknowledged: std::array::from_fn(|index| {
                (names[index], counts.acknowledged[index].load(Relaxed))
            }),
        }
    }
}
