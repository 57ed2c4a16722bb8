//! Moves one partition. It copies the batches while the source shard still serves the partition, stops writes there, copies the remaining
//! batches, and then makes the target shard serve it. A move can be interrupted at any point and restarted. `klamm_partition::MoveStep` defines
//! the steps.
//!
//! Invariant: the source shard resumes writes only as long as the metadata has not recorded that the target serves the partition. A step
//! may arrive late, even from a former controller. So each attempt has a number, which its first steps send to both shards, and they then
//! reject steps with lower numbers.

use std::time::Duration;

use klamm_cluster::{Command, OFFSETS_PER_RESERVATION};
use klamm_env::Env;
use klamm_model::{Bug, Offset, PartitionId, ShardId, StorageClass, TopicId, planted};
use klamm_partition::{Move, MoveState, MoveStep};
use klamm_shard::ShardError;

use super::{
    error::MoveError,
    site::{MoveShard, SMALL_CHUNK_BYTES},
    throttles::MoveThrottles,
};
use crate::{LocalShards, cluster::calls::MoveCopyCursor};

/// The maximum time that writes to the partition are blocked. After that, the attempt fails and the source shard resumes them.
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Moves a partition, and returns the number of bytes that were copied.
pub(super) async fn move_partition(
    local_shards: &LocalShards,
    env: &Env,
    throttles: &MoveThrottles,
    id: PartitionId,
) -> Result<u64, MoveError> {
    let cluster = local_shards.cluster()?;
    cluster.submit_one(Command::StartMoveAttempt(id)).await?;
    let image = local_shards.image.load();
    let (location, pending) = image.partition(id).zip(image.move_of(id)).ok_or(MoveError::Aborted)?;
    let (from, to) = (
        MoveShard::find(local_shards, &image, location.shard)?,
        MoveShard::find(local_shards, &image, pending.to)?,
    );
    let in_memory = image.class_of(pending.to) == Some(StorageClass::Memory);
    let mut attempt =
        MoveAttempt { id, number: pending.number, from, to, in_memory, is_relayed: false, bytes: 0 };
    let stored = PartitionId { topic: TopicId(env.entropy.bytes16()), index: id.index };
    let result = attempt.run_until_target_serves(stored, pending.to, throttles).await;
    let Ok((reserved_end, served)) = result else {
        // Resume writes at the source, because producers are waiting. If this step is lost, the next attempt repeats it.
        attempt.step(&attempt.from, MoveStep::Stay).await?;
        let image = local_shards.image.load();
        if image.move_of(id).is_none()
            && image.partition(id).is_some_and(|current| current.shard == location.shard)
        {
            // The move was canceled. The target shard may have started its copy after it applied the cancellation, so drop that copy.
            attempt.step(&attempt.to, MoveStep::Forget).await?;
        }
        return result.map(|_| 0);
    };
    let (leader_epoch, epoch_lead) = (served.leader_epoch, served.partition.epoch_lead);
    let moved =
        Command::Moved { partition: id, number: pending.number, reserved_end, leader_epoch, epoch_lead };
    if cluster.submit_one(moved).await.is_err() {
        // The command may still have taken effect. The image shows whether it did once shard 0 has reloaded.
        cluster.ready().await.map_err(|_| ShardError::NotServing)?;
    }
    match local_shards.image.load().partition(id) {
        Some(location) if location.shard == pending.to => Ok(attempt.bytes),
        _ => Err(MoveError::Changed),
    }
}

struct MoveAttempt {
    id: PartitionId,
    number: u64,
    from: MoveShard,
    to: MoveShard,
    in_memory: bool,
    /// True if the two owners can't reach each other, so that the batches pass through the controller.
    is_relayed: bool,
    bytes: u64,
}

impl MoveAttempt {
    fn command(&self, step: MoveStep) -> Move {
        Move { partition: self.id, number: self.number, step }
    }

    async fn step(&self, site: &MoveShard, step: MoveStep) -> Result<Option<MoveState>, MoveError> {
        site.apply_steps(vec![self.command(step)]).await
    }

    /// Runs the move until the target shard serves the partition. Returns the end of the partition's reserved offsets, and its state in the
    /// target shard.
    async fn run_until_target_serves(
        &mut self,
        stored: PartitionId,
        shard: ShardId,
        throttles: &MoveThrottles,
    ) -> Result<(Offset, MoveState), MoveError> {
        // An earlier attempt may have left the partition with no shard that accepts writes.
        self.step(&self.from, MoveStep::Stay).await?;
        let mut next = self.prepare_target_partition(stored).await?;
        let mut was_small = false;
        loop {
            let (after, bytes) = self.copy(next).await?;
            next = after;
            // Few new records arrive while a small chunk is copied, so a small chunk ends the loop. But a throttle delays even the first
            // small chunk, which may be the whole partition, so one more round copies the records that arrived during that delay.
            let is_small = bytes < SMALL_CHUNK_BYTES;
            if is_small && was_small {
                break;
            }
            let is_limited = throttles.wait_for_rate_limits(self.id, shard, bytes).await?;
            if is_small && !is_limited {
                break;
            }
            was_small = is_small;
        }
        let finish = tokio::time::timeout(WRITE_PAUSE_MAX, async {
            let source_state = self.step(&self.from, MoveStep::Leave).await?.ok_or(MoveError::Changed)?;
            let end = source_state.partition.next_offset;
            while next < end && !planted(Bug::MoveForgetsRest) {
                let (after, _) = self.copy(next).await?;
                if after <= next {
                    // The remaining records have been deleted in the meantime. The next attempt starts at the new log start offset.
                    return Err(MoveError::Changed);
                }
                next = after;
            }
            let reserved_end = if self.in_memory { end + OFFSETS_PER_RESERVATION } else { Offset::MAX };
            let serve = MoveStep::Serve { from: source_state, reserved_end };
            let served = self.step(&self.to, serve).await?.ok_or(MoveError::Changed)?;
            Ok((reserved_end, served))
        });
        finish.await.unwrap_or(Err(MoveError::TimedOut))
    }

    /// Makes the target shard create the partition, or resume the copy of an earlier attempt. Returns the next offset that the target
    /// needs.
    async fn prepare_target_partition(&self, stored_id: PartitionId) -> Result<Offset, MoveError> {
        let offsets = self.from.offset_range(self.id).await?;
        let start = *offsets.start();
        let arrive = || MoveStep::Arrive { stored_id, start };
        if let Some(standing) = self.step(&self.to, arrive()).await?
            && offsets.contains(&standing.partition.next_offset)
        {
            return Ok(standing.partition.next_offset);
        }
        // The target's copy is left over from an earlier move, or the source has deleted records that the copy still lacks. Start over.
        self.step(&self.to, MoveStep::Forget).await?;
        let restarted = self.step(&self.to, arrive()).await?.ok_or(MoveError::Changed)?;
        Ok(restarted.partition.next_offset)
    }

    /// Copies the next batches. Returns the offset after them, and their size in bytes.
    async fn copy(&mut self, from: Offset) -> Result<(Offset, usize), MoveError> {
        let cursor = MoveCopyCursor { id: self.id, number: self.number, offset: from };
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
