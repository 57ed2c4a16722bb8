//! The admin client that changes a cluster from outside, through any of its brokers.

mod recovery;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_env::Env;
use klamm_machine::Corrupt;
use klamm_model::BrokerId;
use klamm_peer::{Call, ClusterBinding, PeerError, Peers};

use crate::{
    advisor::ShardFacts,
    cluster::{AmbiguousCluster, Cluster, Introduction, NO_DISK, PeerStatus, newest_cluster, sole_cluster},
    placement::NodeInfo,
    rpc::{
        DescribeShards, Introduce, PreviewRetire, Reinstate, RequiredClusterVersion, Retire, RetireAnyway,
        SetExpectedBrokers, Settled, Verify, peer_at, peer_identity,
    },
    verification_progress::Verification,
};

pub use self::recovery::{RecoveryPlan, StrandedShard};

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
    /// The seeds lead to more than one cluster.
    #[error(transparent)]
    Ambiguous(#[from] AmbiguousCluster),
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
    /// A broker that was not declared lost does not respond.
    #[error(
        "broker {0} does not respond, and may have the best copy of a shard. Start it, or name it too if its disk is lost"
    )]
    Undeclared(BrokerId),
    /// A broker that was declared lost responds with its disk.
    #[error("broker {0} runs, and has its disk")]
    NotLost(BrokerId),
    /// A broker that was declared lost is not in the cluster.
    #[error("the cluster has no broker {0}")]
    UnknownBroker(BrokerId),
    /// The brokers have not all learnt that the lost disks were given up.
    #[error("the brokers have not all removed the lost disks yet")]
    StillMembers,
    /// This rescued shard has no owner yet.
    #[error("no broker serves shard {0} yet")]
    NotServed(u32),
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
    /// Whether its replicas are moving to other disks.
    pub is_leaving: bool,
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

/// The brokers that can be discovered from the seeds.
#[derive(Default)]
struct Survey {
    /// The statuses of the cluster's brokers, and of brokers without a cluster.
    reported: Vec<PeerStatus>,
    /// The addresses at which another cluster responds. Its brokers may run a release whose handshake does not compare clusters.
    foreign_addresses: BTreeSet<String>,
}

impl Survey {
    fn cluster(&self) -> Result<&Cluster, OperatorError> {
        newest_cluster(&self.reported).ok_or(OperatorError::NotInitialized)
    }

    /// Returns the cluster's disks that have responded, with the addresses that they reported themselves.
    fn members(&self) -> impl Iterator<Item = (&u64, &NodeInfo)> {
        let cluster = newest_cluster(&self.reported);
        let brokers =
            self.reported.iter().map(|status| (&status.introduction.disk, &status.introduction.info));
        brokers.filter(move |(disk, _)| cluster.is_some_and(|cluster| cluster.nodes.contains_key(disk)))
    }
}

/// An admin client of a cluster. It needs the cluster's secret and the address of one broker. It stays with the first cluster that its
/// seeds lead to.
pub struct Operator {
    cluster: ClusterBinding,
    /// Reaches only brokers of that cluster, and brokers without one.
    peers: Peers,
    /// Reaches other clusters too, and carries only requests for a status.
    unbound: Peers,
    seeds: Vec<String>,
}

impl Operator {
    /// Creates a client. `seeds` are addresses at which brokers listen for each other.
    pub fn new(env: Env, seeds: Vec<String>, secret: &str) -> Self {
        let (identity, unbound) = (peer_identity(secret), Peers::new(env.clone(), peer_identity(secret)));
        Self { cluster: identity.cluster.clone(), peers: Peers::new(env, identity), unbound, seeds }
    }

    async fn status_at(&self, address: &str) -> Option<PeerStatus> {
        self.unbound.request(Introduce, &peer_at(address), &Introduction::default(), CALL_TIMEOUT).await.ok()
    }

    /// Follows the brokers' addresses from the seeds, breadth first, so that the members nearest to the seeds decide the cluster.
    async fn survey(&self) -> Result<Survey, OperatorError> {
        let (mut queried, mut survey) = (BTreeSet::new(), Survey::default());
        loop {
            let known = survey.reported.iter().flat_map(|reported| {
                reported.introduction.known_addresses.iter().chain([&reported.introduction.info.address])
            });
            let next: BTreeSet<_> =
                self.seeds.iter().chain(known).filter(|a| !queried.contains(*a)).cloned().collect();
            if next.is_empty() {
                break;
            }
            let statuses = join_all(next.iter().map(|address| self.status_at(address))).await;
            if self.cluster.id().is_none()
                && let Some(id) = sole_cluster(statuses.iter().flatten())?
            {
                self.cluster.bind(id);
            }
            for (address, status) in next.iter().zip(statuses) {
                if self.cluster.conflicts_with(status.as_ref().and_then(PeerStatus::cluster_id)) {
                    survey.foreign_addresses.insert(address.clone());
                } else {
                    survey.reported.extend(status);
                }
            }
            queried.extend(next);
        }
        survey.reported.retain(|reported| reported.introduction.disk != NO_DISK);
        survey.reported.sort_by_key(|reported| reported.introduction.disk);
        survey.reported.dedup_by_key(|reported| reported.introduction.disk);
        match survey.reported.is_empty() {
            true => Err(OperatorError::SeedsUnreachable(self.seeds.clone())),
            false => Ok(survey),
        }
    }

    /// Lets the running brokers found a cluster, if there are at least `brokers_min`. Returns their number, or None if there are fewer.
    ///
    /// # Errors
    /// If a cluster already exists, or no broker responds.
    pub async fn init(&self, brokers_min: usize) -> Result<Option<usize>, OperatorError> {
        let reported = self.survey().await?.reported;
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
        let survey = self.survey().await?;
        survey.cluster()?;
        let status = self.status_at(broker).await;
        if status.ok_or_else(|| OperatorError::BrokerUnreachable(broker.to_owned()))?.cluster.is_some() {
            return Err(OperatorError::AlreadyMember(broker.to_owned()));
        }
        let known_addresses = survey.members().map(|(_, info)| info.address.clone()).collect();
        let introduction = Introduction { known_addresses, ..Introduction::default() };
        self.peers.request(Introduce, &peer_at(broker), &introduction, CALL_TIMEOUT).await?;
        Ok(())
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
        let survey = self.survey().await.map_err(VerifyError::Unreachable)?;
        let responds = |disk: u64| survey.reported.iter().any(|status| status.introduction.disk == disk);
        let nodes = survey.cluster().map(|cluster| cluster.nodes.clone()).unwrap_or_default();
        // Skip the verification if `retire` would refuse or change nothing.
        let is_due = nodes.get(&disk).is_some_and(|info| !info.is_leaving) && !(is_lost && responds(disk));
        let mut pending = Vec::from_iter(survey.members().filter(|(other, _)| is_due && **other != disk));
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
        self.call_another(disk, Retire, &(disk, is_lost)).await
    }

    /// Like [`Self::retire`] for a disk that is not lost, but even if partitions then take no writes.
    ///
    /// # Errors
    /// If the cluster refuses.
    pub async fn retire_despite_outage(&self, disk: u64) -> Result<(), OperatorError> {
        self.call_another(disk, RetireAnyway, &disk).await
    }

    /// Changes nothing, and fails if [`Self::retire`] would refuse a disk that is not lost.
    ///
    /// # Errors
    /// If the cluster would refuse.
    pub async fn preview_retirement(&self, disk: u64) -> Result<(), OperatorError> {
        self.call_another(disk, PreviewRetire, &disk).await
    }

    /// Lets a disk stay that has begun to leave.
    ///
    /// # Errors
    /// If it has left, or its broker does not respond.
    pub async fn reinstate(&self, disk: u64) -> Result<(), OperatorError> {
        self.call_another(disk, Reinstate, &disk).await
    }

    /// Describes the replicated shards. The list is empty if no broker has loaded the metadata.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn shards(&self) -> Result<Vec<ShardFacts>, OperatorError> {
        for (_, info) in self.survey().await?.members() {
            match self.peers.request(DescribeShards, &peer_at(&info.address), &(), CALL_TIMEOUT).await {
                Ok(shards) if !shards.is_empty() => return Ok(shards),
                _ => {}
            }
        }
        Ok(Vec::new())
    }

    /// Sends a change to the first broker that responds, apart from that of `disk`.
    async fn call_another<C: Call<Response = ()> + Copy>(
        &self,
        disk: u64,
        call: C,
        request: &C::Request,
    ) -> Result<(), OperatorError> {
        let survey = self.survey().await?;
        let mut last_error = match survey.cluster()?.nodes.iter().find(|(other, _)| **other != disk) {
            Some((_, info)) => OperatorError::BrokerUnreachable(info.address.clone()),
            None => OperatorError::LastDisk,
        };
        for (_, info) in survey.members().filter(|(other, _)| **other != disk) {
            match self.peers.request(call, &peer_at(&info.address), request, CLUSTER_CHANGE_TIMEOUT).await {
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
        let survey = self.survey().await?;
        let (cluster, mut silent_brokers) = (survey.cluster()?, Vec::new());
        let (mut known, mut settled) = (BTreeSet::<u32>::new(), BTreeSet::<u32>::new());
        // Require the current version, because a leader may not have noticed the last change of the cluster yet.
        let version = RequiredClusterVersion(cluster.version);
        for info in cluster.nodes.values() {
            if survey.foreign_addresses.contains(&info.address) {
                silent_brokers.push(info.broker);
                continue;
            }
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
        let survey = self.survey().await?;
        let disk_info = |(disk, info): (&u64, &NodeInfo)| ClusterDisk {
            broker: info.broker,
            disk: *disk,
            address: info.address.clone(),
            is_leaving: info.is_leaving,
        };
        let mut all: Vec<_> = survey.cluster()?.nodes.iter().map(disk_info).collect();
        all.sort_by_key(|disk_info| disk_info.broker);
        Ok(all)
    }
}
