//! Fetch sessions (KIP-227): a consumer lists its partitions once, and later responses contain only the partitions that changed. When the
//! cache is full, a new session evicts the least recently used one, if that was idle for two minutes. Otherwise the new consumer gets no
//! session.

use std::{collections::HashMap, time::Duration};

use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use crate::fetch::partition_set::PartitionSet;

/// The session id of a fetch without a session.
pub(crate) const NO_SESSION: i32 = 0;

/// The minimum idle time before a session may be evicted for a new one (Kafka's default).
const EVICTION_IDLE_MIN: Duration = Duration::from_secs(120);

/// The limit on the total number of partitions in all sessions. At the limit they use at most 160 MB.
const CACHED_PARTITIONS_MAX: usize = 500_000;

/// A fetch session's state. It is taken out of the cache while a fetch uses it.
pub(crate) struct FetchSession {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    pub(crate) partitions: PartitionSet,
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
        session.partitions.shrink();
        session.epoch = if session.epoch == i32::MAX { 1 } else { session.epoch + 1 };
        let mut cache = self.cache.lock();
        if cache.remove(session.id) && cache.has_capacity_for(session.partitions.len()) {
            cache.insert(session.id, session, now);
        }
    }

    /// Closes a session, if it exists.
    pub(crate) fn close(&self, id: i32) {
        if id != NO_SESSION {
            self.cache.lock().remove(id);
        }
    }

    /// Moves the partitions into a new session and returns its id, which is drawn from `random`. Returns None if the cache has no
    /// capacity. The first incremental fetch has epoch 1.
    pub(crate) fn create(
        &self,
        partitions: &mut PartitionSet,
        now: Duration,
        mut random: impl FnMut() -> u64,
    ) -> Option<i32> {
        let mut cache = self.cache.lock();
        if cache.by_id.len() >= self.sessions_max || !cache.has_capacity_for(partitions.len()) {
            let oldest = cache.by_id.iter().min_by_key(|(id, cached)| (cached.used_at, **id));
            match oldest.map(|(id, cached)| (*id, cached.used_at)) {
                Some((id, used)) if now.saturating_sub(used) >= EVICTION_IDLE_MIN => drop(cache.remove(id)),
                _ => return None,
            }
            if !cache.has_capacity_for(partitions.len()) {
                return None;
            }
        }
        let id = loop {
            let id = (random() & 0x7fff_ffff) as i32;
            if id != NO_SESSION && !cache.by_id.contains_key(&id) {
                break id;
            }
        };
        cache.insert(id, FetchSession { id, epoch: 1, partitions: std::mem::take(partitions) }, now);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::{CompactFetchPartition, CompactFetchRequest, CompactFetchTopic};

    use super::*;

    fn sessions() -> (FetchSessions, i32) {
        let sessions = FetchSessions::new(1);
        let id = sessions.create(&mut PartitionSet::default(), Duration::ZERO, || 7).unwrap();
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

    fn request(indexes: std::ops::Range<i32>) -> CompactFetchRequest<'static> {
        let partitions =
            indexes.map(|partition| CompactFetchPartition { partition, ..Default::default() }).collect();
        let topic = CompactFetchTopic { topic: "t".into(), partitions, ..Default::default() };
        CompactFetchRequest { topics: vec![topic], ..Default::default() }
    }

    fn partitions(indexes: std::ops::Range<i32>) -> PartitionSet {
        let mut partitions = PartitionSet::default();
        partitions.replace(&request(indexes));
        partitions
    }

    #[test]
    fn the_partitions_of_all_sessions_are_bounded() {
        let sessions = FetchSessions::new(10);
        let half = CACHED_PARTITIONS_MAX as i32 / 2;
        let mut ids = 1..;
        let mut create =
            |count| sessions.create(&mut partitions(0..count), Duration::ZERO, || ids.next().unwrap());
        let (first, second) = (create(half).unwrap(), create(half).unwrap());
        assert!(create(1).is_none(), "no room");
        let mut session = sessions.take(first, 1).unwrap();
        session.partitions.update(&request(half..half + 1));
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
        assert!(sessions.create(&mut PartitionSet::default(), Duration::from_secs(119), || 8).is_none());
        let second = sessions.create(&mut PartitionSet::default(), Duration::from_secs(120), || 8).unwrap();
        assert_ne!(first, second);
        assert!(sessions.take(first, 1).is_err());
    }
}
