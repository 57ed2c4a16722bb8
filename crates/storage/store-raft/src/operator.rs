//! Changes a cluster from outside, through any of its brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_env::Env;
use klamm_machine::{Corrupt, PayloadReader};
use klamm_model::BrokerId;
use klamm_peer::{PeerError, Peers};

use crate::{
    cluster::{Cluster, Introduction, NO_DISK, PeerStatus, newest},
    placement::NodeInfo,
    rpc::{EXPECT, RETIRE, SETTLED, VERIFY, WHO, at, member},
    verification::Verification,
    wire::bytes,
};

const CALL_MAX: Duration = Duration::from_secs(2);
/// How long a broker may take to change the cluster.
const CHANGE_MAX: Duration = Duration::from_secs(20);

/// How long a step of a verification may take. It may have to repair a large value.
const VERIFY_MAX: Duration = Duration::from_secs(120);

/// Why the replicas were not verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// No broker responds.
    #[error("{0}")]
    Unreachable(String),
    /// A broker stopped responding.
    #[error("broker {0} did not finish verifying its replicas: {1}")]
    Call(BrokerId, PeerError),
    /// A response makes no sense.
    #[error("the response of broker {0} is malformed: {1}")]
    Malformed(BrokerId, Corrupt),
}

/// A disk of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seated {
    /// The id of the broker that has it.
    pub broker: BrokerId,
    /// Its random number.
    pub disk: u64,
    /// Where other brokers reach that one.
    pub address: String,
}

/// The progress of a change of the cluster's disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settlement {
    /// How many shards the brokers know.
    pub shards: usize,
    /// Those whose replicas are not yet where they should be.
    pub pending_shards: Vec<u32>,
    /// Brokers that do not respond.
    pub silent_brokers: Vec<BrokerId>,
}

impl Settlement {
    /// Whether nothing is left to wait for.
    pub fn is_complete(&self) -> bool {
        self.shards > 0 && self.pending_shards.is_empty() && self.silent_brokers.is_empty()
    }
}

/// Whoever knows the cluster's secret and the address of a broker.
pub struct Operator {
    peers: Peers,
    seeds: Vec<String>,
}

impl Operator {
    /// `seeds` are addresses where brokers listen for each other.
    pub fn new(env: Env, seeds: Vec<String>, secret: &str) -> Self {
        Self { peers: Peers::new(env, member(secret)), seeds }
    }

    async fn who(&self, address: &str, known: Vec<String>) -> Option<PeerStatus> {
        let body = bytes(|out| Introduction { known, ..Introduction::default() }.encode(out));
        let response = self.peers.call(&at(address), WHO, body, CALL_MAX).await.ok()?;
        PeerStatus::decode(response).ok()
    }

    /// What all brokers say that can be found.
    async fn ask_all(&self) -> Result<Vec<PeerStatus>, String> {
        let (mut asked, mut reported) = (BTreeSet::new(), Vec::<PeerStatus>::new());
        loop {
            let known = reported
                .iter()
                .flat_map(|reported| reported.by.known.iter().chain([&reported.by.info.address]));
            let next: BTreeSet<_> =
                self.seeds.iter().chain(known).filter(|a| !asked.contains(*a)).cloned().collect();
            if next.is_empty() {
                break;
            }
            reported.extend(
                join_all(next.iter().map(|address| self.who(address, Vec::new())))
                    .await
                    .into_iter()
                    .flatten(),
            );
            asked.extend(next);
        }
        reported.retain(|reported| reported.by.disk != NO_DISK);
        reported.sort_by_key(|reported| reported.by.disk);
        reported.dedup_by_key(|reported| reported.by.disk);
        match reported.is_empty() {
            true => Err(format!(
                "no broker answers at {}; is it there, and the secret right?",
                self.seeds.join(", ")
            )),
            false => Ok(reported),
        }
    }

    async fn cluster(&self) -> Result<Cluster, String> {
        let reported = self.ask_all().await?;
        newest(&reported)
            .cloned()
            .ok_or_else(|| "there is no cluster yet; begin it with: klamm cluster init".to_owned())
    }

    /// Lets the brokers that are there begin a cluster, once there are so many. Gives their number; None if there are fewer.
    ///
    /// # Errors
    /// If there is a cluster, or no broker.
    pub async fn init(&self, brokers_min: usize) -> Result<Option<usize>, String> {
        let reported = self.ask_all().await?;
        if let Some(cluster) = newest(&reported) {
            return Err(format!("the cluster has begun already; it has {} brokers", cluster.nodes.len()));
        }
        if reported.len() < brokers_min {
            return Ok(None);
        }
        let body = bytes(|out| out.u32(reported.len() as u32));
        for reported in &reported {
            let to = at(&reported.by.info.address);
            self.peers.call(&to, EXPECT, body.clone(), CALL_MAX).await.map_err(|error| error.to_string())?;
        }
        Ok(Some(reported.len()))
    }

    /// Tells a broker that waits where the cluster is.
    ///
    /// # Errors
    /// If there is no cluster, or the broker does not answer or is in one.
    pub async fn join(&self, broker: &str) -> Result<(), String> {
        let cluster = self.cluster().await?;
        let known = cluster.nodes.values().map(|info| info.address.clone()).collect();
        match self.who(broker, known).await {
            None => Err(format!("no broker answers at {broker}")),
            Some(reported) if reported.cluster.is_some() => {
                Err(format!("the broker at {broker} is in a cluster already"))
            }
            Some(_) => Ok(()),
        }
    }

    /// Has the other brokers verify and repair the replicas that they share with a disk, before [`Self::retire`] with the same
    /// arguments. Also returns the brokers that can't do so, such as those of an earlier release.
    ///
    /// # Errors
    /// See [`VerifyError`].
    pub async fn verify_without(
        &self,
        disk: u64,
        is_lost: bool,
        mut report: impl FnMut(&Verification),
    ) -> Result<(Verification, Vec<BrokerId>), VerifyError> {
        let reported = self.ask_all().await.map_err(VerifyError::Unreachable)?;
        let responds = |disk: u64| reported.iter().any(|status| status.by.disk == disk);
        let nodes = newest(&reported).map(|cluster| cluster.nodes.clone()).unwrap_or_default();
        // Otherwise `retire` refuses, or changes nothing.
        let is_due = nodes.get(&disk).is_some_and(|info| !info.is_leaving) && !(is_lost && responds(disk));
        let mut pending =
            Vec::from_iter(nodes.iter().filter(|(other, _)| is_due && **other != disk && responds(**other)));
        let (mut progress, mut unable) = (BTreeMap::<u64, Verification>::new(), Vec::new());
        let (body, mut total) = (bytes(|out| out.u64(disk)), Verification::default());
        while !pending.is_empty() {
            let step = async |info: &NodeInfo| {
                self.peers.call(&at(&info.address), VERIFY, body.clone(), VERIFY_MAX).await
            };
            let responses = join_all(pending.iter().map(|(_, info)| step(info))).await;
            for ((other, info), response) in pending.iter().zip(responses) {
                let verification = match response {
                    Ok(response) => Verification::decode(response)
                        .map_err(|corrupt| VerifyError::Malformed(info.broker, corrupt))?,
                    Err(PeerError::Refused(_)) if !progress.contains_key(other) => {
                        unable.push(info.broker);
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
        Ok((total, unable))
    }

    /// Lets a disk go; others get its replicas. May be repeated. `is_lost`: it must not be there any more.
    ///
    /// # Errors
    /// If the cluster refuses. The text says why.
    pub async fn retire(&self, disk: u64, is_lost: bool) -> Result<(), String> {
        let body = bytes(|out| {
            out.u64(disk);
            out.u8(is_lost.into());
        });
        let mut last = String::new();
        for (_, info) in self.cluster().await?.nodes.iter().filter(|(other, _)| **other != disk) {
            match self.peers.call(&at(&info.address), RETIRE, body.clone(), CHANGE_MAX).await {
                Ok(Bytes { .. }) => return Ok(()),
                Err(error @ PeerError::Refused(_)) => return Err(error.to_string()),
                Err(error) => last = error.to_string(),
            }
        }
        Err(if last.is_empty() { "it is the last of its cluster".to_owned() } else { last })
    }

    /// Whether all shards have their copies where they should be: then another disk may be lost.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn is_settled(&self) -> Result<bool, String> {
        Ok(self.settlement().await?.is_complete())
    }

    /// How far the shards are from having their copies where they should be.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn settlement(&self) -> Result<Settlement, String> {
        let (cluster, mut silent_brokers) = (self.cluster().await?, Vec::new());
        let (mut known, mut settled) = (BTreeSet::new(), BTreeSet::new());
        // A leader may not have noticed the last change of the cluster yet.
        let version = bytes(|out| out.u64(cluster.version));
        for info in cluster.nodes.values() {
            let response = self.peers.call(&at(&info.address), SETTLED, version.clone(), CALL_MAX).await;
            let Ok(response) = response else {
                silent_brokers.push(info.broker);
                continue;
            };
            let mut input = PayloadReader::new(response);
            for all in [&mut known, &mut settled] {
                let groups = input
                    .count(4)
                    .and_then(|count| (0..count).map(|_| input.u32()).collect::<Result<Vec<_>, _>>());
                all.extend(groups.map_err(|corrupt| corrupt.to_string())?);
            }
        }
        let pending_shards = known.difference(&settled).copied().collect();
        Ok(Settlement { shards: known.len(), pending_shards, silent_brokers })
    }

    /// The disks of the cluster. Those that have left are not there, but what brokers say may be a moment old.
    ///
    /// # Errors
    /// If there is no cluster.
    pub async fn disks(&self) -> Result<Vec<Seated>, String> {
        let cluster = self.cluster().await?;
        let seated = |(disk, info): (&u64, &NodeInfo)| Seated {
            broker: info.broker,
            disk: *disk,
            address: info.address.clone(),
        };
        let mut all: Vec<_> = cluster.nodes.iter().map(seated).collect();
        all.sort_by_key(|seated| seated.broker);
        Ok(all)
    }
}
