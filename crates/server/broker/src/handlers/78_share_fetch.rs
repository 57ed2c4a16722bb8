//! ShareFetch v1-2 (KIP-932): acknowledges records, and acquires further ones. v2: a strict limit on records (KIP-1206), and lock renewals
//! (KIP-1222).
//!
//! Left out: `batch_size`, by which Kafka splits the acquired ranges. Here, adjacent records with the same delivery count form one range.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_model::{PartitionId, TopicId};
use klamm_protocol::{
    ErrorCode, Records, ShareFetchRequest, ShareFetchResponse, Uuid,
    share_fetch::{
        AcquiredRecords, FetchPartition, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
        ShareFetchableTopicResponse,
    },
};

use crate::{
    ShareService,
    cluster::nodes::{LeaderHints, Node},
    observability::traffic::Direction,
    request::{
        context::{NoResponse, Routed},
        response_budget::UnknownPartitionCounter,
    },
    share::{
        exchange::{FetchLimits, PartitionOutcome, PartitionOutcomes, ShareRequestState},
        requests::{Refusal, session_key},
        sessions::{FINAL_EPOCH, OPENING_EPOCH, ShareSession},
    },
};

const ACQUIRE_MODE_BATCH_OPTIMIZED: i8 = 0;
const ACQUIRE_MODE_RECORD_LIMIT: i8 = 1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: ShareFetchRequest<'a>,
) -> Result<ShareFetchResponse<'a>, NoResponse> {
    let bounds = fetch_limits(incoming, &request);
    let session = match open_or_resume_session(incoming, &request) {
        Ok(session) => session,
        Err((error_code, message)) => {
            if error_code == ErrorCode::SHARE_SESSION_LIMIT_REACHED {
                // The client retries immediately after this error, so delay the response by the fetch's wait time.
                incoming.wait_for(tokio::time::sleep(bounds.wait)).await;
            }
            return Ok(ShareFetchResponse {
                error_code,
                error_message: message.map(Into::into),
                ..Default::default()
            });
        }
    };
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| PartitionId { topic: TopicId(topic.topic_id.0), index: *index })
    });
    let (image, mut unknown) =
        (incoming.service.local_shards.image.load(), UnknownPartitionCounter::default());
    let all = requested_partitions(&request).map(|(id, _)| id).chain(session.fetched());
    all.filter(|id| image.partition(*id).is_none()).try_for_each(|_| unknown.count_one())?;
    session.update_partitions(requested_partitions(&request).map(|(id, _)| id), forgotten);

    let settings = incoming.service.configs.share_settings(session.group().as_str());
    incoming.share_sessions.set_lock_duration(settings.rules.lock_ms);
    let acknowledged = requested_partitions(&request).map(|(id, partition)| {
        let batches = partition.acknowledgement_batches.iter();
        (
            id,
            batches
                .map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]))
                .collect(),
        )
    });
    let is_final = request.share_session_epoch == FINAL_EPOCH;
    let mut exchange =
        ShareRequestState::new((incoming, &session, &settings), acknowledged, request.is_renew_ack, is_final);
    if request.share_session_epoch == OPENING_EPOCH {
        exchange.outcomes.extend(session.fetched().into_iter().map(|id| (id, PartitionOutcome::default())));
    }
    if !is_final && request.max_records > 0 && request.max_bytes > 0 {
        (exchange.fetched, exchange.bounds) = (session.rotated_partitions(), bounds);
    }
    let mut outcomes = exchange.run().await;
    if request.share_session_epoch != OPENING_EPOCH {
        outcomes.retain(|_, outcome| {
            outcome.fetch_error.is_some() || outcome.acknowledged.is_some() || !outcome.acquired.is_empty()
        });
    }
    if outcomes.values().all(|outcome| outcome.acquired.is_empty()) {
        // A brief throttle time shows the client why it gets no records, and slows down one that fetches without waiting.
        incoming.mute_briefly(incoming.remaining_fetch_pause(&session.quota_pause));
    }
    count_traffic(incoming, &outcomes);
    Ok(ShareFetchResponse {
        acquisition_lock_timeout_ms: settings.rules.lock_ms,
        ..build_response(incoming, outcomes)
    })
}

fn requested_partitions<'r>(
    request: &'r ShareFetchRequest<'_>,
) -> impl Iterator<Item = (PartitionId, &'r FetchPartition)> {
    request.topics.iter().flat_map(|topic| {
        let id = |partition: &FetchPartition| PartitionId {
            topic: TopicId(topic.topic_id.0),
            index: partition.partition_index,
        };
        topic.partitions.iter().map(move |partition| (id(partition), partition))
    })
}

fn open_or_resume_session(
    incoming: &Routed<'_, ShareService>,
    request: &ShareFetchRequest<'_>,
) -> Result<Arc<ShareSession>, Refusal> {
    let key = session_key(incoming, request.group_id.as_ref(), request.member_id.as_ref())?;
    let (service, epoch) = (&incoming.service, request.share_session_epoch);
    let fetches = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4];
    let acknowledges =
        requested_partitions(request).any(|(_, partition)| !partition.acknowledgement_batches.is_empty());
    if request.is_renew_ack && fetches
        || epoch == OPENING_EPOCH && acknowledges
        || ![ACQUIRE_MODE_BATCH_OPTIMIZED, ACQUIRE_MODE_RECORD_LIMIT].contains(&request.share_acquire_mode)
    {
        return Err((ErrorCode::INVALID_REQUEST, None));
    }
    let session = match epoch {
        OPENING_EPOCH => {
            service.open_share_session(key, (!incoming.is_proxied).then_some(&*incoming.share_sessions))
        }
        _ => service.share_sessions.resume(&key, epoch, service.env.clock.monotonic()),
    };
    session.map_err(|code| (code, None))
}

fn fetch_limits(incoming: &Routed<'_, ShareService>, request: &ShareFetchRequest<'_>) -> FetchLimits {
    let non_negative = |value: i32| value.max(0).unsigned_abs();
    let bytes_max = (non_negative(request.max_bytes) as usize)
        .min(incoming.service.configs.tunables().fetch_bytes_max)
        .min(incoming.fetch_bytes_max());
    FetchLimits {
        wait: Duration::from_millis(non_negative(request.max_wait_ms).into()),
        bytes_min: u64::from(non_negative(request.min_bytes)).min(bytes_max as u64),
        bytes_max,
        records_max: request.max_records.into(),
        splits_batches: request.share_acquire_mode == ACQUIRE_MODE_RECORD_LIMIT,
    }
}

/// Adds the acquired records to the metrics.
fn count_traffic(incoming: &Routed<'_, ShareService>, outcomes: &PartitionOutcomes) {
    for (id, outcome) in outcomes.iter().filter(|(_, outcome)| !outcome.acquired.is_empty()) {
        let bytes = outcome.pieces.iter().map(Bytes::len).sum();
        let records = outcome.acquired.iter().map(|(offsets, _)| offsets.end - offsets.start).sum();
        incoming.service.requests.traffic.count(id.topic, Direction::Out, bytes, records);
        incoming.activity.note_fetched(id.topic);
    }
}

fn build_response<'a>(
    incoming: &Routed<'_, ShareService>,
    outcomes: PartitionOutcomes,
) -> ShareFetchResponse<'a> {
    let (mut responses, mut hints) =
        (Vec::<ShareFetchableTopicResponse<'a>>::new(), LeaderHints::new(incoming));
    for (id, outcome) in outcomes {
        let topic_id = Uuid(id.topic.0);
        let (error_code, error_message) = outcome.fetch_error.unwrap_or_default();
        let (acknowledge_error_code, acknowledge_message) =
            outcome.acknowledged.and_then(Result::err).unwrap_or_default();
        let leader = [error_code, acknowledge_error_code]
            .into_iter()
            .find_map(|code| hints.leader(code, "", topic_id, id.index));
        let is_not_leader = [error_code, acknowledge_error_code].contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let (leader_id, leader_epoch) = leader.unwrap_or(if is_not_leader { (-1, -1) } else { (0, 0) });
        let acquired = outcome.acquired.into_iter().map(|(offsets, delivery_count)| AcquiredRecords {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            delivery_count,
        });
        let partition = PartitionData {
            partition_index: id.index,
            error_code,
            error_message: error_message.map(Into::into),
            acknowledge_error_code,
            acknowledge_error_message: acknowledge_message.map(Into::into),
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            records: Records::Segments(outcome.pieces),
            acquired_records: acquired.collect(),
        };
        match responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => responses.push(ShareFetchableTopicResponse { topic_id, partitions: vec![partition] }),
        }
    }
    let endpoint = |node: Node| NodeEndpoint {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    };
    ShareFetchResponse {
        responses,
        node_endpoints: hints.nodes().map(endpoint).collect(),
        ..Default::default()
    }
}
