//! Checks the size of a Fetch request, and translates it into the limits of the read.

use std::time::Duration;

use klamm_protocol::CompactFetchRequest;

use crate::{
    FetchService,
    auth::authorizer::Operation,
    fetch::requested::FetchParams,
    request::{
        context::{NoResponse, Routed},
        response_budget::{UNKNOWN_PARTITIONS_MAX, UnknownPartitionCounter},
    },
};

/// Fails if the request lists too many unknown partitions.
pub(crate) fn check_unknown_partitions(
    incoming: &Routed<'_, FetchService>,
    request: &CompactFetchRequest<'_>,
) -> Result<(), NoResponse> {
    if request.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() <= UNKNOWN_PARTITIONS_MAX {
        return Ok(());
    }
    let mut unknown = UnknownPartitionCounter::default();
    for topic in &request.topics {
        let known = incoming.topic(Operation::Read, &topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            if !known.as_ref().is_ok_and(|topic| topic.has_partition(partition.partition)) {
                unknown.count_one()?;
            }
        }
    }
    Ok(())
}

/// Returns the request's limits, capped by the broker's configuration and the client's quota.
pub(crate) fn fetch_params(
    incoming: &Routed<'_, FetchService>,
    request: &CompactFetchRequest<'_>,
    read_committed: bool,
) -> FetchParams {
    let quota_bytes = incoming.fetch_bytes_max();
    FetchParams {
        wait: Duration::from_millis(request.max_wait_ms.max(0).unsigned_abs().into()),
        bytes_min: u64::from(request.min_bytes.max(0).unsigned_abs()).min(quota_bytes as u64),
        bytes_max: (request.max_bytes.max(0).unsigned_abs() as usize)
            .min(incoming.service.configs.tunables().fetch_bytes_max)
            .min(quota_bytes),
        read_committed,
    }
}
