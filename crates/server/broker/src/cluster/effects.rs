//! Carries out effects of the cluster on shards that this broker serves. Each may come several times.

use klamm_cluster::{Effect, EffectKind};
use klamm_group::{Command as GroupCommand, Reply as GroupReply, Request};
use klamm_model::{FormatLevel, Offset, PartitionId, ProducerId, ShardId, TopicId};
use klamm_partition::{Command, Fork, Move, Reply, MoveStep};
use klamm_peer::PeerError;
use klamm_shard::{Ack, ShardError};

use crate::{LocalShards, groups::coordinators::ask_groups};

/// Partitions that one command creates: its record fits into what shards keep for such on a full disk.
const CREATED_AT_ONCE: usize = 1000;

/// Why an effect was not delivered. It stands in the outbox, and is delivered another time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EffectError {
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error("the disk is full")]
    Full,
    #[error("its shard does not respond")]
    Late,
    #[error("in-memory topics are not available yet")]
    NotRevived,
    #[error("no broker serves its shard")]
    NoOwner,
    #[error(transparent)]
    Peer(#[from] PeerError),
}

impl EffectError {
    /// Whether the shard is probably on its way to another broker.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(self, Self::NoOwner | Self::NotRevived | Self::Peer(_) | Self::Shard(_))
    }
}

impl LocalShards {
    /// Carries an effect out. Producers with ids below `forgotten_below` may have written to another topic of the name that a
    /// new one has.
    pub(crate) async fn carry_out(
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
                let (id, mut requests) = (effect.topic, Vec::new());
                // First, so that no transaction commits them in between.
                if self.image.load().format_level() >= FormatLevel::FORGET_PENDING_OFFSETS {
                    requests.push(Request::DeletePendingOffsets { topic: name.clone(), id });
                }
                requests.push(Request::DeleteTopicOffsets { topic: name.clone(), id });
                let groups = self.groups().get(&effect.shard).cloned().ok_or(ShardError::NotServing)?;
                groups.shard.ready().await.map_err(|_| ShardError::NotServing)?;
                for request in requests {
                    let reply = ask_groups(&groups.shard, GroupCommand { epoch: None, request }).await?;
                    if matches!(reply, GroupReply::Full) {
                        return Err(EffectError::Full);
                    }
                }
                return Ok(());
            }
            EffectKind::Create(partitions) => creations(effect.topic, partitions, forgotten_below),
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
        self.tell(effect.shard, commands).await
    }

    /// Has a shard carry out commands, all of them.
    pub(crate) async fn tell(&self, shard: ShardId, commands: Vec<Command>) -> Result<(), EffectError> {
        let shard = self.shard(shard).ok_or(ShardError::NotServing)?;
        // What is tried again and again must not fill its queue meanwhile.
        shard.shard.ready().await.map_err(|_| ShardError::NotServing)?;
        shard.shard.submit(commands, Ack::Durable).await?.iter().try_for_each(taken)
    }
}

/// Commands that create partitions, each of a bounded size.
pub(crate) fn creations(
    topic: TopicId,
    partitions: &[(i32, Offset, Offset)],
    forgotten_below: ProducerId,
) -> Vec<Command> {
    let create = |some: &[_]| Command::Create { topic, partitions: some.to_vec(), forgotten_below };
    partitions.chunks(CREATED_AT_ONCE).map(create).collect()
}

pub(crate) fn taken(reply: &Reply) -> Result<(), EffectError> {
    match reply {
        Reply::Full => Err(EffectError::Full),
        _ => Ok(()),
    }
}
