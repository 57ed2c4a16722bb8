//! Batching and pipelining limits for journal writes. A local disk takes entries as they arrive. A remote store has a high latency and may
//! charge for each write, so a shard batches requests into larger entries for it.

use std::time::Duration;

/// The batching, pipelining and file rolling limits that suit a journal's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The linger time: under load, requests are batched for this long before an entry is written.
    pub interval: Duration,
    /// The size at which an entry is full. One record may be larger.
    pub entry_bytes: usize,
    /// The maximum number of entries in flight.
    pub in_flight_max: usize,
    /// The age at which a journal file with records is sealed, even if it is small. `None` waits until the file is full.
    pub file_age_max: Option<Duration>,
    /// The number of entries at which a journal file is sealed. It bounds recovery, because the next owner reads unsealed entries one by
    /// one.
    pub file_entries_max: u64,
}

impl Pace {
    /// The maximum size of an entry. Only an entry that holds a single large record may exceed it.
    pub const ENTRY_BYTES_MAX: usize = 16 << 20;

    /// The pace for a store in memory or on a local disk.
    pub const LOCAL: Self = Self {
        interval: Duration::ZERO,
        entry_bytes: 4 << 20,
        in_flight_max: 64,
        file_age_max: None,
        file_entries_max: u64::MAX,
    };

    /// The pace of an object store: each put takes tens of milliseconds and costs money.
    pub const OBJECT: Self = Self {
        interval: Duration::from_millis(250),
        entry_bytes: Self::ENTRY_BYTES_MAX,
        in_flight_max: 8,
        file_age_max: Some(Duration::from_secs(60)),
        file_entries_max: 250,
    };

    /// The pace of a database: each append is a round trip of a millisecond or so.
    pub const DATABASE: Self = Self {
        interval: Duration::ZERO,
        entry_bytes: 1 << 20,
        in_flight_max: 32,
        file_age_max: Some(Duration::from_secs(60)),
        file_entries_max: 10_000,
    };
}
