//! One timer for the heartbeats of all groups of a broker (`docs/adr/0028`).
//!
//! `openraft` ticks each replica every 30 ms. A follower that is in contact with its leader, or a leader in contact with a quorum, needs no
//! ticks, so they are switched off. The shared timer then triggers all leaders' heartbeats together, so that they share network writes.
//!
//! Invariant: leases are renewed before they expire, and a replica's ticks resume before it could stand for election. So neither the
//! protection against disruptive votes nor the failover time changes.

use std::{sync::Arc, time::Duration};

use klamm_peer::phase;
use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::sleep;

use crate::{group::Group, node::Node, timing::ELECTION_TIMEOUT_MS};

const HEARTBEAT_INTERVAL_MS: u64 = phase::PERIOD.as_millis() as u64;
/// A replica's ticks resume after it has been out of contact for this long.
const RESUME_TICKS_AFTER_SILENCE_MS: u64 = 600;
/// The longest supported round trip between brokers.
const ROUND_TRIP_MAX_MS: u64 = 300;
/// A replica whose ticks are switched on gets the first one within this time.
const FIRST_TICK_DELAY_MAX_MS: u64 = 60;

const _: () = assert!(HEARTBEAT_INTERVAL_MS + ROUND_TRIP_MAX_MS < ELECTION_TIMEOUT_MS.end);
const _: () = assert!(
    RESUME_TICKS_AFTER_SILENCE_MS + HEARTBEAT_INTERVAL_MS + FIRST_TICK_DELAY_MAX_MS
        < ELECTION_TIMEOUT_MS.end + ELECTION_TIMEOUT_MS.start
);

impl Node {
    /// Runs the shared timer for as long as the node lives.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        loop {
            sleep(phase::until_next_tick(&*self.env.clock)).await;
            for group in self.running_groups() {
                self.update_bar(&group);
                group.raft.runtime_config().tick(!group.is_in_contact());
                // Send a heartbeat even when out of contact: the lease is about to expire then, and the first tick would come later.
                if group.is_leader() {
                    // This fails only if Raft has stopped, which `fatal_error` reports.
                    let _ = group.raft.trigger().heartbeat().await;
                }
            }
        }
    }
}

impl Group {
    /// Returns whether this replica has recently heard from its leader or, as the leader, from a quorum.
    pub(crate) fn is_in_contact(&self) -> bool {
        let silence = if self.is_leader() {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_quorum_acked.as_ref().map(|at| at.elapsed())
        } else {
            let heard = *self.leader_heard.lock();
            heard.map(|at| at.elapsed())
        };
        silence.is_some_and(|silence| silence <= Duration::from_millis(RESUME_TICKS_AFTER_SILENCE_MS))
    }

    /// Switches the ticks back on when the leader is changing, because no lease delays the next election then.
    pub(crate) fn resume_ticks(&self) {
        *self.leader_heard.lock() = None;
        self.raft.runtime_config().tick(true);
    }
}
