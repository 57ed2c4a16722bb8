//! Rules shared by a shard's owner and its read replicas: which brokers may follow a shard, and the timing of their calls
//! (`docs/adr/0031`).

use std::time::Duration;

use klamm_cluster::{BrokerStatus, Cluster};
use klamm_model::{BrokerId, ShardId, StorageClass};

/// The owner responds to a poll after this time, even if no new entry became durable.
pub(crate) const LONG_POLL_WAIT_MAX: Duration = Duration::from_secs(1);
/// The timeout of a call between a shard's owner and a read replica.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a broker can read a shard without its owner: from its own Raft replica, or from a shared store.
pub(crate) fn can_follow(image: &Cluster, shard: ShardId, broker: BrokerId) -> bool {
    let has_data = match image.class_of(shard) {
        None | Some(StorageClass::Memory | StorageClass::Disk) => false,
        Some(StorageClass::Replicated | StorageClass::Tiered) => {
            image.in_sync(image.replicas(shard)).any(|id| id == broker)
        }
        Some(StorageClass::Object | StorageClass::Postgres | StorageClass::Redis | StorageClass::Tikv) => {
            true
        }
    };
    has_data && image.broker(broker).is_some_and(|known| known.status == BrokerStatus::Live)
}
