//! The set of disks that form the cluster, and the rules by which brokers with empty disks found one. Pure, except for the file with a
//! disk's identity.
//!
//! Each disk is identified by a random number. A cluster starts with the disks of the brokers that have discovered each other, once the
//! expected number is reached. One of them founds it, after all others have promised to join no other cluster. From then on, the membership
//! of the metadata group defines the set of disks.

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use bytes::Bytes;
use klamm_env::Env;
use klamm_machine::{Corrupt, Format as _, PayloadReader, codec};
use klamm_model::BrokerId;

use crate::{
    codec::RaftFormat,
    placement::{NO_BROKER_ID, NodeInfo, Nodes},
};

pub(crate) const IDENTITY_FILE: &str = "identity";
const IDENTITY_VERSION: u8 = 2;

/// A cluster's id and its disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) id: [u8; 16],
    /// The disks that the cluster started with. In a recovered cluster, these are its predecessors' disks, marked as leaving
    /// (`docs/adr/0027`).
    pub(crate) founders: Nodes,
    /// The cluster's current disks.
    pub(crate) nodes: Nodes,
    /// The log index of the metadata group's membership entry that set `nodes`, or 0 if they are the founders.
    pub(crate) version: u64,
}

/// A broker's progress in joining its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JoinState {
    /// The broker has no cluster yet, and is searching for other brokers.
    Discovering,
    /// The broker was a member before it restarted, and waits for its peers to confirm that its disk is not a stale copy.
    Rejoining(Arc<Cluster>),
    Member(Arc<Cluster>),
    /// The broker can't be a member of the cluster. The message says what to do.
    Refused(String),
}

impl JoinState {
    /// Returns the cluster, if this broker knows it.
    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        match self {
            Self::Rejoining(cluster) | Self::Member(cluster) => Some(Arc::clone(cluster)),
            Self::Discovering | Self::Refused(_) => None,
        }
    }
}

/// The contents of a disk's identity file: its random number and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DiskIdentity {
    pub(crate) disk: u64,
    pub(crate) cluster: Option<Cluster>,
    /// For each other disk, the durable end of its shared log that it last reported. A stale copy of that disk would report a lower slot.
    pub(crate) peer_durable_slots: BTreeMap<u64, u64>,
}

/// The description of itself that a broker sends to its peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Introduction {
    /// The sender's disk, or `NO_DISK` if the sender is a seed or only requests the status.
    pub(crate) disk: u64,
    pub(crate) info: NodeInfo,
    /// See [`crate::directories::Directories::durable_position`].
    pub(crate) durable: u64,
    /// The broker addresses that the sender knows.
    pub(crate) known_addresses: Vec<String>,
}

/// The response to an [`Introduction`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerStatus {
    pub(crate) introduction: Introduction,
    pub(crate) cluster: Option<Cluster>,
    /// The reason why the calling broker can't join the cluster, or empty if it can.
    pub(crate) refusal: String,
}

/// The disk number that seeds and operators use, because they have no disk.
pub(crate) const NO_DISK: u64 = 0;

/// The next action of a broker that has no cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JoinStep {
    /// Retry later, because a broker is missing or another broker will found the cluster.
    Wait,
    /// Join this cluster, which already lists this broker's disk.
    Join(Cluster),
    /// Request admission to this cluster, which does not list this broker's disk.
    RequestAdmission(Cluster),
    /// Found a cluster with these disks, if their brokers promise to join no other.
    Found(Nodes),
    /// Stop trying, for the given reason.
    Refused(String),
}

impl Cluster {
    /// Returns whether a disk belongs to a cluster that this one was recovered from.
    pub(crate) fn supersedes_cluster_of(&self, disk: u64) -> bool {
        self.founders.get(&disk).is_some_and(|info| info.is_leaving)
    }
}

codec! {
    in RaftFormat;
    struct Cluster { id, version, founders, nodes }
    struct DiskIdentity { disk, cluster, peer_durable_slots }
    struct Introduction { disk, info, durable, known_addresses }
    struct PeerStatus { introduction, cluster, refusal }
}

impl DiskIdentity {
    /// Reads a disk's identity file, if there is one.
    pub(crate) async fn find(env: &Env, folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(IDENTITY_FILE);
        match env.disk.read(&path).await {
            Ok(written) => {
                let failed = |corrupt: Corrupt| io::Error::other(format!("{}: {corrupt}", path.display()));
                Self::decode(written.into()).map(Some).map_err(failed)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the identity of a new disk, with a random disk number.
    pub(crate) fn new(env: &Env) -> Self {
        Self { disk: env.entropy.u64().max(1), cluster: None, peer_durable_slots: BTreeMap::new() }
    }

    pub(crate) async fn save(&self, env: &Env, folder: &Path) -> io::Result<()> {
        env.disk.replace(&folder.join(IDENTITY_FILE), &self.encode()).await
    }

    /// Reads a disk's identity file, and fails if there is none.
    pub(crate) async fn read(env: &Env, folder: &Path) -> io::Result<Self> {
        Self::decode(env.disk.read(&folder.join(IDENTITY_FILE)).await?.into()).map_err(io::Error::other)
    }

    pub(crate) fn encode(&self) -> Bytes {
        [&[IDENTITY_VERSION], &RaftFormat::to_bytes(self)[..]].concat().into()
    }

    fn decode(written: Bytes) -> Result<Self, Corrupt> {
        let input = &mut PayloadReader::new(written);
        match input.u8()? {
            IDENTITY_VERSION => {}
            0..IDENTITY_VERSION => return Err(Corrupt::Malformed("an identity of an earlier release")),
            _ => return Err(Corrupt::Unknown("an identity of an unknown version")),
        }
        let identity = RaftFormat::get(input)?;
        input.finish().map(|()| identity)
    }
}

impl Introduction {
    /// Returns the key that orders the candidates for founding. The broker with the lowest key founds the cluster.
    fn rank(&self) -> (bool, BrokerId, u64) {
        (self.info.broker == NO_BROKER_ID, self.info.broker, self.disk)
    }
}

impl PeerStatus {
    pub(crate) fn cluster_id(&self) -> Option<[u8; 16]> {
        self.cluster.as_ref().map(|cluster| cluster.id)
    }
}

/// Two addresses lead to different clusters, and nothing says which one is meant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the brokers at {0} and {1} belong to different clusters; give only brokers of one cluster as seeds")]
pub struct AmbiguousCluster(String, String);

/// Returns the id of the one cluster that these brokers belong to, or None if they have none. A cluster that another one of them was
/// recovered from does not count.
pub(crate) fn sole_cluster<'a>(
    reported: impl IntoIterator<Item = &'a PeerStatus>,
) -> Result<Option<[u8; 16]>, AmbiguousCluster> {
    let members = Vec::from_iter(
        reported.into_iter().filter_map(|status| Some((&status.introduction, status.cluster.as_ref()?))),
    );
    let is_superseded = |old: &Cluster| {
        members.iter().any(|(_, new)| old.nodes.keys().any(|disk| new.supersedes_cluster_of(*disk)))
    };
    let mut current = members.iter().filter(|(_, cluster)| !is_superseded(cluster));
    let Some((first, cluster)) = current.next() else { return Ok(None) };
    match current.find(|(_, other)| other.id != cluster.id) {
        Some((second, _)) => Err(AmbiguousCluster(first.info.address.clone(), second.info.address.clone())),
        None => Ok(Some(cluster.id)),
    }
}

/// Returns the cluster with the highest version that any peer reported. The peers must not belong to different clusters.
pub(crate) fn newest_cluster(reported: &[PeerStatus]) -> Option<&Cluster> {
    reported.iter().filter_map(|reported| reported.cluster.as_ref()).max_by_key(|cluster| cluster.version)
}

/// Decides the next action of a broker without a cluster, from the statuses of its peers. A cluster starts with at least `expected_brokers`
/// brokers; 0 means that this broker must not found one.
pub(crate) fn next_join_step(own: &Introduction, expected_brokers: usize, peers: &[PeerStatus]) -> JoinStep {
    if let Some(cluster) = newest_cluster(peers) {
        let is_known = cluster.nodes.contains_key(&own.disk);
        return if is_known {
            JoinStep::Join(cluster.clone())
        } else {
            JoinStep::RequestAdmission(cluster.clone())
        };
    }
    let other_brokers =
        || peers.iter().map(|status| &status.introduction).filter(|other| other.disk != own.disk);
    let own_id = own.info.broker;
    if let Some(other) = other_brokers().find(|other| own_id != NO_BROKER_ID && other.info.broker == own_id) {
        let address = &other.info.address;
        return JoinStep::Refused(format!(
            "the broker at {address} has the id {own_id}, too; give them different ones"
        ));
    }
    let mut all: Vec<_> = other_brokers().chain([own]).collect();
    all.sort_by_key(|one| one.rank());
    if expected_brokers == 0 || all.len() < expected_brokers || all[0].disk != own.disk {
        return JoinStep::Wait;
    }
    let mut nodes = Nodes::new();
    for one in all {
        let broker = free_broker_id(&nodes, one.info.broker);
        nodes.insert(one.disk, NodeInfo { broker, ..one.info.clone() });
    }
    JoinStep::Found(nodes)
}

/// Returns the id for a joining broker: `wanted` if it requests one, and otherwise the lowest unused id.
pub(crate) fn free_broker_id(nodes: &Nodes, wanted: BrokerId) -> BrokerId {
    let is_taken = |id| nodes.values().any(|info| info.broker == id);
    let lowest = (1..).find(|id| !is_taken(*id)).expect("clusters are small");
    if wanted == NO_BROKER_ID { lowest } else { wanted }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(disk: u64, broker: BrokerId) -> Introduction {
        let info = NodeInfo { broker, address: format!("h{disk}:1"), ..NodeInfo::default() };
        Introduction { disk, info, ..Introduction::default() }
    }

    fn new(disk: u64, broker: BrokerId) -> PeerStatus {
        PeerStatus { introduction: own(disk, broker), cluster: None, refusal: String::new() }
    }

    #[test]
    fn only_one_broker_founds_the_cluster() {
        let id = [7; 16];
        let step = |disk, broker, expected_brokers, peers: &[PeerStatus]| {
            next_join_step(&own(disk, broker), expected_brokers, peers)
        };
        assert_eq!(step(10, 1, 3, &[new(20, 2)]), JoinStep::Wait, "one is missing");
        let JoinStep::Found(nodes) = step(10, 1, 3, &[new(20, 2), new(30, 3)]) else {
            panic!("it founds it")
        };
        assert_eq!(nodes.keys().copied().collect::<Vec<_>>(), [10, 20, 30]);
        assert_eq!(step(20, 2, 3, &[new(10, 1), new(30, 3)]), JoinStep::Wait, "another one founds it");
        assert_eq!(step(10, 1, 0, &[new(20, 2), new(30, 3)]), JoinStep::Wait, "nobody said how many");
        assert!(matches!(step(10, 1, 2, &[new(20, 1)]), JoinStep::Refused(_)), "one id for two");

        let JoinStep::Found(nodes) = step(20, -1, 2, &[new(30, -1)]) else { panic!("it founds it") };
        assert_eq!(nodes.values().map(|info| info.broker).collect::<Vec<_>>(), [1, 2], "they get ids");
        assert_eq!(step(30, -1, 2, &[new(20, -1)]), JoinStep::Wait);

        let cluster = Cluster { id, founders: nodes.clone(), nodes, version: 3 };
        let knows = PeerStatus { cluster: Some(cluster.clone()), ..new(20, 1) };
        let other = PeerStatus {
            cluster: Some(Cluster { id: [8; 16], version: 9, ..cluster.clone() }),
            ..new(40, 1)
        };
        assert_eq!(sole_cluster([&new(5, 7)]), Ok(None));
        assert_eq!(sole_cluster([&new(5, 7), &knows, &knows]), Ok(Some(id)));
        assert_eq!(sole_cluster([&knows, &other]), Err(AmbiguousCluster("h20:1".into(), "h40:1".into())));
        let founders = Nodes::from([(20, NodeInfo { is_leaving: true, ..NodeInfo::default() })]);
        let recovered = Cluster { id: [9; 16], founders, nodes: Nodes::new(), version: 1 };
        assert_eq!(
            sole_cluster([&knows, &PeerStatus { cluster: Some(recovered), ..other }]),
            Ok(Some([9; 16]))
        );
        assert_eq!(step(30, -1, 2, &[new(5, 7), knows.clone()]), JoinStep::Join(cluster.clone()));
        assert_eq!(step(31, -1, 2, &[new(5, 7), knows.clone()]), JoinStep::RequestAdmission(cluster.clone()));
        assert_eq!(RaftFormat::from_bytes(RaftFormat::to_bytes(&knows).into()), Ok(knows));
        let identity = DiskIdentity { disk: 4, cluster: Some(cluster), peer_durable_slots: [(5, 6)].into() };
        assert_eq!(DiskIdentity::decode(identity.encode()), Ok(identity));
    }

    #[test]
    fn assigns_the_requested_or_lowest_free_id() {
        let info = |broker| NodeInfo { broker, ..NodeInfo::default() };
        let nodes = Nodes::from([(10, info(1)), (30, info(3))]);
        assert_eq!(free_broker_id(&nodes, NO_BROKER_ID), 2);
        assert_eq!(free_broker_id(&nodes, 9), 9);
    }
}
