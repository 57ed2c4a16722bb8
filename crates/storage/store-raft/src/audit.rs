//! Audit lines for `klamm cluster init`, `join`, `remove` and `replace-disk`.
//!
//! These commands prove the cluster's secret and have no principal, so a line names the caller's address. It is written when the call
//! arrives: a change can take effect after its caller has hung up.

use std::sync::Weak;

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_model::BrokerId;
use parking_lot::Mutex;

use crate::{
    cluster::Introduction,
    node::{JoinState, Node},
    rpc::{EXPECT, RETIRE, WHO},
};

/// The most requests that wait for a subscriber. Further ones are only in the log.
const BACKLOG_MAX: usize = 64;

/// An operator's request for a change of the cluster.
#[derive(Debug)]
pub struct ChangeRequest {
    /// `init`, `join`, `remove` or `replace-disk`.
    pub change: &'static str,
    /// The broker that is to be removed or replaced.
    pub broker: Option<BrokerId>,
    /// The caller's address.
    pub address: String,
    /// When the request arrived, in milliseconds since 1970.
    pub time_ms: i64,
}

type Subscriber = Box<dyn Fn(ChangeRequest) + Send>;

/// Passes requests to a subscriber. `init` and `join` arrive before the broker can subscribe, so they wait in a backlog.
#[derive(Default)]
pub(crate) struct ChangeRequests(Mutex<(Option<Subscriber>, Vec<ChangeRequest>)>);

impl ChangeRequests {
    pub(crate) fn subscribe(&self, new: Subscriber) {
        let (subscriber, backlog) = &mut *self.0.lock();
        backlog.drain(..).for_each(&new);
        *subscriber = Some(new);
    }

    fn publish(&self, request: ChangeRequest) {
        match &mut *self.0.lock() {
            (Some(subscriber), _) => subscriber(request),
            (None, backlog) if backlog.len() < BACKLOG_MAX => backlog.push(request),
            (None, _) => {}
        }
    }
}

/// Logs and publishes a call if it is an operator's request for a change.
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
    if let Some(node) = node.upgrade() {
        let (address, time_ms) = (address.to_owned(), node.env.clock.wall_ms());
        node.change_requests.publish(ChangeRequest { change, broker, address, time_ms });
    }
}

fn broker_of(node: &Weak<Node>, disk: u64) -> Option<BrokerId> {
    match &*node.upgrade()?.join_state.borrow() {
        JoinState::Member(cluster) => cluster.nodes.get(&disk).map(|info| info.broker),
        _ => None,
    }
}
