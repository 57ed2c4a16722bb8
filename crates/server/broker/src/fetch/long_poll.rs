//! The long poll of a fetch: it waits until the partitions have `min_bytes`, one of them has an error, or the time is up.

use std::pin::Pin;

use klamm_shard::{PartitionView, Watermarks};
use tokio::time::Sleep;

use crate::{
    fetch::requested::{FetchParams, RequestedPartition},
    request::context::Incoming,
};

/// The partitions for which a fetch waits.
pub(super) trait Polled {
    /// Looks the partitions up again, because leadership and access rights can change during a wait.
    fn refresh(&mut self, params: &FetchParams) -> impl Future<Output = AvailableData> + Send;

    /// Completes when a partition may have changed since the last refresh.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// Waits for enough data or for `timer`, which may have expired already. Returns true if the fetch must respond whatever it reads.
pub(super) async fn wait(
    incoming: &Incoming,
    partitions: &mut impl Polled,
    params: &FetchParams,
    mut timer: Pin<&mut Sleep>,
) -> bool {
    let mut timed_out = params.wait.is_zero();
    loop {
        let available = partitions.refresh(params).await;
        if timed_out || available.ends_wait(params) {
            return timed_out || available.must_respond;
        }
        let change_or_timeout = async {
            tokio::select! { biased;
                () = &mut timer => true,
                () = partitions.changed() => false,
            }
        };
        timed_out = incoming.wait_for(change_or_timeout).await;
    }
}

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

    fn ends_wait(&self, params: &FetchParams) -> bool {
        self.must_respond || self.bytes >= params.bytes_min
    }
}
