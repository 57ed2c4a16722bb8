//! Reserves offsets for in-memory partitions. Such a partition uses only offsets that shard 0 has reserved for it, so the next block is
//! reserved well before the current one runs out.

use std::sync::Arc;

use klamm_model::PartitionId;
use klamm_partition::Produced;

use crate::ProduceService;

/// The `tracing` target that users' log filters use for these lines.
const LOG_TARGET: &str = "klamm_broker::handlers::produce";
/// The next block is reserved when fewer offsets than this are left.
const RESERVED_OFFSETS_LEFT_MIN: i64 = klamm_cluster::OFFSETS_PER_RESERVATION / 2;

/// Whether an appended batch triggers the next reservation. The batch that crosses the threshold does, and so does any batch very near
/// the end of the block.
pub(super) fn is_reservation_due(produced: &Produced) -> bool {
    let threshold = produced.reserved_end.saturating_sub(RESERVED_OFFSETS_LEFT_MIN);
    let crosses_threshold = produced.base_offset < threshold && produced.next_offset >= threshold;
    let is_urgent =
        produced.next_offset >= produced.reserved_end.saturating_sub(RESERVED_OFFSETS_LEFT_MIN / 4);
    produced.reserved_end != i64::MAX && (crosses_threshold || is_urgent)
}

/// Starts a task that reserves the next block. It does not retry, because each batch that is refused for lack of offsets starts another.
pub(super) fn reserve_offsets_in_background(service: &Arc<ProduceService>, id: PartitionId) {
    let service = Arc::clone(service);
    tokio::spawn(async move {
        if let Err(error) = service.local_shards.reserve_offsets(id).await
            && service.reservation_log_limit.allows(service.env.clock.monotonic())
        {
            let image = service.local_shards.image.load();
            let topic = image.topic(id.topic).map(|topic| topic.name.as_str());
            tracing::warn!(target: LOG_TARGET, topic, partition = id.index, %error, "can't reserve offsets; the partition takes no records until it succeeds");
        }
    });
}
