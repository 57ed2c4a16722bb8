//! Raft's timers. They allow a round trip of 300 ms between brokers, and replace a silent leader in about 1.5 s.

use std::{ops::Range, time::Duration};

pub(crate) const HEARTBEAT_MS: u64 = 150;
/// A follower stands for election this long after the leader's lease has expired.
pub(crate) const ELECTION_TIMEOUT_MS: Range<u64> = 500..800;
/// The timeout of a heartbeat: the leader's lease, which `openraft` sets to the longest election timeout. A later response can't renew it.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(ELECTION_TIMEOUT_MS.end);
/// The timeout of AppendEntries, including the follower's write.
pub(crate) const APPEND_ENTRIES_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a vote request, including the voter's sync.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(3);
