//! Keeps the partitions of a connection's last fetch, for clients that use no fetch session. librdkafka is one of them: it repeats all its
//! partitions in every request.

use std::sync::Arc;

use klamm_env::{MemoryLease, MemoryPool};
use parking_lot::Mutex;

use crate::fetch::partition_set::PartitionSet;

/// The limit on the memory of all connections' caches. A connection that does not fit looks up its partitions in each fetch.
pub(crate) const CONNECTION_CACHES_BYTES_MAX: usize = 64 << 20;

/// The cache of one connection.
#[derive(Default)]
pub(crate) struct ConnectionFetchCache(Mutex<Option<Box<CachedPartitions>>>);

/// A connection's partitions. Their memory stays accounted for while a fetch uses them.
pub(crate) struct CachedPartitions {
    pub(crate) partitions: PartitionSet,
    memory: MemoryLease,
}

impl ConnectionFetchCache {
    /// Takes the partitions of the last fetch, or an empty set.
    pub(crate) fn take(&self, pool: &Arc<MemoryPool>) -> Box<CachedPartitions> {
        let empty =
            || Box::new(CachedPartitions { partitions: PartitionSet::default(), memory: pool.lease() });
        self.0.lock().take().unwrap_or_else(empty)
    }

    /// Keeps the partitions for the next fetch, unless they exceed the pool's limit.
    pub(crate) fn put_back(&self, mut cached: Box<CachedPartitions>, pool: &MemoryPool) {
        cached.partitions.shrink();
        cached.memory.set(cached.partitions.bytes());
        if pool.used() <= pool.limit() {
            *self.0.lock() = Some(cached);
        }
    }
}
