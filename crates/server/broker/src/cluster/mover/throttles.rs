//! Limits how fast partitions are copied (KIP-73). All copies to a broker share its rate, and so do all copies from it. The rates are
//! looked up for each slice of bytes, so a change holds for copies that are under way.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use klamm_env::{Clock, Throttle};
use klamm_model::{BrokerId, PartitionId, ShardId};
use parking_lot::Mutex;

use super::error::MoveError;
use crate::{CopyRate, LocalShards};

/// A broker's part in a copy; one for each field of [`CopyRate`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Follower,
    Leader,
    Local,
}

pub(super) struct Throttles {
    local_shards: LocalShards,
    clock: Arc<dyn Clock>,
    /// It stands in for the owner of a shard that has none.
    controller: BrokerId,
    known: Mutex<BTreeMap<(BrokerId, Role), Arc<Throttle>>>,
}

impl Throttles {
    pub(super) fn new(local_shards: LocalShards, clock: Arc<dyn Clock>, controller: BrokerId) -> Self {
        Self { local_shards, clock, controller, known: Mutex::default() }
    }

    /// Waits for the time that these bytes of a partition's move to a shard may take. Returns whether a limit applied.
    ///
    /// # Errors
    /// If the move is given up meanwhile.
    pub(super) async fn pass(
        &self,
        id: PartitionId,
        to: ShardId,
        mut bytes: usize,
    ) -> Result<bool, MoveError> {
        let mut is_limited = false;
        while bytes > 0 {
            let throttles = self.of_move(id, to).ok_or(MoveError::GivenUp)?;
            is_limited |= !throttles.is_empty();
            let slice = throttles.iter().map(|throttle| throttle.slice_bytes()).fold(bytes, usize::min);
            join_all(throttles.iter().map(|throttle| throttle.pass(slice))).await;
            bytes -= slice;
        }
        Ok(is_limited)
    }

    /// The throttles that limit a move now; None if the cluster does not want it.
    fn of_move(&self, id: PartitionId, to: ShardId) -> Option<Vec<Arc<Throttle>>> {
        let image = self.local_shards.image.load();
        let (place, _) = image.partition(id).zip(image.move_of(id).filter(|one| one.to == to))?;
        let owner = |shard: ShardId| image.owner(shard).map_or(self.controller, |(owner, _)| owner);
        let (source, target) = (owner(place.shard), owner(to));
        let of_source = if source == target { Role::Local } else { Role::Leader };
        Some(
            self.throttle(source, of_source)
                .into_iter()
                .chain(self.throttle(target, Role::Follower))
                .collect(),
        )
    }

    /// None if there is no limit.
    fn throttle(&self, broker: BrokerId, role: Role) -> Option<Arc<Throttle>> {
        let tunables = self.local_shards.tunables()?;
        let rates = tunables.copy_rates.by_broker.get(&broker).unwrap_or(&tunables.copy_rates.default);
        let rate = match role {
            Role::Follower => rates.follower,
            Role::Leader => rates.leader,
            Role::Local => rates.local,
        };
        if rate >= CopyRate::UNLIMITED {
            return None;
        }
        let new = || Arc::new(Throttle::new(Arc::clone(&self.clock), rate));
        let throttle = Arc::clone(self.known.lock().entry((broker, role)).or_insert_with(new));
        throttle.set_rate(rate);
        Some(throttle)
    }
}
