//! Signals [`Written`] (`acks=1`) for a journal entry when the leader's own log has written it, before the commit (`docs/adr/0028`).
//!
//! Invariant: an entry is signalled only if it becomes part of the journal once this leader's log is committed. In any doubt the token is
//! dropped, and the reply waits for the commit.

use std::{collections::BTreeMap, pin::Pin};

use klamm_model::Slot;
use klamm_store::{Header, Key, Name, Value, Written, entry::HEADER_BYTES, value_bytes};
use tokio::sync::oneshot;

use crate::{command::ValueName, group::Group, group_log::as_journal_put, router::Route};

/// A put that waits for the leader's write. It is registered with the group's log until it is dropped.
pub(crate) struct EarlyAck<'a> {
    group: &'a Group,
    header: Header,
    /// Fires when the log has written an entry under this key. That entry may be another writer's.
    logged: oneshot::Receiver<()>,
}

impl<'a> EarlyAck<'a> {
    /// Registers a put for an early acknowledgement, and must be called before the put is proposed. Returns None unless the value is a
    /// journal entry and this broker leads its group.
    pub(crate) fn register(route: &'a Route, name: Name, value: &Value) -> Option<Self> {
        let Route::Local(group) = route else { return None };
        let header =
            header_of(value).filter(|header| name == Name::Entry(header.key) && group.is_leader())?;
        let (token, logged) = Written::channel();
        group.machine.log.index.lock().early_acks.insert(header.key, token);
        Some(Self { group, header, logged })
    }

    /// Waits for the proposal, and meanwhile signals `written` if the leader's write comes first.
    pub(crate) async fn signal_while_proposing<F: Future>(
        self,
        mut proposal: Pin<&mut F>,
        written: Written,
    ) -> F::Output {
        tokio::select! { biased;
            outcome = &mut proposal => outcome,
            () = self.signal_after_leader_write(written) => proposal.await,
        }
    }

    /// Waits for the leader's write. Then it signals `written` if the entry is safe to acknowledge, and otherwise drops it.
    async fn signal_after_leader_write(mut self, written: Written) {
        let is_logged = (&mut self.logged).await.is_ok();
        if is_logged && self.extends_journal() && self.group.is_leader() && self.group.is_in_contact() {
            written.tell();
        }
    }

    /// Returns whether this entry will get its slot, as will all entries that its owner had in flight before it. A successful put is not
    /// enough: the keys after a takeover's key are free, so a replaced owner's later puts succeed but are never read.
    fn extends_journal(&self) -> bool {
        let (machine, Header { key, durable, .. }) = (&self.group.machine, self.header);
        // Read the log before the state, so that an entry that is applied in between is seen twice rather than missed.
        let unapplied = machine.applied.lock().last.map_or(0, |last| last.index() + 1);
        let Some(earlier) = self.earlier_put_sizes(unapplied) else { return false };
        let applied = machine.applied.lock();
        let applied_bytes = |key| {
            applied.state.values.get(&ValueName::Journal(Name::Entry(key))).map(|stored| stored.bytes())
        };
        // Only the owner and takeovers write under an epoch, and a takeover has no payload. The state stores only sizes, so an empty entry
        // of the owner is treated as a takeover.
        let is_owners = |slot| {
            let key = Key { slot: Slot(slot), ..key };
            let bytes = applied_bytes(key).or_else(|| earlier.get(&key).copied());
            bytes.is_some_and(|bytes| bytes > HEADER_BYTES as u64)
        };
        applied_bytes(key).is_none() && (durable.0..key.slot.0).all(is_owners)
    }

    /// Returns the size of the first put under each key, from the log index `from` up to this put. Returns None if this put is not the
    /// first under its key in that range, or if an entry before it is not in memory.
    fn earlier_put_sizes(&self, from: u64) -> Option<BTreeMap<Key, u64>> {
        let index = self.group.machine.log.index.lock();
        let mut earlier = BTreeMap::new();
        for entry in index.recent_entries(from) {
            let Some((key, value)) = as_journal_put(entry?) else { continue };
            if key == self.header.key {
                return (header_of(value) == Some(self.header)).then_some(earlier);
            }
            earlier.entry(key).or_insert(value_bytes(value) as u64);
        }
        None
    }
}

impl Drop for EarlyAck<'_> {
    fn drop(&mut self) {
        self.group.machine.log.index.lock().early_acks.remove(&self.header.key);
    }
}

fn header_of(value: &Value) -> Option<Header> {
    Header::decode(value.first()?).ok()
}
