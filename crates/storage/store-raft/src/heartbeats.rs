//! One timer for the heartbeats of all groups of a broker (`docs/adr/0028`).
//!
//! `openraft` ticks each replica every 30 ms. A replica that is in contact with its leader, or as the leader with a quorum, needs no
//! ticks, so they are switched off. The shared timer then triggers the leaders' heartbeats together, and they share their writes.
//!
//! Invariant: leases are renewed before they expire, and a replica ticks again before it could stand for election. So neither the
//! protection against disruptive votes nor the time of a failover changes.

use std::{sync::Arc, time::Duration};

use klamm_peer::phase;
use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::sleep;

use crate::{group::Group, node::Node, timing::ELECTION_MS};

const PERIOD_MS: u64 = phase::PERIOD.as_millis() as u64;
/// After a longer time without contact, a replica ticks.
const SILENCE_MAX_MS: u64 = 600;
/// The longest round trip between brokers.
const ROUND_TRIP_MAX_MS: u64 = 300;
/// A replica whose ticks are switched on gets the first one within this time.
const FIRST_TICK_MS: u64 = 60;

const _: () = assert!(PERIOD_MS + ROUND_TRIP_MAX_MS < ELECTION_MS.end);
const _: () = assert!(SILENCE_MAX_MS + PERIOD_MS + FIRST_TICK_MS < ELECTION_MS.end + ELECTION_MS.start);

impl Node {
    /// Runs the shared timer for as long as the node lives.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        loop {
            sleep(phase::until_next(&*self.env.clock)).await;
            for group in self.started() {
                group.raft.runtime_config().tick(!group.is_in_contact());
                // Also out of contact: the lease is about to expire then, and the first tick comes later.
                if group.is_leader() {
                    // It fails only if Raft has ended, which `fatal_error` reports.
                    let _ = group.raft.trigger().heartbeat().await;
                }
            }
        }
    }
}

impl Group {
    /// Whether this replica has lately heard from its leader or, as the leader, from a quorum.
    pub(crate) fn is_in_contact(&self) -> bool {
        let silence = if self.is_leader() {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_quorum_acked.as_ref().map(|at| at.elapsed())
        } else {
            let heard = *self.leader_heard.lock();
            heard.map(|at| at.elapsed())
        };
        silence.is_some_and(|silence| silence <= Duration::from_millis(SILENCE_MAX_MS))
    }

    /// Switches the ticks on: the leader changes, and no lease delays the next election.
    pub(crate) fn resume_ticks(&self) {
        *self.leader_heard.lock() = None;
        self.raft.runtime_config().tick(true);
    }
}
