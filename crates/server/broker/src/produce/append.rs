//! Submits the admitted batches of a Produce request to their shards, and turns the replies into partition responses.
//!
//! Invariant: the enqueue lock is released only after each submission was polled once. That poll puts the batches into the shard's queue,
//! or among the waiters of a full queue, so the connection's next request can't overtake them.

use std::{collections::BTreeMap, future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures_util::future::join_all;
use klamm_model::{PartitionId, ShardId};
use klamm_partition::{ProduceError, Reply};
use klamm_protocol::{
    ErrorCode, ProduceRequest,
    produce::{PartitionProduceResponse, TopicProduceResponse},
};
use klamm_records::BatchHeader;
use klamm_shard::{Ack, Patience, ShardError};
use tokio::time::{sleep, timeout};

use crate::{
    PartitionShard, ProduceService,
    limits::error::LimitError,
    produce::{
        failed_batches::{BatchSequence, PREDECESSOR_FAILED_MESSAGE},
        order::EnqueueGuard,
        patience::span_ms,
        plan::{AppendPlan, ShardBatches},
        refusal::BatchRejection,
        relay::relay,
        reservation::{is_reservation_due, reserve_offsets_in_background},
        response::{ResponseIndex, error_response},
        send_pattern::{BatchShape, TrackedRequest},
        staged_format::{Outcome, StagedRequest},
        window::InFlightGuard,
    },
    request::{context::Routed, errors},
};

/// The parameters that a request's submissions share.
#[derive(Clone, Copy)]
struct SubmitOptions {
    ack: Ack,
    /// Each shard's share of the request's frame. A retained batch pins the whole frame, so the shards are charged for all of it.
    pinned_bytes: usize,
    /// How long to wait for the replicas that `min.insync.replicas` requires beyond a majority.
    replication_timeout: Duration,
    patience: Patience,
}

/// The outcome of one shard's batches.
struct ShardAppendResult {
    targets: Vec<(ResponseIndex, PartitionId)>,
    /// A reply for each target, in the same order.
    replies: Result<Vec<Reply>, ShardError>,
    /// Whether the required replicas received the batches in time.
    is_replicated: bool,
}

/// Appends the plan's batches and returns the final response of each partition. If the future is dropped, the batches that are still
/// queued are revoked.
pub(crate) async fn append<'a>(
    incoming: &Routed<'_, ProduceService>,
    plan: AppendPlan<'a>,
    mut enqueue_guard: EnqueueGuard<'_>,
    acks: i16,
    timeout_ms: i32,
) -> Vec<TopicProduceResponse<'a>> {
    let first_batches = reorderable_first_batches(incoming, &plan);
    if !first_batches.is_empty() {
        incoming.produce_order.first_batches.lock().extend(&first_batches);
    }
    let tracked = if acks == 0 { None } else { track_send_pattern(incoming, &plan) };
    let patience = patience(incoming, &plan);
    let AppendPlan { shards, relayed, transactional_id, joins_transaction, idempotent, mut responses } = plan;
    let is_held = joins_transaction || tracked.as_ref().is_some_and(|tracked| tracked.holds_client_back);
    let held = is_held.then(|| incoming.service.local_shards.held_clients().hold(&incoming.client.name));
    let is_idempotent = !idempotent.is_empty();
    let completion = is_idempotent.then(|| enqueue_guard.reserve_completion_position());
    let in_flight =
        if is_idempotent { track_in_flight_request(incoming, &shards, !relayed.is_empty()) } else { None };
    let options = SubmitOptions {
        ack: if acks == -1 { Ack::Durable } else { Ack::Written },
        pinned_bytes: incoming.frame.len() / (shards.len() + relayed.len()).max(1),
        replication_timeout: Duration::from_millis(timeout_ms.max(0) as u64),
        patience,
    };

    // Queue the batches by polling each submission once. This does not yield.
    let submissions = join_all(shards.into_values().map(|batches| submit(batches, options)));
    let mut submissions = pin!(submissions);
    let first_poll = poll_fn(|context| Poll::Ready(submissions.as_mut().poll(context))).await;
    let mut relays = Vec::new();
    for (owner, batches) in relayed {
        let (targets, batches): (Vec<_>, _) = batches.into_iter().unzip();
        let request =
            StagedRequest { version: incoming.version, transactional_id: transactional_id.clone(), batches };
        relays.push((targets, relay(incoming, owner, request)));
    }
    if let Some(in_flight) = &in_flight {
        expedite_stalled_shards(incoming, in_flight);
    }

    drop(enqueue_guard);

    // Wait for the shards.
    let results = match first_poll {
        Poll::Ready(results) => results,
        Poll::Pending => submissions.await,
    };
    for result in results {
        apply_shard_result(incoming, result, &mut responses);
    }
    for (targets, outcomes) in relays {
        apply_relay_result(&targets, &outcomes.await, &mut responses);
    }

    drop(held);

    // The error of an idempotent batch depends on the outcomes of earlier ones, so requests complete in order.
    if let Some(mut completion) = completion {
        let stored = in_flight.map(|in_flight| (in_flight, incoming.service.env.clock.monotonic()));
        completion.wait_for_previous().await;
        record_idempotent_outcomes(incoming, &idempotent, &mut responses);
        for partition in &first_batches {
            incoming.produce_order.first_batches.lock().remove(partition);
        }
        if let Some((in_flight, stored_at)) = stored
            && !incoming.produce_order.produce_pattern.is_held_back()
        {
            pace_response(incoming.service, in_flight, stored_at).await;
        }
    }
    let now = incoming.service.env.clock.monotonic();
    incoming.produce_order.rhythm.on_response(now);
    if let Some(tracked) = tracked {
        tracked.on_response(now);
    }
    responses
}

/// Returns how long the request may wait to share a write. A transaction's commit waits for its batches, so by default they do not wait.
fn patience(incoming: &Routed<'_, ProduceService>, plan: &AppendPlan<'_>) -> Patience {
    let headers = || plan.batch_headers().map(|(_, header)| header);
    match incoming.service.configs.tunables().write_interval {
        Some(period) => Patience::Always(period),
        None if headers().any(|header| header.attributes.is_transactional()) => Patience::None,
        None => {
            let now = incoming.service.env.clock.monotonic();
            incoming.produce_order.rhythm.on_request(now, span_ms(headers()), incoming.peer)
        }
    }
}

/// Returns the partitions that get a producer's first batch, and may accept any sequence number from that producer (ADR 0010). If the
/// shard refused that batch, it would append the next one in its place.
fn reorderable_first_batches(
    incoming: &Routed<'_, ProduceService>,
    plan: &AppendPlan<'_>,
) -> Vec<PartitionId> {
    let is_reorderable = |(_, header): &(PartitionId, &BatchHeader)| {
        let is_first = header.has_producer_id() && (header.producer_epoch, header.base_sequence) == (0, 0);
        is_first && header.producer_id < incoming.service.local_shards.image.load().forgotten_below()
    };
    plan.batch_headers().filter(is_reorderable).map(|(partition, _)| partition).collect()
}

/// Waits for the connection's earlier requests if this one has a partition whose first batch has no outcome yet.
pub(crate) async fn wait_for_first_batches(
    incoming: &Routed<'_, ProduceService>,
    request: &ProduceRequest<'_>,
    guard: &mut EnqueueGuard<'_>,
) {
    let must_wait = {
        let unsettled = incoming.produce_order.first_batches.lock();
        !unsettled.is_empty()
            && request.topic_data.iter().any(|data| {
                let Ok(topic) = incoming.service.metadata.topic(&data.name, data.topic_id) else {
                    return false;
                };
                data.partition_data
                    .iter()
                    .any(|each| unsettled.contains(&PartitionId { topic: topic.id, index: each.index }))
            })
    };
    if must_wait {
        guard.wait_for_earlier_requests().await;
    }
}

/// Adds the request to its connection's pattern, if it may wait for the put budget.
fn track_send_pattern<'r>(
    incoming: &'r Routed<'r, ProduceService>,
    plan: &AppendPlan<'_>,
) -> Option<TrackedRequest<'r>> {
    let is_remote =
        !plan.relayed.is_empty() || plan.shards.values().any(|batches| batches.shard.shard.is_remote());
    if !is_remote || incoming.service.process.put_interval().is_zero() {
        return None;
    }
    let (largest, clock) = (
        plan.batch_headers().map(|(_, header)| header).max_by_key(|header| header.batch_length)?,
        &incoming.service.env.clock,
    );
    Some(
        incoming
            .produce_order
            .produce_pattern
            .on_request(clock.monotonic(), BatchShape::of(largest, clock.wall_ms())),
    )
}

/// Counts the request in its connection's window of in-flight requests, if it writes to a remote store.
fn track_in_flight_request<'r>(
    incoming: &'r Routed<'r, ProduceService>,
    shards: &BTreeMap<ShardId, ShardBatches>,
    is_relayed: bool,
) -> Option<InFlightGuard<'r>> {
    let remote = shards.iter().filter(|(_, batches)| batches.shard.shard.is_remote());
    let remote: Vec<ShardId> = remote.map(|(&id, _)| id).collect();
    let (window, clock) = (&incoming.produce_order.window, &incoming.service.env.clock);
    (is_relayed || !remote.is_empty())
        .then(|| window.track_request(incoming.frame.len(), remote, clock.monotonic()))
}

/// Spreads the responses to a producer with a full window over the put interval.
async fn pace_response(service: &ProduceService, in_flight: InFlightGuard<'_>, stored_at: Duration) {
    let (interval, clock) = (service.process.put_interval(), &service.env.clock);
    if interval.is_zero() {
        return;
    }
    let delay = in_flight.response_delay(clock.monotonic());
    if !delay.is_zero() {
        Box::pin(sleep(delay)).await;
    }
    in_flight.on_response(stored_at, clock.monotonic(), interval);
}

/// If the producer's window is full, asks the shards that it waits for to write without gathering further batches.
fn expedite_stalled_shards(incoming: &Routed<'_, ProduceService>, in_flight: &InFlightGuard<'_>) {
    for id in in_flight.shards_blocking_producer() {
        if let Some(served) = incoming.service.local_shards.shards().get(&id) {
            served.shard.expedite();
        }
    }
}

/// Submits the batches of one shard, and waits for its replies and the required replicas.
fn submit(batches: ShardBatches, options: SubmitOptions) -> impl Future<Output = ShardAppendResult> {
    // Drop the shard's view here, so that the future does not keep it alive.
    let ShardBatches {
        shard: PartitionShard { shard, replication, .. },
        commands,
        targets,
        replicas_required,
    } = batches;
    async move {
        let replies =
            shard.submit_revocable(commands, options.ack, options.pinned_bytes, options.patience).await;
        let is_replicated = match &replication {
            Some(replication) if replicas_required > 0 => {
                timeout(options.replication_timeout, replication.reach(replicas_required)).await.is_ok()
            }
            _ => true,
        };
        ShardAppendResult { targets, replies, is_replicated }
    }
}

/// Fills in the responses of one shard's partitions.
fn apply_shard_result(
    incoming: &Routed<'_, ProduceService>,
    result: ShardAppendResult,
    responses: &mut [TopicProduceResponse<'_>],
) {
    let mut replies = result.replies.map(Vec::into_iter);
    for (at, partition) in result.targets {
        let response = at.get_mut(responses);
        match &mut replies {
            Ok(replies) => apply_reply(incoming.service, partition, replies.next(), response),
            Err(error) => response.error_code = errors::shard_error_code(error),
        }
        if !result.is_replicated && response.error_code.is_ok() {
            response.error_code = ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND;
        }
    }
}

/// Fills in the responses of the partitions that one owner in another zone has.
fn apply_relay_result(
    targets: &[ResponseIndex],
    result: &Result<Vec<Outcome>, BatchRejection>,
    responses: &mut [TopicProduceResponse<'_>],
) {
    for (position, at) in targets.iter().enumerate() {
        let response = at.get_mut(responses);
        *response = match result {
            Ok(outcomes) => Outcome { index: response.index, ..outcomes[position].clone() },
            Err(rejection) => error_response(response.index, rejection.clone()),
        };
    }
}

/// Fills in the response of one partition, and reserves more offsets if the partition is running out of them.
pub(super) fn apply_reply(
    service: &Arc<ProduceService>,
    partition: PartitionId,
    reply: Option<Reply>,
    response: &mut PartitionProduceResponse<'_>,
) {
    match reply {
        Some(Reply::Produced(Ok(produced))) => {
            response.base_offset = produced.base_offset;
            response.log_append_time_ms = produced.append_time_ms;
            response.log_start_offset = produced.log_start_offset;
            if produced.is_new_producer {
                service.limits.count_new_producer(partition);
            }
            if is_reservation_due(&produced) {
                reserve_offsets_in_background(service, partition);
            }
        }
        Some(Reply::Produced(Err(error))) => {
            if error == ProduceError::Unreserved {
                // An earlier reservation failed or has not finished.
                reserve_offsets_in_background(service, partition);
            }
            let (mut error_code, mut message) = errors::produce_error(error);
            if let Some(limit) = service.limits.limit_behind(partition, error) {
                message = service.limits.refuse_state(&limit).1;
                if matches!(limit, LimitError::Records { is_final: false, .. }) {
                    error_code = errors::produce_error(ProduceError::Full).0;
                }
            }
            response.error_code = error_code;
            response.error_message = Some(message.into());
        }
        _ => response.error_code = ErrorCode::KAFKA_STORAGE_ERROR,
    }
}

/// Records the outcome of each idempotent batch. A sequence gap that an earlier retriable error caused gets that error instead.
fn record_idempotent_outcomes(
    incoming: &Routed<'_, ProduceService>,
    idempotent: &[(ResponseIndex, BatchSequence)],
    responses: &mut [TopicProduceResponse<'_>],
) {
    let mut failed_batches = incoming.produce_order.failed_batches.lock();
    let now = incoming.service.env.clock.monotonic();
    for &(at, sequence) in idempotent {
        let response = at.get_mut(responses);
        let code = failed_batches.record_outcome(sequence, response.error_code, now);
        if code != response.error_code {
            response.error_code = code;
            response.error_message = Some(PREDECESSOR_FAILED_MESSAGE.into());
        }
    }
}
