//! Divides `klamm.memory.bytes` among a broker's buffers (`docs/adr/0052`). A size that is configured explicitly keeps its value. This
//! module does no I/O.

use std::sync::Arc;

use klamm_env::{MemoryPool, StateKind, StateLease, StateMemory};
use klamm_shard::RecordsMemory;
use klamm_store::memory::MemoryAccount;
use tokio::sync::Semaphore;

use crate::Config;

/// The default budget of an embedded broker, which can't know how much memory its host program needs.
const EMBEDDED_BUDGET_BYTES: u64 = 1 << 30;
/// The minimum budget. A smaller configured value is raised to this.
const BUDGET_BYTES_MIN: u64 = 128 << 20;
/// The upper limit on the number of segments that are merged concurrently, and on the number that are copied concurrently.
const CONCURRENT_SEGMENTS_MAX: u64 = 1024;

/// The shares of the memory budget. They add up to more than the whole, because no broker fills all of them.
pub(crate) struct MemoryBudget {
    pub(crate) total_bytes: u64,
    /// The memory for the tails and the unsealed entries of all shards.
    pub(crate) records: RecordsMemory,
    /// The memory for the newest entries of all Raft groups.
    pub(crate) replica_entries: Arc<MemoryPool>,
    /// The memory for the in-flight requests of all connections.
    pub(crate) requests_bytes: usize,
    /// The memory for the responses that clients have not read yet.
    pub(crate) responses_bytes: usize,
    /// The size of the read cache for remote stores.
    pub(crate) cache_bytes: u64,
    /// How many segments the replicas may hold at a time while they copy or verify them.
    pub(crate) copies_max: usize,
    /// The memory for record keys during a compaction.
    pub(crate) compaction_bytes: usize,
    /// The memory that all Iceberg exports share.
    #[cfg(feature = "iceberg")]
    pub(crate) iceberg_bytes: usize,
    /// The same for very large batches. It is more if the budget is not all that the broker may use.
    #[cfg(feature = "iceberg")]
    pub(crate) iceberg_peak_bytes: usize,
}

/// The part of the lasting state that one in-memory store holds.
struct StoreAccount(StateLease);

impl MemoryAccount for StoreAccount {
    fn set(&self, bytes: usize) {
        self.0.set(bytes);
    }

    fn is_full(&self) -> bool {
        self.0.memory().require(StateKind::MemoryRecords, 1).is_err()
    }
}

impl MemoryBudget {
    /// Returns the account of a new in-memory store for partitions.
    pub(crate) fn store_account(&self) -> Box<dyn MemoryAccount> {
        Box::new(StoreAccount(self.records.state.lease(StateKind::MemoryRecords)))
    }

    pub(crate) fn of(config: &Config) -> Self {
        let total =
            config.klamm_memory_bytes.map_or(EMBEDDED_BUDGET_BYTES, i64::unsigned_abs).max(BUDGET_BYTES_MIN);
        let sixteenths = |count: u64| usize::try_from(total / 16 * count).unwrap_or(usize::MAX);
        // A program that embeds the broker sets the fields directly, so they have no source. Compare with the default value too.
        let default = Config::default();
        let is_default = |key: &str, is_equal: bool| is_equal && !config.sources.of(key).is_set();
        let at_most_an_eighth =
            |key: &str, bytes: usize, default_bytes: usize| match is_default(key, bytes == default_bytes) {
                true => bytes.min(sixteenths(2)),
                false => bytes,
            };
        let cache_bytes = at_most_an_eighth(
            "klamm.cache.bytes",
            config.klamm_cache_bytes as usize,
            default.klamm_cache_bytes as usize,
        );
        let segments_max = (sixteenths(2) as u64 / config.klamm_journal_file_bytes.max(1))
            .clamp(1, CONCURRENT_SEGMENTS_MAX) as usize;
        // An embedded broker without a budget can't know how much its host program allows.
        let state_bytes = match (config.klamm_memory_state_bytes, config.klamm_memory_bytes) {
            (Some(bytes), _) => usize::try_from(bytes).unwrap_or(usize::MAX),
            (None, Some(_)) => sixteenths(8),
            (None, None) => usize::MAX,
        };
        // Without a configured budget, the default for lasting state is half of the machine or container.
        let is_sized_by_machine =
            ["klamm.memory.bytes", "klamm.memory.state.bytes"].iter().all(|key| is_default(key, true));
        let machine_bytes = match config.klamm_memory_state_bytes {
            Some(_) if is_sized_by_machine => state_bytes.saturating_mul(2),
            _ => 0,
        };
        Self {
            total_bytes: total,
            #[cfg(feature = "iceberg")]
            iceberg_bytes: sixteenths(4),
            #[cfg(feature = "iceberg")]
            iceberg_peak_bytes: sixteenths(4).max(state_bytes / 2),
            records: RecordsMemory {
                pool: MemoryPool::new(sixteenths(3)),
                lag_bytes: sixteenths(3).max(machine_bytes / 8),
                state: StateMemory::new(state_bytes),
                merges: Arc::new(Semaphore::new(segments_max)),
                limits_tails: is_default(
                    "klamm.tail.bytes",
                    config.klamm_tail_bytes == default.klamm_tail_bytes,
                ),
                limits_segments: is_default(
                    "klamm.journal.file.bytes",
                    config.klamm_journal_file_bytes == default.klamm_journal_file_bytes,
                ),
            },
            replica_entries: MemoryPool::new(sixteenths(1)),
            requests_bytes: sixteenths(2),
            responses_bytes: sixteenths(2),
            copies_max: segments_max,
            cache_bytes: cache_bytes as u64,
            compaction_bytes: at_most_an_eighth(
                "log.cleaner.dedupe.buffer.size",
                config.log_cleaner_dedupe_buffer_size,
                default.log_cleaner_dedupe_buffer_size,
            ),
        }
    }
}

#[test]
fn a_small_budget_shrinks_only_the_sizes_that_are_not_configured() {
    let small = Config { klamm_memory_bytes: Some(256 << 20), ..Config::default() };
    let budget = MemoryBudget::of(&small);
    assert_eq!((budget.cache_bytes, budget.records.pool.limit()), (32 << 20, 48 << 20));
    assert!(budget.records.limits_tails && budget.records.limits_segments);
    assert_eq!((budget.records.merges.available_permits(), budget.copies_max), (1, 1));
    assert_eq!(
        MemoryBudget::of(&Config { klamm_memory_bytes: Some(4 << 30), ..Config::default() }).copies_max,
        8
    );
    let budget =
        MemoryBudget::of(&Config { klamm_cache_bytes: 100 << 20, klamm_tail_bytes: 90 << 20, ..small });
    assert_eq!((budget.cache_bytes, budget.records.limits_tails), (100 << 20, false));
}
