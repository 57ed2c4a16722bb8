//! Carries the messages of Raft to the other replicas.

use std::{
    future::Future,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::Stream;
use klamm_machine::{Corrupt, PayloadReader};
use klamm_model::ShardId;
use klamm_peer::{PeerError, PendingCall};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;

use crate::{
    error::ReplicaError,
    group_log::Index,
    node::Node,
    pipeline::{AppendResult, Call, Transport, replicate},
    placement::NodeInfo,
    rpc::{APPEND, PRE_VOTE, SNAPSHOT, TRANSFER, VOTE, at, group_body, group_body_in_pieces},
    state::State,
    timing::{APPEND_MAX, VOTE_MAX},
    types::{LogId, Snapshot, Types, Vote},
    wire,
};

/// How long a new commit index waits for entries that carry it along. No response to a producer waits for it.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// How long a replica may take to copy all values.
const SNAPSHOT_MAX: Duration = Duration::from_secs(3600);

/// Makes [`RaftClient`]s.
pub(crate) struct Network {
    pub(crate) group: u32,
    pub(crate) node: Weak<Node>,
    pub(crate) index: Arc<Mutex<Index>>,
}

/// The client for Raft's RPCs to another replica of a group.
pub(crate) struct RaftClient {
    group: u32,
    node: Weak<Node>,
    index: Arc<Mutex<Index>>,
    to: u64,
    info: NodeInfo,
    /// Heartbeats use the control connection. All of a replication stream uses the bulk connection, which keeps its order.
    is_for_heartbeats: bool,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = RaftClient;

    async fn new_client(&mut self, to: u64, info: &NodeInfo) -> RaftClient {
        RaftClient {
            group: self.group,
            node: self.node.clone(),
            index: Arc::clone(&self.index),
            to,
            info: info.clone(),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, to: u64, info: &NodeInfo) -> RaftClient {
        RaftClient { is_for_heartbeats: true, ..self.new_client(to, info).await }
    }
}

impl RaftClient {
    /// Raft backs off from a replica that is unreachable.
    fn check_not_paused(&self) -> Result<(), RPCError<Types>> {
        if self.node.upgrade().is_some_and(|node| node.is_paused(self.group, self.to)) {
            return Err(Unreachable::from_string("the replica's disk is full").into());
        }
        Ok(())
    }

    async fn ask_for_vote(
        &self,
        kind: u16,
        request: &VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if request.last_log_id < self.index.lock().forgotten_end {
            return Err(NetworkError::from_string(ReplicaError::BlankReplica).into());
        }
        let body = group_body(self.group, self.to, |out| wire::write_vote_request(out, request));
        self.call(kind, body, VOTE_MAX, wire::read_voted).await
    }

    async fn call<T>(
        &self,
        kind: u16,
        body: Bytes,
        within: Duration,
        read: impl FnOnce(&mut PayloadReader) -> Result<T, Corrupt>,
    ) -> Result<T, RPCError<Types>> {
        let node = self.node.upgrade().ok_or_else(ended)?;
        let response = node.call(self.to, Some(&self.info), kind, body, within).await.map_err(rpc_error)?;
        read(&mut PayloadReader::new(response)).map_err(corrupt_response)
    }
}

fn ended() -> RPCError<Types> {
    Unreachable::from_string("this broker has ended").into()
}

fn corrupt_response(corrupt: Corrupt) -> RPCError<Types> {
    NetworkError::from_string(corrupt).into()
}

fn rpc_error(error: PeerError) -> RPCError<Types> {
    match error {
        // It is not there: Raft waits a little before it tries again.
        PeerError::NotSent(_) => Unreachable::from_string(error).into(),
        _ => NetworkError::from_string(error).into(),
    }
}

/// An AppendEntries request in flight.
struct AppendCall {
    call: PendingCall,
    node: Weak<Node>,
    to: u64,
    address: String,
    /// Whether no other request may be in flight with it.
    is_alone: bool,
}

#[async_trait]
impl Call for AppendCall {
    fn is_ordered(&self) -> bool {
        self.call.is_ordered() && !self.is_alone
    }

    async fn response(&mut self) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let response = self.call.response().await;
        if let (Err(error), Some(node)) = (&response, self.node.upgrade()) {
            node.call_failed(self.to, &self.address, error);
        }
        let response = response.map_err(rpc_error)?;
        wire::read_appended(&mut PayloadReader::new(response)).map_err(corrupt_response)
    }
}

#[async_trait]
impl Transport for RaftClient {
    async fn send(
        &self,
        request: &AppendEntriesRequest<Types>,
        within: Duration,
    ) -> Result<Box<dyn Call>, RPCError<Types>> {
        let (node, to) = (self.node.upgrade().ok_or_else(ended)?, self.to);
        let bytes_max = node.pressure_reports.message_bytes_max(node.env.clock.monotonic());
        if !request.entries.is_empty() {
            self.index.lock().message_bytes_max = bytes_max;
            self.check_not_paused()?;
        }
        let address = node.address(to, Some(&self.info)).map_err(rpc_error)?;
        let body = group_body_in_pieces(self.group, to, |out| wire::write_append(out, request));
        let peers = if self.is_for_heartbeats { &node.control } else { &node.bulk };
        let sent = peers.send(&at(&address), APPEND, body, within).await;
        let call = sent.inspect_err(|error| node.call_failed(to, &address, error)).map_err(rpc_error)?;
        let call: Box<dyn Call> = Box::new(AppendCall {
            call,
            node: self.node.clone(),
            to,
            address,
            is_alone: bytes_max.is_some(),
        });
        Ok(call)
    }

    async fn appended_after(&self, last: Option<LogId>) {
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
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = State;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let mut call = Transport::send(&*self, &request, APPEND_MAX).await?;
        call.response().await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // All brokers follow the metadata on their own replicas.
        let commit_delay = if self.group == ShardId::CLUSTER.0 { Duration::ZERO } else { COMMIT_DELAY };
        let client: &'s RaftClient = self;
        Box::pin(std::future::ready(Ok(replicate(client, input, commit_delay))))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(VOTE, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if !self.index.lock().pace.may_stand() {
            return Err(NetworkError::from_string("the last election may not be over").into());
        }
        self.ask_for_vote(PRE_VOTE, &request).await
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
        let body = group_body(self.group, self.to, |out| {
            wire::write_vote(out, &vote);
            wire::write_snapshot_meta(out, &snapshot.meta);
            wire::write_manifest(out, &manifest);
        });
        tokio::select! { biased;
            closed = cancel => Err(closed.into()),
            response = self.call(SNAPSHOT, body, SNAPSHOT_MAX, wire::read_vote) => Ok(SnapshotResponse::new(response?)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = group_body(self.group, self.to, |out| wire::write_transfer(out, &request));
        self.call(TRANSFER, body, VOTE_MAX, |_| Ok(Ok(()))).await
    }
}
