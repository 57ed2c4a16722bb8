//! Audit lines for `klamm cluster init`, `join`, `remove` and `replace-disk`.
//!
//! These commands prove the cluster's secret and have no principal, so a line names the caller's address. It is written when the call
//! arrives: a change can take effect after its caller has hung up.

use std::sync::Weak;

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_model::BrokerId;

use crate::{
    cluster::Introduction,
    node::{JoinState, Node},
    rpc::{EXPECT, RETIRE, WHO},
};

/// Logs a call if it is an operator's request for a change.
pub(crate) fn operator_call(node: &Weak<Node>, address: &str, kind: u16, body: &Bytes) {
    let input = || PayloadReader::new(body.clone());
    let is_join = |caller: Introduction| caller.disk == 0 && !caller.known.is_empty();
    let (change, broker) = match kind {
        EXPECT => ("init", None),
        WHO if Introduction::decode(&mut input()).is_ok_and(is_join) => ("join", None),
        RETIRE => {
            let mut input = input();
            let (Ok(disk), Ok(is_lost)) = (input.u64(), input.u8()) else { return };
            (if is_lost == 0 { "remove" } else { "replace-disk" }, broker_of(node, disk))
        }
        _ => return,
    };
    // One target has all audit lines, so that one filter keeps them.
    tracing::info!(target: "klamm_broker::audit", change, broker, address, "cluster change requested");
}

fn broker_of(node: &Weak<Node>, disk: u64) -> Option<BrokerId> {
    match &*node.upgrade()?.join_state.borrow() {
        JoinState::Member(cluster) => cluster.nodes.get(&disk).map(|info| info.broker),
        _ => None,
    }
}
