//! Serves the calls of other brokers.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use klamm_broker::CALL_KIND_MIN;
use klamm_cluster::{Cluster, Command};
use klamm_machine::PayloadReader;
use klamm_model::{BrokerId, Replica, ShardId};
use klamm_peer::{Call as _, PeerHandler, Refusal, Repeated, UnknownKind, serve};

use super::State;
use crate::{
    calls::{
        Echo, Heartbeat, HeartbeatResponse, Kind, Leave, Prepare, Probe, Register, Release, ReportReplicas,
        ReportServing, SendHeartbeat, Succeed,
    },
    controller::Controller,
    error::ServeError,
    failover, monitor,
};

/// Returns whether the metadata lists a live controller other than `than`.
fn has_other_controller(cluster: &Cluster, than: BrokerId) -> bool {
    let controller = cluster.controller().filter(|id| *id != than);
    controller.and_then(|id| cluster.broker(id)).is_some_and(|known| known.is_live())
}

/// Suspends this broker's lease when the connection of another broker's crash detector ends.
struct WatcherGuard {
    state: Arc<State>,
    watcher: BrokerId,
}

impl Drop for WatcherGuard {
    fn drop(&mut self) {
        self.state.common.suspend_lease(self.watcher);
    }
}

pub(super) struct CallHandler(pub(super) Arc<State>);

impl PeerHandler for CallHandler {
    fn audit_refusal(&self, address: SocketAddr, why: &str) {
        self.0.common.broker.audit.log_refused_peer(address, why);
    }

    fn connection_guard(&self, from: BrokerId, kind: u16, body: &Bytes) -> Option<Box<dyn Send>> {
        if !failover::is_keepalive(kind, body) {
            return None;
        }
        Some(Box::new(WatcherGuard { state: Arc::clone(&self.0), watcher: from }))
    }

    async fn handle(&self, from: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        if kind >= CALL_KIND_MIN {
            return self.0.common.broker.handle_peer_call(kind, body).await;
        }
        Ok(self.dispatch(from, kind, PayloadReader::new(body)).await?)
    }
}

impl CallHandler {
    async fn dispatch(&self, from: BrokerId, kind: u16, input: PayloadReader) -> Result<Bytes, ServeError> {
        let common = &self.0.common;
        let Some(kind) = Kind::from_number(kind) else {
            self.controller()?;
            return Err(UnknownKind(kind).into());
        };
        match kind {
            Kind::SendHeartbeat => serve(SendHeartbeat, input, |request| self.heartbeat(from, request)).await,
            Kind::Register => {
                let controller = self.controller()?;
                let new = Register::decode_request(input).map_err(ServeError::BadRegistration)?;
                Ok(Register::encode_response(&controller.register(common, new).await?))
            }
            Kind::ReportServing => {
                let controller = self.controller()?;
                serve(ReportServing, input, |Repeated(shards)| {
                    controller.record_served_shards(common, from, shards)
                })
                .await
            }
            Kind::Leave => {
                let controller = self.controller()?;
                serve(Leave, input, |()| controller.leave(common, from)).await
            }
            Kind::Release => serve(Release, input, |Repeated(shards)| self.release(shards)).await,
            Kind::Succeed => {
                serve(Succeed, input, |()| std::future::ready(self.handle_succession_request(from))).await
            }
            Kind::Prepare => serve(Prepare, input, |Repeated(shards)| self.prepare(shards)).await,
            Kind::Probe => Ok(Probe::encode_response(&monitor::handle_probe(
                common,
                from,
                Probe::decode_request(input)?,
            ))),
            Kind::Echo => Ok(Echo::encode_response(&Echo::decode_request(input)?)),
            Kind::ReportReplicas => {
                serve(ReportReplicas, input, |Repeated(replicas)| self.set_replicas(replicas)).await
            }
        }
    }

    /// Returns the controller's state, or an error if this broker is not the controller.
    fn controller(&self) -> Result<Arc<Controller>, ServeError> {
        match self.0.controller() {
            Some(controller) => Ok(controller),
            None if self.0.common.has_left() => Err(ServeError::Stopping),
            None => Err(ServeError::NotController),
        }
    }

    async fn heartbeat(&self, from: BrokerId, heartbeat: Heartbeat) -> Result<HeartbeatResponse, ServeError> {
        let (controller, common) = (self.controller()?, &self.0.common);
        let status = controller.heartbeat(common, from, &heartbeat).await;
        Ok(HeartbeatResponse { status, time: common.settings.clock.cluster_time() })
    }

    async fn release(&self, shards: Vec<ShardId>) -> Result<(), ServeError> {
        let state = Arc::clone(&self.0);
        // The task finishes the release even if the caller stops waiting.
        Ok(tokio::spawn(async move { state.common.host.release(&shards).await }).await?)
    }

    fn handle_succession_request(&self, from: BrokerId) -> Result<(), ServeError> {
        let common = &self.0.common;
        match self.0.controller() {
            Some(_) => {}
            None if common.has_left() => return Err(ServeError::Stopping),
            // The caller may only be cut off from the controller, which would keep serving reads. So it counts as one witness of a crash.
            None if has_other_controller(&common.local_shards.image.load(), from) => {
                common.crashes.send_modify(|crashes| {
                    crashes.witnesses.insert(from, common.env.clock.monotonic());
                });
            }
            None => common.succeed.notify_one(),
        }
        Ok(())
    }

    async fn prepare(&self, shards: Vec<ShardId>) -> Result<(), ServeError> {
        self.0.common.prepare(&shards).await;
        Ok(())
    }

    async fn set_replicas(&self, replicas: Vec<(ShardId, Vec<Replica>)>) -> Result<(), ServeError> {
        let controller = self.controller()?;
        controller.cluster.submit_one(Command::SetReplicas(replicas)).await?;
        Ok(())
    }
}
