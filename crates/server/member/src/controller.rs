//! The controller role: it receives the other brokers' heartbeats, fences brokers that crash or go silent, and assigns shards to brokers.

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
    calls::{Heartbeat, HeartbeatStatus, Prepare, Release, ServedShard, ShardLoad},
    clocks::PeerClocks,
    common::MemberContext,
    error::ServeError,
    fenced::FencedBrokers,
    removal::advance_shard_removals,
    timing::{
        CheckUrgency, KEEPALIVE_INTERVAL, PERIOD, SUSPECT_BROKER_AFTER, URGENT_CHECK_INTERVAL,
        keepalive_interval, may_be_replaced, time_until_next_check,
    },
};

/// How long a broker may take to prepare for shards that another broker still serves.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a broker may take to stop serving shards that are being reassigned.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a broker that is shutting down waits for other brokers to serve its shards.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The controller considers itself cut off when another broker has been silent for this long, and no metadata write has succeeded for as
/// long. Its shards may then belong to another broker. This is shorter than the followers' election timeout.
const CUT_OFF_AFTER: Duration = Duration::from_millis(1500);

// The controller switches to frequent checks before any of these limits is reached.
const _: () = assert!(
    SUSPECT_BROKER_AFTER.as_millis() <= KEEPALIVE_INTERVAL.as_millis()
        && SUSPECT_BROKER_AFTER.as_millis() <= CUT_OFF_AFTER.as_millis()
);

fn is_only_broker(common: &MemberContext) -> bool {
    common.local_shards.image.load().brokers().all(|broker| broker.registration.id == common.id)
}

/// The controller's in-memory state, which is not part of the cluster's metadata.
pub(crate) struct Controller {
    pub(crate) cluster: Shard<Cluster>,
    /// The time of the last contact with each broker.
    last_heard: Mutex<BTreeMap<BrokerId, Duration>>,
    /// How long the response to each broker's last heartbeat was held back to wait for new metadata.
    hold_times: Mutex<BTreeMap<BrokerId, Duration>>,
    /// Notified when a heartbeat has been recorded.
    heartbeats: Notify,
    fenced: Mutex<FencedBrokers>,
    balancer: Mutex<Balancer>,
    /// The last metadata image in which no shard had to move.
    balanced: Mutex<Weak<Cluster>>,
    clocks: Mutex<PeerClocks>,
    skew_log_limit: LogLimit,
    /// True once another broker has called this controller, whether or not it is registered.
    has_followers: AtomicBool,
    /// True if a broker that this controller can't reach may have become the controller by now.
    may_be_replaced: AtomicBool,
}

impl Controller {
    pub(crate) fn new(cluster: Shard<Cluster>) -> Self {
        let (last_heard, hold_times, heartbeats, fenced, balancer, balanced) = Default::default();
        Self {
            cluster,
            last_heard,
            hold_times,
            heartbeats,
            fenced,
            balancer,
            balanced,
            clocks: Mutex::default(),
            skew_log_limit: LogLimit::once_per_minute(),
            has_followers: AtomicBool::new(false),
            may_be_replaced: AtomicBool::new(false),
        }
    }

    /// Returns whether another broker has called this controller.
    pub(crate) fn has_followers(&self) -> bool {
        self.has_followers.load(Ordering::Relaxed)
    }

    /// Returns whether this metadata image has been checked, and no shard has to move in it.
    pub(crate) fn is_balanced(&self, image: &Arc<Cluster>) -> bool {
        self.balanced.lock().ptr_eq(&Arc::downgrade(image))
    }

    /// Runs the controller until another broker takes shard 0 over.
    pub(crate) async fn run(&self, common: &MemberContext) {
        let checks = async {
            let mut crashes = common.crashes.subscribe();
            let mut changes = common.local_shards.image.changes();
            loop {
                // The next check retries anything that fails now.
                match self.check_cluster(common).await {
                    Ok(()) => tokio::select! { biased;
                        Ok(()) = crashes.changed() => {}
                        () = self.wait_for_next_check(common, &mut changes) => {}
                    },
                    Err(_) => sleep(URGENT_CHECK_INTERVAL).await,
                }
            }
        };
        tokio::select! { biased;
            () = self.cluster.terminated() => {}
            () = checks => {}
            () = self.write_keepalives(common) => {}
        }
    }

    /// Waits until the next check of the cluster is due. A controller without peers has no broker to monitor, so it waits for a metadata
    /// change.
    async fn wait_for_next_check(&self, common: &MemberContext, changes: &mut watch::Receiver<()>) {
        if is_only_broker(common) {
            if changes.changed().await.is_err() {
                sleep(URGENT_CHECK_INTERVAL).await;
            }
            return;
        }
        let last = common.env.clock.monotonic();
        let next_phase = last + phase::until_next_tick(&*common.env.clock);
        let mut has_changed = false;
        loop {
            // Create the future first, so that no heartbeat is missed. Each heartbeat may move the deadline.
            let heartbeat = self.heartbeats.notified();
            let now = common.env.clock.monotonic();
            let wait = time_until_next_check(last, next_phase, now, self.urgency(common, now, has_changed));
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

    /// Collects the facts that decide when the next check is due. `has_changed` is true if the metadata has changed since the last check.
    fn urgency(&self, common: &MemberContext, now: Duration, has_changed: bool) -> CheckUrgency {
        let image = common.local_shards.image.load();
        let is_in_transition = image.brokers().any(|broker| {
            broker.status != BrokerStatus::Live && !self.fenced.lock().is_absent(broker.registration.id, now)
        });
        CheckUrgency {
            silence: self.longest_broker_silence(common, now),
            is_unsettled: has_changed || is_in_transition || common.local_shards.is_cut_off(),
        }
    }

    /// Writes keepalives to shard 0, so that brokers that can reach only the store see that there is a controller. Also detects when this
    /// controller is cut off.
    async fn write_keepalives(&self, common: &MemberContext) {
        let clock = &common.env.clock;
        let (mut last_attempt, mut last_written) = (clock.monotonic(), clock.monotonic());
        let mut changes = common.local_shards.image.changes();
        loop {
            let now = clock.monotonic();
            let silence = self.longest_broker_silence(common, now);
            let lost = self.fenced.lock().last_unclean_fence_time().map(|since| now.saturating_sub(since));
            let interval = keepalive_interval(silence, lost);
            if silence <= KEEPALIVE_INTERVAL && !self.may_be_replaced.load(Ordering::Relaxed) {
                common.confirm_membership(now);
            }
            if interval.is_some_and(|interval| now >= last_written + interval)
                && now >= last_attempt + KEEPALIVE_INTERVAL
            {
                last_attempt = now;
                if let Ok(Ok(_)) =
                    timeout(KEEPALIVE_INTERVAL, self.cluster.submit_one(Command::ControllerHeartbeat)).await
                {
                    last_written = now;
                }
            }
            let now = clock.monotonic();
            let is_in_doubt = may_be_replaced(interval, now.saturating_sub(last_written));
            self.may_be_replaced.store(is_in_doubt, Ordering::Relaxed);
            common.local_shards.set_cut_off(silence > CUT_OFF_AFTER && now > last_written + CUT_OFF_AFTER);
            self.wait_for_next_check(common, &mut changes).await;
        }
    }

    /// Returns the longest time since the last contact with any other live broker.
    fn longest_broker_silence(&self, common: &MemberContext, now: Duration) -> Duration {
        let image = common.local_shards.image.load();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.registration.id != common.id);
        let heard = self.last_heard.lock();
        let silence =
            |id: BrokerId| heard.get(&id).map_or(Duration::ZERO, |heard| now.saturating_sub(*heard));
        others.map(|broker| silence(broker.registration.id)).max().unwrap_or_default()
    }

    async fn check_cluster(&self, common: &MemberContext) -> Result<(), klamm_shard::ShardError> {
        let image = common.local_shards.image.load();
        let now = common.env.clock.monotonic();
        for broker in image.brokers().filter(|broker| broker.is_live() && broker.registration.id != common.id)
        {
            let registration = &broker.registration;
            let heard = *self.last_heard.lock().entry(registration.id).or_insert(now);
            let silence = now.saturating_sub(heard);
            let (should_fence, is_running, is_withdrawn) = {
                let standing = common.standing.lock();
                let is_withdrawn = standing.withdrawn(now).contains(&registration.id);
                (
                    standing.should_fence(&image, registration, silence, now),
                    standing.is_running(registration, now),
                    is_withdrawn,
                )
            };
            if should_fence
                || common.has_crashed_since(&image, registration.id, heard)
                || silence > SUSPECT_BROKER_AFTER
                    && !is_running
                    && common.refuses_connections(registration).await
            {
                match is_withdrawn {
                    true => tracing::warn!(
                        broker = registration.id,
                        "a broker has withdrawn; others get its shards"
                    ),
                    false => tracing::warn!(
                        broker = registration.id,
                        "a broker does not answer; others get its shards"
                    ),
                }
                self.fence(common, registration).await?;
            }
        }
        self.unregister_expired(common, now).await?;
        self.clocks.lock().update_cluster_time(&common.local_shards.image.load(), &common.settings.clock);
        Box::pin(advance_shard_removals(common, &self.cluster)).await?;
        let image = common.local_shards.image.load();
        let missing = common.settings.missing_shards(&image, &*common.stores);
        if common.stores.are_shared() && !missing.is_empty() {
            self.cluster.submit(missing, Ack::Durable).await?;
        }
        if image.has_lapsed_pins() {
            self.cluster.submit_one(Command::RemoveLapsedPins).await?;
        }
        self.record_replica_placement(common).await?;
        let image = common.local_shards.image.load();
        let changes = self.plan_reassignments(common, &image);
        if changes.is_empty() {
            *self.balanced.lock() = Arc::downgrade(&image);
            return Ok(());
        }
        // A withdrawn owner has stopped its shards and ended its lease already.
        let withdrawn = common.standing.lock().withdrawn(common.env.clock.monotonic());
        let mut served = changes.clone();
        served.retain(|(id, _)| image.owner(*id).is_some_and(|(owner, _)| !withdrawn.contains(&owner)));
        self.prepare(common, &served).await;
        self.release(common, &image, &served).await;
        self.cluster
            .submit(vec![Command::RecordJournalEnds(Vec::new()), Command::Assign(changes)], Ack::Durable)
            .await?;
        Ok(())
    }

    /// Returns the shards to reassign now, with their new owners.
    fn plan_reassignments(&self, common: &MemberContext, image: &Cluster) -> Vec<(ShardId, BrokerId)> {
        self.report_loads(common, common.id, &common.shard_loads());
        let (policy, now) = (common.broker.configs.tunables().balancing, common.env.clock.monotonic());
        let mut balancer = self.balancer.lock();
        let standing = common.standing.lock();
        balancer.avoid(image, standing.withdrawn(now), &standing.failed_shards(now), now);
        drop(standing);
        balancer.consolidate(image, common.broker.configs.tunables().consolidation);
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

    /// Passes a broker's load counters to the balancer.
    fn report_loads(&self, common: &MemberContext, from: BrokerId, loads: &[ShardLoad]) {
        let (image, at) = (common.local_shards.image.load(), common.env.clock.monotonic());
        let mut balancer = self.balancer.lock();
        for load in loads {
            let reading = CounterReading { epoch: Epoch(load.epoch), bytes: load.appended_bytes, at };
            balancer.report(&image, from, ShardId(load.shard), reading);
        }
    }

    /// Records where the replicas of new shards will be. A Raft group is created by its first write, so no broker can report its replicas
    /// before the shard has an owner.
    async fn record_replica_placement(&self, common: &MemberContext) -> Result<(), klamm_shard::ShardError> {
        let image = common.local_shards.image.load();
        let is_new = |id: ShardId, role| {
            image.replicas(id).is_empty() && common.stores.replication(id, role).is_some()
        };
        if let Some(disks) =
            common.stores.disks().filter(|_| image.shards().any(|(id, shard)| is_new(id, shard.role)))
        {
            disks.place_new_shards(&image).await;
        }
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

    /// Unregisters brokers that have been fenced for a long time, or whose disk was removed.
    async fn unregister_expired(
        &self,
        common: &MemberContext,
        now: Duration,
    ) -> Result<(), klamm_shard::ShardError> {
        let image = common.local_shards.image.load();
        let fenced = image.brokers().filter(|broker| !broker.is_live());
        let fenced: Vec<_> = fenced.map(|broker| broker.registration.id).collect();
        let expired = self.fenced.lock().update(&fenced, now);
        // A cluster on the brokers' own disks has a separate membership list, from which `klamm cluster remove` removes a broker.
        let removed = fenced.iter().filter(|id| common.stores.was_removed(**id));
        for id in removed.copied().chain(expired).collect::<Vec<_>>() {
            self.cluster.submit_one(Command::Unregister(id)).await?;
        }
        Ok(())
    }

    /// Asks the next owners of shards to prepare while the current owners still serve them.
    async fn prepare(&self, common: &MemberContext, changes: &[(ShardId, BrokerId)]) {
        let mut by_next = BTreeMap::<BrokerId, Vec<ShardId>>::new();
        for (id, next) in changes {
            by_next.entry(*next).or_default().push(*id);
        }
        let prepare = |(next, shards): (BrokerId, Vec<_>)| async move {
            if next == common.id {
                common.prepare(&shards).await;
            } else {
                // A broker that is not ready in time only takes a little longer to load the shards.
                let _ = common.call(Prepare, next, &Repeated(shards), PREPARE_TIMEOUT).await;
            }
        };
        let _ = timeout(PREPARE_TIMEOUT, join_all(by_next.into_iter().map(prepare))).await;
    }

    /// Asks the live owners of reassigned shards to stop serving them.
    async fn release(&self, common: &MemberContext, image: &Cluster, changes: &[(ShardId, BrokerId)]) {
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
            // If the owner does not respond, the next owner's takeover fences it in the journals.
            let _ = common.call(Release, owner, &Repeated(shards), RELEASE_TIMEOUT).await;
        }
    }

    async fn fence(
        &self,
        common: &MemberContext,
        broker: &Registration,
    ) -> Result<(), klamm_shard::ShardError> {
        let (id, incarnation) = (broker.id, broker.incarnation);
        self.cluster
            .submit_one(Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Fenced })
            .await?;
        // Clear these only now, because a heartbeat may have arrived while the fence was being written.
        self.last_heard.lock().remove(&id);
        self.hold_times.lock().remove(&id);
        common.broker.metadata.followers.set_progress(id, None);
        Ok(())
    }

    pub(crate) async fn heartbeat(
        &self,
        common: &MemberContext,
        from: BrokerId,
        heartbeat: &Heartbeat,
    ) -> HeartbeatStatus {
        self.has_followers.store(true, Ordering::Relaxed);
        let mut changes = common.local_shards.image.changes();
        let is_known = |image: &Cluster| {
            let known = image.broker(from).filter(|broker| broker.is_live());
            known.is_some_and(|broker| broker.registration.incarnation == heartbeat.incarnation)
        };
        if !is_known(&common.local_shards.image.load()) {
            return HeartbeatStatus::Unknown;
        }
        let now = common.env.clock.monotonic();
        // Heartbeats may overlap, so a later one can report a longer silence.
        let heard = now.saturating_sub(heartbeat.silence);
        self.last_heard.lock().entry(from).and_modify(|last| *last = heard.max(*last)).or_insert(heard);
        self.heartbeats.notify_waiters();
        self.report_loads(common, from, &heartbeat.fields.loads);
        self.record_broker_clock(common, from, heartbeat.fields.wall_ms);
        common.broker.metadata.followers.set_progress(from, Some(heartbeat.next));
        let new_metadata =
            async { while self.cluster.durable() <= heartbeat.next && changes.changed().await.is_ok() {} };
        let held = self.hold_times.lock().get(&from).copied().unwrap_or_default();
        let round_trip = heartbeat.silence.saturating_sub(held);
        // Align all responses with the phase of the controller's checks, so that they share one wake-up.
        let hold = PERIOD.saturating_sub(round_trip).min(phase::until_next_tick(&*common.env.clock));
        let _ = timeout(hold, new_metadata).await;
        self.hold_times.lock().insert(from, common.env.clock.monotonic().saturating_sub(now));
        // The followers of a controller that may have been replaced verify with the store that they still own their shards.
        match common.local_shards.is_cut_off() || self.may_be_replaced.load(Ordering::Relaxed) {
            true => HeartbeatStatus::Unconfirmed(self.cluster.durable()),
            false => HeartbeatStatus::State(self.cluster.durable()),
        }
    }

    /// Records a broker's wall time.
    fn record_broker_clock(&self, common: &MemberContext, from: BrokerId, wall_ms: i64) {
        let (clock, now) = (&common.settings.clock, common.env.clock.monotonic());
        let own_ms = clock.local_steady_ms();
        if wall_ms.abs_diff(own_ms) > CLOCK_SKEW_MAX_MS && self.skew_log_limit.allows(now) {
            let ahead_ms = wall_ms.saturating_sub(own_ms);
            tracing::warn!(
                broker = from,
                ahead_ms,
                "a broker's clock differs from the controller's; synchronise them"
            );
        }
        let mut clocks = self.clocks.lock();
        clocks.report(from, wall_ms, now);
        clocks.update_cluster_time(&common.local_shards.image.load(), clock);
    }

    pub(crate) async fn register(
        &self,
        common: &MemberContext,
        new: Registration,
    ) -> Result<Result<BrokerId, IdTaken>, ServeError> {
        self.has_followers.store(true, Ordering::Relaxed);
        let now = common.env.clock.monotonic();
        if common.standing.lock().should_fence(&common.local_shards.image.load(), &new, Duration::ZERO, now) {
            return Err(ServeError::Withdrawn);
        }
        let mut commands = Vec::new();
        // A broker that restarts before it was fenced has a new peer port. Fence its previous incarnation if the old port is closed.
        if let Some(last) = common.local_shards.image.load().broker(new.id).filter(|last| last.is_live())
            && last.registration.incarnation != new.incarnation
            && last.registration.has_address_of(&new)
            && new.id != common.id
            && common.refuses_connections(&last.registration).await
        {
            let incarnation = last.registration.incarnation;
            commands.push(Command::SetBrokerStatus { id: new.id, incarnation, status: BrokerStatus::Fenced });
        }
        commands.push(Command::Register(new));
        let mut replies = self.cluster.submit(commands, Ack::Durable).await?;
        let result = match replies.pop() {
            Some(Reply::Registered(result)) => result,
            Some(Reply::Unsupported(error)) => return Err(ServeError::Unsupported(error)),
            _ => return Err(ServeError::DiskFull),
        };
        if let Ok(id) = result {
            self.last_heard.lock().insert(id, common.env.clock.monotonic());
            tracing::info!(broker = id, "a broker joined");
        }
        Ok(result)
    }

    /// Records in the metadata that `owner` now serves these shards.
    pub(crate) async fn record_served_shards(
        &self,
        common: &MemberContext,
        owner: BrokerId,
        shards: Vec<ServedShard>,
    ) -> Result<(), ServeError> {
        let serving =
            |ServedShard { shard, epoch, handovers }| Command::Serving { shard, owner, epoch, handovers };
        let result = self.cluster.submit(shards.into_iter().map(serving).collect(), Ack::Durable).await;
        common.broker.controller.wake_controller_tasks();
        result.map(drop).map_err(ServeError::Shard)
    }

    /// Moves the shards of a broker that is shutting down to other brokers.
    pub(crate) async fn leave(&self, common: &MemberContext, id: BrokerId) -> Result<(), ServeError> {
        let Some(broker) = common.local_shards.image.load().broker(id).cloned() else { return Ok(()) };
        let incarnation = broker.registration.incarnation;
        let leaving = Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Leaving };
        self.cluster.submit_one(leaving).await?;
        let mut changes = common.local_shards.image.changes();
        let image = common.local_shards.image.load();
        // A shard with a single replica can't move, and goes offline with its broker.
        let own = image.shards().filter(|(shard, info)| info.owner == Some(id) && !shard.is_single());
        let own: Vec<_> = own.map(|(shard, _)| shard).collect();
        let served = async {
            let are_served = || {
                let image = common.local_shards.image.load();
                let by_other = |shard: &ShardId| image.owner(*shard).is_some_and(|(owner, _)| owner != id);
                // If all brokers are shutting down, none can take the shards.
                own.iter().all(by_other) || image.brokers().all(|broker| broker.status != BrokerStatus::Live)
            };
            while !are_served() && changes.changed().await.is_ok() {}
        };
        let _ = timeout(LEAVE_TIMEOUT, served).await;
        if id != common.id {
            tracing::info!(broker = id, "a broker left");
            self.fence(common, &broker.registration).await?;
            self.fenced.lock().record_graceful_shutdown(id, common.env.clock.monotonic());
        }
        Ok(())
    }
}
