//! Repairs metadata that has lost entries: adds the topics and partitions that the other shards have, and skips the producer ids and
//! offsets that the lost entries may have allocated.

use std::collections::{BTreeMap, BTreeSet};

use klamm_cluster::{
    ClusterRecord, Command, EffectKind, OFFSETS_PER_RESERVATION, Reply, ShardRole, Topic, TopicPartition,
};
use klamm_machine::Machine as _;
use klamm_model::{Offset, PartitionId, ProducerId, ShardId, StorageClass, TopicId, TopicName};

use crate::{Report, chain::RepairOwner, shards::RecoveredShards};

/// The number of producer ids to skip, because lost entries may have allocated them. It equals a thousand blocks of ids.
const PRODUCER_IDS_TO_SKIP: ProducerId = 1_000_000;
/// Producer ids from this value on are ignored: no cluster allocates them, although a client can send any id.
const PLAUSIBLE_PRODUCER_IDS_END: ProducerId = 1 << 49;
/// The number of offsets to skip in each in-memory partition, because lost entries may have reserved them.
const MEMORY_OFFSETS_TO_SKIP: Offset = 1000 * OFFSETS_PER_RESERVATION;
/// The configuration of a topic that is recreated from its shards' data. The original is unknown, so retention is unlimited and nothing is
/// deleted.
const RECREATED_TOPIC_CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

pub(super) fn repair_lost_metadata(
    shards: &mut RecoveredShards,
    class: StorageClass,
    owner: &RepairOwner,
    report: &mut Report,
) {
    for shard in shards.partitions.keys() {
        if shards.metadata.machine.class_of(*shard).is_none() {
            shards
                .metadata
                .apply_repair_record(&ClusterRecord::ShardAdded(*shard, ShardRole::Partitions(class)), owner);
        }
    }
    adopt_orphaned_partitions(shards, owner, report);
    skip_producer_ids(shards, owner);
    skip_memory_offsets(shards, owner);
}

/// Adds to the metadata the topics and partitions that exist only in partition shards.
fn adopt_orphaned_partitions(shards: &mut RecoveredShards, owner: &RepairOwner, report: &mut Report) {
    let cluster = shards.metadata.machine.clone();
    let dropped = cluster.outbox().filter(|(_, effect)| effect.kind == EffectKind::DropTopic);
    let dropped: BTreeSet<TopicId> = dropped.map(|(_, effect)| effect.topic).collect();
    let (mut unknown, mut with_records) =
        (BTreeMap::<TopicId, BTreeMap<i32, ShardId>>::new(), BTreeSet::new());
    for (shard, state) in &shards.partitions {
        for (id, partition) in state.machine.iter() {
            if cluster.partition(id).is_none() && !dropped.contains(&id.topic) {
                unknown.entry(id.topic).or_default().insert(id.index, *shard);
                with_records.extend((partition.next_offset > partition.log_start_offset).then_some(id.topic));
            }
        }
    }
    for (id, shard_by_index) in unknown {
        let Some((&last, &fallback)) = shard_by_index.last_key_value() else { continue };
        let placement = |index: i32| TopicPartition {
            shard: shard_by_index.get(&index).copied().unwrap_or(fallback),
            reserved_end: Offset::MAX,
        };
        if let Some(topic) = cluster.topic(id) {
            let partitions = (topic.partitions.len() as i32..=last).map(placement).collect();
            shards
                .metadata
                .apply_repair_record(&ClusterRecord::PartitionsAdded { topic: id, partitions }, owner);
            report.changes.push(format!("topic {} has {} partitions again", topic.name, last + 1));
        } else if with_records.contains(&id) {
            let name = guess_topic_name(shards, id);
            let lost = if name.as_str() == format!("recovered-{id}") {
                "name and configuration"
            } else {
                "configuration"
            };
            report.lost.push(format!("topic {name}: its {lost}, unless the topic was deleted"));
            report
                .changes
                .push(format!("topic {name} is created for those records, with unlimited retention"));
            let topic = Topic {
                name,
                id,
                class: cluster.class_of(fallback).expect("all shards were added"),
                partitions: (0..=last).map(placement).collect(),
                configs: RECREATED_TOPIC_CONFIGS
                    .iter()
                    .map(|(key, value)| (key.to_string(), value.to_string()))
                    .collect(),
            };
            shards.metadata.apply_repair_record(&ClusterRecord::TopicCreated(topic), owner);
        }
    }
}

/// Guesses the name of a topic that the metadata has lost, from a group's committed offsets or from a share group member that subscribes
/// only to that topic. Falls back to `recovered-ID` if no such name is free.
fn guess_topic_name(shards: &RecoveredShards, id: TopicId) -> TopicName {
    for groups in shards.groups.values().map(|state| &state.machine.groups) {
        for (group, _) in groups.iter() {
            for (name, _, committed) in groups.offsets(group.as_str()) {
                if committed.topic_id == id && shards.metadata.machine.check_name(name).is_ok() {
                    return name.clone();
                }
            }
        }
        for (_, group) in groups.share_groups() {
            for (_, member) in group.members() {
                if member.topics.len() == 1
                    && member.assigned.iter().any(|partition| partition.topic == id)
                    && let Some(name) = member.topics.first().and_then(|name| TopicName::parse(name).ok())
                    && shards.metadata.machine.check_name(&name).is_ok()
                {
                    return name;
                }
            }
        }
    }
    TopicName::parse(&format!("recovered-{id}")).expect("hexadecimal digits are legal")
}

/// Advances the next producer id beyond all that may be in use. If an id were reused, the new producer's batches would be dropped as
/// duplicates.
fn skip_producer_ids(shards: &mut RecoveredShards, owner: &RepairOwner) {
    let decision =
        shards.metadata.machine.decide(Command::ReserveProducerIds { count: 1 }, owner.decide_context());
    let Reply::ProducerIds(first) = decision.reply else { unreachable!("a reservation is never refused") };
    let mut ids_in_use = vec![first];
    for state in shards.partitions.values() {
        ids_in_use
            .extend(state.machine.iter().flat_map(|(_, partition)| partition.locally_issued_producer_ids()));
    }
    for state in shards.groups.values() {
        ids_in_use.extend(state.machine.transactions.iter().map(|(_, transaction)| transaction.producer.id));
    }
    let highest =
        ids_in_use.into_iter().filter(|id| *id < PLAUSIBLE_PRODUCER_IDS_END).fold(first, ProducerId::max);
    shards
        .metadata
        .apply_repair_record(&ClusterRecord::ProducerIdsReserved(highest + PRODUCER_IDS_TO_SKIP), owner);
}

fn skip_memory_offsets(shards: &mut RecoveredShards, owner: &RepairOwner) {
    let cluster = shards.metadata.machine.clone();
    for topic in cluster.topics() {
        for (index, placement) in (0..).zip(&topic.partitions) {
            if cluster.class_of(placement.shard) == Some(StorageClass::Memory) {
                let partition = PartitionId { topic: topic.id, index };
                let end = placement.reserved_end.saturating_add(MEMORY_OFFSETS_TO_SKIP);
                shards
                    .metadata
                    .apply_repair_record(&ClusterRecord::OffsetsReserved { partition, end }, owner);
            }
        }
    }
}
