//! Protects the groups from a disk that has lost its last writes (`docs/adr/0083`). Before its replicas start, a broker requests the ends
//! of its peers' logs, which become the [election floors](crate::election_floor). The leaders then send the lost entries again.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use klamm_model::{Bug, ShardId, planted};
use klamm_peer::Repeated;
use openraft::{async_runtime::WatchReceiver as _, type_config::TypeConfigExt as _};

use crate::{
    cluster::PeerStatus, discovery::DISCOVERY_CALL_TIMEOUT, election_floor::LogEnd, node::Node, rpc::LogEnds,
    types::Types,
};

impl Node {
    /// Handles [`LogEnds`] for the disk `caller`. The replicas need not have started.
    pub(crate) fn log_ends(&self, caller: u64) -> Vec<LogEnd> {
        let indexes = self.indexes.lock().clone();
        let mut ends = Vec::new();
        for (id, index) in indexes.into_iter().filter(|(id, _)| !ShardId(*id).is_single()) {
            let group = self.running_group(id);
            let applied = group.as_ref().and_then(|group| group.machine.applied.lock().last);
            let acknowledged = group.and_then(|group| {
                *group.raft.metrics().borrow_watched().replication.as_ref()?.get(&caller)?
            });
            let index = index.lock();
            let committed = applied.max(index.snapshot_log_id());
            // A replica that is being rebuilt vouches for the entries that it had.
            let last = index.highest_log_id().filter(|_| !index.is_deleted);
            ends.push(LogEnd { group: id, last, committed, acknowledged });
        }
        ends
    }

    /// Requests the ends of these peers' logs, and raises the election floors to them. Returns the disks that have responded.
    pub(crate) async fn raise_election_floors(&self, peers: &[PeerStatus]) -> BTreeSet<u64> {
        let requests = peers.iter().map(|peer| async move {
            let address = &peer.introduction.info.address;
            if peer.cluster.is_some() && !planted(Bug::TrustRolledBackDisk) {
                let call =
                    self.connections.call_address(LogEnds, address, &self.disk, DISCOVERY_CALL_TIMEOUT);
                let Repeated(ends) = call.await.ok()?;
                ends.iter().for_each(|end| self.raise_election_floor(end));
            }
            Some(peer.introduction.disk)
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    fn raise_election_floor(&self, end: &LogEnd) {
        self.election_floors.lock().entry(end.group).or_default().raise(end, Types::now());
        let own = self.indexes.lock().get(&end.group).and_then(|index| index.lock().highest_log_id());
        if own < end.acknowledged {
            tracing::warn!(
                shard = end.group,
                "this disk has lost entries that it acknowledged; it gets them from the other replicas"
            );
        }
    }
}
