//! Raft's timers. They allow a round trip of 300 ms between brokers, and replace a dead leader in about 1.5 s.

use std::{ops::Range, time::Duration};

use openraft::type_config::{TypeConfigExt as _, alias::InstantOf};

use crate::types::Types;

pub(crate) const HEARTBEAT_MS: u64 = 150;
/// A follower stands for election this long after the leader's lease has expired.
pub(crate) const ELECTION_MS: Range<u64> = 500..800;
/// The leader's lease, which `openraft` sets to the longest election timeout. A later response confirms nothing.
const LEASE: Duration = Duration::from_millis(ELECTION_MS.end);
/// How long a replica may take to write what it is sent.
pub(crate) const APPEND_MAX: Duration = Duration::from_secs(5);
/// How long a vote may take, with the voter's sync.
pub(crate) const VOTE_MAX: Duration = Duration::from_secs(3);
/// A longer sync does not slow elections down further: the disk may merely have been full.
const SYNC_MAX: Duration = Duration::from_secs(1);

/// The timeout to use where `openraft` asks for `requested`.
///
/// It gives a heartbeat one heartbeat interval and a vote the shortest election timeout, and has no setting for either. With a slower
/// network or disk no heartbeat would count, and a leader without a lease refuses all reads and writes. Longer intervals would delay
/// every failover, so these two calls get timeouts of their own.
pub(crate) fn rpc_timeout(requested: Duration) -> Duration {
    match u64::try_from(requested.as_millis()) {
        Ok(HEARTBEAT_MS) => LEASE,
        Ok(ms) if ms == ELECTION_MS.start => VOTE_MAX,
        _ => requested,
    }
}

/// Paces elections by the speed of the disk.
///
/// An election takes three syncs, one after the other. Where they outlast the election timeout, each election would be overtaken by the
/// next. So a replica that has saved a vote keeps out of pre-votes for a multiple of the time that this took.
#[derive(Debug, Default)]
pub(crate) struct ElectionPace {
    grants_from: Option<InstantOf<Types>>,
    stands_from: Option<InstantOf<Types>>,
}

impl ElectionPace {
    /// A vote is durable whose write `began` then. `random` spreads the candidates after a split vote.
    pub(crate) fn after_vote(began: InstantOf<Types>, random: u8) -> Self {
        let now = Types::now();
        let sync = (now - began).min(SYNC_MAX);
        let grants_from = now + 3 * sync;
        Self {
            grants_from: Some(grants_from),
            stands_from: Some(grants_from + sync * u32::from(random) / 64),
        }
    }

    /// Whether this replica may grant a pre-vote now.
    pub(crate) fn may_grant(&self) -> bool {
        self.grants_from.is_none_or(|from| Types::now() >= from)
    }

    /// Whether it may ask for one.
    pub(crate) fn may_stand(&self) -> bool {
        self.stands_from.is_none_or(|from| Types::now() >= from)
    }
}
