//! Produce v3-13, with acks 0, 1 and all, and idempotent batches. v8: bad records are reported one by one. v10: errors name the
//! partition's leader (KIP-951). v13: topics by id.
//!
//! Each partition gets exactly one batch. If a request names a partition twice, the last batch counts. A transactional batch is
//! appended only once its partition is known to be part of the transaction (KIP-890).
//!
//! The requests of one connection run concurrently, but their batches reach the shards in the order of the requests: a request holds
//! the connection's enqueue lock until its batches are queued. Most requests get that far in their first poll.

use klamm_protocol::{ErrorCode, ProduceRequest, ProduceResponse, produce::TopicProduceResponse};
use klamm_records::single;
use klamm_security::Quota;

use crate::{
    ProduceService,
    auth::authorizer::{Operation, Resource},
    produce::{
        admission::BatchAdmission,
        append::{append, wait_for_first_batches},
        loading::wait_for_loading_shards,
        relay::wait_if_routes_changed,
        response::with_leader_hints,
    },
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ProduceService>,
    request: ProduceRequest<'a>,
) -> Result<ProduceResponse<'a>, NoResponse> {
    // Wait for the connection's earlier requests. No await may precede this one, or a later request could overtake this one.
    let arrived = incoming.service.env.clock.monotonic();
    let mut enqueue_guard = incoming.produce_order.lock_enqueue().await;
    wait_for_loading_shards(incoming, &request, arrived).await;
    wait_for_first_batches(incoming, &request, &mut enqueue_guard).await;
    wait_if_routes_changed(incoming, &mut enqueue_guard).await;

    // Authorize and validate the batches, and group them by shard. `admission` accounts for their memory until the handler returns.
    let transactional_id = authorized_transactional_id(incoming, request.transactional_id.as_deref());
    let request_error = request_error(incoming, &request, transactional_id.is_some());
    let mut admission = BatchAdmission::new(incoming, request.acks, request_error, arrived);
    let mut plan = admission.admit_topics(request.topic_data).await;
    if let Some(id) = transactional_id {
        Box::pin(plan.verify_transaction_partitions(incoming, id)).await;
    }
    plan.record_failed_batches(incoming, arrived);

    // Thousands of requests can wait for one put to an object store, so the quota must throttle them before they complete.
    let charges_first = incoming.service.process.has_object_store();
    if charges_first {
        incoming.charge(Quota::Produce, incoming.frame.len() as f64);
    }

    // Queue the batches, let the next request proceed, and wait for the shards.
    let responses = append(incoming, plan, enqueue_guard, request.acks, request.timeout_ms).await;

    // Log the errors, charge the quota, and respond.
    incoming.service.requests.request_log.log_refused_batches(incoming, &responses);
    if !charges_first {
        incoming.charge(Quota::Produce, incoming.frame.len() as f64);
    }
    incoming.count_zone_traffic("", || incoming.frame.len());
    if request.acks == 0 {
        return Err(finish_without_response(incoming, &responses));
    }
    Ok(with_leader_hints(incoming, responses).await)
}

/// Returns the request's transactional id if the principal may write to it.
fn authorized_transactional_id<'id>(
    incoming: &Routed<'_, ProduceService>,
    id: Option<&'id str>,
) -> Option<&'id str> {
    let id = id?;
    incoming.authorize(Operation::Write, Resource::TransactionalId(id)).then_some(id)
}

/// Returns the error that fails every partition of the request, if there is one.
fn request_error(
    incoming: &Routed<'_, ProduceService>,
    request: &ProduceRequest<'_>,
    may_transact: bool,
) -> Option<ErrorCode> {
    if !(-1..=1).contains(&request.acks) {
        Some(ErrorCode::INVALID_REQUIRED_ACKS)
    } else if !may_transact && has_transactional_batch(incoming, request) {
        // The request's non-transactional batches fail too.
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else {
        None
    }
}

fn has_transactional_batch(incoming: &Routed<'_, ProduceService>, request: &ProduceRequest<'_>) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut records = partitions.filter_map(|partition| partition.records.as_ref());
    records.any(|records| {
        let records = records.in_frame(&incoming.frame);
        single(&records).is_ok_and(|batch| batch.header().attributes.is_transactional())
    })
}

/// Finishes a request with `acks=0`, which has no response. Closing the connection is the only way to report a lost batch; the client then
/// refreshes its metadata.
fn finish_without_response(
    incoming: &Routed<'_, ProduceService>,
    responses: &[TopicProduceResponse<'_>],
) -> NoResponse {
    let mut codes = responses.iter().flat_map(|topic| &topic.partition_responses).map(|p| p.error_code);
    match codes.find(|code| code.is_err()) {
        Some(code) => {
            incoming.activity.count_error(incoming.service.env.clock.monotonic(), code);
            NoResponse::Close(format!("a batch with acks=0 was refused: {}", code.name()))
        }
        None => NoResponse::NotRequested,
    }
}
