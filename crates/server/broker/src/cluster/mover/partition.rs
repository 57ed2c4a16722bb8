//! Moves one partition: copies its batches while it is served, then has its old shard take no more records, copies the rest, and has
//! the new shard serve it. It may end at any point and begin again; `klamm_partition::MoveStep` has the steps.
//!
//! Invariant: the old shard goes on only while the cluster has not recorded that the new one serves the partition. A step may
//! arrive late, also from a broker that was the controller. So each try has a number, and its first steps tell it to both shards:
//! they refuse steps with lower ones.

use std::time::Duration;

use klamm_cluster::{Command, OFFSETS_RESERVED};
use klamm_env::Env;
use klamm_model::{Bug, Offset, PartitionId, ShardId, StorageClass, TopicId, planted};
use klamm_partition::{Move, MoveState, MoveStep};
use klamm_shard::ShardError;

use super::{
    error::MoveError,
    site::{PIECE_BYTES, Site},
    throttles::Throttles,
};
use crate::{LocalShards, cluster::calls::CopyCursor};

/// How long the partition may take no records before its old shard goes on with it.
const LEAVING_MAX: Duration = Duration::from_secs(10);

/// Moves a partition. Gives the bytes that were copied.
pub(super) async fn move_partition(
    parts: &LocalShards,
    env: &Env,
    throttles: &Throttles,
    id: PartitionId,
) -> Result<u64, MoveError> {
    let cluster = parts.cluster()?;
    cluster.ask(Command::StartMoveAttempt(id)).await?;
    let image = parts.image.load();
    let (place, one) = image.partition(id).zip(image.move_of(id)).ok_or(MoveError::GivenUp)?;
    let (from, to) = (Site::find(parts, &image, place.shard)?, Site::find(parts, &image, one.to)?);
    let in_memory = image.class_of(one.to) == Some(StorageClass::Memory);
    let mut moving = Moving { id, number: one.number, from, to, in_memory, is_relayed: false, bytes: 0 };
    let stored = PartitionId { topic: TopicId(env.entropy.bytes16()), index: id.index };
    let result = moving.until_served(stored, one.to, throttles).await;
    let Ok((reserved_end, served)) = result else {
        // Producers wait. If this is not heard, the next try says it again.
        moving.step(&moving.from, MoveStep::Stay).await?;
        let image = parts.image.load();
        if image.move_of(id).is_none() && image.partition(id).is_some_and(|now| now.shard == place.shard) {
            // The cluster gave the move up. The new shard may have begun its copy after it heard of that.
            moving.step(&moving.to, MoveStep::Forget).await?;
        }
        return result.map(|_| 0);
    };
    let (leader_epoch, epoch_lead) = (served.leader_epoch, served.partition.epoch_lead);
    let moved = Command::Moved { partition: id, number: one.number, reserved_end, leader_epoch, epoch_lead };
    if cluster.ask(moved).await.is_err() {
        // It may have taken effect: that is seen when the shard has loaded again.
        cluster.ready().await.map_err(|_| ShardError::NotServing)?;
    }
    match parts.image.load().partition(id) {
        Some(place) if place.shard == one.to => Ok(moving.bytes),
        _ => Err(MoveError::Changed),
    }
}

struct Moving {
    id: PartitionId,
    number: u64,
    from: Site,
    to: Site,
    in_memory: bool,
    /// The two owners can't reach each other, so the batches pass through the controller.
    is_relayed: bool,
    bytes: u64,
}

impl Moving {
    fn command(&self, step: MoveStep) -> Move {
        Move { partition: self.id, number: self.number, step }
    }

    async fn step(&self, site: &Site, step: MoveStep) -> Result<Option<MoveState>, MoveError> {
        site.steps(vec![self.command(step)]).await
    }

    /// Everything up to the point where the new shard serves the partition. Gives the end of its reserved offsets and its state
    /// there.
    async fn until_served(
        &mut self,
        stored: PartitionId,
        shard: ShardId,
        throttles: &Throttles,
    ) -> Result<(Offset, MoveState), MoveError> {
        // An earlier try may have left the partition without a shard that takes records.
        self.step(&self.from, MoveStep::Stay).await?;
        let mut next = self.arrive(stored).await?;
        let mut was_small = false;
        loop {
            let (after, bytes) = self.copy(next).await?;
            next = after;
            // What comes while a small piece is copied is little. A throttle holds back the first of them, which may be the whole
            // partition; the second is what came meanwhile.
            let is_small = bytes < PIECE_BYTES;
            if is_small && was_small {
                break;
            }
            let is_limited = throttles.pass(self.id, shard, bytes).await?;
            if is_small && !is_limited {
                break;
            }
            was_small = is_small;
        }
        let finish = tokio::time::timeout(LEAVING_MAX, async {
            let left = self.step(&self.from, MoveStep::Leave).await?.ok_or(MoveError::Changed)?;
            let end = left.partition.next_offset;
            while next < end && !planted(Bug::MoveForgetsRest) {
                let (after, _) = self.copy(next).await?;
                if after <= next {
                    // The rest was deleted meanwhile. The next try begins at the log's new start.
                    return Err(MoveError::Changed);
                }
                next = after;
            }
            let reserved_end = if self.in_memory { end + OFFSETS_RESERVED } else { Offset::MAX };
            let serve = MoveStep::Serve { from: left, reserved_end };
            let served = self.step(&self.to, serve).await?.ok_or(MoveError::Changed)?;
            Ok((reserved_end, served))
        });
        finish.await.unwrap_or(Err(MoveError::TimedOut))
    }

    /// Has the new shard take the partition in, or go on with the copy of an earlier try. Gives the end of what it has.
    async fn arrive(&self, stored_id: PartitionId) -> Result<Offset, MoveError> {
        let offsets = self.from.offset_range(self.id).await?;
        let start = *offsets.start();
        let arrive = || MoveStep::Arrive { stored_id, start };
        if let Some(standing) = self.step(&self.to, arrive()).await?
            && offsets.contains(&standing.partition.next_offset)
        {
            return Ok(standing.partition.next_offset);
        }
        // An earlier move left it, or records went that it lacks.
        self.step(&self.to, MoveStep::Forget).await?;
        let begun = self.step(&self.to, arrive()).await?.ok_or(MoveError::Changed)?;
        Ok(begun.partition.next_offset)
    }

    /// Copies the next batches; gives the offset after them, and their bytes.
    async fn copy(&mut self, from: Offset) -> Result<(Offset, usize), MoveError> {
        let cursor = CopyCursor { id: self.id, number: self.number, offset: from };
        let pulled = if self.is_relayed { None } else { Box::pin(self.to.pull(&self.from, cursor)).await? };
        self.is_relayed = pulled.is_none();
        let (next, bytes) = match pulled {
            Some(copied) => copied,
            None => self.to.import(&self.from, cursor).await?,
        };
        self.bytes += bytes as u64;
        Ok((next, bytes))
    }
}
