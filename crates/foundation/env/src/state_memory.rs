//! Accounting for a broker's lasting state, which no cache eviction frees (`docs/adr/0088`).
//!
//! Invariant: only new state is refused. Stored state is counted when it loads, even beyond the limit.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Each kind of state is guaranteed the limit divided by this, so that a flood of one kind does not lock the others out.
const RESERVE_DIVISOR: usize = 32;
/// State that exists already may grow beyond the limit by the limit divided by this.
const GROWTH_DIVISOR: usize = 16;

/// A kind of lasting state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateKind {
    /// Topics, their partitions, and configurations.
    Topics,
    /// Groups with their offsets, and transactional ids.
    Groups,
    /// The members of groups. They have their own reserve, so that stored groups can always be joined.
    Members,
    /// The schema registry.
    Schemas,
    /// The sequence numbers of idempotent producers.
    Producers,
    /// The records of the storage class `memory`.
    MemoryRecords,
}

impl StateKind {
    /// All kinds.
    pub const ALL: [Self; 6] =
        [Self::Topics, Self::Groups, Self::Members, Self::Schemas, Self::Producers, Self::MemoryRecords];

    /// Returns the kind's label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Groups => "groups",
            Self::Members => "members",
            Self::Schemas => "schemas",
            Self::Producers => "producers",
            Self::MemoryRecords => "memory_class",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Topics => "topics, partitions and configurations",
            Self::Groups => "groups, offsets and transactional ids",
            Self::Members => "members of groups",
            Self::Schemas => "schemas",
            Self::Producers => "producers",
            Self::MemoryRecords => "records of the storage class memory",
        }
    }
}

/// The refusal of new state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the broker lacks the memory for more {}: they use {} kB, may use {} kB, and would need {} kB more; \
     delete some, or raise klamm.memory.state.bytes, which is {} MiB for all lasting state",
    kind.description(), used / 1000, allowed / 1000, needed.div_ceil(1000), limit >> 20
)]
pub struct StateLimit {
    kind: StateKind,
    used: usize,
    allowed: usize,
    needed: usize,
    limit: usize,
}

/// The estimated bytes of each kind of state, and the limit that they share.
#[derive(Debug)]
pub struct StateMemory {
    limit: usize,
    used: [AtomicUsize; StateKind::ALL.len()],
}

/// One holder's bytes in a [`StateMemory`]. Dropping it returns them.
#[derive(Debug)]
pub struct StateLease {
    memory: Arc<StateMemory>,
    kind: StateKind,
    bytes: AtomicUsize,
}

impl StateMemory {
    /// Creates the account. A limit of `usize::MAX` refuses nothing.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: Default::default() })
    }

    /// Returns the limit that all kinds share.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Creates a lease that holds no bytes yet.
    pub fn lease(self: &Arc<Self>, kind: StateKind) -> StateLease {
        StateLease { memory: Arc::clone(self), kind, bytes: AtomicUsize::new(0) }
    }

    /// Returns the bytes of all leases of a kind.
    pub fn used(&self, kind: StateKind) -> usize {
        // Concurrent updates of one lease can make the sum negative for a moment.
        self.used[kind as usize].load(Relaxed).cast_signed().max(0).cast_unsigned()
    }

    /// Returns the bytes to which a kind may grow while the others stay as they are.
    pub fn allowed(&self, kind: StateKind) -> usize {
        let reserve = self.limit / RESERVE_DIVISOR;
        let others = StateKind::ALL.into_iter().filter(|other| *other != kind);
        self.limit.saturating_sub(others.map(|other| self.used(other).max(reserve)).sum()).max(reserve)
    }

    /// Checks that new state fits.
    ///
    /// # Errors
    /// If it does not.
    pub fn require(&self, kind: StateKind, bytes: usize) -> Result<(), StateLimit> {
        self.require_within(kind, bytes, self.allowed(kind))
    }

    /// Like [`Self::require`], for the growth of something that exists, such as a group that rebalances.
    ///
    /// # Errors
    /// If it does not fit.
    pub fn require_growth(&self, kind: StateKind, bytes: usize) -> Result<(), StateLimit> {
        self.require_within(kind, bytes, self.allowed(kind).saturating_add(self.limit / GROWTH_DIVISOR))
    }

    fn require_within(&self, kind: StateKind, needed: usize, allowed: usize) -> Result<(), StateLimit> {
        let used = self.used(kind);
        match needed == 0 || used.saturating_add(needed) <= allowed {
            true => Ok(()),
            false => Err(self.refusal(kind, needed)),
        }
    }

    /// Returns the error for state that was refused a moment ago.
    pub fn refusal(&self, kind: StateKind, needed: usize) -> StateLimit {
        StateLimit { kind, used: self.used(kind), allowed: self.allowed(kind), needed, limit: self.limit }
    }
}

impl StateLease {
    /// Returns the account that the lease belongs to.
    pub fn memory(&self) -> &StateMemory {
        &self.memory
    }

    /// Records the bytes that the holder uses now.
    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Relaxed);
        if before != bytes {
            self.memory.used[self.kind as usize].fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    /// Adds the bytes of state that was just admitted.
    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
        self.memory.used[self.kind as usize].fetch_add(bytes, Relaxed);
    }
}

impl Drop for StateLease {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
#[test]
fn one_kind_cannot_take_the_reserves_of_the_others() {
    let memory = StateMemory::new(3200);
    let topics = memory.lease(StateKind::Topics);
    assert!(memory.require(StateKind::Topics, 2700).is_ok());
    assert!(memory.require(StateKind::Topics, 2701).is_err());
    // Stored state loads beyond the limit.
    topics.set(9000);
    assert_eq!(memory.allowed(StateKind::Groups), 100);
    assert!(memory.require(StateKind::Groups, 101).is_err());
    assert!(memory.require_growth(StateKind::Groups, 300).is_ok());
    drop(topics);
    assert_eq!(memory.allowed(StateKind::Groups), 2700);
}
