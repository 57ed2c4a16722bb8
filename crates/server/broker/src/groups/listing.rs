//! Clients list groups and transactions by adding up the brokers' lists. A shard that is between two brokers would be in none of them.

use std::time::Duration;

use klamm_model::ShardId;
use klamm_protocol::ErrorCode;
use tokio::time::timeout;

use crate::CoordinatorService;

/// How long a listing waits for a shard's next owner. Some clients don't retry after an error.
const OWNER_WAIT_MAX: Duration = Duration::from_secs(10);

impl CoordinatorService {
    /// Waits until each shard of groups that can have an owner is served.
    pub(crate) async fn await_complete_listing(&self) -> Result<(), ErrorCode> {
        let shards = &self.local_shards;
        let is_released = |id: ShardId| {
            shards.image.load().owner(id).is_some_and(|(owner, _)| owner == self.config.id)
                && !shards.serves(id)
        };
        // The other brokers may have responded already, so a retry at this one would not make the sum complete.
        if shards.condition().unreliable.contains(&self.config.id)
            && shards.image.load().group_shards().any(is_released)
        {
            return Err(ErrorCode::NOT_COORDINATOR);
        }
        if shards.peers().is_none() || shards.is_cut_off() {
            return Ok(());
        }
        let is_moving = || {
            let image = shards.image.load();
            image
                .group_shards()
                .any(|id| is_released(id) || image.owner(id).is_none() && !image.lacks_quorum(id))
        };
        let mut changes = shards.image.changes();
        let settled = async { while is_moving() && changes.changed().await.is_ok() {} };
        timeout(OWNER_WAIT_MAX, settled).await.map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    }
}
