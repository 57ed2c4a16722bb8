//! Holds a shard's pending requests until its broker writes the next bundle (`docs/adr/0073`).

use std::sync::Arc;

use klamm_machine::{Machine, SPACE_BYTES_FROM_ENCODING};
use klamm_store::{Admission, Bundled, Key, WriteGate};

use crate::handle::{Ack, Request};

/// A shard's use of its journal's gate. Without a gate, it never holds a request.
pub(super) struct BudgetGate {
    gate: Option<Arc<dyn WriteGate>>,
    /// The estimated size of the pending requests. None while none of them can need an entry.
    pending_bytes: Option<usize>,
    /// See [`Machine::is_urgent`].
    is_urgent: bool,
}

impl BudgetGate {
    pub(super) fn new(gate: Option<Arc<dyn WriteGate>>) -> Self {
        Self { gate, pending_bytes: None, is_urgent: false }
    }

    pub(super) fn exists(&self) -> bool {
        self.gate.is_some()
    }

    pub(super) fn add<M: Machine>(&mut self, requests: &[Request<M>]) {
        if self.gate.is_none() {
            return;
        }
        for request in requests {
            let revocable = request.revocable.as_ref().map(|commands| commands.lock());
            let commands = revocable.as_deref().unwrap_or(&request.commands);
            if !commands.is_empty() || request.ack == Ack::Proven {
                *self.pending_bytes.get_or_insert(0) += known_bytes(commands.iter().map(M::space_bytes));
                self.is_urgent |= commands.iter().any(M::is_urgent);
            }
        }
    }

    /// Requests a place in the next bundle for the pending requests. If the shard won't wait for one, withdraws the request.
    pub(super) fn admission(&self, can_wait: bool) -> Admission {
        match (&self.gate, self.pending_bytes) {
            (Some(gate), Some(bytes)) if can_wait && !self.is_urgent => gate.request(bytes),
            (Some(gate), Some(_)) => {
                gate.end();
                Admission::Unlimited
            }
            _ => Admission::Unlimited,
        }
    }

    /// Returns false if the pending requests have missed their bundle. Otherwise, the caller appends them and calls [`Self::end`].
    pub(super) fn begin(&self) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.begin())
    }

    pub(super) fn end(&mut self) {
        (self.pending_bytes, self.is_urgent) = (None, false);
        self.gate.iter().for_each(|gate| gate.end());
    }

    pub(super) async fn changed(&self) {
        match &self.gate {
            Some(gate) => gate.changed().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn bundled_from(&self, key: Key) -> Bundled {
        self.gate.as_ref().map_or(Bundled::No, |gate| gate.bundled_from(key))
    }
}

impl Drop for BudgetGate {
    fn drop(&mut self) {
        self.end();
        self.gate.iter().for_each(|gate| gate.release());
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
