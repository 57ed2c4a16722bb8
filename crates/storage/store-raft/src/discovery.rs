//! Which addresses a broker polls, and what it reveals and learns there (`docs/adr/0083`).
//!
//! Any address may have passed to a broker of another cluster, or to an empty one that is about to join another cluster. The handshake can't
//! recognize the latter. So a member introduces itself only after it has seen who responds, and a broker without a cluster follows its seeds.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;

use crate::{
    cluster::{AmbiguousCluster, Cluster, Introduction, NO_DISK, PeerStatus, sole_cluster},
    node::Node,
    rpc::Introduce,
};

/// The timeout of discovery calls. A broker that responds at all does so within this time.
pub(crate) const DISCOVERY_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The most broker addresses that a broker or seed remembers.
pub(crate) const KNOWN_ADDRESSES_MAX: usize = 1000;
pub(crate) const SUPERSEDED_MESSAGE: &str = "the cluster was recovered without this disk (`klamm cluster recover`); move the data folder away, because it \
                          may have records that the cluster lost, and start the broker with an empty one";

/// The result of one poll by a broker without a cluster.
pub(crate) struct Discovered {
    /// The statuses of the other brokers. Those that have a cluster have the same one.
    pub(crate) brokers: Vec<PeerStatus>,
    /// The known addresses that did not respond, if a seed-only process did.
    pub(crate) unresponsive: Option<Vec<String>>,
}

impl Node {
    /// Introduces this broker, which has no cluster, at all known addresses.
    pub(crate) async fn discover(&self) -> Result<Discovered, AmbiguousCluster> {
        let own = &self.introduction();
        let requests = self.other_addresses().into_iter().map(|address| async move {
            self.introduce_at(&address, own).await.map(|status| (address, status))
        });
        let reported: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
        // One member is enough to join its cluster, and the addresses of the others may lead elsewhere.
        for status in reported.values().filter(|status| status.cluster.is_none()) {
            self.learn_addresses(&status.introduction);
        }
        let has_seed = reported.values().any(|status| status.introduction.disk == NO_DISK);
        let mut unresponsive = self.other_addresses();
        unresponsive.retain(|address| !reported.contains_key(address));
        let chosen = self.choose_cluster(&reported)?;
        let brokers = reported.into_values().filter(|status| {
            self.is_other_broker(status) && (status.cluster.is_none() || status.cluster_id() == chosen)
        });
        Ok(Discovered { brokers: brokers.collect(), unresponsive: has_seed.then_some(unresponsive) })
    }

    /// Returns the id of the cluster to join: the one that lists this disk, else that of the configured seeds, else the only one found.
    fn choose_cluster(
        &self,
        reported: &BTreeMap<String, PeerStatus>,
    ) -> Result<Option<[u8; 16]>, AmbiguousCluster> {
        let mut clusters = reported.values().filter_map(|status| status.cluster.as_ref());
        if let Some(cluster) = clusters.find(|cluster| cluster.nodes.contains_key(&self.disk)) {
            return Ok(Some(cluster.id));
        }
        match sole_cluster(self.settings.seeds.iter().filter_map(|seed| reported.get(seed)))? {
            None => sole_cluster(reported.values()),
            of_seeds => Ok(of_seeds),
        }
    }

    /// Introduces this member of `cluster` to its peers, and returns their statuses.
    pub(crate) async fn poll_members(&self, cluster: &Cluster) -> Vec<PeerStatus> {
        let members = cluster.nodes.values().map(|info| &info.address);
        self.known_addresses.lock().extend(members.chain(&self.settings.seeds).cloned());
        let (own, addresses) = (self.introduction(), self.other_addresses());
        let polls = addresses.iter().map(|address| self.poll_member(cluster, address, &own));
        join_all(polls).await.into_iter().flatten().filter(|status| self.is_other_broker(status)).collect()
    }

    async fn poll_member(&self, cluster: &Cluster, address: &str, own: &Introduction) -> Option<PeerStatus> {
        let status = self.connections.status_at(address, DISCOVERY_CALL_TIMEOUT).await?;
        let (disk, seeds) = (status.introduction.disk, &self.settings.seeds);
        let is_peer = match &status.cluster {
            Some(other) if other.supersedes_cluster_of(self.disk) => {
                return Some(PeerStatus { cluster: None, refusal: SUPERSEDED_MESSAGE.to_owned(), ..status });
            }
            Some(other) => other.id == cluster.id,
            None if disk == NO_DISK => seeds.iter().any(|seed| seed == address),
            // A cluster's only seed has no other way to find the cluster after it has lost its disk.
            None => cluster.nodes.contains_key(&disk) || *seeds == [address],
        };
        if !is_peer {
            self.known_addresses.lock().remove(address);
            return None;
        }
        let status = self.introduce_at(address, own).await?;
        self.learn_addresses(&status.introduction);
        status.cluster_id().is_none_or(|id| id == cluster.id).then_some(status)
    }

    async fn introduce_at(&self, address: &str, own: &Introduction) -> Option<PeerStatus> {
        self.connections.call_address(Introduce, address, own, DISCOVERY_CALL_TIMEOUT).await.ok()
    }

    fn is_other_broker(&self, status: &PeerStatus) -> bool {
        ![NO_DISK, self.disk].contains(&status.introduction.disk)
    }

    fn other_addresses(&self) -> Vec<String> {
        self.known_addresses
            .lock()
            .iter()
            .filter(|address| **address != self.settings.address)
            .cloned()
            .collect()
    }

    /// Adds the addresses in a peer's introduction to the known addresses.
    pub(crate) fn learn_addresses(&self, other: &Introduction) {
        let mut known = self.known_addresses.lock();
        for address in other.known_addresses.iter().chain([&other.info.address]) {
            if !address.is_empty() && known.len() < KNOWN_ADDRESSES_MAX {
                known.insert(address.clone());
            }
        }
    }
}
