//! The steps that a proxy adds to a fetch from its read replicas (`docs/adr/0074`). The client takes it for the leader, so it can't
//! redirect the client. It asks the owner for each partition that a replica can't serve.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_model::BrokerId;
use klamm_partition::AbortedTransaction;
use klamm_protocol::{
    ErrorCode, FetchRequest, encode_request_frame,
    fetch::{FetchPartition, FetchTopic, PartitionData},
};
use tokio::time::{sleep, timeout};

use crate::{
    FetchService,
    auth::authorizer::Operation,
    cluster::leader_query::{self, LENGTH_BYTES},
    fetch::{
        partition_set::PartitionSet,
        requested::{FetchParams, RequestedPartitions},
        result::PartitionResult,
    },
    request::context::Routed,
    zones::forward,
};

/// How long an owner waits for records. The fetch's other partitions are not watched meanwhile.
const OWNER_WAIT_MAX: Duration = Duration::from_millis(100);
const OWNER_TIMEOUT: Duration = Duration::from_secs(3);
const OWNER_RESPONSE_BYTES_MAX: usize = 4 << 20;
const REPLICA_ERRORS: [ErrorCode; 2] = [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::UNKNOWN_LEADER_EPOCH];

/// Lets the read replicas catch up for the partitions whose offsets this connection or session has not received yet. Otherwise, a consumer
/// that stops at the end could miss records that were acknowledged before it started.
pub(super) async fn catch_up_new_partitions(incoming: &Routed<'_, FetchService>, partitions: &PartitionSet) {
    let mut owners = BTreeMap::new();
    for position in partitions.unknown_to_consumer() {
        let key = partitions.key(position);
        if let Ok(topic) = incoming.topic(Operation::Read, &key.name, key.id)
            && let Some((shard, owner)) = incoming.proxied_owner(&topic, key.index)
        {
            owners.insert(shard, owner);
        }
    }
    let mut waits = Vec::new();
    for (shard, owner) in owners {
        waits.push(Box::pin(incoming.service.replicas.catch_up_read_replica(shard, owner)));
    }
    incoming.wait_for(join_all(waits)).await;
}

/// Starts the read replicas that a fetch needs. Returns the owner of each proxied partition, by its position.
pub(super) async fn start_replicas(
    incoming: &Routed<'_, FetchService>,
    requested: &RequestedPartitions,
) -> BTreeMap<usize, BrokerId> {
    let (mut owners, mut shards) = (BTreeMap::new(), BTreeSet::new());
    for (position, (key, _)) in requested.iter().enumerate() {
        if let Ok(topic) = incoming.topic(Operation::Read, &key.name, key.id)
            && let Some((shard, owner)) = incoming.proxied_owner(&topic, key.index)
        {
            owners.insert(position, owner);
            shards.insert(shard);
        }
    }
    incoming.wait_for(incoming.service.replicas.load_read_replicas(&shards)).await;
    owners
}

/// Replaces the errors of read replicas with the owners' results. `results` has one for each requested partition.
pub(super) async fn complete_from_owners(
    incoming: &Routed<'_, FetchService>,
    owners: &BTreeMap<usize, BrokerId>,
    (requested, params): (&RequestedPartitions, &FetchParams),
    results: &mut [PartitionResult],
) {
    let mut missing = BTreeMap::<BrokerId, Vec<usize>>::new();
    for (position, owner) in owners {
        if REPLICA_ERRORS.contains(&results[*position].error) {
            missing.entry(*owner).or_default().push(*position);
        }
    }
    if missing.is_empty() {
        return;
    }
    let has_records = results.iter().any(|result| result.bytes() > 0);
    let share = FetchParams {
        wait: if has_records { Duration::ZERO } else { params.wait.min(OWNER_WAIT_MAX) },
        bytes_max: (params.bytes_max / missing.len()).min(OWNER_RESPONSE_BYTES_MAX),
        ..*params
    };
    let mut fetches = Vec::new();
    for (owner, positions) in missing {
        fetches.push(Box::pin(timeout(
            OWNER_TIMEOUT,
            fetch_from_owner(incoming, owner, positions, requested, &share),
        )));
    }
    let fetched: Vec<_> = join_all(fetches).await.into_iter().flatten().flatten().flatten().collect();
    if fetched.is_empty() {
        // The client retries at this broker, and some clients have no backoff.
        return incoming.wait_for(sleep(share.wait)).await;
    }
    let is_within_quota = incoming.try_charge_fetched_bytes(fetched.iter().map(PartitionResult::bytes).sum());
    for result in fetched {
        let position = result.position;
        results[position] = result;
        if !is_within_quota {
            results[position].drop_records();
        }
    }
    // The replicas and each owner have applied the limit separately.
    let mut bytes = 0;
    for result in results {
        if bytes > 0 && bytes + result.bytes() > params.bytes_max {
            result.drop_records();
        }
        bytes += result.bytes();
    }
}

async fn fetch_from_owner(
    incoming: &Routed<'_, FetchService>,
    owner: BrokerId,
    positions: Vec<usize>,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> Option<Vec<PartitionResult>> {
    let frame =
        forward::send(incoming, owner, encode_fetch(incoming, &positions, requested, params)?).await?;
    let response = leader_query::decode::<FetchRequest<'_>>(&frame, incoming.version)?;
    let partitions: Vec<_> = response.responses.into_iter().flat_map(|topic| topic.partitions).collect();
    let expected = positions.iter().map(|position| requested[*position].0.index);
    let is_complete = partitions.iter().map(|partition| partition.partition_index).eq(expected);
    is_complete.then(|| positions.into_iter().zip(partitions).map(to_result).collect())
}

fn encode_fetch(
    incoming: &Routed<'_, FetchService>,
    positions: &[usize],
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> Option<Bytes> {
    let topic = |position: &usize| {
        let (key, requested) = &requested[*position];
        let partition = FetchPartition {
            partition: key.index,
            current_leader_epoch: requested.leader_epoch,
            fetch_offset: requested.offset,
            partition_max_bytes: requested.bytes_max,
            ..Default::default()
        };
        FetchTopic { topic: key.name.to_string().into(), topic_id: key.id, partitions: vec![partition] }
    };
    let request = FetchRequest {
        max_wait_ms: params.wait.as_millis() as i32,
        min_bytes: 1,
        max_bytes: params.bytes_max as i32,
        isolation_level: params.read_committed.into(),
        topics: positions.iter().map(topic).collect(),
        ..Default::default()
    };
    // The whole client id, because it can contain a filter.
    let frame = encode_request_frame(
        incoming.version,
        incoming.correlation_id,
        Some(incoming.client.raw()),
        &request,
    );
    Some(Bytes::from(frame.ok()?.concat()).slice(LENGTH_BYTES..))
}

fn to_result((position, partition): (usize, PartitionData<'_>)) -> PartitionResult {
    let aborted = partition.aborted_transactions.iter().flatten();
    let pieces = partition.records.iter().flat_map(|records| records.pieces());
    PartitionResult {
        position,
        error: partition.error_code,
        high_watermark: partition.high_watermark,
        last_stable_offset: partition.last_stable_offset,
        log_start: partition.log_start_offset,
        aborted: aborted
            .map(|each| AbortedTransaction::starting_at(each.producer_id, each.first_offset))
            .collect(),
        pieces: pieces.filter(|piece| !piece.is_empty()).map(Bytes::copy_from_slice).collect(),
    }
}
