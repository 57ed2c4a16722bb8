//! Ensures that each durable partition in the metadata has exactly one serving copy, in the shard that the metadata names, and removes its
//! copies in other shards.

use std::{collections::BTreeMap, sync::Arc};

use klamm_cluster::{ClusterRecord, EffectKind, topic_config::STORAGE_CLASS};
use klamm_env::Env;
use klamm_model::{Epoch, Offset, PartitionId, ProducerId, ShardId, TopicId};
use klamm_partition::{Fork, MovePhase, PartitionRecord};

use crate::{
    Report,
    chain::RepairOwner,
    shards::{RecoveredShards, partition_name},
};

/// The log end offsets of the partitions that may have lost their last records.
pub(super) type PossiblyTruncatedEnds = BTreeMap<PartitionId, Offset>;

pub(super) fn reconcile_partitions(
    shards: &mut RecoveredShards,
    env: &Env,
    owner: &RepairOwner,
    report: &mut Report,
) -> PossiblyTruncatedEnds {
    cancel_moves(shards, owner, report);
    finish_forks(shards, owner);
    let (cluster, mut ends) = (shards.metadata.machine.clone(), PossiblyTruncatedEnds::new());
    for topic in cluster.topics() {
        for (index, placement) in (0..).zip(&topic.partitions) {
            let (id, home) = (PartitionId { topic: topic.id, index }, placement.shard);
            let name = format!("{}-{index}", topic.name);
            let Some(shard) = shard_with_longest_copy(shards, id, home) else {
                if shards.partitions.contains_key(&home) {
                    if !is_creation_pending(shards, id) {
                        report
                            .lost
                            .push(format!("{name}: all records; offsets from 0 on will be assigned again"));
                    }
                    create_empty_partition(shards, id, home, env, owner);
                    ends.insert(id, 0);
                }
                continue;
            };
            let may_lack = |shard: ShardId| {
                shards
                    .partitions
                    .get(&shard)
                    .is_some_and(|state| state.loss.is_some() && !state.trace.complete.contains(&id))
            };
            let is_uncertain = may_lack(home) || may_lack(shard);
            let copy = shards.partitions[&shard].machine.get(id).expect("it is a copy");
            if is_uncertain {
                let end = copy.next_offset;
                report.at_risk.push(format!(
                    "{name}: any records from offset {end} on; those offsets will be assigned again"
                ));
                ends.insert(id, end);
            }
            if copy.phase == MovePhase::Arriving {
                report.lost.push(format!(
                    "{name}: which transactions were aborted; it is an unfinished copy from a move"
                ));
            }
            if shard != home {
                record_partition_shard(shards, id, shard, owner);
            }
            mark_serving(shards, id, shard, owner);
        }
    }
    remove_stray_partitions(shards, owner, report);
    ends
}

/// Cancels all partition moves, because the two shards of a move may have stopped at different steps. The controller restarts moves to
/// another storage class by itself.
fn cancel_moves(shards: &mut RecoveredShards, owner: &RepairOwner, report: &mut Report) {
    let cluster = shards.metadata.machine.clone();
    for (id, _) in cluster.moves() {
        let Some(placement) = cluster.partition(id) else { continue };
        shards.metadata.apply_repair_record(
            &ClusterRecord::PartitionsPlaced {
                topic: id.topic,
                placements: vec![(id.index, placement.shard)],
            },
            owner,
        );
        report.changes.push(format!("the move of {} is cancelled", partition_name(&cluster, id)));
    }
}

/// Completes the pending forks whose source partitions still have the records, before those sources are removed or appended to.
fn finish_forks(shards: &mut RecoveredShards, owner: &RepairOwner) {
    let cluster = &shards.metadata.machine;
    for (_, effect) in cluster.outbox().filter(|(_, effect)| cluster.topic(effect.topic).is_some()) {
        let EffectKind::Fork { source, partitions } = &effect.kind else { continue };
        let Some(state) = shards.partitions.get_mut(&effect.shard) else { continue };
        for &(index, end, reserved_end) in partitions {
            let (source, partition) =
                (PartitionId { topic: *source, index }, PartitionId { topic: effect.topic, index });
            let has_records = state.machine.get(source).is_some_and(|source| source.next_offset >= end);
            if has_records && state.machine.get(partition).is_none() {
                let fork = Fork { source, partition, end, reserved_end, forgotten_below: ProducerId::MAX };
                state.apply_repair_record(&PartitionRecord::Forked(fork), owner);
            }
        }
    }
}

/// Returns true if the metadata still has a pending effect that creates the partition.
fn is_creation_pending(shards: &RecoveredShards, id: PartitionId) -> bool {
    shards.metadata.machine.outbox().any(|(_, effect)| match &effect.kind {
        EffectKind::Create(partitions) => {
            effect.topic == id.topic && partitions.iter().any(|new| new.0 == id.index)
        }
        _ => false,
    })
}

/// Returns the shard whose copy of the partition has the highest end offset.
fn shard_with_longest_copy(shards: &RecoveredShards, id: PartitionId, home: ShardId) -> Option<ShardId> {
    let is_durable = shards.partitions.contains_key(&home);
    let ranked = shards.partitions.iter().filter_map(|(shard, state)| {
        let copy = state.machine.get(id)?;
        // An in-memory partition has a durable copy only during a move. That copy counts only if it is serving, and the metadata may have
        // lost the end of the move.
        let counts = is_durable || (shards.metadata.loss.is_some() && copy.phase == MovePhase::Serving);
        counts.then_some((copy.next_offset, copy.phase != MovePhase::Arriving, *shard == home, *shard))
    });
    ranked.max().map(|(.., shard)| shard)
}

/// Records in the metadata that the partition is now in shard `to`.
fn record_partition_shard(shards: &mut RecoveredShards, id: PartitionId, to: ShardId, owner: &RepairOwner) {
    let metadata = &mut shards.metadata;
    metadata.apply_repair_record(
        &ClusterRecord::PartitionsPlaced { topic: id.topic, placements: vec![(id.index, to)] },
        owner,
    );
    metadata.apply_repair_record(
        &ClusterRecord::Moved { partition: id, reserved_end: Offset::MAX, leader_epoch: Epoch(0) },
        owner,
    );
    // Make an in-memory topic durable, or else the controller would move its records back into memory.
    let in_memory = metadata.machine.topic(id.topic).filter(|topic| !topic.class.is_durable()).cloned();
    if let Some((topic, class)) = in_memory.zip(metadata.machine.class_of(to)) {
        let mut configs = topic.configs.clone();
        configs.insert(STORAGE_CLASS.to_owned(), class.name().to_owned());
        metadata.apply_repair_record(
            &ClusterRecord::ConfigsSet { topic: id.topic, class: Some(class), configs },
            owner,
        );
    }
}

/// Creates an empty partition. It gets a new stored id, so that batches of an earlier copy in the segments are not mistaken for its own.
fn create_empty_partition(
    shards: &mut RecoveredShards,
    id: PartitionId,
    shard: ShardId,
    env: &Env,
    owner: &RepairOwner,
) {
    let stored_id = PartitionId { topic: TopicId(env.entropy.bytes16()), index: id.index };
    let state = shards.partitions.get_mut(&shard).expect("the shard is durable");
    state.apply_repair_record(
        &PartitionRecord::Arriving { partition: id, number: 0, stored_id, start: 0 },
        owner,
    );
    mark_serving(shards, id, shard, owner);
}

/// Puts a shard's copy of a partition into the serving phase, with the leader epoch that the metadata reports to clients.
fn mark_serving(shards: &mut RecoveredShards, id: PartitionId, shard: ShardId, owner: &RepairOwner) {
    let state = shards.partitions.get_mut(&shard).expect("the shard is durable");
    let before = state.machine.get(id).expect("the shard has a copy");
    let mut after = before.clone();
    if after.phase == MovePhase::Arriving {
        // A copy from an unfinished move has no producer state, so let every producer continue with its current sequence number.
        after.forgotten_below = ProducerId::MAX;
    }
    after.phase = MovePhase::Serving;
    after.epoch_lead = shards.metadata.machine.epoch_lead(id);
    if shards.metadata.loss.is_some() {
        // Reset the move number, because the metadata will reuse the numbers of the moves that it has lost.
        after.move_number = 0;
    }
    if after != *before {
        state.apply_repair_record(&PartitionRecord::Served { partition: id, state: Arc::new(after) }, owner);
    }
}

/// Removes the copies of partitions that the metadata does not place in their shard. The pending effects of moves would do only that, so
/// they are marked as done.
fn remove_stray_partitions(shards: &mut RecoveredShards, owner: &RepairOwner, report: &mut Report) {
    let cluster = shards.metadata.machine.clone();
    for (shard, state) in &mut shards.partitions {
        let is_stray =
            |id: &PartitionId| cluster.partition(*id).is_none_or(|placement| placement.shard != *shard);
        let strays: Vec<_> = state.machine.iter().map(|(id, _)| id).filter(is_stray).collect();
        for id in strays {
            state.apply_repair_record(&PartitionRecord::Forgotten(id), owner);
            let name = partition_name(&cluster, id);
            report.changes.push(format!(
                "shard {shard} drops its copy of {name}, which the metadata does not have there"
            ));
        }
    }
    for (sequence, effect) in cluster.outbox() {
        if matches!(effect.kind, EffectKind::DropPartitions(_) | EffectKind::CancelMoves(_)) {
            shards.metadata.apply_repair_record(&ClusterRecord::EffectDone { sequence }, owner);
        }
    }
}
