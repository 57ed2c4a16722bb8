//! Accounting for memory that several holders share, and a broker's default memory budget (`docs/adr/0052`).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use crate::platform::{MemorySize, NATIVE};

/// A lease below this size counts as idle, and does not reduce the share of the other leases.
const ACTIVE_LEASE_BYTES_MIN: usize = 1 << 20;
/// Without a cgroup limit, a broker's budget is the machine's memory divided by this number. The rest is left to the page cache.
const MACHINE_MEMORY_DIVISOR: u64 = 32;
/// The minimum budget without a cgroup limit, unless it exceeds half of the machine's memory.
const MACHINE_BUDGET_BYTES_MIN: u64 = 1 << 30;

/// Counts the bytes that its leases hold. The pool does not enforce its limit; each holder must respect it.
#[derive(Debug)]
pub struct MemoryPool {
    limit: usize,
    used: AtomicUsize,
    holders: AtomicUsize,
}

/// One holder's part of a [`MemoryPool`]. Dropping it returns its bytes.
#[derive(Debug)]
pub struct MemoryLease {
    pool: Arc<MemoryPool>,
    bytes: usize,
}

impl MemoryPool {
    /// Creates a pool of `limit` bytes.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), holders: AtomicUsize::new(0) })
    }

    /// Creates a lease that holds no bytes yet.
    pub fn lease(self: &Arc<Self>) -> MemoryLease {
        MemoryLease { pool: Arc::clone(self), bytes: 0 }
    }

    /// Returns the pool's size in bytes.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// The bytes that all leases hold.
    pub fn used(&self) -> usize {
        self.used.load(SeqCst)
    }
}

impl MemoryLease {
    /// Returns the number of bytes that this lease holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records the number of bytes that the lease's holder uses now.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            self.pool.used.fetch_add(bytes.wrapping_sub(before), SeqCst);
        }
        if before < ACTIVE_LEASE_BYTES_MIN && bytes >= ACTIVE_LEASE_BYTES_MIN {
            self.pool.holders.fetch_add(1, SeqCst);
        } else if before >= ACTIVE_LEASE_BYTES_MIN && bytes < ACTIVE_LEASE_BYTES_MIN {
            self.pool.holders.fetch_sub(1, SeqCst);
        }
    }

    /// Returns this lease's fair share in bytes: the pool's limit, divided equally among this lease and all others that are not idle.
    pub fn share(&self) -> usize {
        self.pool.limit / self.holders()
    }

    /// Counts this lease and all others that are not idle.
    pub fn holders(&self) -> usize {
        (self.pool.holders.load(SeqCst) + usize::from(self.bytes < ACTIVE_LEASE_BYTES_MIN)).max(1)
    }
}

impl Drop for MemoryLease {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns the default memory budget of a broker in this process, in bytes: the cgroup's limit, or else a fraction of the machine's memory.
/// Returns `None` if the machine's memory is unknown.
pub fn default_memory_budget() -> Option<u64> {
    NATIVE.memory_size().map(memory_budget)
}

/// Returns the most memory that this process can get, in bytes: the cgroup's limit, or else the machine's memory.
pub fn available_memory() -> Option<u64> {
    NATIVE.memory_size().map(|size| size.limit_bytes.unwrap_or(u64::MAX).min(size.machine_bytes))
}

fn memory_budget(MemorySize { machine_bytes, limit_bytes }: MemorySize) -> u64 {
    let part = (machine_bytes / MACHINE_MEMORY_DIVISOR).max(MACHINE_BUDGET_BYTES_MIN).min(machine_bytes / 2);
    limit_bytes.filter(|limit| *limit < machine_bytes).unwrap_or(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn idle_leases_take_no_share() {
        let pool = MemoryPool::new(60 * MIB);
        let [mut first, mut second, mut idle] = [(); 3].map(|()| pool.lease());
        first.set(50 * MIB);
        idle.set(100);
        assert_eq!((first.share(), second.share()), (60 * MIB, 30 * MIB));
        second.set(MIB);
        assert_eq!((first.share(), pool.used()), (30 * MIB, 51 * MIB + 100));
        drop(first);
        assert_eq!((second.share(), pool.used()), (60 * MIB, MIB + 100));
    }

    #[test]
    fn the_budget_is_the_limit_or_a_part_of_the_machine() {
        let budget_mib = |machine_gib: u64, limit_bytes| {
            memory_budget(MemorySize { machine_bytes: machine_gib << 30, limit_bytes }) >> 20
        };
        assert_eq!([1, 16, 256].map(|machine_gib| budget_mib(machine_gib, None)), [512, 1024, 8192]);
        assert_eq!([300 << 20, 4 << 30, 1 << 62].map(|limit| budget_mib(16, Some(limit))), [300, 4096, 1024]);
    }
}
