//! The server's connection and traffic counters.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A snapshot of the server's counters, which run from its start.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Counts { $($(#[$doc])* pub $name: u64,)* }

        #[derive(Debug, Default)]
        pub(crate) struct Counters { $(pub(crate) $name: AtomicU64,)* }

        impl Counters {
            pub(crate) fn read(&self) -> Counts {
                Counts { $($name: self.$name.load(Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Connections open now.
    open,
    /// Connections accepted, without those refused.
    accepted,
    /// Connections refused because the total connection limit was reached.
    refused_total,
    /// Connections refused because of the limit per address.
    refused_address,
    /// Connections refused by the service's limit on the rate of new connections from one address.
    refused_rate,
    /// Failed `accept` calls.
    accept_errors,
    /// Complete frames received.
    frames,
    /// Bytes read.
    bytes_in,
    /// Bytes written.
    bytes_out,
    /// Connections closed for a frame length that is not positive or above the limit.
    closed_bad_length,
    /// Connections closed because a started frame, the first frame or the login did not complete in time.
    closed_slow,
    /// Connections closed by the idle timeout.
    closed_idle,
    /// Connections closed by the service.
    closed_by_service,
    /// Calls that panicked.
    panics,
}

pub(crate) fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Relaxed);
}
