//! Counts the requests whose clients can't go on until they are stored. The put budget yields to them (`docs/adr/0096`).

use klamm_env::watch;
use klamm_shard::HeldCounts;
use parking_lot::Mutex;

/// The most bytes of a client's name that are kept.
const NAME_BYTES_MAX: usize = 100;
/// A client that has stopped loses its lead after this many requests of others.
const LEAD_MAX: u32 = 100;

/// A broker's requests that hold their clients back.
pub struct HeldClients {
    counts: watch::Sender<HeldCounts>,
    /// The client id, transactional id or share group with the most of them lately, and its lead, as in a majority vote.
    leader: Mutex<(String, u32)>,
}

/// Counts as one of the [`HeldClients`] until it is dropped.
pub(crate) struct HeldGuard(watch::Sender<HeldCounts>);

impl Default for HeldClients {
    fn default() -> Self {
        Self { counts: watch::Sender::new(HeldCounts::default()), leader: Mutex::default() }
    }
}

impl HeldClients {
    /// Returns the counts, for a store's put budget.
    pub fn subscribe(&self) -> watch::Receiver<HeldCounts> {
        self.counts.subscribe()
    }

    /// Returns None on a broker without a store that could yield. `name` is empty if the client is unknown.
    pub(crate) fn hold(&self, name: &str) -> Option<HeldGuard> {
        if !self.counts.has_receivers() {
            return None;
        }
        let (name, mut leader) = (&name[..name.floor_char_boundary(NAME_BYTES_MAX)], self.leader.lock());
        match &mut *leader {
            _ if name.is_empty() => {}
            (known, lead) if known == name => *lead = LEAD_MAX.min(*lead + 1),
            (known, 0) => name.clone_into(known),
            (_, lead) => *lead -= 1,
        }
        self.counts.send_modify(|counts| counts.started += 1);
        Some(HeldGuard(self.counts.clone()))
    }

    pub(crate) fn is_any_held(&self) -> bool {
        self.counts.borrow().is_any_held()
    }

    pub(crate) fn most_held(&self) -> String {
        self.leader.lock().0.clone()
    }
}

impl Drop for HeldGuard {
    fn drop(&mut self) {
        self.0.send_modify(|counts| counts.ended += 1);
    }
}

#[cfg(test)]
#[test]
fn a_passing_client_does_not_take_the_place_of_a_frequent_one() {
    let clients = HeldClients::default();
    let counts = clients.subscribe();
    let guards = ["often", "often", "often", "", "once"].map(|name| clients.hold(name));
    assert!(counts.borrow().is_any_held());
    drop(guards);
    assert_eq!((clients.most_held().as_str(), clients.is_any_held()), ("often", false));
}
