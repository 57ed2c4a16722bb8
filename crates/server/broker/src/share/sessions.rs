//! Share sessions: which partitions a member fetches from this broker. A session ends with its last request, or with the connection that
//! opened it. Its member's records are then released.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::LogLimit;
use klamm_group::{Delivered, Delivery, DeliveryRules, GroupId, MemberId, PartitionDelivery};
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use super::{coordinator::DeliveryError, cursor::Cursor, dead_letters};
use crate::Broker;

/// The epoch of a request that opens a session, and of one that closes it.
pub(crate) const OPENING_EPOCH: i32 = 0;
pub(crate) const FINAL_EPOCH: i32 = -1;
/// A session without a connection of its own makes room for a new one after this time without a request.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// Of so many offers without a reply, a session remembers the first. Later ones mostly found nothing to acquire.
const UNSENT_MAX: usize = 128;
/// Unused cursors are swept out once the table has doubled, and has at least so many.
const SWEEP_CURSORS_MIN: usize = 1024;

type Key = (GroupId, MemberId);

/// The share sessions of a broker.
pub(crate) struct ShareSessions {
    sessions: Mutex<BTreeMap<Key, Arc<ShareSession>>>,
    cursors: Mutex<Cursors>,
    /// Limits the log's lines about share groups.
    pub(super) lines: LogLimit,
}

/// A cursor lives as long as a session uses it.
#[derive(Default)]
struct Cursors {
    all: BTreeMap<(GroupId, PartitionId), Weak<Cursor>>,
    swept_to: usize,
}

pub(crate) struct ShareSession {
    key: Key,
    /// A session that replaces another takes its id over, and with it the duty to release its records.
    id: u64,
    has_connection: bool,
    /// Counts its fetches, from a random number.
    turns: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_epoch: i32,
    /// Monotonic.
    last_used: Duration,
    fetched: BTreeSet<PartitionId>,
    /// Of all partitions that it has used here, also those that it no longer fetches.
    cursors: BTreeMap<PartitionId, Arc<Cursor>>,
    /// See [`PartitionDelivery::unsent`].
    unsent: BTreeMap<PartitionId, Vec<u64>>,
}

/// The sessions that a connection has opened.
#[derive(Default)]
pub(crate) struct ConnectionSessions(Mutex<Vec<(Arc<Broker>, Weak<ShareSession>)>>);

impl ShareSessions {
    pub(crate) fn new() -> Self {
        Self { sessions: Mutex::default(), cursors: Mutex::default(), lines: LogLimit::for_client_events() }
    }

    /// The session for a request that continues or closes it.
    pub(crate) fn resume(
        &self,
        key: &Key,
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

    fn cursor(&self, group: &GroupId, id: PartitionId) -> Arc<Cursor> {
        let mut cursors = self.cursors.lock();
        if cursors.all.len() >= (2 * cursors.swept_to).max(SWEEP_CURSORS_MIN) {
            cursors.all.retain(|_, cursor| cursor.strong_count() > 0);
            cursors.swept_to = cursors.all.len();
        }
        let known = cursors.all.entry((group.clone(), id)).or_default();
        let cursor = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&cursor);
        cursor
    }
}

impl Broker {
    /// Opens a session in place of the member's earlier one.
    pub(crate) fn open_share_session(
        self: &Arc<Self>,
        key: Key,
        connection: Option<&ConnectionSessions>,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let (now, sessions_max) = (self.env.clock.monotonic(), self.share_sessions_max());
        let mut sessions = self.share_sessions.sessions.lock();
        let earlier = sessions.remove(&key);
        if sessions.len() >= sessions_max {
            sessions.retain(|_, other| other.has_connection || now < other.state.lock().last_used + IDLE_MAX);
        }
        if sessions.len() >= sessions_max && earlier.is_none() {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let mut state = State { next_epoch: 1, last_used: now, ..State::default() };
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
            turns: id.into(),
            state: Mutex::new(state),
        });
        sessions.insert(key, Arc::clone(&session));
        drop(sessions);
        if let Some(connection) = connection {
            let mut opened = connection.0.lock();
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

    /// Changes which partitions it fetches.
    pub(crate) fn change(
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

    /// [`Self::fetched`] for a fetch. Each begins with another partition, so that none is starved.
    pub(crate) fn next_turn(&self) -> Vec<PartitionId> {
        let mut ids = self.fetched();
        let turn = self.turns.fetch_add(1, Relaxed);
        let first = turn.checked_rem(ids.len() as u64).unwrap_or(0);
        ids.rotate_left(first as usize);
        ids
    }

    /// The partitions in which its member may hold records.
    pub(super) fn used(&self) -> Vec<PartitionId> {
        self.state.lock().cursors.keys().copied().collect()
    }

    pub(super) fn cursor(&self, broker: &Broker, id: PartitionId) -> Arc<Cursor> {
        let mut state = self.state.lock();
        Arc::clone(state.cursors.entry(id).or_insert_with(|| broker.share_sessions.cursor(self.group(), id)))
    }

    pub(super) fn has_unsent(&self, id: PartitionId) -> bool {
        self.state.lock().unsent.contains_key(&id)
    }

    pub(super) fn delivery(&self, rules: DeliveryRules, partitions: Vec<PartitionDelivery>) -> Delivery {
        let (group, member) = self.key.clone();
        Delivery {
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

    /// Has the coordinator decide, and takes its reply in. Without a reply, the offer is taken back with the next delivery.
    pub(super) async fn deliver(
        &self,
        broker: &Arc<Broker>,
        mut delivery: Delivery,
    ) -> Result<Vec<Delivered>, DeliveryError> {
        delivery.offer = broker.env.entropy.u64();
        let mut in_doubt = Vec::with_capacity(delivery.partitions.len());
        for asked in &mut delivery.partitions {
            asked.unsent = self.state.lock().unsent.remove(&asked.id).unwrap_or_default();
            let own = (!asked.offered.is_empty()).then_some(delivery.offer);
            in_doubt.push((asked.id, asked.unsent.iter().copied().chain(own).collect::<Vec<_>>()));
        }
        let sent = broker.env.clock.monotonic();
        let result = broker.deliver_shares(delivery).await;
        let Ok(replies) = &result else {
            let mut state = self.state.lock();
            for (id, offers) in in_doubt.into_iter().filter(|(_, offers)| !offers.is_empty()) {
                let unsent = state.unsent.entry(id).or_default();
                unsent.extend(offers);
                unsent.truncate(UNSENT_MAX);
            }
            return result;
        };
        let now = broker.env.clock.monotonic();
        for ((id, _), reply) in in_doubt.into_iter().zip(replies) {
            let cursor = self.cursor(broker, id);
            cursor.learn(&reply.availability, sent, now);
            dead_letters::start(broker, self.group(), id, &cursor);
        }
        result
    }

    /// If this fails, the locks run out.
    async fn release(self: Arc<Self>, broker: Arc<Broker>) {
        let partitions: Vec<_> =
            self.used().into_iter().map(|id| PartitionDelivery::new(id, -1, 0)).collect();
        if !partitions.is_empty() {
            let delivery = self.delivery(broker.share_settings(self.group().as_str()).rules, partitions);
            let _ = self.deliver(&broker, Delivery { is_final: true, ..delivery }).await;
        }
    }
}

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        for (broker, session) in self.0.get_mut().drain(..) {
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
