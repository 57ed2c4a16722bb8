//! Watches the other brokers for crashes, and lets requests wait for the failover that follows (`docs/adr/0070`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::Cluster;
use klamm_env::{Clock, watch};
use klamm_model::BrokerId;
use klamm_peer::{Call as _, CrashDetector, Member as Peer, PeerAddress, Repeated};
use klamm_shard::Image;
use tokio::time::timeout;

use crate::{
    calls::{Prepare, Succeed},
    common::MemberContext,
    crashes::{Crashes, successor},
};

/// The timeout of the call that reports the controller's crash to its successor.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Requests wait for new leaders until this long after a crash.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// A broker's id and incarnation.
type Process = (BrokerId, [u8; 16]);

/// Records the crashes of other brokers for as long as the member runs.
pub(crate) async fn detect_crashes(common: &MemberContext, me: Peer) {
    let mut detector = CrashDetector::<Process>::new(common.env.clone(), me, Prepare, &Repeated(Vec::new()));
    let mut changes = common.local_shards.image.changes();
    loop {
        let peers = live_peers(&common.local_shards.image.load(), common.id);
        let is_alone = peers.is_empty();
        detector.set_peers(peers);
        if is_alone && changes.changed().await.is_ok() {
            continue;
        }
        let Some(crash) = detector.crash_before_next_tick().await else { continue };
        let ((id, incarnation), now) = (crash.key, common.env.clock.monotonic());
        tracing::debug!(broker = id, "a broker's process has ended");
        common.crashes.send_modify(|crashes| {
            crashes.detected.insert(id, (incarnation, now));
        });
        let image = common.local_shards.image.load();
        if image.controller() == Some(id)
            && let Some(next) = successor(&image).filter(|next| *next != common.id)
        {
            // Without this report, the successor waits for its election timeout.
            let _ = common.call(Succeed, next, &(), REPORT_TIMEOUT).await;
        }
    }
}

/// Returns whether a call is the keepalive of another broker's [`detect_crashes`]. The controller never sends an empty `Prepare`.
pub(crate) fn is_keepalive(kind: u16, body: &Bytes) -> bool {
    kind == Prepare::KIND && *body == Prepare::encode_request(&Repeated(Vec::new()))
}

fn live_peers(image: &Cluster, own: BrokerId) -> BTreeSet<(Process, PeerAddress)> {
    let live = image.brokers().filter(|broker| broker.is_live()).map(|broker| &broker.registration);
    live.filter(|other| other.id != own)
        .map(|other| {
            ((other.id, other.incarnation), PeerAddress { id: other.id, address: other.peer.clone() })
        })
        .collect()
}

/// A handle for waiting until the partitions of a crashed broker have new leaders.
#[derive(Clone)]
pub struct Failover {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) image: Arc<Image<Cluster>>,
    pub(crate) crashes: watch::Sender<Crashes>,
}

impl Failover {
    /// Waits while partitions lack a leader, but at most until a second after the latest crash.
    pub async fn wait_for_leaders(&self) {
        let now = self.clock.monotonic();
        let Some(crashed_at) = self.latest_crash(now) else { return };
        let mut changes = self.image.changes();
        let elected = async { while self.awaits_leaders(now) && changes.changed().await.is_ok() {} };
        let _ = timeout((crashed_at + LEADER_WAIT_MAX).saturating_sub(now), elected).await;
    }

    fn latest_crash(&self, now: Duration) -> Option<Duration> {
        self.crashes.borrow().latest(now)
    }

    fn awaits_leaders(&self, now: Duration) -> bool {
        self.crashes.borrow().awaits_leaders(&self.image.load(), now)
    }
}
