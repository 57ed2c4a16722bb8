//! Audit log lines for `klamm cluster init`, `join`, `remove`, `replace-disk` and `recover-shards`.
//!
//! These commands authenticate with the cluster's secret and have no principal, so a line names the caller's address. It is written when
//! the call arrives, because a change can take effect after its caller has disconnected.

use std::sync::Weak;

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_model::BrokerId;
use klamm_peer::Call as _;

use crate::{
    change_requests::ChangeRequest,
    cluster::{Introduction, JoinState},
    node::Node,
    rpc::{Introduce, Kind, Reinstate, Rescue, Retire, RetireAnyway},
};

/// Logs and publishes a call if it is an operator's request to change the cluster.
pub(crate) fn record_if_change_request(node: &Weak<Node>, address: &str, kind: u16, body: &Bytes) {
    let input = || PayloadReader::new(body.clone());
    let is_join = |caller: Introduction| caller.disk == 0 && !caller.known_addresses.is_empty();
    let (change, broker) = match Kind::from_number(kind) {
        Some(Kind::SetExpectedBrokers) => ("init", None),
        Some(Kind::Introduce) if Introduce::decode_request(input()).is_ok_and(is_join) => ("join", None),
        Some(Kind::Retire) => {
            let Ok((disk, is_lost)) = Retire::decode_request(input()) else { return };
            (if is_lost { "replace-disk" } else { "remove" }, broker_of_disk(node, disk))
        }
        Some(Kind::RetireAnyway) => {
            ("remove", RetireAnyway::decode_request(input()).ok().and_then(|disk| broker_of_disk(node, disk)))
        }
        Some(Kind::Reinstate) => (
            "cancel-remove",
            Reinstate::decode_request(input()).ok().and_then(|disk| broker_of_disk(node, disk)),
        ),
        Some(Kind::GiveUpDisks) => ("recover-shards", None),
        Some(Kind::Rescue) if Rescue::decode_request(input()).is_ok_and(|request| !request.is_preview) => {
            ("recover-shards", None)
        }
        _ => return,
    };
    // All audit lines use the same target, so that a single log filter selects them.
    tracing::info!(target: "klamm_broker::audit", change, broker, address, "cluster change requested");
    if let Some(node) = node.upgrade() {
        let (address, time_ms) = (address.to_owned(), node.env.clock.wall_ms());
        node.change_requests.publish(ChangeRequest { change, broker, address, time_ms });
    }
}

fn broker_of_disk(node: &Weak<Node>, disk: u64) -> Option<BrokerId> {
    match &*node.upgrade()?.join_state.borrow() {
        JoinState::Member(cluster) => cluster.nodes.get(&disk).map(|info| info.broker),
        _ => None,
    }
}
