//! Connects the scheduler to the journal's gate, which holds a shard's pending requests until its broker writes the next bundle
//! (`docs/adr/0073`).

use std::sync::Arc;

use klamm_machine::{Machine, SPACE_BYTES_FROM_ENCODING};
use klamm_store::{Admission, Bundled, Key, WriteGate};

use crate::{
    handle::{Ack, Request},
    scheduler::{GateCall, PutDemand},
};

/// A shard's use of its journal's gate. Without a gate, it never holds a request.
pub(super) struct BudgetGate(Option<Arc<dyn WriteGate>>);

impl BudgetGate {
    pub(super) fn new(gate: Option<Arc<dyn WriteGate>>) -> Self {
        Self(gate)
    }

    pub(super) fn exists(&self) -> bool {
        self.0.is_some()
    }

    /// Returns what a request needs of the put budget. None if there is no gate, or the request can't need an entry.
    pub(super) fn demand<M: Machine>(&self, request: &Request<M>) -> Option<PutDemand> {
        if !self.exists() {
            return None;
        }
        let revocable = request.revocable.as_ref().map(|commands| commands.lock());
        let commands = revocable.as_deref().unwrap_or(&request.commands);
        (!commands.is_empty() || request.ack == Ack::Proven).then(|| PutDemand {
            bytes: known_bytes(commands.iter().map(M::space_bytes)),
            is_urgent: commands.iter().any(M::is_urgent),
        })
    }

    /// Makes the scheduler's call, if there is one.
    pub(super) fn admission(&self, call: Option<GateCall>) -> Admission {
        match (&self.0, call) {
            (Some(gate), Some(GateCall::Request(bytes))) => gate.request(bytes),
            (Some(gate), Some(GateCall::Withdraw)) => {
                gate.end();
                Admission::Unlimited
            }
            _ => Admission::Unlimited,
        }
    }

    /// Returns false if the pending requests have missed their bundle. Otherwise, the caller appends them and calls [`Self::end`].
    pub(super) fn begin(&self) -> bool {
        self.0.as_ref().is_none_or(|gate| gate.begin())
    }

    pub(super) fn end(&self) {
        self.0.iter().for_each(|gate| gate.end());
    }

    pub(super) async fn changed(&self) {
        match &self.0 {
            Some(gate) => gate.changed().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn bundled_from(&self, key: Key) -> Bundled {
        self.0.as_ref().map_or(Bundled::No, |gate| gate.bundled_from(key))
    }
}

impl Drop for BudgetGate {
    fn drop(&mut self) {
        self.end();
        self.0.iter().for_each(|gate| gate.release());
    }
}

/// Adds up the results of [`Machine::space_bytes`]. A record of unknown size counts as empty, so that it can't pass for a large put.
fn known_bytes(sizes: impl Iterator<Item = Option<u64>>) -> usize {
    sizes.flatten().filter(|bytes| *bytes != SPACE_BYTES_FROM_ENCODING).sum::<u64>() as usize
}

#[cfg(test)]
#[test]
fn records_of_unknown_size_do_not_escape_the_budget() {
    let unknown = Some(SPACE_BYTES_FROM_ENCODING);
    assert_eq!(known_bytes([Some(100), unknown, None, unknown].into_iter()), 100);
}
