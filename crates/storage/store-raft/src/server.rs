//! The server side of the calls between brokers. It handles the calls about the cluster, and passes the others to their group.

mod group;

use std::{
    net::SocketAddr,
    sync::{Arc, Weak, atomic::Ordering},
};

use bytes::Bytes;
use klamm_machine::{Format as _, PayloadReader};
use klamm_model::BrokerId;
use klamm_peer::{Call as _, PeerHandler, Refusal, Repeated, Response, serve};

use crate::{
    audit,
    cluster::JoinState,
    codec::RaftFormat,
    error::ReplicaError,
    node::Node,
    rpc::{
        AppendEntries, DescribeDisk, DescribeReplicas, DescribeShards, GiveUpDisks, GroupHeader, HasMember,
        Introduce, Kind, LogEnds, PreviewRetire, ProbeDisk, Promise, Propose, Reconcile, Reinstate,
        ReportPartialPressure, ReportPressure, RequiredClusterVersion, Rescue, Retire, RetireAnyway,
        SetExpectedBrokers, Settled, Verify, redirect_to_any,
    },
};

/// Handles the calls of other brokers.
pub(crate) struct RpcHandler(pub(crate) Weak<Node>);

impl PeerHandler for RpcHandler {
    fn audit(&self, address: &str, kind: u16, body: &Bytes) {
        audit::record_if_change_request(&self.0, address, kind, body);
    }

    fn audit_refusal(&self, address: SocketAddr, why: &str) {
        if let Some(node) = self.0.upgrade() {
            node.change_requests.report_refusal(address, why);
        }
    }

    /// The fast path for AppendEntries to a running replica, which preserves the connection's order. All other calls, and all errors, are
    /// left to `handle`.
    fn submit(&self, kind: u16, body: &Bytes) -> Option<Response> {
        if kind != AppendEntries::KIND {
            return None;
        }
        let node = self.0.upgrade()?;
        let mut input = PayloadReader::new(body.clone());
        let to = RaftFormat::get::<GroupHeader>(&mut input).ok()?;
        let is_member = matches!(*node.join_state.borrow(), JoinState::Member(_));
        let group = node.running_group(to.group).filter(|_| is_member && to.disk == node.disk)?;
        Some(group.submit(AppendEntries::decode_request(input).ok()?))
    }

    async fn handle(&self, _: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        // Boxed: in a release build, the nested futures exceed the compiler's depth limit.
        Box::pin(self.dispatch(kind, body)).await.map_err(Refusal::from)
    }
}

impl RpcHandler {
    async fn dispatch(&self, kind: u16, body: Bytes) -> Result<Bytes, ReplicaError> {
        let node = self.0.upgrade().ok_or(ReplicaError::Stopped)?;
        let input = PayloadReader::new(body);
        match Kind::from_number(kind) {
            Some(Kind::Introduce) => {
                let caller = Introduce::decode_request(input)?;
                Ok(Introduce::encode_response(&node.handle_introduction(caller).await))
            }
            Some(Kind::Promise) => {
                node.promise_to_join(Promise::decode_request(input)?)?;
                Ok(Promise::encode_response(&()))
            }
            Some(Kind::SetExpectedBrokers) => {
                node.expected_brokers
                    .store(SetExpectedBrokers::decode_request(input)? as usize, Ordering::Relaxed);
                node.is_initialized.store(true, Ordering::Relaxed);
                Ok(SetExpectedBrokers::encode_response(&()))
            }
            Some(Kind::Retire) => {
                let (disk, is_lost) = Retire::decode_request(input)?;
                if !is_lost {
                    node.check_removal(disk).await?;
                }
                node.retire(disk, is_lost).await?;
                Ok(Retire::encode_response(&()))
            }
            Some(Kind::RetireAnyway) => {
                node.retire(RetireAnyway::decode_request(input)?, false).await?;
                Ok(RetireAnyway::encode_response(&()))
            }
            Some(Kind::PreviewRetire) => serve(PreviewRetire, input, |disk| node.check_removal(disk)).await,
            Some(Kind::Reinstate) => serve(Reinstate, input, |disk| node.reinstate(disk)).await,
            Some(Kind::DescribeShards) => Ok(DescribeShards::encode_response(
                &node.advisor.get().map(|advisor| advisor.shards()).unwrap_or_default(),
            )),
            Some(Kind::DescribeReplicas) => {
                serve(DescribeReplicas, input, |disk| node.describe_replicas(disk)).await
            }
            Some(Kind::Rescue) => serve(Rescue, input, |request| node.rescue(request)).await,
            Some(Kind::Reconcile) => serve(Reconcile, input, |request| node.reconcile_shards(request)).await,
            Some(Kind::GiveUpDisks) => serve(GiveUpDisks, input, |lost| node.give_up_disks(lost)).await,
            Some(Kind::ProbeDisk) => Ok(ProbeDisk::encode_response(
                &node.probe_disk(ProbeDisk::decode_request(input)?).await.is_ok(),
            )),
            Some(Kind::LogEnds) => {
                Ok(LogEnds::encode_response(&Repeated(node.log_ends(LogEnds::decode_request(input)?))))
            }
            // An empty disk at a member's address knows nothing about that member's groups.
            Some(Kind::HasMember) if node.known_cluster().is_none() => Err(ReplicaError::WrongDisk),
            Some(Kind::HasMember) => Ok(HasMember::encode_response(
                &node.is_disk_in_any_shard_group(HasMember::decode_request(input)?),
            )),
            Some(Kind::Settled) => {
                let RequiredClusterVersion(version) = Settled::decode_request(input)?;
                Ok(Settled::encode_response(&node.known_and_settled_groups(version)))
            }
            Some(Kind::ReportPressure) => {
                let (disk, pressure) = ReportPressure::decode_request(input)?;
                node.connections.pressure_reports.receive(
                    disk,
                    pressure,
                    [].into(),
                    node.env.clock.monotonic(),
                );
                Ok(ReportPressure::encode_response(&()))
            }
            Some(Kind::ReportPartialPressure) => {
                let (disk, unaffected, pressure) = ReportPartialPressure::decode_request(input)?;
                node.connections.pressure_reports.receive(
                    disk,
                    pressure,
                    unaffected,
                    node.env.clock.monotonic(),
                );
                Ok(ReportPartialPressure::encode_response(&()))
            }
            Some(Kind::DescribeDisk) => Ok(DescribeDisk::encode_response(
                &node.describe_disk(DescribeDisk::decode_request(input)?).await?,
            )),
            Some(Kind::Verify) => {
                let leaving = Verify::decode_request(input)?;
                Ok(Verify::encode_response(&node.verify_step(leaving).await?))
            }
            _ => dispatch_to_group(&node, kind, input).await,
        }
    }
}

/// Finds the replica that a call is addressed to, and dispatches the call to it.
async fn dispatch_to_group(
    node: &Arc<Node>,
    kind: u16,
    mut input: PayloadReader,
) -> Result<Bytes, ReplicaError> {
    let to = RaftFormat::get::<GroupHeader>(&mut input)?;
    if to.disk != node.disk {
        node.is_missed.store(true, Ordering::Relaxed);
        return Err(ReplicaError::WrongDisk);
    }
    // Wait until this broker has joined, because a candidate may know of a new cluster before its voters do.
    node.cluster().await?;
    // A call from another replica starts the local one, even if this broker does not think that the group is placed here.
    let is_from_replica = kind < Propose::KIND;
    let replica = if is_from_replica {
        Some(node.get_or_start_replica(to.group).await?)
    } else {
        node.local_group(to.group).await?
    };
    let Some(replica) = replica else {
        Box::pin(node.bootstrap_if_unused_founder(to.group)).await?;
        return Ok(redirect_to_any());
    };
    // The spawned task continues if the connection is lost, because Raft may already have received a snapshot. Also, if a call is dropped
    // while it waits for a stopping Raft instance, the next such call panics in `openraft`.
    tokio::spawn(group::dispatch(Arc::downgrade(node), replica, kind, input)).await?
}
