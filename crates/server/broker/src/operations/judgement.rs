//! The consequences of a disruptive step (`docs/adr/0104`). Pure. Its messages name no topic and no store, because a probe shows them
//! without a login.

use std::collections::{BTreeMap, BTreeSet};

use klamm_cluster::{Cluster, ShardRole, Topic};
use klamm_model::{BrokerId, Bug, ShardId, StorageClass, planted};
use prost::Message;

use crate::cluster::{
    faults::{ClusterCondition, FaultKind},
    placement::DiskPlan,
};

/// The consequences of a step. It is harmless if there are none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Verdict {
    /// The reasons to wait.
    #[prost(string, repeated, tag = "1")]
    pub blockers: Vec<String>,
    /// The outages and losses that no waiting avoids.
    #[prost(string, repeated, tag = "2")]
    pub outages: Vec<String>,
}

/// The cluster after a broker has left it.
#[derive(Debug, Clone)]
pub struct Removal {
    /// The broker that leaves.
    pub broker: BrokerId,
    /// The brokers that would have each shard's replicas, for the shards that change.
    pub replicas: BTreeMap<ShardId, BTreeSet<BrokerId>>,
    /// The disks, with the replicas that they would receive.
    pub disks: Vec<DiskPlan>,
}

#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Stop(BrokerId),
    Remove(&'a Removal),
}

pub(super) struct Facts<'a> {
    pub(super) image: &'a Cluster,
    pub(super) condition: &'a ClusterCondition,
    /// The brokers whose disks have just failed to complete a write.
    pub(super) unproven: &'a BTreeSet<BrokerId>,
    /// The brokers that are being removed. Their replicas may stop voting at any moment.
    pub(super) departing: BTreeSet<BrokerId>,
    /// False if a remote store has just failed to complete a write.
    pub(super) are_stores_working: bool,
    pub(super) in_sync_min: &'a dyn Fn(&Topic) -> usize,
}

/// A shard's replicas after a step.
struct Quorum {
    /// The number of replicas of which a write needs a majority.
    voters: usize,
    /// The number of replicas before the step. No write needs more.
    voters_before: usize,
    /// The brokers that keep a replica.
    others: Vec<BrokerId>,
    /// Those of them that can take writes.
    working: BTreeSet<BrokerId>,
}

impl Step<'_> {
    fn broker(self) -> BrokerId {
        match self {
            Self::Stop(broker) | Self::Remove(&Removal { broker, .. }) => broker,
        }
    }
}

impl Facts<'_> {
    /// A broker that is drained may be about to stop too.
    fn works(&self, broker: BrokerId) -> bool {
        self.image.accepts_shards(broker)
            && !self.condition.unreliable.contains(&broker)
            && !self.unproven.contains(&broker)
            && !self.departing.contains(&broker)
    }

    /// Returns None if the step does not concern the shard.
    fn quorum_after(&self, step: Step<'_>, shard: ShardId) -> Option<Quorum> {
        let replicas = self.image.replicas(shard);
        let in_sync = BTreeSet::from_iter(self.image.in_sync(replicas));
        let current = Vec::from_iter(replicas.iter().map(|replica| replica.broker));
        let (voters, others) = match step {
            Step::Stop(id) if current.contains(&id) => {
                (current.len(), current.iter().copied().filter(|other| *other != id).collect())
            }
            Step::Stop(_) => return None,
            Step::Remove(removal) => {
                removal.replicas.get(&shard).map(|next| (next.len(), Vec::from_iter(next.iter().copied())))?
            }
        };
        // A new replica votes only once it has caught up.
        let working = others
            .iter()
            .copied()
            .filter(|id| self.works(*id) && (in_sync.contains(id) || !current.contains(id)));
        Some(Quorum { voters, voters_before: current.len(), working: working.collect(), others })
    }

    /// Returns the number of partitions in each shard, by the replicas that their writes need.
    fn needs(&self) -> BTreeMap<ShardId, BTreeMap<usize, usize>> {
        let mut needs = BTreeMap::<ShardId, BTreeMap<usize, usize>>::new();
        for topic in self.image.topics() {
            let needed = (self.in_sync_min)(topic);
            topic
                .partitions
                .iter()
                .for_each(|one| *needs.entry(one.shard).or_default().entry(needed).or_default() += 1);
        }
        needs.extend(
            self.image.group_shards().chain([ShardId::CLUSTER]).map(|shard| (shard, [(1, 0)].into())),
        );
        needs
    }

    fn state_of(&self, broker: BrokerId) -> &'static str {
        match self.image.broker(broker) {
            _ if self.works(broker) => "has not caught up",
            Some(known) if known.is_live() && self.departing.contains(&broker) => "is being removed",
            Some(known) if known.is_live() && !self.image.accepts_shards(broker) => "is stopping or drained",
            Some(known) if known.is_live() && !self.condition.unreliable.contains(&broker) => {
                "does not complete a write"
            }
            _ => "does not serve",
        }
    }
}

pub(super) fn judge(facts: &Facts<'_>, step: Step<'_>) -> Verdict {
    let (Facts { image, condition, .. }, id, mut verdict) = (facts, step.broker(), Verdict::default());
    // A broker that has withdrawn is fenced, but its replicas still vote.
    let is_down =
        image.broker(id).is_some_and(|broker| !broker.is_live()) && !condition.unreliable.contains(&id);
    if let Step::Stop(_) = step {
        if is_down {
            return verdict;
        } else if image.brokers().count() <= 1 {
            verdict.outages.push("it is the only broker, so all partitions go offline".to_owned());
            return verdict;
        }
    }
    let mut others =
        image.live_brokers_from(0).filter(|other| *other != id && facts.works(*other)).peekable();
    if others.peek().is_none() {
        verdict.blockers.push(
            "no other broker can take its shards; if the others are gone for good, unregister them"
                .to_owned(),
        );
    } else if !facts.are_stores_working
        || others.all(|other| condition.has_fault(other, FaultKind::StoreUnavailable))
    {
        // An owner can still serve reads, and with a journal store even writes, but a takeover needs all stores.
        verdict.blockers.push("no other broker can take its shards while a store is unavailable".to_owned());
    }
    if !planted(Bug::ApproveWithoutProof) {
        judge_quorums(facts, step, &mut verdict);
    }
    if let Step::Remove(removal) = step {
        verdict.blockers.extend(removal.disks.iter().filter_map(lack_of_space));
    }
    let own = image.shards().filter(|(_, shard)| {
        shard.owner == Some(id) && shard.role == ShardRole::Partitions(StorageClass::Memory)
    });
    let in_memory: u32 = own.map(|(_, shard)| shard.partitions).sum();
    if in_memory > 0 && matches!(step, Step::Stop(_)) {
        verdict.outages.push(format!("{} records only in its memory", partitions_have(in_memory as usize)));
    }
    verdict
}

fn judge_quorums(facts: &Facts<'_>, step: Step<'_>, verdict: &mut Verdict) {
    let (mut awaited, mut incomplete, mut unwritable) =
        (BTreeMap::<BrokerId, BTreeSet<u32>>::new(), BTreeSet::new(), 0);
    for (shard, needs) in facts.needs() {
        let Some(Quorum { voters, voters_before, others, working }) = facts.quorum_after(step, shard) else {
            continue;
        };
        let majority = voters / 2 + 1;
        for (needed, partitions) in needs {
            let needed = needed.min(voters_before).max(majority);
            let is_attainable = needed <= others.len();
            if !is_attainable && matches!(step, Step::Stop(_)) && voters < shard.replicas() {
                incomplete.insert(shard.0);
            } else if !is_attainable {
                unwritable += partitions;
            }
            if working.len() < if is_attainable { needed } else { majority } {
                for other in others.iter().filter(|other| !working.contains(other)) {
                    awaited.entry(*other).or_default().insert(shard.0);
                }
            }
        }
    }
    verdict.blockers.extend(awaited.into_iter().map(|(other, shards)| {
        let (state, shards) = (facts.state_of(other), Vec::from_iter(shards));
        format!("broker {other} {state}, so the shards {shards:?} would lack replicas for their writes")
    }));
    if !incomplete.is_empty() {
        let shards = Vec::from_iter(incomplete);
        verdict.blockers.push(format!("the shards {shards:?} take no writes without it until a new disk or broker has their missing replicas"));
    }
    if unwritable > 0 {
        let purpose =
            if matches!(step, Step::Stop(_)) { "to take writes" } else { "for min.insync.replicas" };
        verdict
            .outages
            .push(format!("{} too few other replicas {purpose} without it", partitions_have(unwritable)));
    }
}

fn lack_of_space(disk: &DiskPlan) -> Option<String> {
    let (incoming, free) = (disk.incoming.values().sum::<u64>(), disk.free_bytes?);
    (incoming > free).then(|| {
        format!(
            "broker {} would receive {} MiB, and has room for {} MiB",
            disk.broker,
            incoming.div_ceil(1 << 20),
            free >> 20
        )
    })
}

fn partitions_have(count: usize) -> String {
    if count == 1 { "1 partition has".to_owned() } else { format!("{count} partitions have") }
}
