//! Counts the records that share groups acquire and acknowledge in the partitions that this broker leads.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_group::Acknowledgement;
use klamm_model::Offset;

use crate::Broker;

#[derive(Default)]
pub(crate) struct ShareCounts {
    first_deliveries: AtomicU64,
    redeliveries: AtomicU64,
    /// In the order of [`Acknowledgement::ALL`].
    acknowledged: [AtomicU64; 5],
}

/// The records of share groups since the broker started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareMetrics {
    /// Those that were delivered for the first time.
    pub first_deliveries: u64,
    /// Those that were delivered again.
    pub redeliveries: u64,
    /// Those that were acknowledged, by the type's name.
    pub acknowledged: [(&'static str, u64); 5],
}

impl ShareCounts {
    pub(crate) fn acquired(&self, ranges: &[(Range<Offset>, i16)]) {
        for (offsets, deliveries) in ranges {
            let count = if *deliveries > 1 { &self.redeliveries } else { &self.first_deliveries };
            count.fetch_add(offsets.end.abs_diff(offsets.start), Relaxed);
        }
    }

    pub(crate) fn acknowledged(&self, ranges: &[(Range<Offset>, Acknowledgement)]) {
        for (offsets, said) in ranges {
            self.acknowledged[*said as usize].fetch_add(offsets.end.abs_diff(offsets.start), Relaxed);
        }
    }
}

impl Broker {
    /// What share groups did in the partitions that this broker leads.
    pub fn share_metrics(&self) -> ShareMetrics {
        let (counts, names) = (&self.share_counts, ["gap", "accept", "release", "reject", "renew"]);
        ShareMetrics {
            first_deliveries: counts.first_deliveries.load(Relaxed),
            redeliveries: counts.redeliveries.load(Relaxed),
            acknowledged: std::array::from_fn(|at| (names[at], counts.acknowledged[at].load(Relaxed))),
        }
    }
}
