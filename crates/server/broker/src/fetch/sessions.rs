//! Fetch sessions (KIP-227): a consumer lists its partitions once, and later responses contain only the partitions that changed. When the
//! cache is full, a new session evicts the least recently used one, if that was idle for two minutes. Otherwise the new consumer gets no
//! session.

use std::{collections::HashMap, sync::Arc, time::Duration};

use indexmap::IndexMap;
use klamm_protocol::{ErrorCode, Uuid};
use parking_lot::Mutex;

/// The minimum idle time before a session may be evicted for a new one (Kafka's default).
const EVICTION_IDLE_MIN: Duration = Duration::from_secs(120);

/// The limit on the total number of partitions in all sessions. At the limit they use about 100 MiB.
const CACHED_PARTITIONS_MAX: usize = 500_000;

/// Identifies a partition in a fetch request, by topic name or by topic id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PartitionKey {
    /// The topic's name; empty if the fetch identifies topics by id (v13 and later).
    pub(crate) name: Arc<str>,
    /// The topic's id; zero if the fetch identifies topics by name.
    pub(crate) id: Uuid,
    pub(crate) index: i32,
}

/// The fetch position and limits of one partition.
#[derive(Debug, Clone)]
pub(crate) struct RequestedPartition {
    pub(crate) leader_epoch: i32,
    pub(crate) offset: i64,
    pub(crate) bytes_max: i32,
    /// The offsets last sent to the client. None if no response has contained the partition yet, or if the last one had an error for it.
    pub(crate) reported: Option<ReportedOffsets>,
    /// Whether this fetch reads the partition from a read replica. Never set in a session's stored partitions.
    pub(crate) from_replica: bool,
}

/// The offsets of a partition in the last response that contained it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReportedOffsets {
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
}

/// The partitions of a fetch, in the order in which they are served.
pub(crate) type RequestedPartitions = IndexMap<PartitionKey, RequestedPartition>;

/// A fetch session's state. It is taken out of the cache while a fetch uses it.
pub(crate) struct FetchSession {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    pub(crate) partitions: RequestedPartitions,
}

struct CachedSession {
    session: Option<FetchSession>,
    used_at: Duration,
    /// The session's number of partitions when it was last stored in the cache.
    partition_count: usize,
}

#[derive(Default)]
struct SessionCache {
    by_id: HashMap<i32, CachedSession>,
    /// The total number of partitions in all sessions.
    partitions: usize,
}

/// The fetch sessions of a broker. Invariant: they have at most [`CACHED_PARTITIONS_MAX`] partitions in total, so that many clients can't
/// exhaust the memory with topic names.
pub(crate) struct FetchSessions {
    cache: Mutex<SessionCache>,
    sessions_max: usize,
}

impl SessionCache {
    fn insert(&mut self, id: i32, session: FetchSession, used_at: Duration) {
        let partition_count = session.partitions.len();
        self.partitions += partition_count;
        self.by_id.insert(id, CachedSession { session: Some(session), used_at, partition_count });
        assert!(self.partitions <= CACHED_PARTITIONS_MAX, "checked by the caller");
    }

    fn remove(&mut self, id: i32) -> bool {
        let cached = self.by_id.remove(&id);
        self.partitions -= cached.as_ref().map_or(0, |cached| cached.partition_count);
        cached.is_some()
    }

    fn has_capacity_for(&self, partitions: usize) -> bool {
        self.partitions + partitions <= CACHED_PARTITIONS_MAX
    }
}

impl FetchSessions {
    pub(crate) fn new(sessions_max: usize) -> Self {
        Self { cache: Mutex::default(), sessions_max }
    }

    /// Takes a session out of the cache for a fetch. Fails if the session is unknown, is in use, or expects another epoch.
    pub(crate) fn take(&self, id: i32, epoch: i32) -> Result<FetchSession, ErrorCode> {
        let mut cache = self.cache.lock();
        let cached = cache.by_id.get_mut(&id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        match cached.session.take() {
            Some(session) if session.epoch == epoch => Ok(session),
            other => {
                cached.session = other;
                Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH)
            }
        }
    }

    /// Returns a session to the cache and increments its epoch, which wraps to 1. A session that has outgrown the remaining capacity is
    /// dropped, and its client starts over with a full fetch.
    pub(crate) fn put_back(&self, mut session: FetchSession, now: Duration) {
        session.epoch = if session.epoch == i32::MAX { 1 } else { session.epoch + 1 };
        let mut cache = self.cache.lock();
        if cache.remove(session.id) && cache.has_capacity_for(session.partitions.len()) {
            cache.insert(session.id, session, now);
        }
    }

    /// Closes a session, if it exists.
    pub(crate) fn close(&self, id: i32) {
        self.cache.lock().remove(id);
    }

    /// Creates a session and returns its id, which is drawn from `random`. If the cache has no capacity, returns the partitions as the
    /// error. The first incremental fetch has epoch 1.
    pub(crate) fn create(
        &self,
        partitions: RequestedPartitions,
        now: Duration,
        mut random: impl FnMut() -> u64,
    ) -> Result<i32, RequestedPartitions> {
        let mut cache = self.cache.lock();
        if cache.by_id.len() >= self.sessions_max || !cache.has_capacity_for(partitions.len()) {
            let oldest = cache.by_id.iter().min_by_key(|(id, cached)| (cached.used_at, **id));
            match oldest.map(|(id, cached)| (*id, cached.used_at)) {
                Some((id, used)) if now.saturating_sub(used) >= EVICTION_IDLE_MIN => drop(cache.remove(id)),
                _ => return Err(partitions),
            }
            if !cache.has_capacity_for(partitions.len()) {
                return Err(partitions);
            }
        }
        let id = loop {
            let id = (random() & 0x7fff_ffff) as i32;
            if id != 0 && !cache.by_id.contains_key(&id) {
                break id;
            }
        };
        cache.insert(id, FetchSession { id, epoch: 1, partitions }, now);
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> (FetchSessions, i32) {
        let sessions = FetchSessions::new(1);
        let id = sessions.create(IndexMap::new(), Duration::ZERO, || 7).unwrap();
        (sessions, id)
    }

    #[test]
    fn fetches_must_use_consecutive_epochs() {
        let (sessions, id) = sessions();
        assert_eq!(sessions.take(id, 2).err(), Some(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
        let session = sessions.take(id, 1).unwrap();
        assert_eq!(sessions.take(id, 1).err(), Some(ErrorCode::INVALID_FETCH_SESSION_EPOCH), "in use");
        sessions.put_back(session, Duration::ZERO);
        assert!(sessions.take(id, 2).is_ok());
        sessions.close(id);
        assert_eq!(sessions.take(id, 3).err(), Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    }

    fn partitions(indexes: std::ops::Range<i32>) -> RequestedPartitions {
        let requested = RequestedPartition {
            leader_epoch: -1,
            offset: 0,
            bytes_max: 0,
            reported: None,
            from_replica: false,
        };
        let key = |index| PartitionKey { name: "t".into(), id: Uuid::ZERO, index };
        indexes.map(|index| (key(index), requested.clone())).collect()
    }

    #[test]
    fn the_partitions_of_all_sessions_are_bounded() {
        let sessions = FetchSessions::new(10);
        let half = CACHED_PARTITIONS_MAX as i32 / 2;
        let mut ids = 1..;
        let mut create =
            |count| sessions.create(partitions(0..count), Duration::ZERO, || ids.next().unwrap());
        let (first, second) = (create(half).unwrap(), create(half).unwrap());
        assert!(create(1).is_err(), "no room");
        let mut session = sessions.take(first, 1).unwrap();
        session.partitions.extend(partitions(half..half + 1));
        sessions.put_back(session, Duration::ZERO);
        assert_eq!(sessions.take(first, 2).err(), Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND), "it grew");
        let third = create(half).unwrap();
        sessions.close(second);
        sessions.close(third);
        assert_eq!(sessions.cache.lock().partitions, 0);
    }

    #[test]
    fn only_idle_sessions_are_evicted() {
        let (sessions, first) = sessions();
        assert!(sessions.create(IndexMap::new(), Duration::from_secs(119), || 8).is_err());
        let second = sessions.create(IndexMap::new(), Duration::from_secs(120), || 8).unwrap();
        assert_ne!(first, second);
        assert!(sessions.take(first, 1).is_err());
    }
}
