//! Applies the effects of metadata changes to the shards that this broker serves. The same effect may be delivered more than once.

use klamm_cluster::{Effect, EffectKind};
use klamm_group::{Command as GroupCommand, Reply as GroupReply, Request};
use klamm_model::{Offset, PartitionId, ProducerId, ShardId, TopicId};
use klamm_partition::{Command, Fork, Move, MoveStep, Reply};
use klamm_peer::PeerError;
use klamm_shard::{Ack, ShardError};

use crate::{LocalShards, groups::coordinators::submit_group_command};

/// The maximum number of partitions that one command creates, so that its record fits into the space that a shard reserves for such records
/// on a full disk.
const PARTITIONS_PER_CREATE_MAX: usize = 1000;

/// The reason why an effect was not delivered. The effect stays in the outbox and is retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EffectError {
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error("the disk is full")]
    Full,
    #[error("its shard does not respond")]
    TimedOut,
    #[error("in-memory topics are not available yet")]
    NotRevived,
    #[error("no broker serves its shard")]
    NoOwner,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

impl EffectError {
    /// Whether the error probably means only that the shard is moving to another broker.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::NoOwner | Self::NotRevived | Self::Peer(_) | Self::Shard(_))
    }
}

impl LocalShards {
    /// Applies an effect to a local shard. Producers with ids below `forgotten_below` may have written to an earlier topic with the same
    /// name as a new one.
    pub(crate) async fn apply_effect(
        &self,
        number: u64,
        effect: &Effect,
        forgotten_below: ProducerId,
    ) -> Result<(), EffectError> {
        let step = |partitions: &[i32], step: fn() -> MoveStep| {
            let partitions =
                partitions.iter().map(|index| PartitionId { topic: effect.topic, index: *index });
            partitions.map(|partition| Command::Move(Move { partition, number, step: step() })).collect()
        };
        let commands = match &effect.kind {
            EffectKind::DeleteOffsets(name) => {
                let id = effect.topic;
                // Delete the pending offsets first, so that no transaction commits them between the two requests.
                let requests = [
                    Request::DeletePendingOffsets { topic: name.clone(), id },
                    Request::DeleteTopicOffsets { topic: name.clone(), id },
                ];
                let groups = self.groups().get(&effect.shard).cloned().ok_or(ShardError::NotServing)?;
                groups.shard.ready().await.map_err(|_| ShardError::NotServing)?;
                let _held = self.held_clients().hold("");
                let submit =
                    |request| submit_group_command(&groups.shard, GroupCommand { epoch: None, request });
                for reply in futures_util::future::join_all(requests.map(submit)).await {
                    if matches!(reply?, GroupReply::Full) {
                        return Err(EffectError::Full);
                    }
                }
                return Ok(());
            }
            EffectKind::Create(partitions) => {
                create_partition_commands(effect.topic, partitions, forgotten_below)
            }
            EffectKind::Fork { source, partitions } => {
                let fork = |&(index, end, reserved_end): &(i32, Offset, Offset)| Fork {
                    source: PartitionId { topic: *source, index },
                    partition: PartitionId { topic: effect.topic, index },
                    end,
                    reserved_end,
                    forgotten_below,
                };
                partitions.iter().map(fork).map(Command::Fork).collect()
            }
            EffectKind::DropPartitions(partitions) => step(partitions, || MoveStep::Forget),
            EffectKind::CancelMoves(partitions) => step(partitions, || MoveStep::Stay),
            EffectKind::DropTopic => vec![Command::Drop { topic: effect.topic }],
        };
        self.submit_commands(effect.shard, commands).await
    }

    /// Submits commands to a local partition shard. Fails if any of them is rejected for lack of space.
    pub(crate) async fn submit_commands(
        &self,
        shard: ShardId,
        commands: Vec<Command>,
    ) -> Result<(), EffectError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        // Wait until the shard is ready, so that repeated retries don't fill its queue while it loads.
        shard.shard.ready().await.map_err(|_| ShardError::NotServing)?;
        shard.shard.submit(commands, Ack::Durable).await?.iter().try_for_each(check_not_full)
    }
}

/// Returns the commands that create these partitions, split so that each has a bounded size.
pub(crate) fn create_partition_commands(
    topic: TopicId,
    partitions: &[(i32, Offset, Offset)],
    forgotten_below: ProducerId,
) -> Vec<Command> {
    let create = |chunk: &[_]| Command::Create { topic, partitions: chunk.to_vec(), forgotten_below };
    partitions.chunks(PARTITIONS_PER_CREATE_MAX).map(create).collect()
}

pub(crate) fn check_not_full(reply: &Reply) -> Result<(), EffectError> {
    match reply {
        Reply::Full => Err(EffectError::Full),
        _ => Ok(()),
    }
}
