//! The operator's side of the recovery of shards that have lost their quorum (`docs/adr/0105`). Each step can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use klamm_env::Backoff;
use klamm_model::{BrokerId, NewestTransaction, Reconciled, Reconciliation, ShardId};
use klamm_peer::PeerAddress;
use tokio::time::{sleep, timeout};

use super::{CLUSTER_CHANGE_TIMEOUT, Operator, OperatorError, Survey, VERIFY_STEP_TIMEOUT};
use crate::{
    advisor::ShardFacts,
    placement::Nodes,
    rpc::{DescribeReplicas, GiveUpDisks, Reconcile, Rescue, peer_at},
    stranding::{RescueRequest, rescuers},
};

/// How long the brokers may take to learn that the lost disks have left.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long they may then take to load a rescued shard.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// A shard without a quorum.
#[derive(Debug, Clone)]
pub struct StrandedShard {
    /// What the metadata says about it. Only the id is set if no broker has loaded the metadata.
    pub facts: ShardFacts,
    /// The broker with its best replica, and the time of that replica's last entry in milliseconds. None if no copy is left.
    pub survivor: Option<(BrokerId, u64)>,
}

/// What a recovery would do.
#[derive(Debug, Clone)]
pub struct RecoveryPlan {
    /// The brokers whose disks leave the cluster.
    pub lost: Vec<BrokerId>,
    /// The shards that have no quorum without them.
    pub shards: Vec<StrandedShard>,
}

/// The cluster's disks, divided by whether they respond.
struct Remains {
    survivors: Nodes,
    silent: Nodes,
    /// See [`rescuers`].
    rescuers: BTreeMap<u32, Option<u64>>,
    /// The groups that have been rescued before.
    rescued: BTreeSet<u32>,
}

impl RecoveryPlan {
    /// Returns the shards of which no copy is left. The controller itself replaces those with a single replica.
    pub fn emptied(&self) -> Vec<u32> {
        let without_copy =
            self.shards.iter().filter(|shard| shard.survivor.is_none()).map(|shard| shard.facts.id);
        without_copy.filter(|id| !ShardId(*id).is_single()).collect()
    }

    /// Returns whether any shard needs a recovery.
    pub fn is_needed(&self) -> bool {
        self.shards.iter().any(|shard| !ShardId(shard.facts.id).is_single())
    }
}

impl Remains {
    /// Fails if a broker is silent that the operator has not declared lost.
    fn check(&self, lost: &[BrokerId]) -> Result<(), OperatorError> {
        match self.silent.values().find(|info| !lost.contains(&info.broker)) {
            Some(info) => Err(OperatorError::Undeclared(info.broker)),
            None => Ok(()),
        }
    }

    fn stranded(&self) -> impl Iterator<Item = (u32, u64)> {
        self.rescuers.iter().filter_map(|(group, disk)| Some((*group, (*disk)?)))
    }
}

impl Operator {
    async fn remains(&self, survey: &Survey) -> Result<Remains, OperatorError> {
        let survivors: Nodes = survey.members().map(|(disk, info)| (*disk, info.clone())).collect();
        let mut silent = survey.cluster()?.nodes.clone();
        silent.retain(|disk, _| !survivors.contains_key(disk));
        let calls = survivors.iter().map(async |(disk, info)| {
            let to = peer_at(&info.address);
            self.peers
                .request(DescribeReplicas, &to, disk, CLUSTER_CHANGE_TIMEOUT)
                .await
                .map(|replicas| (*disk, replicas))
        });
        let replicas: BTreeMap<_, _> = try_join_all(Vec::from_iter(calls)).await?.into_iter().collect();
        let rescued = replicas
            .values()
            .flatten()
            .filter(|replica| replica.was_rescued())
            .map(|replica| replica.group)
            .collect();
        Ok(Remains { survivors, silent, rescuers: rescuers(&replicas), rescued })
    }

    async fn rescue(
        &self,
        remains: &Remains,
        (group, disk): (u32, u64),
        recorded_epoch: u32,
        is_preview: bool,
    ) -> Result<u64, OperatorError> {
        let request = RescueRequest {
            group,
            disk,
            survivors: remains.survivors.keys().copied().collect(),
            recorded_epoch,
            is_preview,
        };
        Ok(self
            .peers
            .request(Rescue, &peer_at(&remains.survivors[&disk].address), &request, VERIFY_STEP_TIMEOUT)
            .await?)
    }

    /// Returns the shards that have no quorum now, and the brokers that do not respond.
    ///
    /// # Errors
    /// If a broker can't tell, such as one of release 0.1.4.
    pub async fn shards_without_quorum(&self) -> Result<(Vec<u32>, BTreeSet<BrokerId>), OperatorError> {
        let remains = self.remains(&self.survey().await?).await?;
        Ok((
            remains.stranded().map(|(group, _)| group).collect(),
            remains.silent.values().map(|info| info.broker).collect(),
        ))
    }

    /// Describes what [`Self::recover`] would do, and changes nothing.
    ///
    /// # Errors
    /// If one of the `lost` brokers runs with its disk, or another broker does not respond.
    pub async fn plan_recovery(&self, lost: &[BrokerId]) -> Result<RecoveryPlan, OperatorError> {
        let remains = self.remains(&self.survey().await?).await?;
        remains.check(lost)?;
        let silent = BTreeSet::from_iter(remains.silent.values().map(|info| info.broker));
        // Once an earlier attempt has removed the lost disks, their brokers are unknown, or have joined with new ones.
        if let Some(&broker) = lost.iter().find(|broker| !silent.is_empty() && !silent.contains(broker)) {
            let is_running = remains.survivors.values().any(|info| info.broker == broker);
            return Err(if is_running {
                OperatorError::NotLost(broker)
            } else {
                OperatorError::UnknownBroker(broker)
            });
        }
        let mut facts = BTreeMap::from_iter(self.shards().await?.into_iter().map(|facts| (facts.id, facts)));
        if remains.stranded().any(|(id, _)| id == ShardId::CLUSTER.0) {
            // The metadata of a broker that was behind does not show that.
            facts.values_mut().for_each(|facts| facts.in_sync = None);
        }
        let mut shards = Vec::new();
        for (id, disk) in remains.stranded() {
            let survivor =
                Some((remains.survivors[&disk].broker, self.rescue(&remains, (id, disk), 0, true).await?));
            shards.push(StrandedShard {
                facts: facts.remove(&id).unwrap_or(ShardFacts { id, ..ShardFacts::default() }),
                survivor,
            });
        }
        let has_no_copy = |facts: &ShardFacts| {
            let was_placed_on_lost = facts.replicas.iter().any(|broker| lost.contains(broker));
            (was_placed_on_lost || facts.epoch > 0) && !remains.rescuers.contains_key(&facts.id)
        };
        shards.extend(
            facts.into_values().filter(has_no_copy).map(|facts| StrandedShard { facts, survivor: None }),
        );
        Ok(RecoveryPlan { lost: silent.into_iter().collect(), shards })
    }

    /// Removes the silent disks of the `lost` brokers from the cluster, and restarts each shard without a quorum from its best replica.
    /// The shards `emptied`, of which no copy is left, start anew. Returns when all those shards are served. Plan again afterwards, because
    /// only the metadata shows which shards have no copy.
    ///
    /// # Errors
    /// As [`Self::plan_recovery`], or if a call fails. Another call continues the recovery.
    pub async fn recover(&self, lost: &[BrokerId], emptied: &[u32]) -> Result<(), OperatorError> {
        let remains = self.remains(&self.survey().await?).await?;
        remains.check(lost)?;
        let disks = BTreeSet::from_iter(remains.silent.keys().copied());
        if let Some(metadata) = remains.stranded().find(|(group, _)| *group == ShardId::CLUSTER.0) {
            self.rescue(&remains, metadata, 0, false).await?;
        } else if !disks.is_empty() {
            let addresses = Vec::from_iter(remains.survivors.values().map(|info| peer_at(&info.address)));
            let calls = addresses
                .iter()
                .map(|to| self.peers.request(GiveUpDisks, to, &disks, CLUSTER_CHANGE_TIMEOUT));
            try_join_all(Vec::from_iter(calls)).await?;
        }
        let remains = timeout(REMOVAL_TIMEOUT, self.remains_without(&disks))
            .await
            .map_err(|_| OperatorError::StillMembers)??;
        remains.check(&[])?;
        let mut stranded = BTreeMap::from_iter(remains.stranded());
        for (id, disk) in emptied.iter().zip(remains.survivors.keys().cycle()) {
            stranded.extend((!remains.rescuers.contains_key(id)).then_some((*id, *disk)));
        }
        let epochs =
            BTreeMap::from_iter(self.shards().await?.into_iter().map(|facts| (facts.id, facts.epoch)));
        for (id, disk) in &stranded {
            self.rescue(&remains, (*id, *disk), epochs.get(id).copied().unwrap_or_default(), false).await?;
        }
        self.reconcile(&remains, &remains.rescued | &stranded.into_keys().collect()).await
    }

    /// Waits until the rescued shards are served, and ends the transactions that they have left open in any shard.
    async fn reconcile(&self, remains: &Remains, rescued: BTreeSet<u32>) -> Result<(), OperatorError> {
        if rescued.is_empty() {
            return Ok(());
        }
        let brokers = Vec::from_iter(remains.survivors.values().map(|info| peer_at(&info.address)));
        let mut request = Reconciliation { rescued, newest: BTreeMap::new() };
        self.reconcile_all(&brokers, &request.rescued, &request).await?;
        let shards = self.shards().await?;
        let has_copy = |id: &u32| remains.rescuers.contains_key(id) && !ShardId(*id).is_single();
        let in_use = shards.iter().filter(|shard| shard.has_groups || !shard.topics.is_empty());
        let required = &request.rescued | &in_use.map(|shard| shard.id).filter(has_copy).collect();
        // In this order, a producer that the coordinators lack is not a new one.
        let open = self.reconcile_all(&brokers, &required, &request).await?.open;
        let asked = self.reconcile_all(&brokers, &required, &request).await?;
        let coordinators =
            BTreeSet::from_iter(shards.iter().filter(|shard| shard.has_groups).map(|shard| shard.id));
        let unknown = (!coordinators.is_empty() && coordinators.is_subset(&asked.shards))
            .then_some(NewestTransaction::UNKNOWN);
        request.newest = open
            .into_iter()
            .filter_map(|id| Some((id, asked.newest.get(&id).copied().or(unknown)?)))
            .collect();
        self.reconcile_all(&brokers, &required, &request).await.map(drop)
    }

    /// Repeats a request to all brokers until it is done for the `required` shards, and returns the sum of the responses.
    async fn reconcile_all(
        &self,
        brokers: &[PeerAddress],
        required: &BTreeSet<u32>,
        request: &Reconciliation,
    ) -> Result<Reconciled, OperatorError> {
        let mut sum = Reconciled::default();
        let rounds = async {
            loop {
                let calls = brokers
                    .iter()
                    .map(|to| self.peers.request(Reconcile, to, request, CLUSTER_CHANGE_TIMEOUT));
                for done in join_all(Vec::from_iter(calls)).await.into_iter().flatten() {
                    sum.shards.extend(done.shards);
                    sum.open.extend(done.open);
                    sum.newest.extend(done.newest);
                }
                if required.is_subset(&sum.shards) {
                    break;
                }
                sleep(POLL_BACKOFF.initial()).await;
            }
        };
        let _ = timeout(SERVICE_TIMEOUT, rounds).await;
        let unserved = required.difference(&sum.shards).next().copied();
        unserved.map_or(Ok(sum), |shard| Err(OperatorError::NotServed(shard)))
    }

    /// Waits until no broker counts these disks as members, so that each of them refuses a disk that returns.
    async fn remains_without(&self, lost: &BTreeSet<u64>) -> Result<Remains, OperatorError> {
        loop {
            let survey = self.survey().await?;
            let remains = self.remains(&survey).await?;
            let members = survey
                .reported
                .iter()
                .filter(|status| remains.survivors.contains_key(&status.introduction.disk));
            if members
                .flat_map(|status| &status.cluster)
                .all(|cluster| lost.iter().all(|disk| !cluster.nodes.contains_key(disk)))
            {
                return Ok(remains);
            }
            sleep(POLL_BACKOFF.initial()).await;
        }
    }
}
