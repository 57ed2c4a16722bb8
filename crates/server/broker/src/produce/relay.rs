//! The proxy's side of a write to another zone: it stages admitted batches in the object store, and calls their owner with a reference.
//!
//! A lane is the queue for one owner, with a task that runs while the lane has work. Invariant: a lane's calls are numbered in the order
//! of its requests, and the first call that fails ends the lane with all its requests.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use klamm_machine::Corrupt;
use klamm_model::{BrokerId, Bug, planted};
use klamm_peer::PeerError;
use klamm_protocol::ErrorCode;
use klamm_shard::{Admission, StagingWriter, StorageError};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    lanes::{APPEND_TIMEOUT, Callers, LaneKey, LaneQueue, RelayResult, request_bytes},
    order::{EnqueueGuard, RouteVersion},
    refusal::BatchRejection,
    response::empty_response,
    staged_format::{Outcome, StagedRequest, decode_outcomes, encode_requests},
};
use crate::{
    ProduceService,
    cluster::calls::{AppendStaged, AppendStagedForHeld, StagedReference},
    request::context::Routed,
};

const CALLS_IN_FLIGHT_MAX: usize = 8;
const STAGING_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a waiting lane drops the requests of closed connections. Other requests count against their connection's memory limit.
const PURGE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error("the object store did not take them: {0}")]
    Store(#[from] StorageError),
    #[error("the object store did not respond within {} s", STAGING_TIMEOUT.as_secs())]
    StoreTimeout,
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the owner is no longer live")]
    OwnerGone,
    #[error("this broker is fenced, or has lost contact with the controller")]
    CutOff,
    #[error(transparent)]
    Response(#[from] Corrupt),
}

impl RelayError {
    /// Returns a retriable error, without the store's or the cluster's internal names.
    fn rejection(&self) -> BatchRejection {
        match self {
            Self::Store(_) | Self::StoreTimeout => {
                BatchRejection::new(ErrorCode::KAFKA_STORAGE_ERROR, "the object store did not take the batch")
            }
            Self::Peer(_) | Self::OwnerGone | Self::CutOff | Self::Response(_) => BatchRejection::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "the partition's owner in another zone did not confirm the batch",
            ),
        }
    }
}

/// Waits for the connection's earlier requests if a lane has failed or a shard has moved since the last one. Otherwise a batch could take a
/// new lane past its failed predecessor, and a partition that has forgotten the producer would accept it (`docs/adr/0010`).
pub(crate) async fn wait_if_routes_changed(
    incoming: &Routed<'_, ProduceService>,
    guard: &mut EnqueueGuard<'_>,
) {
    let service = &incoming.service;
    let routes = || {
        let epochs =
            service.local_shards.image.load().shards().map(|(_, shard)| u64::from(shard.epoch.0)).sum();
        RouteVersion { lane_failures: service.relay_lanes.failures.load(Relaxed), epochs }
    };
    if incoming.may_proxy() && *incoming.produce_order.routes.lock() != routes() {
        guard.wait_for_earlier_requests().await;
        *incoming.produce_order.routes.lock() = routes();
    }
}

/// Queues a request before it returns, unless a lane has failed since [`wait_if_routes_changed`]. The future has an outcome for each batch.
pub(super) fn relay(
    incoming: &Routed<'_, ProduceService>,
    owner: BrokerId,
    request: StagedRequest,
) -> impl Future<Output = RelayResult> + use<> {
    let ((caller, result), key) = (oneshot::channel(), (owner, !request.transactional_id.is_empty()));
    let (service, known_failures) = (&incoming.service, incoming.produce_order.routes.lock().lane_failures);
    let mut queues = service.relay_lanes.queues.lock();
    if service.relay_lanes.failures.load(Relaxed) == known_failures {
        let queue = queues.entry(key).or_insert_with(|| {
            let writer = service.process.staging().expect("a proxy has a store").writer();
            let (id, completed) = (service.env.entropy.u64(), AtomicU64::new(0));
            tokio::spawn(Lane { service: Arc::clone(service), key, id, writer, completed }.run());
            LaneQueue::default()
        });
        queue.bytes += request_bytes(&request);
        queue.requests.push_back((request, caller));
        queue.wake.notify_one();
    }
    async { result.await.unwrap_or_else(|_| Err(RelayError::OwnerGone.rejection())) }
}

struct Lane {
    service: Arc<ProduceService>,
    key: LaneKey,
    id: u64,
    writer: Box<dyn StagingWriter>,
    /// The number of calls that have succeeded.
    completed: AtomicU64,
}

impl Lane {
    async fn run(self) {
        let (lanes, owner, mut in_flight) = (&self.service.relay_lanes, self.key.0, VecDeque::new());
        let result = tokio::select! { biased;
            () = self.service.local_shards.wait_until_not_live(owner) => Err(RelayError::OwnerGone),
            result = self.relay_until_idle(&mut in_flight) => result,
        };
        let Err(error) = result else { return };
        if lanes.log_limit.allows(self.service.env.clock.monotonic()) {
            tracing::warn!(owner, %error, "batches did not reach their owner in another zone; their producers retry");
        }
        let queued = {
            let mut queues = lanes.queues.lock();
            lanes.failures.fetch_add(1, Relaxed);
            queues.remove(&self.key).unwrap_or_default().requests
        };
        let queued = queued.into_iter().map(|(request, caller)| (request.batches.len(), caller));
        for (count, caller) in in_flight.into_iter().flatten().chain(queued) {
            let assumed = planted(Bug::RelayAssumesSuccess).then(|| vec![empty_response(0); count]);
            let _ = caller.send(assumed.ok_or_else(|| error.rejection()));
        }
    }

    /// Removes the lane's queue when it returns Ok.
    async fn relay_until_idle(&self, in_flight: &mut VecDeque<Callers>) -> Result<(), RelayError> {
        let (mut calls, mut purge) = (FuturesOrdered::new(), pin!(sleep(PURGE_INTERVAL)));
        let wake = self.with_queue(|queue| Arc::clone(&queue.wake));
        while !(calls.is_empty() && self.remove_queue_if_empty()) {
            let bytes = self.with_queue(|queue| queue.bytes);
            if bytes == 0 || calls.len() == CALLS_IN_FLIGHT_MAX {
                self.writer.end();
            } else if self.writer.request(bytes) == Admission::Granted && self.writer.begin() {
                let (requests, callers) = self.with_queue(LaneQueue::take_call);
                calls
                    .push_back(self.start_call(self.completed.load(Relaxed) + calls.len() as u64, &requests));
                in_flight.push_back(callers);
                self.writer.end();
                continue;
            }
            tokio::select! { biased;
                Some(outcomes) = calls.next() => {
                    let mut outcomes = outcomes?.into_iter();
                    self.completed.fetch_add(1, Relaxed);
                    for (count, caller) in in_flight.pop_front().into_iter().flatten() {
                        let _ = caller.send(Ok(outcomes.by_ref().take(count).collect()));
                    }
                }
                () = &mut purge => {
                    if self.service.local_shards.is_cut_off() {
                        return Err(RelayError::CutOff);
                    }
                    self.with_queue(LaneQueue::purge);
                    purge.set(sleep(PURGE_INTERVAL));
                }
                () = self.writer.changed() => {}
                () = wake.notified() => {}
            }
        }
        Ok(())
    }

    fn with_queue<T>(&self, action: impl FnOnce(&mut LaneQueue) -> T) -> T {
        action(
            self.service
                .relay_lanes
                .queues
                .lock()
                .get_mut(&self.key)
                .expect("only the lane removes its queue"),
        )
    }

    fn remove_queue_if_empty(&self) -> bool {
        let mut queues = self.service.relay_lanes.queues.lock();
        queues[&self.key].requests.is_empty() && queues.remove(&self.key).is_some()
    }

    /// Hands the requests to the store before it returns. The future calls the owner, and keeps the staged bytes until then.
    fn start_call(
        &self,
        number: u64,
        requests: &[StagedRequest],
    ) -> BoxFuture<'_, Result<Vec<Outcome>, RelayError>> {
        let count = requests.iter().map(|request| request.batches.len()).sum();
        let (value, checksum) = encode_requests(requests);
        let (staging, service) = (self.writer.stage(value), &self.service);
        let is_held = service.local_shards.held_clients().is_any_held();
        Box::pin(async move {
            let mut wait = service.local_shards.proxy_waits().start(&*service.env.clock);
            let staged = timeout(STAGING_TIMEOUT, staging).await.map_err(|_| RelayError::StoreTimeout)??;
            wait.has_succeeded = true;
            drop(wait);
            let (location, completed) = (staged.location.clone(), self.completed.load(Relaxed));
            service.zones.zone_counters.add_staged(location.range.end - location.range.start);
            let reference = StagedReference { lane: self.id, number, completed, location, checksum };
            let (peers, image) = (service.local_shards.peers(), service.local_shards.image.load());
            let peers = peers.ok_or(RelayError::OwnerGone)?;
            let (response, next_call_ms) = if is_held {
                peers
                    .call_or_relay(AppendStagedForHeld, &image, self.key.0, &reference, APPEND_TIMEOUT)
                    .await?
            } else {
                peers.call_or_relay(AppendStaged, &image, self.key.0, &reference, APPEND_TIMEOUT).await?
            };
            drop(staged);
            if let Some(staging) = service.process.staging() {
                staging.align_next_bundle(Duration::from_millis(next_call_ms.into()));
            }
            service.zones.zone_counters.add_cross_zone(response.len());
            Ok(decode_outcomes(response, count)?)
        })
    }
}
