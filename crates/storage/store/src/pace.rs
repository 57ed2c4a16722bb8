//! How often a journal wants to be written to. A local disk takes entries as they come; a remote store takes long for each and
//! may charge for it, so requests are gathered into larger entries there.

use std::time::Duration;

/// The pace of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Under load, requests are gathered this long.
    pub interval: Duration,
    /// The size at which an entry is full. One record may be larger.
    pub entry_bytes: usize,
    /// How many entries may be in flight.
    pub in_flight_max: usize,
    /// After this time a journal file with records is sealed, even if it is small; None to wait until it is full.
    pub file_age_max: Option<Duration>,
    /// With so many entries, a journal file is sealed, too: the next owner reads them one by one.
    pub file_entries_max: u64,
}

impl Pace {
    /// No entry is larger, but for one that holds a single large record.
    pub const ENTRY_BYTES_MAX: usize = 16 << 20;

    /// The pace of a store in this process or on its disk.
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
