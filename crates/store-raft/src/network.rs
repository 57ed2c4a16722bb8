//! Carries the messages of Raft to the other replicas.

use std::{
    future::Future,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader};
use klamm_peer::PeerError;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;

use crate::{
    group_log::Index,
    node::{APPEND, Node, PRE_VOTE, SNAPSHOT, TRANSFER, VOTE, about},
    roster::Seat,
    state::State,
    timing::VOTE_MAX,
    types::{Snapshot, Types, Vote},
    wire,
};

/// How long a replica may take to write what it is sent.
const APPEND_MAX: Duration = Duration::from_secs(5);
/// How long a replica may take to copy all values.
const SNAPSHOT_MAX: Duration = Duration::from_secs(3600);

/// Makes [`Line`]s.
pub(crate) struct Network {
    pub(crate) group: u32,
    pub(crate) node: Weak<Node>,
    pub(crate) index: Arc<Mutex<Index>>,
}

/// The way to another replica of a group.
pub(crate) struct Line {
    group: u32,
    node: Weak<Node>,
    index: Arc<Mutex<Index>>,
    to: u64,
    seat: Seat,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Line;

    async fn new_client(&mut self, to: u64, seat: &Seat) -> Line {
        Line {
            group: self.group,
            node: self.node.clone(),
            index: Arc::clone(&self.index),
            to,
            seat: seat.clone(),
        }
    }
}

impl Line {
    async fn call<T>(
        &self,
        kind: u16,
        body: Bytes,
        within: Duration,
        read: impl FnOnce(&mut PayloadReader) -> Result<T, Corrupt>,
    ) -> Result<T, RPCError<Types>> {
        let Some(node) = self.node.upgrade() else {
            return Err(Unreachable::from_string("this broker has ended").into());
        };
        match node.call(self.to, Some(&self.seat), kind, body, within).await {
            Ok(answer) => {
                let read = read(&mut PayloadReader::new(answer));
                read.map_err(|corrupt| NetworkError::from_string(corrupt).into())
            }
            // It is not there: Raft waits a little before it tries again.
            Err(error @ PeerError::NotSent(_)) => Err(Unreachable::from_string(error).into()),
            Err(error) => Err(NetworkError::from_string(error).into()),
        }
    }
}

impl RaftNetworkV2<Types> for Line {
    type SnapshotData = State;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let body = about(self.group, self.to, |out| wire::write_append(out, &request));
        self.call(APPEND, body, APPEND_MAX, wire::read_appended).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = about(self.group, self.to, |out| wire::write_vote_request(out, &request));
        self.call(VOTE, body, VOTE_MAX, wire::read_voted).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if !self.index.lock().pace.may_stand() {
            return Err(NetworkError::from_string("the last election may not be over").into());
        }
        let body = about(self.group, self.to, |out| wire::write_vote_request(out, &request));
        self.call(PRE_VOTE, body, VOTE_MAX, wire::read_voted).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let manifest =
            snapshot.snapshot.values.iter().map(|(name, stored)| (name.clone(), stored.bytes())).collect();
        let body = about(self.group, self.to, |out| {
            wire::write_vote(out, &vote);
            wire::write_snapshot_meta(out, &snapshot.meta);
            wire::write_manifest(out, &manifest);
        });
        tokio::select! { biased;
            closed = cancel => Err(closed.into()),
            answer = self.call(SNAPSHOT, body, SNAPSHOT_MAX, wire::read_vote) => Ok(SnapshotResponse::new(answer?)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = about(self.group, self.to, |out| wire::write_transfer(out, &request));
        self.call(TRANSFER, body, VOTE_MAX, |_| Ok(Ok(()))).await
    }
}
