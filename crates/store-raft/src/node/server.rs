//! The server side of the calls between brokers: handles those about the cluster, and passes the others to their group.

use std::sync::Weak;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader};
use klamm_model::BrokerId;
use klamm_peer::{PeerHandler, Response};

use super::{JoinState, Node};
use crate::{
    cluster::Introduction,
    rpc::{APPEND, EXPECT, HOLDS, PROMISE, PROPOSE, RETIRE, SETTLED, WHO, redirect},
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
        let node = self.0.upgrade().ok_or("this broker has ended")?;
        let input = &mut PayloadReader::new(body);
        let corrupt = |corrupt: Corrupt| format!("a call between replicas: {corrupt}");
        match kind {
            WHO => {
                let reported = node.introduced(Introduction::decode(input).map_err(corrupt)?).await;
                return Ok(reported.encode());
            }
            PROMISE => return node.promise(input.u64().map_err(corrupt)?).map(|()| Bytes::new()),
            EXPECT => {
                node.expects
                    .store(input.u32().map_err(corrupt)? as usize, std::sync::atomic::Ordering::Relaxed);
                return Ok(Bytes::new());
            }
            RETIRE => {
                let (disk, is_lost) = (input.u64().map_err(corrupt)?, input.u8().map_err(corrupt)? != 0);
                return node.retire(disk, is_lost).await.map(|()| Bytes::new());
            }
            HOLDS => {
                let disk = input.u64().map_err(corrupt)?;
                return Ok(bytes(|out| out.u8(node.holds(disk).into())));
            }
            SETTLED => {
                return Ok(bytes(|out| {
                    for groups in node.settled() {
                        out.u32(groups.len() as u32);
                        groups.into_iter().for_each(|group| out.u32(group));
                    }
                }));
            }
            _ => {}
        }
        // A candidate may know of the new cluster before its voters do.
        node.cluster().await.map_err(|failure| failure.text)?;
        let (id, to) = (input.u32().map_err(corrupt)?, input.u64().map_err(corrupt)?);
        if to != node.disk {
            return Err("another broker was here before; the caller does not know yet".to_owned());
        }
        let group = match kind < PROPOSE {
            true => node.replica(id).await.map(Some),
            false => node.local_group(id).await,
        };
        match group.map_err(|failure| failure.text)? {
            Some(group) => group.handle_call(kind, input).await,
            None => Ok(redirect(None)),
        }
    }
}
