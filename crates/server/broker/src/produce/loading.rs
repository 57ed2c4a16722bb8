//! Holds a Produce request briefly while this broker is still loading one of its shards, so that the client need not retry.

use std::{collections::BTreeSet, time::Duration};

use klamm_model::ShardId;
use klamm_protocol::ProduceRequest;
use tokio::time::timeout;

use crate::{ProduceService, request::context::Routed};

/// The longest wait for a loading shard. The wait also delays the connection's other partitions.
const LOADING_TIMEOUT: Duration = Duration::from_secs(2);
/// After a wait has timed out, the connection's requests do not wait for this long: the shard may have halted.
const LOADING_COOLDOWN: Duration = Duration::from_secs(30);

/// Waits for those shards of the request that are assigned to this broker but not served yet.
pub(crate) async fn wait_for_loading_shards(
    incoming: &Routed<'_, ProduceService>,
    request: &ProduceRequest<'_>,
    arrived: Duration,
) {
    let service = &incoming.service;
    let unserved = unserved_shards(service, request);
    let is_loading = |id: &ShardId| {
        let owner = service.local_shards.image.load().shard(*id).and_then(|shard| shard.owner);
        owner == Some(service.config.id) && !service.local_shards.serves(*id)
    };
    if !unserved.iter().any(is_loading) || arrived < *incoming.produce_order.loading_cooldown_end.lock() {
        return;
    }
    let mut changes = service.local_shards.image.changes();
    let loaded = async { while unserved.iter().any(is_loading) && changes.changed().await.is_ok() {} };
    let deadline = arrived + LOADING_TIMEOUT.min(Duration::from_millis(request.timeout_ms.max(0) as u64) / 2);
    let left = deadline.saturating_sub(service.env.clock.monotonic());
    if incoming.wait_for(timeout(left, loaded)).await.is_err() {
        *incoming.produce_order.loading_cooldown_end.lock() = deadline + LOADING_COOLDOWN;
    }
}

/// Returns the shards of the request's partitions that this broker does not serve.
fn unserved_shards(service: &ProduceService, request: &ProduceRequest<'_>) -> BTreeSet<ShardId> {
    let served = service.local_shards.shards();
    let mut unserved = BTreeSet::<ShardId>::new();
    for data in &request.topic_data {
        let Ok(topic) = service.metadata.topic(&data.name, data.topic_id) else { continue };
        let indexes =
            data.partition_data.iter().filter_map(|partition| usize::try_from(partition.index).ok());
        let shards = indexes.filter_map(|index| Some(topic.partitions.get(index)?.shard));
        unserved.extend(shards.filter(|shard| !served.contains_key(shard)));
    }
    unserved
}
