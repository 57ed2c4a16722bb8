//! The admin client that changes a cluster from outside, through any of its brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_env::Env;
use klamm_machine::Corrupt;
use klamm_model::BrokerId;
use klamm_peer::{PeerError, Peers};

use crate::{
    cluster::{Cluster, Introduction, NO_DISK, PeerStatus, newest_cluster},
    placement::NodeInfo,
    rpc::{
        Introduce, RequiredClusterVersion, Retire, SetExpectedBrokers, Settled, Verify, peer_at,
        peer_identity,
    },
    verification_progress::Verification,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a call that changes the cluster.
const CLUSTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout of one verification step, which may have to repair a large value.
const VERIFY_STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Why an [`Operator`] could not read or change a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperatorError {
    /// No broker responds at any of these seeds.
    #[error("no broker responds at {}; is it running, and is the secret correct?", .0.join(", "))]
    SeedsUnreachable(Vec<String>),
    /// The broker at this address does not respond.
    #[error("no broker responds at {0}")]
    BrokerUnreachable(String),
    /// The brokers have not formed a cluster.
    #[error("there is no cluster yet; begin it with: klamm cluster init")]
    NotInitialized,
    /// The brokers have already formed a cluster of this size.
    #[error("the cluster has begun already; it has {0} brokers")]
    AlreadyInitialized(usize),
    /// The broker at this address already belongs to a cluster.
    #[error("the broker at {0} is in a cluster already")]
    AlreadyMember(String),
    /// The disk to retire is the cluster's only one.
    #[error("it is the last of its cluster")]
    LastDisk,
    /// A call failed, or the broker refused it.
    #[error(transparent)]
    Call(#[from] PeerError),
}

/// Why the replicas were not verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// No broker responds.
    #[error(transparent)]
    Unreachable(OperatorError),
    /// A broker stopped responding.
    #[error("broker {0} did not finish verifying its replicas: {1}")]
    Call(BrokerId, PeerError),
    /// A broker's response can't be decoded.
    #[error("the response of broker {0} is malformed: {1}")]
    Malformed(BrokerId, Corrupt),
}

/// A disk of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDisk {
    /// The id of the broker that owns the disk.
    pub broker: BrokerId,
    /// The random number that identifies the disk.
    pub disk: u64,
    /// The address at which other brokers reach the disk's broker.
    pub address: String,
}

/// The progress of moving replicas after a change of the cluster's disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaMoveProgress {
    /// The number of shards that the brokers know.
    pub shards: usize,
    /// The shards whose replicas are not yet on the right disks.
    pub pending_shards: Vec<u32>,
    /// Brokers that do not respond.
    pub silent_brokers: Vec<BrokerId>,
}

impl ReplicaMoveProgress {
    /// Returns whether all brokers respond and all replicas are on the right disks.
    pub fn is_complete(&self) -> bool {
        self.shards > 0 && self.pending_shards.is_empty() && self.silent_brokers.is_empty()
    }
}

/// An admin client of a cluster. It needs the cluster's secret and the address of one broker.
pub struct Operator {
    peers: Peers,
    seeds: Vec<String>,
}

impl Operator {
    /// Creates a client. `seeds` are addresses at which brokers listen for each other.
    pub fn new(env: Env, seeds: Vec<String>, secret: &str) -> Self {
        Self { peers: Peers::new(env, peer_identity(secret)), seeds }
    }

    async fn fetch_peer_status(&self, address: &str, known_addresses: Vec<String>) -> Option<PeerStatus> {
        let introduction = Introduction { known_addresses, ..Introduction::default() };
        self.peers.request(Introduce, &peer_at(address), &introduction, CALL_TIMEOUT).await.ok()
    }

    /// Returns the status of every broker that can be discovered from the seeds.
    async fn broker_statuses(&self) -> Result<Vec<PeerStatus>, OperatorError> {
        let (mut queried, mut reported) = (BTreeSet::new(), Vec::<PeerStatus>::new());
        loop {
            let known = reported.iter().flat_map(|reported| {
                reported.introduction.known_addresses.iter().chain([&reported.introduction.info.address])
            });
            let next: BTreeSet<_> =
                self.seeds.iter().chain(known).filter(|a| !queried.contains(*a)).cloned().collect();
            if next.is_empty() {
                break;
            }
            reported.extend(
                join_all(next.iter().map(|address| self.fetch_peer_status(address, Vec::new())))
                    .await
                    .into_iter()
                    .flatten(),
            );
            queried.extend(next);
        }
        reported.retain(|reported| reported.introduction.disk != NO_DISK);
        reported.sort_by_key(|reported| reported.introduction.disk);
        reported.dedup_by_key(|reported| reported.introduction.disk);
        match reported.is_empty() {
            true => Err(OperatorError::SeedsUnreachable(self.seeds.clone())),
            false => Ok(reported),
        }
    }

    async fn cluster(&self) -> Result<Cluster, OperatorError> {
        let reported = self.broker_statuses().await?;
        newest_cluster(&reported).cloned().ok_or(OperatorError::NotInitialized)
    }

    /// Lets the running brokers found a cluster, if there are at least `brokers_min`. Returns their number, or None if there are fewer.
    ///
    /// # Errors
    /// If a cluster already exists, or no broker responds.
    pub async fn init(&self, brokers_min: usize) -> Result<Option<usize>, OperatorError> {
        let reported = self.broker_statuses().await?;
        if let Some(cluster) = newest_cluster(&reported) {
            return Err(OperatorError::AlreadyInitialized(cluster.nodes.len()));
        }
        if reported.len() < brokers_min {
            return Ok(None);
        }
        let count = reported.len() as u32;
        for reported in &reported {
            let to = peer_at(&reported.introduction.info.address);
            self.peers.request(SetExpectedBrokers, &to, &count, CALL_TIMEOUT).await?;
        }
        Ok(Some(reported.len()))
    }

    /// Sends the cluster's addresses to a waiting broker, so that it joins the cluster.
    ///
    /// # Errors
    /// If there is no cluster, or the broker does not respond or is already in a cluster.
    pub async fn join(&self, broker: &str) -> Result<(), OperatorError> {
        let cluster = self.cluster().await?;
        let known = cluster.nodes.values().map(|info| info.address.clone()).collect();
        match self.fetch_peer_status(broker, known).await {
            None => Err(OperatorError::BrokerUnreachable(broker.to_owned())),
            Some(reported) if reported.cluster.is_some() => {
                Err(OperatorError::AlreadyMember(broker.to_owned()))
            }
            Some(_) => Ok(()),
        }
    }

    /// Makes the other brokers verify and repair the replicas that they share with `disk`. Call it before [`Self::retire`], with the same
    /// arguments. Also returns the brokers that can't verify, such as those of an earlier release.
    ///
    /// # Errors
    /// See [`VerifyError`].
    pub async fn verify_replicas_shared_with(
        &self,
        disk: u64,
        is_lost: bool,
        mut report: impl FnMut(&Verification),
    ) -> Result<(Verification, Vec<BrokerId>), VerifyError> {
        let reported = self.broker_statuses().await.map_err(VerifyError::Unreachable)?;
        let responds = |disk: u64| reported.iter().any(|status| status.introduction.disk == disk);
        let nodes = newest_cluster(&reported).map(|cluster| cluster.nodes.clone()).unwrap_or_default();
        // Skip the verification if `retire` would refuse or change nothing.
        let is_due = nodes.get(&disk).is_some_and(|info| !info.is_leaving) && !(is_lost && responds(disk));
        let mut pending =
            Vec::from_iter(nodes.iter().filter(|(other, _)| is_due && **other != disk && responds(**other)));
        let (mut progress, mut unsupported) = (BTreeMap::<u64, Verification>::new(), Vec::new());
        let mut total = Verification::default();
        while !pending.is_empty() {
            let step = async |info: &NodeInfo| {
                self.peers.request(Verify, &peer_at(&info.address), &disk, VERIFY_STEP_TIMEOUT).await
            };
            let responses = join_all(pending.iter().map(|(_, info)| step(info))).await;
            for ((other, info), response) in pending.iter().zip(responses) {
                let verification = match response {
                    Ok(verification) => verification,
                    Err(PeerError::BadResponse(corrupt)) => {
                        return Err(VerifyError::Malformed(info.broker, corrupt));
                    }
                    Err(PeerError::Refused(_)) if !progress.contains_key(other) => {
                        unsupported.push(info.broker);
                        Verification::default()
                    }
                    Err(error) => return Err(VerifyError::Call(info.broker, error)),
                };
                progress.insert(**other, verification);
            }
            pending.retain(|(other, _)| progress[*other].pending_replicas > 0);
            total = Verification {
                bytes: progress.values().map(|one| one.bytes).sum(),
                pending_replicas: progress.values().map(|one| one.pending_replicas).sum(),
                damaged_shards: progress.values().flat_map(|one| &one.damaged_shards).copied().collect(),
            };
            report(&total);
        }
        Ok((total, unsupported))
    }

    /// Removes a disk from the cluster, so that its replicas move to other disks. The call is idempotent. With `is_lost`, no running broker
    /// may have the disk.
    ///
    /// # Errors
    /// If the cluster refuses. The message gives the reason.
    pub async fn retire(&self, disk: u64, is_lost: bool) -> Result<(), OperatorError> {
        let mut last_error = OperatorError::LastDisk;
        for (_, info) in self.cluster().await?.nodes.iter().filter(|(other, _)| **other != disk) {
            match self
                .peers
                .request(Retire, &peer_at(&info.address), &(disk, is_lost), CLUSTER_CHANGE_TIMEOUT)
                .await
            {
                Ok(()) => return Ok(()),
                Err(error @ PeerError::Refused(_)) => return Err(error.into()),
                Err(error) => last_error = error.into(),
            }
        }
        Err(last_error)
    }

    /// Returns whether all shards have their replicas on the right disks, so that the cluster can tolerate the loss of another disk.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn is_settled(&self) -> Result<bool, OperatorError> {
        Ok(self.settlement().await?.is_complete())
    }

    /// Returns the progress of moving the shards' replicas to the right disks.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn settlement(&self) -> Result<ReplicaMoveProgress, OperatorError> {
        let (cluster, mut silent_brokers) = (self.cluster().await?, Vec::new());
        let (mut known, mut settled) = (BTreeSet::<u32>::new(), BTreeSet::<u32>::new());
        // Require the current version, because a leader may not have noticed the last change of the cluster yet.
        let version = RequiredClusterVersion(cluster.version);
        for info in cluster.nodes.values() {
            match self.peers.request(Settled, &peer_at(&info.address), &version, CALL_TIMEOUT).await {
                Ok([its_known, its_settled]) => {
                    known.extend(its_known);
                    settled.extend(its_settled);
                }
                Err(error @ PeerError::BadResponse(_)) => return Err(error.into()),
                Err(_) => silent_brokers.push(info.broker),
            }
        }
        let pending_shards = known.difference(&settled).copied().collect();
        Ok(ReplicaMoveProgress { shards: known.len(), pending_shards, silent_brokers })
    }

    /// Returns the cluster's disks, sorted by broker id. Disks that have left are not included, but the brokers' view may be slightly
    /// stale.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn disks(&self) -> Result<Vec<ClusterDisk>, OperatorError> {
        let cluster = self.cluster().await?;
        let disk_info = |(disk, info): (&u64, &NodeInfo)| ClusterDisk {
            broker: info.broker,
            disk: *disk,
            address: info.address.clone(),
        };
        let mut all: Vec<_> = cluster.nodes.iter().map(disk_info).collect();
        all.sort_by_key(|disk_info| disk_info.broker);
        Ok(all)
    }
}
