//! Share sessions, which track the partitions that a member fetches from this broker. A session closes with its final request, or when the
//! connection that opened it closes. The member's acquired records are then released.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::LogLimit;
use klamm_group::{Delivered, DeliveryRequest, DeliveryRules, GroupId, MemberId, PartitionDelivery};
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use super::{coordinator::DeliveryError, cursor::ShareCursor, dead_letters};
use crate::{ShareService, request::quotas::MutedUntil};

/// The session epoch of a request that opens a session. `FINAL_EPOCH` closes one.
pub(crate) const OPENING_EPOCH: i32 = 0;
pub(crate) const FINAL_EPOCH: i32 = -1;
/// A session that is not tied to a connection may be evicted for a new one after being idle for this long.
const EVICTABLE_AFTER_IDLE: Duration = Duration::from_secs(120);
/// The maximum number of offers without a reply that a session remembers per partition. It keeps the earliest, because later offers mostly
/// found nothing to acquire.
const UNCONFIRMED_OFFERS_MAX: usize = 128;
/// The table of cursors is swept for unused entries once it has doubled in size and has at least this many entries.
const CURSORS_BEFORE_SWEEP_MIN: usize = 1024;

type SessionKey = (GroupId, MemberId);

/// The share sessions of a broker.
pub(crate) struct ShareSessions {
    sessions: Mutex<BTreeMap<SessionKey, Arc<ShareSession>>>,
    cursors: Mutex<Cursors>,
    /// The rate limit for log messages about share groups.
    pub(super) log_limit: LogLimit,
}

/// The cursors by group and partition. The references are weak, so a cursor lives only while a session uses it.
#[derive(Default)]
struct Cursors {
    all: BTreeMap<(GroupId, PartitionId), Weak<ShareCursor>>,
    size_after_sweep: usize,
}

pub(crate) struct ShareSession {
    key: SessionKey,
    /// A session that replaces another inherits this id, and so becomes responsible for releasing the earlier session's records.
    id: u64,
    has_connection: bool,
    /// Counts the session's fetches, starting at a random number. It selects the partition that a fetch reads first.
    fetch_count: AtomicU64,
    /// The time until which the session acquires no records, because its client has exceeded the fetch quota.
    pub(crate) quota_pause: MutedUntil,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    next_epoch: i32,
    /// The time of the last request, on the monotonic clock.
    last_used: Duration,
    fetched: BTreeSet<PartitionId>,
    /// The cursors of all partitions that the session has used on this broker, including those that it no longer fetches.
    cursors: BTreeMap<PartitionId, Arc<ShareCursor>>,
    /// The ids of offers that got no reply, by partition. See [`PartitionDelivery::unsent`].
    unsent: BTreeMap<PartitionId, Vec<u64>>,
}

/// The share sessions that one connection has opened. Dropping this value closes them.
#[derive(Default)]
pub(crate) struct ConnectionShareSessions {
    opened: Mutex<Vec<(Arc<ShareService>, Weak<ShareSession>)>>,
    /// The duration of acquisition locks in the connection's last ShareFetch request; 0 before the first.
    lock_ms: AtomicU32,
}

impl ConnectionShareSessions {
    pub(crate) fn set_lock_duration(&self, lock_ms: i32) {
        self.lock_ms.store(lock_ms.unsigned_abs(), Relaxed);
    }

    /// Returns the duration of the acquisition locks that the connection's client takes, or None if it is not a share consumer.
    pub(crate) fn lock_duration(&self) -> Option<Duration> {
        let lock_ms = self.lock_ms.load(Relaxed);
        (lock_ms > 0).then(|| Duration::from_millis(lock_ms.into()))
    }
}

impl ShareSessions {
    pub(crate) fn new() -> Self {
        Self {
            sessions: Mutex::default(),
            cursors: Mutex::default(),
            log_limit: LogLimit::for_client_events(),
        }
    }

    /// Looks up the session for a request, then checks and advances its epoch. A final request removes the session instead.
    pub(crate) fn resume(
        &self,
        key: &SessionKey,
        epoch: i32,
        now: Duration,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let mut sessions = self.sessions.lock();
        if epoch == FINAL_EPOCH {
            return sessions.remove(key).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND);
        }
        let session = sessions.get(key).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        let mut state = session.state.lock();
        if state.next_epoch != epoch {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        (state.next_epoch, state.last_used) = (epoch.checked_add(1).unwrap_or(1), now);
        Ok(Arc::clone(session))
    }

    pub(super) fn cursor(&self, group: &GroupId, id: PartitionId) -> Arc<ShareCursor> {
        let mut cursors = self.cursors.lock();
        if cursors.all.len() >= (2 * cursors.size_after_sweep).max(CURSORS_BEFORE_SWEEP_MIN) {
            cursors.all.retain(|_, cursor| cursor.strong_count() > 0);
            cursors.size_after_sweep = cursors.all.len();
        }
        let weak = cursors.all.entry((group.clone(), id)).or_default();
        let cursor = weak.upgrade().unwrap_or_default();
        *weak = Arc::downgrade(&cursor);
        cursor
    }
}

impl ShareService {
    /// Opens a share session, replacing the member's earlier session if there is one.
    pub(crate) fn open_share_session(
        self: &Arc<Self>,
        key: SessionKey,
        connection: Option<&ConnectionShareSessions>,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let (now, sessions_max) = (self.env.clock.monotonic(), self.configs.share_sessions_max());
        let mut sessions = self.share_sessions.sessions.lock();
        let earlier = sessions.remove(&key);
        if sessions.len() >= sessions_max {
            sessions.retain(|_, other| {
                other.has_connection || now < other.state.lock().last_used + EVICTABLE_AFTER_IDLE
            });
        }
        if sessions.len() >= sessions_max && earlier.is_none() {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let mut state = SessionState { next_epoch: 1, last_used: now, ..SessionState::default() };
        if let Some(earlier) = &earlier {
            let old = earlier.state.lock();
            (state.cursors, state.unsent) = (old.cursors.clone(), old.unsent.clone());
        }
        let id = earlier.map_or_else(|| self.env.entropy.u64(), |earlier| earlier.id);
        let has_connection = connection.is_some();
        let session = Arc::new(ShareSession {
            key: key.clone(),
            id,
            has_connection,
            fetch_count: id.into(),
            quota_pause: MutedUntil::default(),
            state: Mutex::new(state),
        });
        sessions.insert(key, Arc::clone(&session));
        drop(sessions);
        if let Some(connection) = connection {
            let mut opened = connection.opened.lock();
            opened.retain(|(_, session)| session.strong_count() > 0);
            opened.push((Arc::clone(self), Arc::downgrade(&session)));
        }
        Ok(session)
    }
}

impl ShareSession {
    pub(crate) fn group(&self) -> &GroupId {
        &self.key.0
    }

    /// Adds partitions to the set that the session fetches, and removes the forgotten ones.
    pub(crate) fn update_partitions(
        &self,
        added: impl Iterator<Item = PartitionId>,
        forgotten: impl Iterator<Item = PartitionId>,
    ) {
        let fetched = &mut self.state.lock().fetched;
        fetched.extend(added);
        for id in forgotten {
            fetched.remove(&id);
        }
    }

    pub(crate) fn fetched(&self) -> Vec<PartitionId> {
        self.state.lock().fetched.iter().copied().collect()
    }

    /// Returns [`Self::fetched`] rotated by one more position for each fetch, so that no partition is starved.
    pub(crate) fn rotated_partitions(&self) -> Vec<PartitionId> {
        let mut ids = self.fetched();
        let turn = self.fetch_count.fetch_add(1, Relaxed);
        let first = turn.checked_rem(ids.len() as u64).unwrap_or(0);
        ids.rotate_left(first as usize);
        ids
    }

    /// Returns the partitions in which the session's member may hold acquired records.
    pub(super) fn partitions_with_possible_locks(&self) -> Vec<PartitionId> {
        self.state.lock().cursors.keys().copied().collect()
    }

    pub(super) fn cursor(&self, service: &ShareService, id: PartitionId) -> Arc<ShareCursor> {
        let mut state = self.state.lock();
        Arc::clone(state.cursors.entry(id).or_insert_with(|| service.share_sessions.cursor(self.group(), id)))
    }

    pub(super) fn has_unconfirmed_offers(&self, id: PartitionId) -> bool {
        self.state.lock().unsent.contains_key(&id)
    }

    pub(super) fn delivery(
        &self,
        rules: DeliveryRules,
        partitions: Vec<PartitionDelivery>,
    ) -> DeliveryRequest {
        let (group, member) = self.key.clone();
        DeliveryRequest {
            group,
            member,
            session: self.id,
            offer: 0,
            rules,
            splits_batches: false,
            is_final: false,
            partitions,
        }
    }

    /// Sends a delivery to the coordinator and updates the cursors from the reply. If there is no reply, the next delivery withdraws the
    /// offer.
    pub(super) async fn deliver(
        &self,
        service: &Arc<ShareService>,
        mut delivery: DeliveryRequest,
    ) -> Result<Vec<Delivered>, DeliveryError> {
        delivery.offer = service.env.entropy.u64();
        let mut in_doubt = Vec::with_capacity(delivery.partitions.len());
        for partition in &mut delivery.partitions {
            partition.unsent = self.state.lock().unsent.remove(&partition.id).unwrap_or_default();
            let current_offer = (!partition.offered.is_empty()).then_some(delivery.offer);
            in_doubt.push((
                partition.id,
                partition.unsent.iter().copied().chain(current_offer).collect::<Vec<_>>(),
            ));
        }
        let sent = service.env.clock.monotonic();
        let result = service.send_share_delivery(delivery).await;
        let Ok(replies) = &result else {
            let mut state = self.state.lock();
            for (id, offers) in in_doubt.into_iter().filter(|(_, offers)| !offers.is_empty()) {
                let unsent = state.unsent.entry(id).or_default();
                unsent.extend(offers);
                unsent.truncate(UNCONFIRMED_OFFERS_MAX);
            }
            return result;
        };
        let now = service.env.clock.monotonic();
        for ((id, _), reply) in in_doubt.into_iter().zip(replies) {
            let cursor = self.cursor(service, id);
            cursor.update_from_reply(&reply.availability, sent, now);
            dead_letters::spawn_copy_task(service, self.group(), id, &cursor);
        }
        result
    }

    /// Releases the member's acquired records. If this fails, their acquisition locks expire instead.
    async fn release(self: Arc<Self>, service: Arc<ShareService>) {
        let partitions: Vec<_> = self
            .partitions_with_possible_locks()
            .into_iter()
            .map(|id| PartitionDelivery::new(id, -1, 0))
            .collect();
        if !partitions.is_empty() {
            let delivery =
                self.delivery(service.configs.share_settings(self.group().as_str()).rules, partitions);
            let _ = self.deliver(&service, DeliveryRequest { is_final: true, ..delivery }).await;
        }
    }
}

impl Drop for ConnectionShareSessions {
    fn drop(&mut self) {
        for (broker, session) in self.opened.get_mut().drain(..) {
            let Some(session) = session.upgrade() else { continue };
            let mut sessions = broker.share_sessions.sessions.lock();
            if !sessions.get(&session.key).is_some_and(|current| Arc::ptr_eq(current, &session)) {
                continue;
            }
            sessions.remove(&session.key);
            drop(sessions);
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn(session.release(broker));
            }
        }
    }
}
