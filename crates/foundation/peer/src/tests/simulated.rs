//! Tests in turmoil's simulated network, with partitions and resets. Time is virtual, and a seed determines the whole run.

use std::{collections::BTreeMap, io, net::SocketAddr, pin::Pin, task};

use async_trait::async_trait;
use klamm_env::{Clock, Connection, Entropy, Listener, Net};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use super::*;

/// A seeded random number generator (SplitMix64).
#[derive(Clone)]
struct Rng(Arc<Mutex<u64>>);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(seed)))
    }

    fn below(&self, end: u64) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

impl Entropy for Rng {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.below(256) as u8);
    }
}

/// Turmoil's network. With an RNG, writes are split at random, and one write in 40 fails with a connection reset.
#[derive(Clone)]
struct SimNet(Option<Rng>);
struct SimListener(TcpListener, SimNet);
struct SimStream(TcpStream, SimNet);

#[async_trait]
impl Net for SimNet {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(SimListener(TcpListener::bind(address).await?, self.clone())))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(SimStream(TcpStream::connect(address).await?, self.clone())))
    }
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&self) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(SimStream(self.0.accept().await?.0, self.1.clone())))
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Connection for SimStream {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> task::Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> task::Poll<io::Result<usize>> {
        let mut most = bytes.len();
        if let Some(rng) = &self.1.0 {
            if rng.below(40) == 0 {
                return task::Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            most = most.min(1 + rng.below(50_000) as usize);
        }
        Pin::new(&mut self.0).poll_write(cx, &bytes[..most])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> task::Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> task::Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// A clock that reads the simulation's elapsed time.
struct SimClock;

impl Clock for SimClock {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        turmoil::sim_elapsed().expect("it runs in the simulator")
    }
}

fn env(rng: &Rng, resets: bool) -> Env {
    let net = Arc::new(SimNet(resets.then(|| rng.clone())));
    Env { clock: Arc::new(SimClock), entropy: Arc::new(rng.clone()), net, ..Env::os() }
}

/// Simulates 100 calls from broker 1 to broker 2, with a network partition from the 20th to the 60th call. Returns each change in the
/// outcome of the calls, with its time in milliseconds.
fn run_with_partition() -> Vec<(u128, &'static str)> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let mut sim = turmoil::Builder::new().rng_seed(3).simulation_duration(Duration::from_secs(60)).build();
    sim.host("two", || async {
        let env = env(&Rng::new(1), false);
        let listener = env.net.listen("0.0.0.0:9093").await?;
        let _server = PeerServer::start(&env, listener, member(2), Handler::default())?;
        pending().await
    });
    let recorded = Arc::clone(&seen);
    sim.client("one", async move {
        let env = env(&Rng::new(2), false);
        let clock = Arc::clone(&env.clock);
        let peers = Peers::new(env, member(1));
        let two = PeerAddress { id: 2, address: "two:9093".to_owned() };
        let mut last = "";
        for tick in 0..100 {
            match tick {
                20 => turmoil::partition("one", "two"),
                60 => turmoil::repair("one", "two"),
                _ => {}
            }
            let now = match peers.call(&two, ECHO, Bytes::new(), Duration::from_millis(500)).await {
                Ok(_) => "answered",
                Err(PeerError::NoResponse(_)) => "unanswered",
                Err(_) => "not sent",
            };
            if now != last {
                recorded.lock().push((clock.monotonic().as_millis(), now));
                last = now;
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    sim.run().expect("it ends");
    drop(sim);
    Arc::into_inner(seen).expect("the simulation is over").into_inner()
}

#[test]
fn detects_a_network_partition_and_recovers() {
    let seen = run_with_partition();
    let words: Vec<_> = seen.iter().map(|(_, outcome)| *outcome).collect();
    assert_eq!(words, ["answered", "unanswered", "not sent", "answered"]);
    assert_eq!(run_with_partition(), seen, "the same again");
}

/// A handler that counts how often it receives each call, and responds after a random delay.
struct Counter {
    received: Arc<Mutex<BTreeMap<u64, usize>>>,
    rng: Rng,
}

impl PeerHandler for Counter {
    async fn handle(&self, _from: BrokerId, _kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        let call = u64::from_be_bytes(*body.first_chunk().expect("it begins with a number"));
        *self.received.lock().entry(call).or_default() += 1;
        sleep(Duration::from_millis(self.rng.below(30))).await;
        Ok(body)
    }
}

/// Simulates 200 calls over connections that break. Returns how many got a response, got no response, and were not sent.
fn run_with_resets(seed: u64) -> [usize; 3] {
    let received = Arc::new(Mutex::new(BTreeMap::new()));
    let outcomes = Arc::new(Mutex::new([0; 3]));
    let mut sim =
        turmoil::Builder::new().rng_seed(seed).simulation_duration(Duration::from_secs(600)).build();
    let at_two = Arc::clone(&received);
    sim.host("two", move || {
        let (received, rng) = (Arc::clone(&at_two), Rng::new(seed));
        async move {
            let env = env(&rng, true);
            let listener = env.net.listen("0.0.0.0:9093").await?;
            let _server = PeerServer::start(&env, listener, member(2), Counter { received, rng })?;
            pending().await
        }
    });
    let counted = Arc::clone(&outcomes);
    sim.client("one", async move {
        let rng = Rng::new(seed + 1);
        let peers = Arc::new(Peers::new(env(&rng, true), member(1)));
        let two = PeerAddress { id: 2, address: "two:9093".to_owned() };
        let mut calls = tokio::task::JoinSet::new();
        for call in 0..200_u64 {
            let (peers, two, received) = (Arc::clone(&peers), two.clone(), Arc::clone(&received));
            let mut body =
                vec![call as u8; 8 + rng.below(if call % 10 == 0 { 300_000 } else { 100 }) as usize];
            body[..8].copy_from_slice(&call.to_be_bytes());
            let (body, within) = (Bytes::from(body), Duration::from_millis(10 + rng.below(1000)));
            calls.spawn(async move {
                let response = peers.call(&two, 0, body.clone(), within).await;
                // Wait long enough for any request that is still in transit to arrive.
                sleep(Duration::from_secs(5)).await;
                let times = received.lock().get(&call).copied().unwrap_or(0);
                match response {
                    Ok(response) => {
                        assert!(response == body && times == 1, "call {call} came {times} times");
                        0
                    }
                    Err(PeerError::NoResponse(_)) => {
                        assert!(times <= 1, "call {call} came {times} times");
                        1
                    }
                    Err(error) => {
                        assert_eq!(times, 0, "call {call} came: {error}");
                        2
                    }
                }
            });
            sleep(Duration::from_millis(rng.below(20))).await;
        }
        while let Some(end) = calls.join_next().await {
            counted.lock()[end?] += 1;
        }
        Ok(())
    });
    sim.run().expect("each call ends as it should");
    drop(sim);
    Arc::into_inner(outcomes).expect("the simulation is over").into_inner()
}

#[test]
fn errors_show_whether_a_call_may_have_been_handled() {
    let mut all = [0; 3];
    for seed in 0..8 {
        let outcomes = run_with_resets(seed);
        assert_eq!(outcomes.iter().sum::<usize>(), 200);
        all.iter_mut().zip(outcomes).for_each(|(all, one)| *all += one);
    }
    println!("answered, not answered, not sent: {all:?}");
    assert!(all.iter().all(|count| *count > 100), "{all:?}");
    assert_eq!(run_with_resets(0), run_with_resets(0), "the same again");
}

/// An [`ECHO`] as a typed call.
#[derive(Clone, Copy)]
struct Keepalive;

impl klamm_machine::Format for Keepalive {}

impl crate::Call for Keepalive {
    type Format = Self;
    type Service = ();
    type Request = ();
    type Response = ();
    const KIND: u16 = ECHO;
}

/// A fault of the broker that a crash detector watches.
#[derive(Clone, Copy)]
enum Fault {
    Exit,
    /// The broker closes its connections, but keeps listening.
    CloseConnections,
    /// Turmoil refuses connections across a partition, as a firewall may.
    Partition,
}

/// Returns the number of crashes that are reported in a minute with one fault.
fn reported_crashes(fault: Fault) -> usize {
    let reported = Arc::new(AtomicUsize::new(0));
    let mut sim = turmoil::Builder::new().rng_seed(3).simulation_duration(Duration::from_secs(70)).build();
    sim.host("two", move || async move {
        let env = env(&Rng::new(1), false);
        let mut me = member(2);
        if matches!(fault, Fault::CloseConnections) {
            me.limits.idle_max = Duration::from_secs(1);
        }
        let listener = env.net.listen("0.0.0.0:9093").await?;
        let server = PeerServer::start(&env, listener, me, Handler::default())?;
        sleep(Duration::from_secs(15)).await;
        match fault {
            Fault::Exit => server.stop().await,
            Fault::CloseConnections => {}
            Fault::Partition => turmoil::partition("one", "two"),
        }
        pending().await
    });
    let counter = Arc::clone(&reported);
    sim.client("one", async move {
        let mut detector =
            crate::CrashDetector::<u8>::new(env(&Rng::new(2), false), member(1), Keepalive, &());
        detector.set_peers([(2, PeerAddress { id: 2, address: "two:9093".to_owned() })].into());
        while SimClock.monotonic() < Duration::from_secs(60) {
            if detector.crash_before_next_tick().await.is_some() {
                counter.fetch_add(1, SeqCst);
            }
        }
        Ok(())
    });
    sim.run().expect("it ends");
    reported.load(SeqCst)
}

#[test]
fn a_crash_needs_both_a_closed_connection_and_a_refusal() {
    assert_eq!([Fault::Exit, Fault::CloseConnections, Fault::Partition].map(reported_crashes), [1, 0, 0]);
}
