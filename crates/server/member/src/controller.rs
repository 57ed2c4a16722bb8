//! The controller's part: it hears of the other brokers, fences those that are silent, and gives shards to brokers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use klamm_cluster::{
    BrokerStatus, Cluster, Command, IdTaken, Registration, Reply,
    balancing::{Balancer, CounterReading},
};
use klamm_env::{CLOCK_SKEW_MAX_MS, LogLimit, watch};
use klamm_model::{BrokerId, Epoch, Replica, ShardId};
use klamm_peer::{Repeated, phase};
use klamm_shard::{Ack, Shard};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    calls::{CheckStores, Heard, Heartbeat, Prepare, Release, Served, ShardLoad},
    clocks::Clocks,
    common::Common,
    error::ServeError,
    fenced::Fenced,
    removal::remove_shards,
    timing::{BEAT, PERIOD, SUSPECT, TICK, Urgency, beat_interval, may_be_replaced, until_check},
};

/// A broker that is silent for this time is fenced; after [`SUSPECT`] already, if nobody listens any more where it did.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long brokers may take to get ready for shards that others still serve.
const PREPARE_MAX: Duration = Duration::from_secs(2);
/// How long a broker may take to stop serving shards that others are to have.
const RELEASE_MAX: Duration = Duration::from_secs(3);
/// How long a broker that ends waits for others to have its shards.
const LEAVE_MAX: Duration = Duration::from_secs(10);
/// When another broker is silent for this time, and nothing could be written for as long, what this broker serves may be another's:
/// less than the others' patience.
const CUT_OFF: Duration = Duration::from_millis(1500);
/// A broker whose stores do not answer for this time loses its shards, if they answer others.
const STORE_SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long brokers may take to say whether their stores answer.
const STORES_MAX: Duration = Duration::from_secs(4);

// The controller ticks before any of these limits is reached.
const _: () = assert!(SUSPECT.as_millis() <= BEAT.as_millis() && SUSPECT.as_millis() <= CUT_OFF.as_millis());
const _: () = assert!(SUSPECT.as_millis() + 2 * PERIOD.as_millis() <= STORE_SILENCE_MAX.as_millis());

fn is_alone(common: &Common) -> bool {
    common.parts.image.load().brokers().all(|broker| broker.registration.id == common.id)
}

/// What the controller knows that is not in the cluster's state.
pub(crate) struct Controller {
    pub(crate) cluster: Shard<Cluster>,
    /// When each broker was heard of last.
    heard: Mutex<BTreeMap<BrokerId, Duration>>,
    /// How long each broker has waited for its stores, as it says.
    waited: Mutex<BTreeMap<BrokerId, Duration>>,
    /// How long each broker's last heartbeat was held for news.
    held: Mutex<BTreeMap<BrokerId, Duration>>,
    /// Notified when a heartbeat has been recorded.
    heartbeats: Notify,
    fenced: Mutex<Fenced>,
    balancer: Mutex<Balancer>,
    /// The last state in which no shard had to move.
    balanced: Mutex<Weak<Cluster>>,
    clocks: Mutex<Clocks>,
    skew_lines: LogLimit,
    /// Another broker has called, registered or not.
    has_followers: AtomicBool,
    /// A broker that this one does not hear may be the controller by now.
    may_be_replaced: AtomicBool,
}

impl Controller {
    pub(crate) fn new(cluster: Shard<Cluster>) -> Self {
        let (heard, waited, held, heartbeats, fenced, balancer, balanced) = Default::default();
        Self {
            cluster,
            heard,
            waited,
            held,
            heartbeats,
            fenced,
            balancer,
            balanced,
            clocks: Mutex::default(),
            skew_lines: LogLimit::once_per_minute(),
            has_followers: AtomicBool::new(false),
            may_be_replaced: AtomicBool::new(false),
        }
    }

    /// Whether another broker has been heard.
    pub(crate) fn has_followers(&self) -> bool {
        self.has_followers.load(Ordering::Relaxed)
    }

    /// Whether this state has been checked, and no shard has to move in it.
    pub(crate) fn is_balanced(&self, image: &Arc<Cluster>) -> bool {
        self.balanced.lock().ptr_eq(&Arc::downgrade(image))
    }

    /// Until another broker has shard 0, or should have it: gives that one.
    pub(crate) async fn run(&self, common: &Common) -> Option<BrokerId> {
        let look = async {
            let mut changes = common.parts.image.changes();
            loop {
                // What fails now is done at the next look.
                match self.look(common).await {
                    Ok(()) => self.pause(common, &mut changes).await,
                    Err(_) => sleep(TICK).await,
                }
            }
        };
        tokio::select! { biased;
            () = self.cluster.terminated() => None,
            () = look => None,
            () = self.beat(common) => None,
            next = self.watch_stores(common) => Some(next),
        }
    }

    /// Until the next check of the cluster. A broker without others has nobody to watch, and waits for news that it has not seen.
    async fn pause(&self, common: &Common, changes: &mut watch::Receiver<()>) {
        if is_alone(common) {
            if changes.changed().await.is_err() {
                sleep(TICK).await;
            }
            return;
        }
        let last = common.env.clock.monotonic();
        let next_phase = last + phase::until_next(&*common.env.clock);
        let mut has_changed = false;
        loop {
            // Created first, so that no heartbeat is missed: each one may move the deadline.
            let heartbeat = self.heartbeats.notified();
            let now = common.env.clock.monotonic();
            let wait = until_check(last, next_phase, now, self.urgency(common, now, has_changed));
            if wait.is_zero() {
                return;
            }
            tokio::select! { biased;
                _ = changes.changed(), if !has_changed => has_changed = true,
                () = sleep(wait) => return,
                () = heartbeat => {}
            }
        }
    }

    /// `has_changed`: the cluster's state has, since the last check.
    fn urgency(&self, common: &Common, now: Duration, has_changed: bool) -> Urgency {
        let image = common.parts.image.load();
        let is_in_transition = image.brokers().any(|broker| {
            broker.status != BrokerStatus::Live && !self.fenced.lock().is_absent(broker.registration.id, now)
        });
        let reported = self.waited.lock().values().copied().max().unwrap_or_default();
        Urgency {
            silence: self.silence(common, now),
            store_wait: reported.max(self.own_store_wait(common)),
            is_unsettled: has_changed || is_in_transition || common.parts.is_cut_off(),
        }
    }

    /// Fences brokers whose stores answer others, but not them. If this broker is one, gives the one that should be the controller.
    pub(crate) async fn watch_stores(&self, common: &Common) -> BrokerId {
        let mut changes = common.parts.image.changes();
        loop {
            self.pause(common, &mut changes).await;
            let waiting = self.waiting(common);
            if waiting.is_empty() {
                continue;
            }
            if common.stores.answer().await {
                for known in waiting.iter().filter(|known| known.id != common.id) {
                    self.give_up(common, known).await;
                }
            } else if let Some(next) = self.with_stores(common).await {
                tracing::warn!(
                    next,
                    "the stores answer others, but not this broker; another one becomes the controller"
                );
                return next;
            }
            sleep(BEAT).await;
        }
    }

    /// Fences a broker that does not reach its stores, after it stopped answering for its shards.
    async fn give_up(&self, common: &Common, known: &Registration) {
        let image = common.parts.image.load();
        let own = image.shards().filter(|(_, shard)| shard.owner == Some(known.id));
        let own: Vec<_> = own.map(|(id, _)| id).collect();
        // One that does not answer is fenced for its silence.
        if common.call(Release, known.id, &Repeated(own), RELEASE_MAX).await.is_ok() {
            tracing::warn!(
                broker = known.id,
                "a broker's stores answer others, but not this broker; others get its shards"
            );
            let _ = self.fence(common, known).await;
        }
    }

    /// For how long this broker has waited for its stores.
    fn own_store_wait(&self, common: &Common) -> Duration {
        let own = self.cluster.waits_since().map(|since| common.env.clock.monotonic().saturating_sub(since));
        own.unwrap_or_default().max(common.waited())
    }

    /// The live brokers that wait for their stores.
    fn waiting(&self, common: &Common) -> Vec<Registration> {
        let own = self.own_store_wait(common);
        let image = common.parts.image.load();
        let told = self.waited.lock();
        let waits = |known: &Registration| {
            let waited =
                if known.id == common.id { own } else { told.get(&known.id).copied().unwrap_or_default() };
            waited > STORE_SILENCE_MAX
        };
        let live = image.brokers().filter(|broker| broker.is_live()).map(|broker| &broker.registration);
        live.filter(|known| waits(known)).cloned().collect()
    }

    /// Another broker whose stores answer. One that was fenced counts, too: it can't come back while nothing can be written.
    async fn with_stores(&self, common: &Common) -> Option<BrokerId> {
        let image = common.parts.image.load();
        let now = common.env.clock.monotonic();
        let ids = image.brokers().map(|broker| broker.registration.id);
        let others = ids.filter(|id| *id != common.id && !self.fenced.lock().is_absent(*id, now));
        let asked = others.map(|id| async move {
            common.call(CheckStores, id, &(), STORES_MAX).await.ok()?.0.then_some(id)
        });
        join_all(asked).await.into_iter().flatten().next()
    }

    /// Shows brokers that see only the store that there is a controller, and notices when this one sees nobody.
    async fn beat(&self, common: &Common) {
        let clock = &common.env.clock;
        let (mut beat, mut written) = (clock.monotonic(), clock.monotonic());
        let mut changes = common.parts.image.changes();
        loop {
            let now = clock.monotonic();
            let silence = self.silence(common, now);
            let lost = self.fenced.lock().last_lost().map(|since| now.saturating_sub(since));
            let interval = beat_interval(silence, lost);
            if silence <= BEAT && !self.may_be_replaced.load(Ordering::Relaxed) {
                common.confirm_membership(now);
            }
            if interval.is_some_and(|interval| now >= written + interval) && now >= beat + BEAT {
                beat = now;
                if let Ok(Ok(_)) = timeout(BEAT, self.cluster.submit_one(Command::ControllerHeartbeat)).await
                {
                    written = now;
                }
            }
            let now = clock.monotonic();
            let doubts = may_be_replaced(interval, now.saturating_sub(written));
            self.may_be_replaced.store(doubts, Ordering::Relaxed);
            common.parts.set_cut_off(silence > CUT_OFF && now > written + CUT_OFF);
            self.pause(common, &mut changes).await;
        }
    }

    /// For how long the most silent of the other live brokers was not heard.
    fn silence(&self, common: &Common, now: Duration) -> Duration {
        let image = common.parts.image.load();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.registration.id != common.id);
        let heard = self.heard.lock();
        let silence =
            |id: BrokerId| heard.get(&id).map_or(Duration::ZERO, |heard| now.saturating_sub(*heard));
        others.map(|broker| silence(broker.registration.id)).max().unwrap_or_default()
    }

    async fn look(&self, common: &Common) -> Result<(), klamm_shard::ShardError> {
        let image = common.parts.image.load();
        let now = common.env.clock.monotonic();
        for broker in image.brokers().filter(|broker| broker.is_live()) {
            let known = &broker.registration;
            let heard = *self.heard.lock().entry(known.id).or_insert(now);
            let silence = if known.id == common.id { Duration::ZERO } else { now.saturating_sub(heard) };
            if silence > SILENCE_MAX || silence > SUSPECT && common.is_closed(known).await {
                tracing::warn!(broker = known.id, "a broker does not answer; others get its shards");
                self.fence(common, known).await?;
            }
        }
        self.forget(common, now).await?;
        self.clocks.lock().compare(&common.parts.image.load(), &common.settings.clock);
        Box::pin(remove_shards(common, &self.cluster)).await?;
        let image = common.parts.image.load();
        let missing = common.settings.missing_shards(&image, &*common.stores);
        if common.stores.are_shared() && !missing.is_empty() {
            self.cluster.submit(missing, Ack::Durable).await?;
        }
        if image.has_lapsed_pins() {
            self.cluster.submit_one(Command::RemoveLapsedPins).await?;
        }
        self.record_placement(common).await?;
        let image = common.parts.image.load();
        let changes = self.plan(common, &image);
        if changes.is_empty() {
            *self.balanced.lock() = Arc::downgrade(&image);
            return Ok(());
        }
        self.prepare(common, &image, &changes).await;
        self.release(common, &image, &changes).await;
        self.cluster.submit_one(Command::Assign(changes)).await?;
        Ok(())
    }

    /// The shards that get other owners now.
    fn plan(&self, common: &Common, image: &Cluster) -> Vec<(ShardId, BrokerId)> {
        self.report(common, common.id, &common.loads());
        let (policy, now) = (common.broker.tunables().balancing, common.env.clock.monotonic());
        let mut balancer = self.balancer.lock();
        let changes = balancer.plan_assignments(image, &policy, now);
        if !changes.is_empty() {
            return changes;
        }
        let changes = balancer.plan_load_moves(image, &policy, now);
        for (shard, to) in &changes {
            let from = image.owner(*shard).map(|(owner, _)| owner);
            tracing::info!(shard = shard.0, from, to = *to, "a shard moves to a less busy broker");
        }
        changes
    }

    /// Passes a broker's counters to the balancer.
    fn report(&self, common: &Common, from: BrokerId, loads: &[ShardLoad]) {
        let (image, at) = (common.parts.image.load(), common.env.clock.monotonic());
        let mut balancer = self.balancer.lock();
        for load in loads {
            let reading = CounterReading { epoch: Epoch(load.epoch), bytes: load.appended_bytes, at };
            balancer.report(&image, from, ShardId(load.shard), reading);
        }
    }

    /// Records where the replicas of new shards will be. A Raft group begins with its first write, so nobody can report them before
    /// the shard has an owner.
    async fn record_placement(&self, common: &Common) -> Result<(), klamm_shard::ShardError> {
        let image = common.parts.image.load();
        let mut placed = Vec::new();
        for (id, shard) in image.shards().filter(|(id, _)| image.replicas(*id).is_empty()) {
            let brokers = common.stores.placement(id, shard.role);
            if !brokers.is_empty() {
                let replicas = brokers.into_iter().map(|broker| Replica { broker, is_in_sync: true });
                placed.push((id, replicas.collect::<Vec<_>>()));
            }
        }
        if !placed.is_empty() {
            self.cluster.submit_one(Command::SetReplicas(placed)).await?;
        }
        Ok(())
    }

    /// Unregisters brokers that have been gone for long.
    async fn forget(&self, common: &Common, now: Duration) -> Result<(), klamm_shard::ShardError> {
        let image = common.parts.image.load();
        let fenced = image.brokers().filter(|broker| !broker.is_live());
        let fenced: Vec<_> = fenced.map(|broker| broker.registration.id).collect();
        let expired = self.fenced.lock().update(&fenced, now);
        // The disks of a cluster have their own list, from which `klamm cluster remove` takes a broker.
        let removed = fenced.iter().filter(|id| common.stores.was_removed(**id));
        for id in removed.copied().chain(expired).collect::<Vec<_>>() {
            self.cluster.submit_one(Command::Unregister(id)).await?;
        }
        Ok(())
    }

    /// Has the next owners of shards get ready while the others still serve them.
    async fn prepare(&self, common: &Common, image: &Cluster, changes: &[(ShardId, BrokerId)]) {
        let mut by_next = BTreeMap::<BrokerId, Vec<ShardId>>::new();
        for (id, next) in changes {
            if image.owner(*id).is_some() {
                by_next.entry(*next).or_default().push(*id);
            }
        }
        let prepare = |(next, shards): (BrokerId, Vec<_>)| async move {
            if next == common.id {
                common.prepare(&shards).await;
            } else {
                // One that is not ready in time takes a little longer afterwards.
                let _ = common.call(Prepare, next, &Repeated(shards), PREPARE_MAX).await;
            }
        };
        let _ = timeout(PREPARE_MAX, join_all(by_next.into_iter().map(prepare))).await;
    }

    /// Has the live owners of shards stop serving them.
    async fn release(&self, common: &Common, image: &Cluster, changes: &[(ShardId, BrokerId)]) {
        let mut by_owner = BTreeMap::<BrokerId, Vec<ShardId>>::new();
        for (id, _) in changes {
            if let Some((owner, _)) = image.owner(*id) {
                by_owner.entry(owner).or_default().push(*id);
            }
        }
        for (owner, shards) in by_owner {
            if owner == common.id {
                common.host.release(&shards).await;
                continue;
            }
            // One that does not answer is replaced in the journals.
            let _ = common.call(Release, owner, &Repeated(shards), RELEASE_MAX).await;
        }
    }

    async fn fence(&self, common: &Common, known: &Registration) -> Result<(), klamm_shard::ShardError> {
        let (id, incarnation) = (known.id, known.incarnation);
        self.cluster
            .submit_one(Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Fenced })
            .await?;
        // Until then, it may have been heard again.
        self.heard.lock().remove(&id);
        self.waited.lock().remove(&id);
        self.held.lock().remove(&id);
        common.broker.followers.set_progress(id, None);
        Ok(())
    }

    pub(crate) async fn heartbeat(&self, common: &Common, from: BrokerId, heartbeat: &Heartbeat) -> Heard {
        self.has_followers.store(true, Ordering::Relaxed);
        let mut changes = common.parts.image.changes();
        let is_known = |image: &Cluster| {
            let known = image.broker(from).filter(|broker| broker.is_live());
            known.is_some_and(|broker| broker.registration.incarnation == heartbeat.incarnation)
        };
        if !is_known(&common.parts.image.load()) {
            return Heard::Unknown;
        }
        let now = common.env.clock.monotonic();
        self.heard.lock().insert(from, now.saturating_sub(heartbeat.silence));
        self.waited.lock().insert(from, heartbeat.waited);
        self.heartbeats.notify_waiters();
        if let Some(fields) = &heartbeat.fields {
            self.report(common, from, &fields.loads);
        }
        self.compare_clock(common, from, heartbeat.fields.as_ref().and_then(|fields| fields.wall_ms));
        common.broker.followers.set_progress(from, Some(heartbeat.next));
        let news =
            async { while self.cluster.durable() <= heartbeat.next && changes.changed().await.is_ok() {} };
        let held = self.held.lock().get(&from).copied().unwrap_or_default();
        let round_trip = heartbeat.silence.saturating_sub(held);
        // All responses share the phase of the controller's checks.
        let hold = PERIOD.saturating_sub(round_trip).min(phase::until_next(&*common.env.clock));
        // The followers of a controller that may have been replaced check with the store that their shards are their own. At format level
        // 1 they can't be told so, but a response this late confirms no membership either.
        let can_be_told = heartbeat.fields.is_some();
        let hold = if common.parts.is_cut_off() && !can_be_told { SUSPECT } else { hold };
        let _ = timeout(hold, news).await;
        self.held.lock().insert(from, common.env.clock.monotonic().saturating_sub(now));
        let is_in_doubt = common.parts.is_cut_off() || self.may_be_replaced.load(Ordering::Relaxed);
        match is_in_doubt && can_be_told {
            true => Heard::Unconfirmed(self.cluster.durable()),
            false => Heard::State(self.cluster.durable()),
        }
    }

    /// Takes in a broker's wall time. At format level 1 a broker sends none, and counts as agreeing with the controller.
    fn compare_clock(&self, common: &Common, from: BrokerId, wall_ms: Option<i64>) {
        let (clock, now) = (&common.settings.clock, common.env.clock.monotonic());
        let own_ms = clock.own_ms();
        let wall_ms = wall_ms.unwrap_or(own_ms);
        if wall_ms.abs_diff(own_ms) > CLOCK_SKEW_MAX_MS && self.skew_lines.allows(now) {
            let ahead_ms = wall_ms.saturating_sub(own_ms);
            tracing::warn!(
                broker = from,
                ahead_ms,
                "a broker's clock differs from the controller's; synchronise them"
            );
        }
        let mut clocks = self.clocks.lock();
        clocks.report(from, wall_ms, now);
        clocks.compare(&common.parts.image.load(), clock);
    }

    pub(crate) async fn register(
        &self,
        common: &Common,
        new: Registration,
    ) -> Result<Result<BrokerId, IdTaken>, ServeError> {
        self.has_followers.store(true, Ordering::Relaxed);
        let mut commands = Vec::new();
        // A broker that restarts before it was fenced has another port for its peers.
        if let Some(last) = common.parts.image.load().broker(new.id).filter(|last| last.is_live())
            && last.registration.incarnation != new.incarnation
            && last.registration.has_address_of(&new)
            && new.id != common.id
            && common.is_closed(&last.registration).await
        {
            let incarnation = last.registration.incarnation;
            commands.push(Command::SetBrokerStatus { id: new.id, incarnation, status: BrokerStatus::Fenced });
        }
        commands.push(Command::Register(new));
        let mut replies = self.cluster.submit(commands, Ack::Durable).await?;
        let result = match replies.pop() {
            Some(Reply::Registered(result)) => result,
            // Not a result: a broker of level 1 would take every refusal there for a taken id.
            Some(Reply::Unsupported(why)) => return Err(ServeError::Unsupported(why)),
            _ => return Err(ServeError::DiskFull),
        };
        if let Ok(id) = result {
            self.heard.lock().insert(id, common.env.clock.monotonic());
            tracing::info!(broker = id, "a broker joined");
        }
        Ok(result)
    }

    /// The owner of shards serves them.
    pub(crate) async fn serving(
        &self,
        common: &Common,
        owner: BrokerId,
        shards: Vec<Served>,
    ) -> Result<(), ServeError> {
        let serving =
            |Served { shard, epoch, handovers }| Command::Serving { shard, owner, epoch, handovers };
        let told = self.cluster.submit(shards.into_iter().map(serving).collect(), Ack::Durable).await;
        common.broker.wake_controller_tasks();
        told.map(drop).map_err(ServeError::Shard)
    }

    /// Gives the shards of a broker that ends to others.
    pub(crate) async fn leave(&self, common: &Common, id: BrokerId) -> Result<(), ServeError> {
        let Some(broker) = common.parts.image.load().broker(id).cloned() else { return Ok(()) };
        let incarnation = broker.registration.incarnation;
        let leaving = Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Leaving };
        self.cluster.submit_one(leaving).await?;
        let mut changes = common.parts.image.changes();
        let image = common.parts.image.load();
        // A single replica ends with its broker.
        let own = image.shards().filter(|(shard, known)| known.owner == Some(id) && !shard.is_single());
        let own: Vec<_> = own.map(|(shard, _)| shard).collect();
        let served = async {
            let are_served = || {
                let image = common.parts.image.load();
                let by_other = |shard: &ShardId| image.owner(*shard).is_some_and(|(owner, _)| owner != id);
                // If all brokers end, nobody takes the shards.
                own.iter().all(by_other) || image.brokers().all(|broker| broker.status != BrokerStatus::Live)
            };
            while !are_served() && changes.changed().await.is_ok() {}
        };
        let _ = timeout(LEAVE_MAX, served).await;
        if id != common.id {
            tracing::info!(broker = id, "a broker left");
            self.fence(common, &broker.registration).await?;
            self.fenced.lock().left(id, common.env.clock.monotonic());
        }
        Ok(())
    }
}
