//! The long poll of a fetch: it waits until the partitions have `min_bytes`, one of them has an error, or the time is up.

use std::pin::Pin;

use tokio::time::Sleep;

use crate::{
    fetch::{available::AvailableData, requested::FetchParams},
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
