//! Finds out which brokers run, by sending them an empty heartbeat.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_cluster::{Cluster, Registration};
use klamm_env::Env;
use klamm_model::{BrokerId, Slot};
use klamm_peer::{Member as Peer, PeerAddress, PeerError, Peers, Secret};
use tokio::time::timeout;

use crate::calls::{Heartbeat, HeartbeatExtensions, SendHeartbeat};

/// The timeout of an attempt that only checks whether a broker still listens.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a registered broker that responds. `own_peer` is the caller's peer address, at which no other broker can listen.
pub async fn find_running_broker(env: &Env, cluster: &Cluster, own_peer: &str) -> Option<BrokerId> {
    let others = cluster.brokers().map(|broker| &broker.registration);
    let probes = others
        .filter(|other| !other.peer.is_empty() && other.peer != own_peer)
        .map(|other| async move { responds(env, other, cluster).await.then_some(other.id) });
    join_all(Vec::from_iter(probes)).await.into_iter().flatten().next()
}

pub(crate) async fn responds(env: &Env, broker: &Registration, cluster: &Cluster) -> bool {
    let stranger = Registration { id: -1, incarnation: [0; 16], ..broker.clone() };
    is_reachable(env, &stranger, broker, cluster).await
}

/// Returns whether a broker can be reached, by sending it a heartbeat.
pub(crate) async fn is_reachable(env: &Env, from: &Registration, to: &Registration, image: &Cluster) -> bool {
    let secret = Secret::new(image.secret().unwrap_or_default());
    let peers = Peers::new(env.clone(), Peer::new(from.id, secret));
    let address = PeerAddress { id: to.id, address: to.peer.clone() };
    let heartbeat = Heartbeat {
        incarnation: from.incarnation,
        next: Slot(0),
        silence: Duration::ZERO,
        reserved: 0,
        fields: HeartbeatExtensions::default(),
    };
    let result = peers.request(SendHeartbeat, &address, &heartbeat, HEARTBEAT_TIMEOUT).await;
    !matches!(result, Err(error @ PeerError::NotSent(_)) if !error.is_incompatible_release())
}

/// A running broker can be reached only with other TLS settings than this broker's.
#[derive(Debug, thiserror::Error)]
#[error(
    "broker {id} of this cluster is live, at {peer}, but differs from this one in its use of TLS; start this one with its certificate \
     and peer.ssl=optional until all brokers have TLS"
)]
pub struct TlsMismatch {
    id: BrokerId,
    peer: String,
}

/// A way to reach brokers whether or not they use TLS. It keeps a starting broker from taking over from running brokers
/// that it can't reach only because it differs from them in that.
pub struct TlsProbe {
    /// An environment whose network tries TLS, and then plain text.
    pub env: Env,
    /// Whether this broker's own network requires TLS.
    pub requires_tls: bool,
}

impl TlsProbe {
    /// Checks that `env` reaches every broker that the probe reaches.
    pub(crate) async fn check(
        &self,
        env: &Env,
        cluster: &Cluster,
        own_peer: &str,
    ) -> Result<(), TlsMismatch> {
        let others = cluster.brokers().map(|broker| &broker.registration);
        let probes =
            others.filter(|other| !other.peer.is_empty() && other.peer != own_peer).map(|other| async move {
                let is_running =
                    timeout(PROBE_TIMEOUT, responds(&self.env, other, cluster)).await == Ok(true);
                // The second probe tells a mismatch from a broker that has just stopped.
                let differs = is_running
                    && !responds(env, other, cluster).await
                    && responds(&self.env, other, cluster).await;
                differs.then(|| TlsMismatch { id: other.id, peer: other.peer.clone() })
            });
        join_all(Vec::from_iter(probes)).await.into_iter().flatten().next().map_or(Ok(()), Err)
    }
}
