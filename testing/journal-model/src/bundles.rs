//! A model of the rules in `docs/adr/0073-bundles.md`. One writer owns shards A and B in epoch 1, and
//! candidates take them over. The README lists the abstractions.
//!
//! | file | contents |
//! |---|---|
//! | `state` | the store, the processes and the acknowledged entries |
//! | `writer` | appends, bundles, their effect on the store, acknowledgements |
//! | `candidate` | scans, seals and Takeovers |
//! | `cleanup` | trims and the deletion of logs |
//! | `check` | the invariants |
//! | `search` | breadth-first search and traces |

mod candidate;
mod check;
mod cleanup;
mod search;
mod state;
mod writer;

use std::fmt;

pub use check::Violation;
pub use search::{Outcome, Report, search};
use state::{APPENDS_MAX, BUNDLES_MAX, CANDIDATES_MAX, LOGS_MAX, SHARDS, State};

crate::rules::rules! {
    LinkedLog = "1-linked-log", "an entry is bundled in a log that its shard has not linked";
    MarkerLink = "1-marker-link", "a head marker has no link";
    PutIfAbsent = "2-put-if-absent", "a bundle overwrites a seal";
    OneInFlight = "2-one-in-flight", "a bundle is sent while the previous one is in flight";
    StopOnFailure = "2-stop-on-failure", "the writer continues at the number after a seal";
    SameBytes = "3-same-bytes", "the direct put of a bundled entry has other bytes";
    SameLink = "3-same-link", "the direct put of a bundled entry adds a link";
    Seal = "4-seal", "a candidate checks the log without sealing it";
    RetrySeal = "4-retry-seal", "a log counts as sealed although a bundle took the seal's number";
    CheckLog = "4-check-log", "a candidate does not look for its key in the sealed log";
    ReadLog = "5-read-log", "a reader ignores the log";
    ReadDirect = "5-read-direct", "a reader ignores the direct key";
    Predecessor = "5-predecessor", "a miss counts although the previous entry was not read yet";
    Closed = "6-closed", "the writer deletes the bundles of a log that it still writes to";
    HeadBeyond = "6-head-beyond", "a log is deleted when a head is at its last key, not beyond it";
    EveryShard = "6-every-shard", "only the head of shard A is checked before a log is deleted";
    FailedKeys = "6-failed-keys", "the writer ignores the keys of a failed bundle";
    SweeperSeals = "6-sweeper-seals", "the sweeper deletes a log without sealing it";
    SealsStay = "6-seals-stay", "the writer also deletes the number of its failed bundle, which may hold a seal";
    ConfirmMarker = "9-confirm-marker", "a candidate skips rule 9 of ADR 0002";
}

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Entries that the writer appends to each shard.
    pub appends: [u8; SHARDS],
    /// Unacknowledged entries per shard.
    pub in_flight: u8,
    /// Bundle logs. Both shards start with a link to log 0.
    pub logs: u8,
    /// Concurrent candidates. Each retries on any shard that has appends, until one Takeover lands.
    pub candidates: u8,
    /// Enables any number of trims, and the deletion of logs by the writer.
    pub trims: bool,
    /// Enables a broker that seals and deletes logs.
    pub sweeper: bool,
    /// Lets readers use cached entries and cached sealed logs.
    pub keep: bool,
    /// The search stops beyond this many states.
    pub states_max: usize,
}

impl Bounds {
    /// The defaults of the command line.
    pub const DEFAULT: Bounds = Bounds {
        appends: [1, 1],
        in_flight: 3,
        logs: 2,
        candidates: 1,
        trims: true,
        sweeper: false,
        keep: false,
        states_max: 20_000_000,
    };

    /// Fails with a message if the bounds exceed the capacity of a state.
    pub fn validate(&self) -> Result<(), String> {
        let [a, b] = self.appends.map(usize::from);
        if a.max(b) > APPENDS_MAX || a + b > BUNDLES_MAX {
            Err(format!("at most {APPENDS_MAX} appends per shard and {BUNDLES_MAX} in total are supported"))
        } else if !(1..=LOGS_MAX).contains(&self.logs.into()) {
            Err(format!("1 to {LOGS_MAX} logs are supported"))
        } else if usize::from(self.candidates) > CANDIDATES_MAX {
            Err(format!("at most {CANDIDATES_MAX} candidates are supported"))
        } else {
            Ok(())
        }
    }
}

/// Enumerates the transitions from one state.
struct Transitions<'a> {
    rules: Rules,
    bounds: Bounds,
    state: &'a State,
    /// Receives each successor with a label, which is formatted only for a trace.
    visit: &'a mut dyn FnMut(&State, fmt::Arguments<'_>),
}

impl Transitions<'_> {
    fn enumerate(&mut self) {
        self.writer();
        self.candidates();
        self.cleanup();
    }

    fn step(&mut self, label: fmt::Arguments<'_>, update: impl FnOnce(&mut State)) {
        let mut next = *self.state;
        update(&mut next);
        if self.bounds.keep {
            next.logs.iter_mut().for_each(state::Log::record_sealed_listing);
        }
        (self.visit)(&next, label);
    }
}
