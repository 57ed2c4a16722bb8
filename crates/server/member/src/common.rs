//! The state that a member uses both as controller and as follower, and its calls to other brokers.

use std::{
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use klamm_broker::{Broker, LocalShards};
use klamm_cluster::{Cluster, Registration};
use klamm_env::{Env, watch};
use klamm_model::{BrokerId, ShardId, Slot};
use klamm_peer::{Call, PeerAddress, PeerError, Peers, Unreachable};
use klamm_shard::ShardState;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{
    Settings, Stores,
    calls::{Kind, ShardLoad},
    crashes::Crashes,
    host::ShardHost,
    standing::Standing,
};

/// The timeout of a connection attempt that only checks whether a broker still listens.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// The progress of a follower's heartbeats.
#[derive(Default)]
pub(crate) struct HeartbeatState {
    /// The first slot of the metadata that the follower has not replayed.
    pub(crate) next: Slot,
    /// When the last heartbeat that got a response was sent, and to which controller.
    pub(crate) acknowledged: Option<(BrokerId, Duration)>,
    pub(crate) sent_at: Duration,
}

/// The state that the controller and follower roles share.
pub(crate) struct MemberContext {
    pub(crate) id: BrokerId,
    pub(crate) env: Env,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) settings: Settings,
    pub(crate) registration: Registration,
    pub(crate) local_shards: LocalShards,
    pub(crate) broker: Arc<Broker>,
    pub(crate) host: ShardHost,
    pub(crate) peers: Arc<Peers>,
    /// Notified when this broker is asked to become the next controller immediately.
    pub(crate) succeed: Notify,
    /// Notified when the controller responds to a heartbeat without new metadata. Periodic work shares that wake-up.
    pub(crate) idle_heartbeat: Notify,
    /// True once this broker has started to hand its shards over in order to shut down.
    pub(crate) has_left: AtomicBool,
    /// The last monotonic time at which this broker knew that it was not fenced.
    pub(crate) confirmed_at: Mutex<Duration>,
    pub(crate) crashes: watch::Sender<Crashes>,
    pub(crate) standing: Mutex<Standing>,
    /// Whether this broker's last report says that it has withdrawn.
    pub(crate) is_withdrawn: watch::Sender<bool>,
    /// The start of the first read of the metadata that has not succeeded.
    pub(crate) reads_metadata_since: Mutex<Option<Duration>>,
    pub(crate) heartbeats: Mutex<HeartbeatState>,
    /// True while the bucket behind a journal store does not take this broker's marks. No commit waits for it, so nothing else shows that.
    pub(crate) is_bucket_suspect: AtomicBool,
    /// The incarnations of the brokers that this one, as the controller, has drained because their disks were leaving.
    pub(crate) drained_for_removal: Mutex<std::collections::BTreeMap<BrokerId, [u8; 16]>>,
}

impl MemberContext {
    /// Calls another broker.
    pub(crate) async fn call<C: Call<Service = Kind>>(
        &self,
        call: C,
        to: BrokerId,
        request: &C::Request,
        within: Duration,
    ) -> Result<C::Response, PeerError> {
        let address = self.address_of(to)?;
        self.peers.request(call, &address, request, within).await
    }

    pub(crate) fn address_of(&self, id: BrokerId) -> Result<PeerAddress, PeerError> {
        let image = self.local_shards.image.load();
        let broker = image.broker(id).ok_or(PeerError::NotSent(Unreachable::UnknownBroker(id)))?;
        Ok(PeerAddress { id, address: broker.registration.peer.clone() })
    }

    /// Returns whether a broker's peer port refuses connections, which means that the broker has stopped or is about to restart.
    pub(crate) async fn refuses_connections(&self, broker: &Registration) -> bool {
        let connected = timeout(PROBE_TIMEOUT, self.env.net.connect(&broker.peer)).await;
        connected
            .is_ok_and(|connected| connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused))
    }

    /// Prepares to take over shards that another broker still serves.
    pub(crate) async fn prepare(&self, shards: &[ShardId]) {
        self.host.prepare(&self.local_shards.image.load(), shards).await;
    }

    /// Returns the start of the longest current wait for a commit that another broker might complete sooner.
    /// The first time is that of the replicated shards, and the second that of the others.
    pub(crate) fn commits_wait_since(&self) -> [Option<Duration>; 2] {
        let image = self.local_shards.image.load();
        let waits = self.local_shards.commit_waits().into_iter();
        let waits = waits.filter(|(id, _)| !id.is_single() && image.has_quorum_in_sync(*id));
        // A group also waits while its shard loads, or has another owner.
        let led = self.stores.disks().into_iter().flat_map(|disks| disks.stalled_groups());
        let waits = waits.chain(led.filter(|(id, _)| image.has_quorum_without(*id, self.id)));
        let mut oldest = [None, self.local_shards.proxy_waits_since(self.env.clock.monotonic())];
        for (id, since) in waits {
            let oldest = &mut oldest[usize::from(image.replicas(id).is_empty())];
            *oldest = Some(oldest.map_or(since, |other| since.min(other)));
        }
        oldest
    }

    /// Returns the bytes written to each partition shard that this broker serves.
    pub(crate) fn shard_loads(&self) -> Vec<ShardLoad> {
        let mut loads = Vec::new();
        for (id, served) in self.local_shards.shards().iter() {
            if let ShardState::Serving(epoch) = served.shard.state() {
                let appended_bytes = served.shard.progress().appended_bytes();
                loads.push(ShardLoad { shard: id.0, epoch: epoch.0, appended_bytes });
            }
        }
        loads
    }

    /// Records that this broker was not fenced at the monotonic time `at`.
    pub(crate) fn confirm_membership(&self, at: Duration) {
        // The lock is held throughout, so that a concurrent `suspend_lease` is not overwritten.
        let mut confirmed_at = self.confirmed_at.lock();
        *confirmed_at = at;
        let mut standing = self.standing.lock();
        standing.on_confirmed(at);
        let lease = if self.may_be_presumed_dead() || standing.may_seem_withdrawn(at) {
            Duration::ZERO
        } else {
            crate::timing::SUSPECT_BROKER_AFTER
        };
        self.local_shards.set_unfenced_until(at + lease);
    }

    /// Makes reads confirm their shards' ownership for a while, because `watcher` may replace this broker without waiting for its lease.
    pub(crate) fn suspend_lease(&self, watcher: BrokerId) {
        let confirmed_at = self.confirmed_at.lock();
        self.crashes.send_modify(|crashes| {
            crashes.lost_watchers.insert(watcher, self.env.clock.monotonic());
        });
        if self.may_be_presumed_dead() {
            self.local_shards.set_unfenced_until(*confirmed_at);
        }
    }

    fn may_be_presumed_dead(&self) -> bool {
        self.crashes
            .borrow()
            .may_be_presumed_dead(&self.local_shards.image.load(), self.env.clock.monotonic())
    }

    /// Returns whether a broker has crashed recently, and not before the monotonic time `since`.
    pub(crate) fn has_crashed_since(&self, image: &Cluster, id: BrokerId, since: Duration) -> bool {
        self.crashes.borrow().crashed_at(image, id, self.env.clock.monotonic()).is_some_and(|at| at >= since)
    }

    /// Returns whether any broker has crashed recently.
    pub(crate) fn is_failing_over(&self) -> bool {
        self.crashes.borrow().latest(self.env.clock.monotonic()).is_some()
    }

    /// Returns whether this broker should replace a crashed controller without waiting for the election timeout.
    pub(crate) fn should_succeed(&self, image: &Cluster) -> bool {
        self.crashes.borrow().should_succeed(image, self.id, self.env.clock.monotonic())
    }

    /// Returns the time since this broker last knew that it was not fenced.
    pub(crate) fn time_since_confirmed(&self) -> Duration {
        self.env.clock.monotonic().saturating_sub(*self.confirmed_at.lock())
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        *self.is_withdrawn.borrow()
    }

    /// Completes when this broker has withdrawn.
    pub(crate) async fn withdrawn(&self) {
        let _ = self.is_withdrawn.subscribe().wait_for(|is_withdrawn| *is_withdrawn).await;
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }

    /// Resumes serving after this broker regains contact with its cluster. It reconciles first, because its shards may be stale or belong
    /// to another broker by now.
    pub(crate) async fn resume_serving(&self) {
        self.host.reopen().await;
        self.host.reconcile(&self.local_shards.image.load()).await;
        self.local_shards.set_cut_off(false);
    }
}
