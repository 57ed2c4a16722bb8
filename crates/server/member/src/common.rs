//! The state that both roles of a member use, and its calls to other brokers.

use std::{
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use klamm_broker::{Broker, LocalShards};
use klamm_cluster::Registration;
use klamm_env::Env;
use klamm_model::{BrokerId, ShardId};
use klamm_peer::{Call, PeerAddress, PeerError, Peers, Unreachable};
use klamm_shard::ShardState;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{
    Settings, Stores,
    calls::{Kind, ShardLoad},
    host::Host,
};

/// How long a connection takes at most that only shows whether somebody listens.
const CONNECT_MAX: Duration = Duration::from_millis(200);

/// What the controller and a follower share.
pub(crate) struct Common {
    pub(crate) id: BrokerId,
    pub(crate) env: Env,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) settings: Settings,
    pub(crate) registration: Registration,
    pub(crate) parts: LocalShards,
    pub(crate) broker: Arc<Broker>,
    pub(crate) host: Host,
    pub(crate) peers: Arc<Peers>,
    /// This broker is to be the next controller, at once.
    pub(crate) succeed: Notify,
    /// Notified when the controller has responded to a heartbeat without news. Periodic work shares that wake-up.
    pub(crate) idle_heartbeat: Notify,
    /// This broker gave its shards to others, and is about to end.
    pub(crate) has_left: AtomicBool,
    /// When this broker last knew that it is not fenced (monotonic).
    pub(crate) confirmed: Mutex<Duration>,
}

impl Common {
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

    fn address_of(&self, id: BrokerId) -> Result<PeerAddress, PeerError> {
        let image = self.parts.image.load();
        let known = image.broker(id).ok_or(PeerError::NotSent(Unreachable::UnknownBroker(id)))?;
        Ok(PeerAddress { id, address: known.registration.peer.clone() })
    }

    /// Whether nobody listens for peers where a broker did. It has ended, or is about to start again.
    pub(crate) async fn is_closed(&self, known: &Registration) -> bool {
        let connected = timeout(CONNECT_MAX, self.env.net.connect(&known.peer)).await;
        connected
            .is_ok_and(|connected| connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused))
    }

    /// Gets ready for shards that another broker still serves.
    pub(crate) async fn prepare(&self, shards: &[ShardId]) {
        self.host.prepare(&self.parts.image.load(), shards).await;
    }

    /// For how long one of this broker's shards has waited for its store.
    pub(crate) fn waited(&self) -> Duration {
        let since = self.host.waits_since();
        since.map_or(Duration::ZERO, |since| self.env.clock.monotonic().saturating_sub(since))
    }

    /// How much was written to the shards of partitions that this broker serves.
    pub(crate) fn loads(&self) -> Vec<ShardLoad> {
        let mut loads = Vec::new();
        for (id, served) in self.parts.shards().iter() {
            if let ShardState::Serving(epoch) = served.shard.state() {
                let appended_bytes = served.shard.progress().appended_bytes();
                loads.push(ShardLoad { shard: id.0, epoch: epoch.0, appended_bytes });
            }
        }
        loads
    }

    /// This broker was not fenced at that time.
    pub(crate) fn confirm_membership(&self, at: Duration) {
        *self.confirmed.lock() = at;
        self.parts.set_unfenced_until(at + crate::timing::SUSPECT);
    }

    /// For how long this broker may have been fenced.
    pub(crate) fn unconfirmed(&self) -> Duration {
        self.env.clock.monotonic().saturating_sub(*self.confirmed.lock())
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }

    /// This broker is in touch with its cluster again. What it served before may be another's, or old.
    pub(crate) async fn sees_again(&self) {
        self.host.reopen().await;
        self.host.reconcile(&self.parts.image.load()).await;
        self.parts.set_cut_off(false);
    }
}
