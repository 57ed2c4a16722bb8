//! One timer for the heartbeats of all groups of a broker (`docs/adr/0028`).
//!
//! The shared timer triggers all leaders' heartbeats together, so that they share network writes. A leader's own, faster timer runs only
//! while it is out of contact with a quorum.
//!
//! Invariant: leases are renewed before they expire.

use std::{sync::Arc, time::Duration};

use klamm_peer::phase;
use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::sleep;

use crate::{group::Group, node::Node, timing::ELECTION_TIMEOUT_MS};

const HEARTBEAT_INTERVAL_MS: u64 = phase::PERIOD.as_millis() as u64;
/// A replica is out of contact after a silence of this length.
const SILENCE_MAX: Duration = Duration::from_millis(600);
/// The longest supported round trip between brokers.
const ROUND_TRIP_MAX_MS: u64 = 300;

const _: () = assert!(HEARTBEAT_INTERVAL_MS + ROUND_TRIP_MAX_MS < ELECTION_TIMEOUT_MS.end);

impl Node {
    /// Runs the shared timer for as long as the node lives.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        loop {
            sleep(phase::until_next_tick(&*self.env.clock)).await;
            for group in self.running_groups() {
                self.update_bar(&group);
                // Send a heartbeat even when out of contact: the lease is about to expire then, and the first tick would come later.
                if group.is_leader() {
                    group.raft.runtime_config().tick(!group.is_in_contact());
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
        let (is_leader, metrics) = (self.is_leader(), self.raft.metrics());
        let metrics = metrics.borrow_watched();
        let contact = if is_leader { &metrics.last_quorum_acked } else { &metrics.last_leader_contact };
        contact.as_ref().is_some_and(|at| at.elapsed() <= SILENCE_MAX)
    }
}
