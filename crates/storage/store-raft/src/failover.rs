//! Starts elections as soon as a leader's process has ended (`docs/adr/0070`).
//!
//! Invariant: a replica gives up only its own lease on the leader, and campaigns with a pre-vote. So a leader keeps its term unless a
//! majority has lost it. Reads use ReadIndex, and do not depend on the lease.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use klamm_peer::{CrashDetector, PeerAddress};
use openraft::{async_runtime::WatchReceiver as _, raft::TransferLeaderRequest};
use tokio::time::sleep;

use crate::{
    error::ReplicaError,
    group::Group,
    node::Node,
    rpc::{HasMember, peer_at},
    types::Vote,
};

/// The surviving voters campaign in turns, to avoid a split vote. A turn lasts this long, plus [`ROUND_TRIPS_PER_TURN`].
pub(crate) const TURN_MIN: Duration = Duration::from_millis(50);
/// A pre-vote takes three round trips if it needs a new connection.
const ROUND_TRIPS_PER_TURN: u32 = 3;
/// After this many turns, only Raft's election timeout starts campaigns.
const TURNS_MAX: usize = 12;

impl Node {
    /// Watches the other brokers for as long as the node lives, and replaces those that crash as leaders.
    pub(crate) async fn replace_crashed_leaders(self: Arc<Self>) {
        let me = self.connections.identity.clone();
        let mut detector = CrashDetector::<u64>::new(self.env.clone(), me, HasMember, &self.disk);
        loop {
            detector.set_peers(self.peers_by_disk());
            let Some(crash) = detector.crash_before_next_tick().await else { continue };
            let turn = TURN_MIN + crash.round_trip * ROUND_TRIPS_PER_TURN;
            for group in self.running_groups() {
                group.spawn_replacement_of(crash.key, turn);
            }
        }
    }

    fn peers_by_disk(&self) -> BTreeSet<(u64, PeerAddress)> {
        let Some(cluster) = self.known_cluster() else { return BTreeSet::new() };
        let others = cluster.nodes.keys().copied().filter(|disk| *disk != self.disk);
        others.filter_map(|disk| Some((disk, peer_at(&self.connections.address(disk, None).ok()?)))).collect()
    }
}

impl Group {
    /// Starts to replace the leader, if it is this disk.
    pub(crate) fn spawn_replacement_of(self: &Arc<Self>, disk: u64, turn: Duration) {
        if let Some(vote) = self.vote_if_led_by(disk) {
            // The task is never aborted, because `openraft` may panic after a cancelled call. It fails only if Raft has stopped.
            tokio::spawn(Arc::clone(self).replace_leader(disk, vote, turn));
        }
    }

    fn vote_if_led_by(&self, disk: u64) -> Option<Vote> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_leader == Some(disk)).then_some(metrics.vote)
    }

    /// Returns the voters other than `leader` in the order of their broker ids, which is also the order of the controller's successors.
    fn successors_of(&self, leader: u64) -> Vec<u64> {
        let members = self.members();
        let mut voters: Vec<u64> = members.voter_ids().filter(|disk| *disk != leader).collect();
        voters.sort_by_key(|disk| members.get_node(disk).map(|info| info.broker));
        voters
    }

    /// Ends this replica's lease on `leader`, and campaigns in its turns until an election has replaced `vote`.
    async fn replace_leader(
        self: Arc<Self>,
        leader: u64,
        vote: Vote,
        turn: Duration,
    ) -> Result<(), ReplicaError> {
        // `openraft` has no call that ends a lease, but that is the only effect of a leadership transfer to another node.
        let transfer = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
        transfer.map_err(ReplicaError::raft)?.map_err(ReplicaError::raft)?;
        for candidate in self.successors_of(leader).into_iter().cycle().take(TURNS_MAX) {
            if self.current_vote().await? != vote {
                break;
            }
            if candidate == *self.raft.node_id() {
                let with_pre_vote = true;
                self.raft.trigger().elect(with_pre_vote).await.map_err(ReplicaError::raft)?;
            }
            sleep(turn).await;
        }
        Ok(())
    }
}
