//! Detects that a peer's process has ended, without waiting for a timeout (`docs/adr/0070`).
//!
//! The detector keeps an idle connection to each peer. It reports a crash if the peer closes that connection in order, and its port then
//! refuses a new one. A reset is no evidence, because firewalls send resets too. The connection must be idle, because the kernel resets a
//! dead process's connection if it has unread bytes.
//!
//! Contract: slowness and silence are never reported. A crash can be missed, so callers still need their timeouts.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_env::{Backoff, Env};
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{Call, Member, PeerAddress, PeerError, Peers, error::ConnectionError, phase};

/// The longest interval between keepalive calls. They prevent idle timeouts, and find connections that were lost silently.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The port is probed several times, because the kernel may close a dying process's listener after its connections.
const PROBES_MAX: u32 = 6;
const PROBE_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(2), Duration::from_millis(50));
/// The time limit of all probes together. A later refusal may have another cause than the closed connection.
const PROBES_TIMEOUT: Duration = Duration::from_millis(500);

/// The end of a peer's process. A graceful shutdown is reported too.
#[derive(Debug)]
pub struct Crash<K> {
    /// The key under which the peer is watched.
    pub key: K,
    /// The duration of the refused connection attempt, as an estimate of the round trip between brokers.
    pub round_trip: Duration,
}

/// Watches a set of peers, which the caller identifies by keys of type `K`. Dropping it closes its connections.
pub struct CrashDetector<K> {
    watcher: Arc<Watcher>,
    tasks: BTreeMap<(K, PeerAddress), AbortOnDrop>,
    sender: mpsc::Sender<Crash<K>>,
    crashes: mpsc::Receiver<Crash<K>>,
}

impl<K: Copy + Ord + Send + 'static> CrashDetector<K> {
    /// Creates a detector that watches no peer yet. Its keepalive is the given call, which must have no effect.
    pub fn new<C: Call>(env: Env, me: Member, _call: C, request: &C::Request) -> Self {
        let watcher = Arc::new(Watcher { env, me, kind: C::KIND, body: C::encode_request(request) });
        let (sender, crashes) = mpsc::channel(1);
        Self { watcher, tasks: BTreeMap::new(), sender, crashes }
    }

    /// Replaces the set of watched peers. Those that stay in it keep their connections.
    pub fn set_peers(&mut self, peers: BTreeSet<(K, PeerAddress)>) {
        self.tasks.retain(|peer, _| peers.contains(peer));
        for (key, peer) in peers {
            self.tasks.entry((key, peer.clone())).or_insert_with(|| {
                AbortOnDrop(tokio::spawn(Arc::clone(&self.watcher).run(key, peer, self.sender.clone())))
            });
        }
    }

    /// Waits for a crash. Returns `None` at the next tick of the shared [`phase`], so that the caller can update the peers.
    pub async fn crash_before_next_tick(&mut self) -> Option<Crash<K>> {
        let limit = phase::until_next_tick(&*self.watcher.env.clock);
        timeout(limit, self.crashes.recv()).await.ok().flatten()
    }
}

struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The identity and the keepalive call that the tasks for all peers share.
struct Watcher {
    env: Env,
    me: Member,
    kind: u16,
    body: Bytes,
}

impl Watcher {
    async fn run<K: Copy>(self: Arc<Self>, key: K, peer: PeerAddress, crashes: mpsc::Sender<Crash<K>>) {
        let mut failures = 0_u32;
        loop {
            if self.hold_connection(&peer).await == Some(ConnectionError::ClosedByPeer) {
                failures = 0;
                if let Ok(Some(round_trip)) = timeout(PROBES_TIMEOUT, self.probe(&peer)).await {
                    // The send fails only if the detector was dropped, which aborts this task.
                    let _ = crashes.send(Crash { key, round_trip }).await;
                }
            }
            failures = failures.saturating_add(1);
            sleep(Backoff::BROKER.delay(failures)).await;
        }
    }

    /// Opens a connection, and returns the error that ends it while it is idle. Returns `None` if a keepalive gets no response.
    async fn hold_connection(&self, peer: &PeerAddress) -> Option<ConnectionError> {
        let peers = Peers::new(self.env.clone(), self.me.clone());
        loop {
            let mut call =
                peers.send(peer, self.kind, vec![self.body.clone()], KEEPALIVE_TIMEOUT).await.ok()?;
            if !matches!(call.response().await, Ok(_) | Err(PeerError::Refused(_))) {
                return None;
            }
            let connection = call.into_connection();
            let interval = phase::until_last_tick_within(&*self.env.clock, KEEPALIVE_INTERVAL);
            if timeout(interval.unwrap_or(KEEPALIVE_INTERVAL), connection.calls.closed()).await.is_ok() {
                return connection.failure().map(|failure| failure.error);
            }
        }
    }

    /// Returns the duration of a connection attempt that the peer refused, or `None` if it refused none.
    async fn probe(&self, peer: &PeerAddress) -> Option<Duration> {
        for attempt in 1..=PROBES_MAX {
            let started = self.env.clock.monotonic();
            let error = self.env.net.connect(&peer.address).await.err();
            if error.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                return Some(self.env.clock.monotonic().saturating_sub(started));
            }
            sleep(PROBE_BACKOFF.delay(attempt)).await;
        }
        None
    }
}
