//! Raft's timers. They allow a round trip of 300 ms between brokers, and replace a silent leader in about 1.5 s.

use std::{ops::Range, time::Duration};

pub(crate) const HEARTBEAT_MS: u64 = 150;
/// A follower stands for election this long after the leader's lease has expired.
pub(crate) const ELECTION_TIMEOUT_MS: Range<u64> = 500..800;
/// The leader's lease, which `openraft` sets to the longest election timeout. A heartbeat response that takes longer can't renew it.
const LEADER_LEASE: Duration = Duration::from_millis(ELECTION_TIMEOUT_MS.end);
/// The timeout of AppendEntries, including the follower's write.
pub(crate) const APPEND_ENTRIES_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a vote request, including the voter's sync.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the timeout to use in place of the one that `openraft` requested.
///
/// `openraft` limits a heartbeat to one heartbeat interval and a vote to the shortest election timeout, and has no setting for either. With
/// a slower network or disk, every heartbeat would time out, and a leader without a lease refuses all reads and writes. Longer intervals
/// would delay every failover, so these two calls get their own timeouts.
pub(crate) fn rpc_timeout(requested: Duration) -> Duration {
    match u64::try_from(requested.as_millis()) {
        Ok(HEARTBEAT_MS) => LEADER_LEASE,
        Ok(ms) if ms == ELECTION_TIMEOUT_MS.start => VOTE_TIMEOUT,
        _ => requested,
    }
}
