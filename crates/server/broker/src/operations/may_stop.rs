//! Decides whether a broker can stop without an outage. Its messages name no topic and no store, because a probe shows them without a login.

use std::collections::{BTreeMap, BTreeSet};

use klamm_cluster::{Cluster, ShardRole, Topic};
use klamm_model::{BrokerId, ShardId, StorageClass};
use prost::Message;

use crate::{
    MonitoringService,
    cluster::faults::{ClusterCondition, FaultKind},
};

/// The consequences of stopping a broker now.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StopVerdict {
    /// The reasons to wait. The broker may stop if there are none.
    #[prost(string, repeated, tag = "1")]
    pub blockers: Vec<String>,
    /// The consequences that no waiting avoids.
    #[prost(string, repeated, tag = "2")]
    pub warnings: Vec<String>,
}

impl MonitoringService {
    /// Returns the consequences of stopping a broker now, or None if the cluster has no such broker.
    pub fn may_stop(&self, id: BrokerId) -> Option<StopVerdict> {
        let image = self.local_shards.image.load();
        if image.broker(id).is_none() && id != self.config.id {
            return None;
        }
        let mut verdict = judge(&image, &self.local_shards.condition(), id, |topic| {
            self.configs.tunables().log.with(&topic.configs).replicas_min
        });
        // However stale the metadata is, no shard depends on a disk that completes no write.
        let is_stalled = self.local_shards.condition().has_fault(id, FaultKind::DiskStalled);
        if self.local_shards.is_cut_off()
            && !is_stalled
            && image.broker(id).is_some_and(|broker| broker.is_live())
        {
            verdict.blockers.push(format!(
                "broker {} has no contact with a controller, so its metadata may be stale",
                self.config.id
            ));
        }
        Some(verdict)
    }
}

fn judge(
    image: &Cluster,
    condition: &ClusterCondition,
    id: BrokerId,
    in_sync_min: impl Fn(&Topic) -> usize,
) -> StopVerdict {
    let mut verdict = StopVerdict::default();
    // A broker that has withdrawn is fenced, but its replicas still vote.
    if image.broker(id).is_some_and(|broker| !broker.is_live()) && !condition.unreliable.contains(&id) {
        return verdict;
    }
    // A broker that is drained may be about to stop too.
    let remains = |other: &BrokerId| {
        *other != id && image.accepts_shards(*other) && !condition.unreliable.contains(other)
    };
    if image.brokers().count() <= 1 {
        verdict.warnings.push("it is the only broker, so all partitions go offline".to_owned());
        return verdict;
    }
    if !image.live_brokers_from(0).any(|other| remains(&other)) {
        verdict.blockers.push(
            "no other broker can take its shards; if the others are gone for good, unregister them"
                .to_owned(),
        );
    } else if image.has_journal_store()
        && image
            .live_brokers_from(0)
            .filter(remains)
            .all(|other| condition.has_fault(other, FaultKind::StoreUnavailable))
    {
        // An owner can still write without the bucket, but a takeover needs it.
        verdict.blockers.push("no other broker can take its shards while a store is unavailable".to_owned());
    }
    // The number of partitions in each shard, by the replicas that their writes need.
    let mut needs = BTreeMap::<ShardId, BTreeMap<usize, usize>>::new();
    for topic in image.topics() {
        let needed = in_sync_min(topic);
        topic
            .partitions
            .iter()
            .for_each(|one| *needs.entry(one.shard).or_default().entry(needed).or_default() += 1);
    }
    for shard in image.group_shards().chain([ShardId::CLUSTER]) {
        needs.insert(shard, [(1, 0)].into());
    }
    let (mut awaited, mut unwritable) = (BTreeMap::<BrokerId, BTreeSet<u32>>::new(), 0);
    for (shard, needs) in needs {
        let replicas = image.replicas(shard);
        let in_sync = BTreeSet::from_iter(image.in_sync(replicas).filter(remains));
        let others =
            Vec::from_iter(replicas.iter().map(|replica| replica.broker).filter(|other| *other != id));
        for (needed, partitions) in needs.into_iter().filter(|_| others.len() < replicas.len()) {
            let majority = replicas.len() / 2 + 1;
            let is_attainable = needed.max(majority) <= others.len();
            unwritable += if is_attainable { 0 } else { partitions };
            if in_sync.len() < if is_attainable { needed.max(majority) } else { majority } {
                for other in others.iter().filter(|other| !in_sync.contains(other)) {
                    awaited.entry(*other).or_default().insert(shard.0);
                }
            }
        }
    }
    verdict.blockers.extend(awaited.into_iter().map(|(other, shards)| {
        let state = match image.broker(other) {
            _ if remains(&other) => "has not caught up",
            Some(broker) if broker.is_live() && !image.accepts_shards(other) => "is stopping or drained",
            _ => "does not serve",
        };
        format!(
            "broker {other} {state}, so the shards {:?} would lack replicas for their writes",
            Vec::from_iter(shards)
        )
    }));
    if unwritable > 0 {
        verdict.warnings.push(format!(
            "{} too few other replicas to take writes without it",
            partitions_have(unwritable)
        ));
    }
    let own = image.shards().filter(|(_, shard)| {
        shard.owner == Some(id) && shard.role == ShardRole::Partitions(StorageClass::Memory)
    });
    let in_memory: u32 = own.map(|(_, shard)| shard.partitions).sum();
    if in_memory > 0 {
        verdict.warnings.push(format!("{} records only in its memory", partitions_have(in_memory as usize)));
    }
    verdict
}

fn partitions_have(count: usize) -> String {
    if count == 1 { "1 partition has".to_owned() } else { format!("{count} partitions have") }
}
