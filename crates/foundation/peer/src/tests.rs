//! Tests of brokers that call each other over real sockets. The kind of a call selects the test handler's behavior.

mod bounds;
mod calls;
mod damage;
mod losses;
mod pipelining;
mod shared_port;
mod simulated;
mod strangers;

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_env::Env;
use klamm_model::BrokerId;
use tokio::{sync::Semaphore, time::sleep};

use crate::{Limits, Member, PeerAddress, PeerError, PeerHandler, PeerServer, Peers, Refusal, Secret};

/// The handler responds with the caller's id and the request body.
const ECHO: u16 = 0;
/// The handler refuses the call, with the request body as the reason.
const REFUSE: u16 = 1;
/// The handler responds once the test adds a permit to the gate.
const GATE: u16 = 2;
/// The handler never responds.
const HANG: u16 = 3;
/// The handler panics.
const PANIC: u16 = 4;
/// The handler responds with the number of bytes that the request body specifies.
const BYTES: u16 = 5;

const LONG_TIMEOUT: Duration = Duration::from_secs(20);
/// A timeout for calls that should expire, but only after they have reached the server.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The test handler. It counts its calls, and holds the gate that `GATE` calls wait for.
#[derive(Clone)]
struct Handler {
    gate: Arc<Semaphore>,
    started: Arc<AtomicUsize>,
    /// The number of calls that are running now.
    running: Arc<AtomicUsize>,
}

impl Default for Handler {
    fn default() -> Self {
        Self { gate: Arc::new(Semaphore::new(0)), started: Arc::default(), running: Arc::default() }
    }
}

struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl PeerHandler for Handler {
    async fn handle(&self, from: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        self.started.fetch_add(1, SeqCst);
        self.running.fetch_add(1, SeqCst);
        let _running = Running(Arc::clone(&self.running));
        match kind {
            ECHO => Ok([&from.to_be_bytes()[..], &body].concat().into()),
            REFUSE => Err(Refusal::new(String::from_utf8_lossy(&body))),
            GATE => {
                self.gate.acquire().await.expect("it stays open").forget();
                Ok(body)
            }
            HANG => pending().await,
            BYTES => Ok(vec![7; size(&body)].into()),
            _ => panic!("no such kind"),
        }
    }
}

fn size(body: &[u8]) -> usize {
    u32::from_be_bytes(body.try_into().expect("four bytes")) as usize
}

fn member(id: BrokerId) -> Member {
    Member::new(id, Secret::new([7; 32]))
}

/// Returns a member with long timeouts, so that its connections survive a stall of the test machine.
fn member_with_long_timeouts(id: BrokerId) -> Member {
    Member {
        limits: Limits { connect_max: LONG_TIMEOUT, silence_max: LONG_TIMEOUT, ..Limits::default() },
        ..member(id)
    }
}

/// Starts a broker's server on `address`, which has either port 0 or the port of an earlier server.
async fn serve(me: Member, address: &str, handler: &Handler) -> (PeerServer, PeerAddress) {
    let env = Env::os();
    let listener = env.net.listen(address).await.expect("the port is free");
    let id = me.id;
    let server = PeerServer::start(&env, listener, me, handler.clone()).expect("it has an address");
    let address = server.local_address().to_string();
    (server, PeerAddress { id, address })
}

/// A client (broker 1) and a server (broker 2).
struct Pair {
    peers: Arc<Peers>,
    server: PeerServer,
    two: PeerAddress,
    handler: Handler,
}

impl Pair {
    async fn new(limits: Limits) -> Self {
        let handler = Handler::default();
        let me = |id| Member { limits: limits.clone(), ..member(id) };
        let (server, two) = serve(me(2), "127.0.0.1:0", &handler).await;
        Self { peers: Arc::new(Peers::new(Env::os(), me(1))), server, two, handler }
    }

    async fn call(&self, kind: u16, body: &'static [u8], within: Duration) -> Result<Bytes, PeerError> {
        self.peers.call(&self.two, kind, Bytes::from_static(body), within).await
    }

    /// Makes a call in a new task.
    fn spawn(&self, kind: u16, within: Duration) -> tokio::task::JoinHandle<Result<Bytes, PeerError>> {
        let (peers, two) = (Arc::clone(&self.peers), self.two.clone());
        tokio::spawn(async move { peers.call(&two, kind, Bytes::from_static(b"late"), within).await })
    }
}

/// Polls until the condition holds, and panics after 30 seconds.
async fn wait_until(mut holds: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if holds() {
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
    panic!("it did not happen in thirty seconds");
}
