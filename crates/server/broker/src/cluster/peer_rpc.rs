//! Sends the calls that `calls` declares, and dispatches incoming calls from other brokers to their handlers.

use std::{future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_cluster::{Cluster, Effect};
use klamm_machine::PayloadReader;
use klamm_model::{BrokerId, Offset, PartitionId, ProducerId, duplicate_calls_enabled};
use klamm_peer::{Call, PeerAddress, PeerError, Peers, Raw, Refusal, UnknownKind, Unreachable, serve};

use super::calls::{self, ForwardedRequest, Kind};
use crate::{Broker, ResponseAction, Session};

/// The timeout of a forwarded request. It allows for topic changes, which wait up to 10 s for their effects.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of the other calls in this module.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// The maximum delay of a duplicated call, when tests duplicate calls on purpose.
const INJECTED_DUPLICATE_DELAY_MAX_MS: u64 = 20_000;

/// The client for calling the other brokers of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct PeerClient(Arc<Peers>);

impl PeerClient {
    /// Creates a client that sends its calls through `peers`.
    pub fn new(peers: Arc<Peers>) -> Self {
        Self(peers)
    }

    /// Calls a live broker.
    pub(crate) async fn call<C: Call<Service = Kind>>(
        &self,
        _call: C,
        image: &Cluster,
        to: BrokerId,
        request: &C::Request,
        within: Duration,
    ) -> Result<C::Response, PeerError> {
        C::decode_response(self.send(image, to, C::KIND, C::encode_request(request), within).await?)
    }

    /// Like [`Self::call`], but another broker relays the call if `to` is unreachable from here. The call may then arrive twice.
    pub(crate) async fn call_or_relay<C: Call<Service = Kind>>(
        &self,
        _call: C,
        image: &Cluster,
        to: BrokerId,
        request: &C::Request,
        within: Duration,
    ) -> Result<C::Response, PeerError> {
        C::decode_response(self.send_or_relay(image, to, C::KIND, C::encode_request(request), within).await?)
    }

    async fn send(
        &self,
        image: &Cluster,
        to: BrokerId,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let Some(broker) = image.broker(to).filter(|broker| broker.is_live()) else {
            return Err(PeerError::NotSent(Unreachable::NotLive(to)));
        };
        let address = PeerAddress { id: to, address: broker.registration.peer.clone() };
        self.0.call(&address, kind, body, within).await
    }

    async fn send_or_relay(
        &self,
        image: &Cluster,
        to: BrokerId,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let result = self.send(image, to, kind, body.clone(), within).await;
        if !matches!(result, Err(PeerError::NotSent(_))) {
            return result;
        }
        let request = (to, u32::from(kind), body);
        for relay in image.brokers() {
            let id = relay.registration.id;
            if relay.is_live()
                && id != to
                && let Ok(Raw(response)) = self.call(calls::Relay, image, id, &request, within).await
            {
                return Ok(response);
            }
        }
        result
    }

    /// Calls the owner of a shard to apply an effect.
    pub(crate) async fn apply_effect(
        &self,
        image: &Cluster,
        owner: BrokerId,
        number: u64,
        effect: &Effect,
        forgotten_below: ProducerId,
    ) -> Result<(), PeerError> {
        self.call(calls::ApplyEffect, image, owner, &(number, forgotten_below, effect.clone()), CALL_TIMEOUT)
            .await
    }

    /// Reserves a block of producer ids at the controller, and returns its first id.
    pub(crate) async fn reserve_producer_ids(&self, image: &Cluster) -> Result<ProducerId, PeerError> {
        self.call(calls::ReserveProducerIds, image, controller(image)?, &(), CALL_TIMEOUT).await
    }

    /// Reserves more offsets for an in-memory partition at the controller, and returns the new end of the reserved offsets.
    pub(crate) async fn reserve_offsets(
        &self,
        image: &Cluster,
        id: PartitionId,
    ) -> Result<Offset, PeerError> {
        self.call(calls::ReserveOffsets, image, controller(image)?, &id, CALL_TIMEOUT).await
    }

    /// Forwards a client's request to the controller.
    pub(crate) async fn forward_to_controller(
        &self,
        image: &Cluster,
        request: &ForwardedRequest,
    ) -> Result<ResponseAction, PeerError> {
        self.call(calls::ForwardToController, image, controller(image)?, request, FORWARD_TIMEOUT).await
    }

    /// Forwards a client's request to the broker `to`.
    pub(crate) async fn forward_to_broker(
        &self,
        image: &Cluster,
        to: BrokerId,
        request: &ForwardedRequest,
    ) -> Result<ResponseAction, PeerError> {
        self.call(calls::ForwardToBroker, image, to, request, FORWARD_TIMEOUT).await
    }
}

fn controller(image: &Cluster) -> Result<BrokerId, PeerError> {
    image.controller().ok_or(PeerError::NotSent(Unreachable::NoController))
}

/// The reason why this broker rejects a forwarded or relayed call.
#[derive(Debug, thiserror::Error)]
enum RoutingError {
    #[error("this broker is not the controller")]
    NotController,
    #[error("this broker has no peers")]
    NoPeers,
    #[error("the number of the relayed call is out of range")]
    InvalidKind,
}

impl Broker {
    /// Serves a call from another broker.
    ///
    /// # Errors
    /// If the call is unknown, malformed or fails. The error is sent to the caller.
    pub fn handle_peer_call(
        self: &Arc<Self>,
        kind: u16,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let Some(kind) = Kind::from_number(kind) else { return Err(Refusal::new(UnknownKind(kind))) };
            if duplicate_calls_enabled() && matches!(kind, Kind::ApplyEffect | Kind::EndTransaction) {
                let (broker, body) = (Arc::clone(self), body.clone());
                let delay = Duration::from_millis(self.env.entropy.u64() % INJECTED_DUPLICATE_DELAY_MAX_MS);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    broker.dispatch_call(kind, PayloadReader::new(body)).await
                });
            }
            self.dispatch_call(kind, PayloadReader::new(body)).await
        })
    }

    async fn dispatch_call(self: &Arc<Self>, kind: Kind, input: PayloadReader) -> Result<Bytes, Refusal> {
        let local_shards = &self.local_shards;
        match kind {
            Kind::ForwardToController if local_shards.cluster().is_err() => {
                Err(RoutingError::NotController.into())
            }
            // Both calls have the same request and response types.
            Kind::ForwardToController | Kind::ForwardToBroker => {
                serve(calls::ForwardToBroker, input, |request| self.handle_forwarded_request(request)).await
            }
            Kind::ApplyEffect => {
                serve(calls::ApplyEffect, input, |request| self.handle_apply_effect(request)).await
            }
            Kind::ReserveProducerIds => {
                serve(calls::ReserveProducerIds, input, |()| self.handle_reserve_producer_ids()).await
            }
            Kind::TakeMoveSteps => {
                serve(calls::TakeMoveSteps, input, |request| local_shards.handle_move_steps(request)).await
            }
            Kind::ReadBatches => {
                serve(calls::ReadBatches, input, |request| local_shards.handle_read_batches(request)).await
            }
            Kind::FindForkCut => {
                serve(calls::FindForkCut, input, |request| self.metadata.handle_find_fork_boundary(request))
                    .await
            }
            Kind::AppendBatch => {
                serve(calls::AppendBatch, input, |request| self.produce.handle_append_batch(request)).await
            }
            Kind::ReserveOffsets => {
                serve(calls::ReserveOffsets, input, |id| self.handle_reserve_offsets(id)).await
            }
            Kind::JoinTransaction => {
                serve(calls::JoinTransaction, input, |request| {
                    self.coordinators.serve_join_transaction(request)
                })
                .await
            }
            Kind::EndTransaction => {
                serve(calls::EndTransaction, input, |endings| local_shards.serve_end_transaction(endings))
                    .await
            }
            Kind::Relay => serve(calls::Relay, input, |request| self.handle_relay(request)).await,
            Kind::PullBatches => {
                serve(calls::PullBatches, input, |request| {
                    Box::pin(local_shards.handle_pull_batches(request))
                })
                .await
            }
            Kind::GetOffsetRange => {
                serve(calls::GetOffsetRange, input, |request| {
                    Box::pin(local_shards.handle_offset_range(request))
                })
                .await
            }
            Kind::StartReadReplica => {
                serve(calls::StartReadReplica, input, |follow| {
                    ready(self.replicas.handle_start_read_replica(follow))
                })
                .await
            }
            Kind::PollDurable => {
                serve(calls::PollDurable, input, |poll| self.fetch.handle_replica_poll(poll)).await
            }
            Kind::DeliverShares => {
                serve(calls::DeliverShares, input, |delivery| self.shares.handle_deliver_shares(delivery))
                    .await
            }
            Kind::DeliverSharesWithBackoff => {
                serve(calls::DeliverSharesWithBackoff, input, |(mut delivery, backoff)| {
                    delivery.rules.backoff = backoff;
                    self.shares.handle_deliver_shares(delivery)
                })
                .await
            }
            Kind::GetLogRanges => {
                serve(calls::GetLogRanges, input, |ids| ready(Ok(self.shares.handle_log_ranges(ids)))).await
            }
            Kind::SubmitToRegistry => {
                serve(calls::SubmitToRegistry, input, |command| {
                    Box::pin(self.registry.handle_registry_submit(command))
                })
                .await
            }
            Kind::GetRegistryRevision => {
                serve(calls::GetRegistryRevision, input, |()| {
                    Box::pin(self.registry.handle_registry_revision())
                })
                .await
            }
            Kind::EndSession => {
                serve(calls::EndSession, input, |change| Box::pin(self.access.handle_end_session(change)))
                    .await
            }
            Kind::ReadCounters => {
                serve(calls::ReadCounters, input, |()| {
                    Box::pin(async { Ok(self.monitoring.handle_read_counters().await) })
                })
                .await
            }
            Kind::AppendStaged => {
                serve(calls::AppendStaged, input, |reference| {
                    Box::pin(self.produce.handle_append_staged(reference))
                })
                .await
            }
            Kind::AppendStagedForHeld => {
                serve(calls::AppendStagedForHeld, input, |reference| {
                    Box::pin(self.produce.handle_append_staged_for_held(reference))
                })
                .await
            }
            Kind::CopyDeadLetters => {
                serve(calls::CopyDeadLetters, input, |request| {
                    Box::pin(self.shares.handle_copy_dead_letters(request))
                })
                .await
            }
            Kind::DescribeShareLogs => {
                serve(calls::DescribeShareLogs, input, |request| {
                    Box::pin(self.shares.handle_describe_share_logs(request))
                })
                .await
            }
            Kind::ReadShareOffer => {
                serve(calls::ReadShareOffer, input, |request| {
                    Box::pin(self.shares.handle_read_share_offer(request))
                })
                .await
            }
            Kind::MeasureNames => {
                serve(calls::MeasureNames, input, |names| {
                    ready(Ok(klamm_peer::Repeated(self.limits.measure_names(&names.0))))
                })
                .await
            }
            Kind::SeparateForks => {
                serve(calls::SeparateForks, input, |forks| {
                    Box::pin(self.maintenance.handle_separate_forks(forks))
                })
                .await
            }
            Kind::CopyHistory => {
                serve(calls::CopyHistory, input, |age_ms| {
                    ready(Ok(self.monitoring.handle_copy_history(age_ms)))
                })
                .await
            }
        }
    }

    async fn handle_forwarded_request(
        self: &Arc<Self>,
        request: ForwardedRequest,
    ) -> Result<ResponseAction, Refusal> {
        let ForwardedRequest { principal, listener, local, peer, frame } = request;
        let listener = self.config.listeners.named(&listener);
        let mut session = Session::open(Arc::clone(self), listener, local, peer).with_principal(principal);
        Ok(session.call(frame).1.await)
    }

    async fn handle_apply_effect(&self, request: (u64, ProducerId, Effect)) -> Result<(), Refusal> {
        let (number, forgotten_below, effect) = request;
        Ok(self.local_shards.apply_effect(number, &effect, forgotten_below).await?)
    }

    async fn handle_reserve_producer_ids(&self) -> Result<ProducerId, Refusal> {
        self.controller.reserve_producer_ids().await.map_err(|code| Refusal::new(code.text()))
    }

    async fn handle_reserve_offsets(&self, id: PartitionId) -> Result<Offset, Refusal> {
        Ok(self.local_shards.reserve_offset_block(id).await?)
    }

    async fn handle_relay(&self, (to, kind, body): (BrokerId, u32, Bytes)) -> Result<Raw, Refusal> {
        let peers = self.local_shards.peers().ok_or(RoutingError::NoPeers)?;
        let kind = u16::try_from(kind).map_err(|_| RoutingError::InvalidKind)?;
        Ok(Raw(peers.send(&self.local_shards.image.load(), to, kind, body, CALL_TIMEOUT).await?))
    }
}
