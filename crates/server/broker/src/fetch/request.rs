//! Translates a Fetch request into the partitions to read and the limits of the read.

use std::{sync::Arc, time::Duration};

use klamm_protocol::FetchRequest;

use crate::{
    auth::authorizer::Operation,
    fetch::{
        read::FetchParams,
        sessions::{PartitionKey, RequestedPartition, RequestedPartitions},
    },
    request::{
        context::{Incoming, NoResponse},
        response_budget::UnknownPartitionCounter,
    },
};

/// Returns the partitions that the request lists. Fails if too many of them are unknown.
pub(crate) fn requested_partitions(
    incoming: &Incoming,
    request: &FetchRequest<'_>,
) -> Result<RequestedPartitions, NoResponse> {
    let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let (mut requested, mut unknown) =
        (RequestedPartitions::with_capacity(count), UnknownPartitionCounter::default());
    for topic in &request.topics {
        let name: Arc<str> = Arc::from(&*topic.topic);
        let known = incoming.topic(Operation::Read, &topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            if !known.as_ref().is_ok_and(|topic| topic.has_partition(partition.partition)) {
                unknown.count_one()?;
            }
            let key =
                PartitionKey { name: Arc::clone(&name), id: topic.topic_id, index: partition.partition };
            requested.insert(
                key,
                RequestedPartition {
                    leader_epoch: partition.current_leader_epoch,
                    offset: partition.fetch_offset,
                    bytes_max: partition.partition_max_bytes,
                    reported: None,
                    from_replica: false,
                },
            );
        }
    }
    // A fetch session may retain the map, and a request that repeats a partition leaves capacity unused.
    requested.shrink_to_fit();
    Ok(requested)
}

/// Returns the request's limits, capped by the broker's configuration and the client's quota.
pub(crate) fn fetch_params(
    incoming: &Incoming,
    request: &FetchRequest<'_>,
    read_committed: bool,
) -> FetchParams {
    let quota_bytes = incoming.fetch_bytes_max();
    FetchParams {
        wait: Duration::from_millis(request.max_wait_ms.max(0).unsigned_abs().into()),
        bytes_min: u64::from(request.min_bytes.max(0).unsigned_abs()).min(quota_bytes as u64),
        bytes_max: (request.max_bytes.max(0).unsigned_abs() as usize)
            .min(incoming.broker.tunables().fetch_bytes_max)
            .min(quota_bytes),
        read_committed,
    }
}
