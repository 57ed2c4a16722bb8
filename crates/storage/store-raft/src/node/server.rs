//! The server side of the calls between brokers: handles those about the cluster, and passes the others to their group.

use std::sync::Weak;

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_model::BrokerId;
use klamm_peer::{PeerHandler, Response};

use super::{JoinState, Node};
use crate::{
    cluster::Introduction,
    error::ReplicaError,
    rpc::{APPEND, EXPECT, HOLDS, PRESSURE, PROMISE, PROPOSE, RETIRE, SETTLED, VERIFY, WHO, redirect},
    wire::{bytes, read_append},
};

/// Handles the calls of other brokers.
pub(crate) struct RpcHandler(pub(crate) Weak<Node>);

impl PeerHandler for RpcHandler {
    fn audit(&self, address: &str, kind: u16, body: &Bytes) {
        crate::audit::operator_call(&self.0, address, kind, body);
    }

    /// Takes AppendEntries for a running replica. All else, errors included, is left to `handle`.
    fn submit(&self, kind: u16, body: &Bytes) -> Option<Response> {
        if kind != APPEND {
            return None;
        }
        let node = self.0.upgrade()?;
        let input = &mut PayloadReader::new(body.clone());
        let (id, to) = (input.u32().ok()?, input.u64().ok()?);
        let is_member = matches!(*node.join_state.borrow(), JoinState::Member(_));
        let group = node.groups.lock().get(&id).and_then(|cell| cell.get().cloned());
        let group = group.filter(|_| is_member && to == node.disk)?;
        Some(group.submit(read_append(input).ok()?))
    }

    async fn handle(&self, _: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, String> {
        // Boxed: in a release build, the nested futures exceed the compiler's depth limit.
        Box::pin(self.dispatch(kind, body)).await.map_err(|error| error.to_string())
    }
}

impl RpcHandler {
    async fn dispatch(&self, kind: u16, body: Bytes) -> Result<Bytes, ReplicaError> {
        let node = self.0.upgrade().ok_or(ReplicaError::Stopped)?;
        let input = &mut PayloadReader::new(body);
        match kind {
            WHO => {
                let reported = node.introduced(Introduction::decode(input)?).await;
                return Ok(reported.encode());
            }
            PROMISE => {
                node.promise(input.u64()?)?;
                return Ok(Bytes::new());
            }
            EXPECT => {
                node.expects.store(input.u32()? as usize, std::sync::atomic::Ordering::Relaxed);
                return Ok(Bytes::new());
            }
            RETIRE => {
                let (disk, is_lost) = (input.u64()?, input.u8()? != 0);
                return node.retire(disk, is_lost).await.map(|()| Bytes::new());
            }
            VERIFY => return node.verify_step(input.u64()?).await,
            HOLDS => {
                let disk = input.u64()?;
                return Ok(bytes(|out| out.u8(node.holds(disk).into())));
            }
            PRESSURE => {
                node.pressure_reports.receive(input, node.env.clock.monotonic())?;
                return Ok(Bytes::new());
            }
            SETTLED => {
                // d0f5763 sends no version, and ignores one.
                let version = if input.remaining() == 0 { 0 } else { input.u64()? };
                return Ok(bytes(|out| {
                    for groups in node.settled(version) {
                        out.u32(groups.len() as u32);
                        groups.into_iter().for_each(|group| out.u32(group));
                    }
                }));
            }
            _ => {}
        }
        // A candidate may know of the new cluster before its voters do.
        node.cluster().await?;
        let (id, to) = (input.u32()?, input.u64()?);
        if to != node.disk {
            return Err(ReplicaError::WrongDisk);
        }
        let group = match kind < PROPOSE {
            true => node.replica(id).await.map(Some),
            false => node.local_group(id).await,
        };
        match group? {
            Some(group) => group.handle_call(kind, input).await,
            None => Ok(redirect(None)),
        }
    }
}
