//! Limits how fast partitions are copied (KIP-73). All copies to a broker share one rate limit, and so do all copies from it. The rates are
//! looked up for each slice of bytes, so a changed rate also applies to copies in progress.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use klamm_env::{Clock, Throttle};
use klamm_model::{BrokerId, PartitionId, ShardId};
use parking_lot::Mutex;

use super::error::MoveError;
use crate::{CopyRate, LocalShards};

/// A broker's role in a copy. There is one variant for each field of [`CopyRate`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CopyRole {
    Follower,
    Leader,
    Local,
}

pub(super) struct MoveThrottles {
    local_shards: LocalShards,
    clock: Arc<dyn Clock>,
    /// The controller's id, which is used as the owner of a shard that has none.
    controller: BrokerId,
    by_role: Mutex<BTreeMap<(BrokerId, CopyRole), Arc<Throttle>>>,
}

impl MoveThrottles {
    pub(super) fn new(local_shards: LocalShards, clock: Arc<dyn Clock>, controller: BrokerId) -> Self {
        Self { local_shards, clock, controller, by_role: Mutex::default() }
    }

    /// Waits as long as the rate limits require for `bytes` bytes of a partition's move to the shard `to`. Returns whether any limit
    /// applied.
    ///
    /// # Errors
    /// If the move is canceled during the wait.
    pub(super) async fn wait_for_rate_limits(
        &self,
        id: PartitionId,
        to: ShardId,
        mut bytes: usize,
    ) -> Result<bool, MoveError> {
        let mut is_limited = false;
        while bytes > 0 {
            let throttles = self.throttles_for_move(id, to).ok_or(MoveError::Aborted)?;
            is_limited |= !throttles.is_empty();
            let slice = throttles.iter().map(|throttle| throttle.slice_bytes()).fold(bytes, usize::min);
            join_all(throttles.iter().map(|throttle| throttle.pass(slice))).await;
            bytes -= slice;
        }
        Ok(is_limited)
    }

    /// Returns the throttles that currently limit a move, or None if the metadata no longer lists the move.
    fn throttles_for_move(&self, id: PartitionId, to: ShardId) -> Option<Vec<Arc<Throttle>>> {
        let image = self.local_shards.image.load();
        let (location, _) = image.partition(id).zip(image.move_of(id).filter(|pending| pending.to == to))?;
        let owner = |shard: ShardId| image.owner(shard).map_or(self.controller, |(owner, _)| owner);
        let (source, target) = (owner(location.shard), owner(to));
        let source_role = if source == target { CopyRole::Local } else { CopyRole::Leader };
        Some(
            self.throttle(source, source_role)
                .into_iter()
                .chain(self.throttle(target, CopyRole::Follower))
                .collect(),
        )
    }

    /// Returns a broker's throttle for a role, updated to the configured rate. Returns None if the rate is unlimited.
    fn throttle(&self, broker: BrokerId, role: CopyRole) -> Option<Arc<Throttle>> {
        let tunables = self.local_shards.tunables()?;
        let rates = tunables.copy_rates.by_broker.get(&broker).unwrap_or(&tunables.copy_rates.default);
        let rate = match role {
            CopyRole::Follower => rates.follower,
            CopyRole::Leader => rates.leader,
            CopyRole::Local => rates.local,
        };
        if rate >= CopyRate::UNLIMITED {
            return None;
        }
        let new = || Arc::new(Throttle::new(Arc::clone(&self.clock), rate));
        let throttle = Arc::clone(self.by_role.lock().entry((broker, role)).or_insert_with(new));
        throttle.set_rate(rate);
        Some(throttle)
    }
}
