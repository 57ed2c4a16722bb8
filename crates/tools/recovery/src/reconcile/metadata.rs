//! Brings metadata that has lost entries up to what the other shards have, and skips the ids that it may have given out.

use std::collections::{BTreeMap, BTreeSet};

use klamm_cluster::{
    ClusterRecord, Command, EffectKind, OFFSETS_RESERVED, Reply, ShardRole, Topic, TopicPartition,
};
use klamm_machine::Machine as _;
use klamm_model::{Offset, PartitionId, ProducerId, ShardId, StorageClass, TopicId, TopicName};

use crate::{Report, chain::Owner, shards::Shards};

/// Producer ids that may have been given out in lost entries: a thousand blocks.
const PRODUCER_IDS_MARGIN: ProducerId = 1_000_000;
/// No cluster gives out higher ids, but a client can send any.
const PRODUCER_IDS_END: ProducerId = 1 << 49;
/// Offsets of a partition in memory that may have been reserved in lost entries.
const OFFSETS_MARGIN: Offset = 1000 * OFFSETS_RESERVED;
/// The configuration of an adopted topic is unknown, so nothing of it is deleted.
const ADOPTED_CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

pub(super) fn catch_up(shards: &mut Shards, class: StorageClass, owner: &Owner, report: &mut Report) {
    for shard in shards.partitions.keys() {
        if shards.metadata.machine.class_of(*shard).is_none() {
            shards.metadata.amend(&ClusterRecord::ShardAdded(*shard, ShardRole::Partitions(class)), owner);
        }
    }
    adopt(shards, owner, report);
    skip_producer_ids(shards, owner);
    skip_memory_offsets(shards, owner);
}

/// Adds the topics and partitions that only their shards know.
fn adopt(shards: &mut Shards, owner: &Owner, report: &mut Report) {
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
    for (id, homes) in unknown {
        let Some((&last, &fallback)) = homes.last_key_value() else { continue };
        let place = |index: i32| TopicPartition {
            shard: homes.get(&index).copied().unwrap_or(fallback),
            reserved_end: Offset::MAX,
        };
        if let Some(topic) = cluster.topic(id) {
            let partitions = (topic.partitions.len() as i32..=last).map(place).collect();
            shards.metadata.amend(&ClusterRecord::PartitionsAdded { topic: id, partitions }, owner);
            report.changes.push(format!("topic {} has {} partitions again", topic.name, last + 1));
        } else if with_records.contains(&id) {
            let name = name_for(shards, id);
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
                partitions: (0..=last).map(place).collect(),
                configs: ADOPTED_CONFIGS
                    .iter()
                    .map(|(key, value)| (key.to_string(), value.to_string()))
                    .collect(),
            };
            shards.metadata.amend(&ClusterRecord::TopicCreated(topic), owner);
        }
    }
}

/// The name under which a group has committed offsets of a topic, or by which a member of a share group has subscribed to it alone, if
/// that is free. Otherwise one with the topic's id.
fn name_for(shards: &Shards, id: TopicId) -> TopicName {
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

/// A second producer with the same id would have its batches taken for duplicates.
fn skip_producer_ids(shards: &mut Shards, owner: &Owner) {
    let asked = shards.metadata.machine.decide(Command::ReserveProducerIds { count: 1 }, owner.now());
    let Reply::ProducerIds(first) = asked.reply else { unreachable!("a reservation is never refused") };
    let mut seen = vec![first];
    for state in shards.partitions.values() {
        seen.extend(state.machine.iter().flat_map(|(_, partition)| partition.own_producer_ids()));
    }
    for state in shards.groups.values() {
        seen.extend(state.machine.transactions.iter().map(|(_, transaction)| transaction.producer.id));
    }
    let highest = seen.into_iter().filter(|id| *id < PRODUCER_IDS_END).fold(first, ProducerId::max);
    shards.metadata.amend(&ClusterRecord::ProducerIdsReserved(highest + PRODUCER_IDS_MARGIN), owner);
}

fn skip_memory_offsets(shards: &mut Shards, owner: &Owner) {
    let cluster = shards.metadata.machine.clone();
    for topic in cluster.topics() {
        for (index, place) in (0..).zip(&topic.partitions) {
            if cluster.class_of(place.shard) == Some(StorageClass::Memory) {
                let partition = PartitionId { topic: topic.id, index };
                let end = place.reserved_end.saturating_add(OFFSETS_MARGIN);
                shards.metadata.amend(&ClusterRecord::OffsetsReserved { partition, end }, owner);
            }
        }
    }
}
