//! The network layer for `openraft`, which sends Raft's messages to the other replicas.

use std::{
    future::Future,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{Stream, StreamExt as _, stream};
use klamm_model::ShardId;
use klamm_peer::{Call as PeerCall, PeerError, PendingCall};
use openraft::{
    Instant as _, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
};
use parking_lot::Mutex;

use crate::{
    connections::Connections,
    error::ReplicaError,
    group_log::GroupIndex,
    pipeline::{AppendResult, Call, Transport, replicate},
    placement::NodeInfo,
    rpc::{
        AppendEntries, GroupHeader, InstallSnapshot, Kind, PreVote, RequestVote, SnapshotRequest,
        TransferLeader, peer_at,
    },
    state::State,
    timing::{HEARTBEAT_TIMEOUT, VOTE_TIMEOUT},
    types::{LogId, Snapshot, Types, Vote},
    wire::AppendResponse,
};

/// How long a new commit index waits for entries to piggyback on, while other replicas serve reads. This delays no producer.
const COMMIT_PIGGYBACK_DELAY: Duration = Duration::from_millis(5);
/// A group counts as read by other replicas for this long after one of them requested a read barrier.
const REMOTE_READER_LIFETIME: Duration = Duration::from_secs(5);
/// The timeout of InstallSnapshot, during which the follower copies all values.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The replicas that must get no entries, because their disks are full.
pub(crate) trait PausedReplicas: Send + Sync {
    fn contains(&self, group: u32, disk: u64) -> bool;
}

/// The factory of one group's [`RaftClient`]s.
pub(crate) struct RaftClientFactory {
    pub(crate) group: u32,
    pub(crate) connections: Weak<Connections>,
    pub(crate) paused: Weak<dyn PausedReplicas>,
    pub(crate) index: Arc<Mutex<GroupIndex>>,
}

/// The client for Raft's RPCs to another replica of a group.
pub(crate) struct RaftClient {
    to: GroupHeader,
    info: NodeInfo,
    connections: Weak<Connections>,
    paused: Weak<dyn PausedReplicas>,
    index: Arc<Mutex<GroupIndex>>,
    /// Whether this client sends heartbeats, which use the control connection. A replication stream uses only the bulk connection, which
    /// preserves its order.
    is_for_heartbeats: bool,
}

impl RaftNetworkFactory<Types> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, to: u64, info: &NodeInfo) -> RaftClient {
        RaftClient {
            to: GroupHeader { group: self.group, disk: to },
            info: info.clone(),
            connections: self.connections.clone(),
            paused: self.paused.clone(),
            index: Arc::clone(&self.index),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, to: u64, info: &NodeInfo) -> RaftClient {
        RaftClient { is_for_heartbeats: true, ..self.new_client(to, info).await }
    }
}

impl RaftClient {
    /// Reports a paused replica as unreachable, so that Raft backs off from it.
    fn check_not_paused(&self) -> Result<(), RPCError<Types>> {
        if self.paused.upgrade().is_some_and(|paused| paused.contains(self.to.group, self.to.disk)) {
            return Err(Unreachable::from_string("the replica's disk is full").into());
        }
        Ok(())
    }

    /// Fails a vote request from a replica that was deleted or rolled back, until it has the entries that it may have lost.
    fn check_log_restored_before_vote(&self, request: &VoteRequest<Types>) -> Result<(), RPCError<Types>> {
        if !self.index.lock().may_elect(request.last_log_id) {
            return Err(NetworkError::from_string(ReplicaError::CandidateBehind).into());
        }
        Ok(())
    }

    async fn call<C: PeerCall<Service = Kind>>(
        &self,
        call: C,
        request: &C::Request,
        time_limit: Duration,
    ) -> Result<C::Response, RPCError<Types>> {
        let connections = self.connections.upgrade().ok_or_else(stopped_error)?;
        connections.call_group(call, self.to, Some(&self.info), request, time_limit).await.map_err(rpc_error)
    }
}

fn stopped_error() -> RPCError<Types> {
    Unreachable::from_string("this broker has ended").into()
}

fn rpc_error(error: PeerError) -> RPCError<Types> {
    match error {
        // The broker is unreachable, so Raft backs off before it retries.
        PeerError::NotSent(_) => Unreachable::from_string(error).into(),
        _ => NetworkError::from_string(error).into(),
    }
}

/// An AppendEntries request in flight.
struct AppendCall {
    call: PendingCall,
    connections: Weak<Connections>,
    disk: u64,
    address: String,
    /// Whether this must be the only request in flight.
    is_exclusive: bool,
}

#[async_trait]
impl Call for AppendCall {
    fn is_ordered(&self) -> bool {
        self.call.is_ordered() && !self.is_exclusive
    }

    async fn response(&mut self) -> Result<AppendResponse, RPCError<Types>> {
        let response = self.call.response().await;
        if let (Err(error), Some(connections)) = (&response, self.connections.upgrade()) {
            connections.forget_unreachable_address(self.disk, &self.address, error);
        }
        response.and_then(AppendEntries::decode_response).map_err(rpc_error)
    }
}

#[async_trait]
impl Transport for RaftClient {
    async fn send(
        &self,
        request: &AppendEntriesRequest<Types>,
        time_limit: Duration,
    ) -> Result<Box<dyn Call>, RPCError<Types>> {
        let (connections, disk) = (self.connections.upgrade().ok_or_else(stopped_error)?, self.to.disk);

        // While a disk is short of space, later requests are smaller and are sent one at a time, and a full disk gets no entries.
        let bytes_max = connections.pressure_reports.message_bytes_max(connections.clock.monotonic());
        if !request.entries.is_empty() {
            self.index.lock().message_bytes_max = bytes_max;
            self.check_not_paused()?;
        }

        let address = connections.address(disk, Some(&self.info)).map_err(rpc_error)?;
        let body = self.to.encode_with(AppendEntries, request);
        let (peers, time_limit) = if self.is_for_heartbeats {
            (&connections.control, HEARTBEAT_TIMEOUT)
        } else {
            (connections.bulk(self.to.group), time_limit)
        };
        let queued = peers.send(&peer_at(&address), AppendEntries::KIND, body, time_limit).await;
        let call = queued
            .inspect_err(|error| connections.forget_unreachable_address(disk, &address, error))
            .map_err(rpc_error)?;
        let call: Box<dyn Call> = Box::new(AppendCall {
            call,
            connections: self.connections.clone(),
            disk,
            address,
            is_exclusive: bytes_max.is_some(),
        });
        Ok(call)
    }

    async fn wait_for_entry_after(&self, last: Option<LogId>) {
        loop {
            let appended = Arc::clone(&self.index.lock().appended);
            let notified = appended.notified();
            let end = self.index.lock().last_index();
            if end > last.map(|last| last.index()) {
                return;
            }
            notified.await;
        }
    }

    fn has_remote_readers(&self) -> bool {
        self.index.lock().last_remote_read.is_some_and(|at| at.elapsed() < REMOTE_READER_LIFETIME)
    }
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = State;

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types>, _: RPCOption) -> AppendResult {
        replicate(self, stream::iter([request]), Duration::ZERO).next().await.expect("a request has a result")
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // Don't delay the metadata's commit index, because every broker reads the metadata from its own replica.
        let commit_delay =
            if self.to.group == ShardId::CLUSTER.0 { Duration::ZERO } else { COMMIT_PIGGYBACK_DELAY };
        let client: &'s RaftClient = self;
        Box::pin(std::future::ready(Ok(replicate(client, input, commit_delay))))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.check_log_restored_before_vote(&request)?;
        self.call(RequestVote, &request.into(), VOTE_TIMEOUT).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if !self.index.lock().pace.may_request_pre_votes() {
            return Err(NetworkError::from_string("the last election may not be over").into());
        }
        self.check_log_restored_before_vote(&request)?;
        self.call(PreVote, &request.into(), VOTE_TIMEOUT).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        self.check_not_paused()?;
        let manifest =
            snapshot.snapshot.values.iter().map(|(name, stored)| (name.clone(), stored.bytes())).collect();
        let request = SnapshotRequest { vote, meta: snapshot.meta, manifest };
        tokio::select! { biased;
            closed = cancel => Err(closed.into()),
            response = self.call(InstallSnapshot, &request, INSTALL_SNAPSHOT_TIMEOUT) => Ok(response?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(TransferLeader, &request, VOTE_TIMEOUT).await.map(Ok)
    }
}
