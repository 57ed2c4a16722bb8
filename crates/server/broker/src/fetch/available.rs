//! Measures how much of a fetch's `min_bytes` its partitions could return.

use klamm_shard::{PartitionView, Watermarks};

use crate::fetch::requested::{FetchParams, RequestedPartition};

/// The data that one or more partitions could return right now.
pub(super) struct AvailableData {
    pub(super) bytes: u64,
    /// Whether waiting is pointless, for example because a partition has an error or an offset out of range, or there is no partition.
    pub(super) must_respond: bool,
}

impl AvailableData {
    pub(super) const MUST_RESPOND: Self = Self { bytes: 0, must_respond: true };

    /// Counts a partition's bytes after the fetch offset, up to the fetch's `min_bytes`.
    pub(super) fn of(
        view: &PartitionView,
        marks: Watermarks,
        requested: &RequestedPartition,
        params: &FetchParams,
    ) -> Self {
        let enough = u64::from(requested.bytes_max.max(0).unsigned_abs()).min(params.bytes_min);
        Self {
            bytes: view.available_bytes(requested.offset, params.readable_end(marks), enough).min(enough),
            must_respond: requested.offset > marks.high_watermark || requested.offset < marks.log_start,
        }
    }

    pub(super) fn ends_wait(&self, params: &FetchParams) -> bool {
        self.must_respond || self.bytes >= params.bytes_min
    }
}
