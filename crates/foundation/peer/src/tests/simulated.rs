//! Brokers in turmoil's network, which is cut and healed. Time is virtual, and a seed gives one story.

use std::{collections::BTreeMap, io, net::SocketAddr, pin::Pin, task};

use async_trait::async_trait;
use klamm_env::{Clock, Connection, Entropy, Listener, Net};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use super::*;

/// Randomness of a seed (SplitMix64).
#[derive(Clone)]
struct Dice(Arc<Mutex<u64>>);

impl Dice {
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

impl Entropy for Dice {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.below(256) as u8);
    }
}

/// Turmoil's network. With dice, writes are cut into pieces, and one in forty finds its connection reset.
#[derive(Clone)]
struct SimNet(Option<Dice>);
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
        if let Some(dice) = &self.1.0 {
            if dice.below(40) == 0 {
                return task::Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            most = most.min(1 + dice.below(50_000) as usize);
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

/// Time since the host started.
struct SimClock;

impl Clock for SimClock {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        turmoil::sim_elapsed().expect("it runs in the simulator")
    }
}

fn env(dice: &Dice, resets: bool) -> Env {
    let net = Arc::new(SimNet(resets.then(|| dice.clone())));
    Env { clock: Arc::new(SimClock), entropy: Arc::new(dice.clone()), net, ..Env::os() }
}

/// Broker 1 calls broker 2 a hundred times. From the 20th to the 60th call, the network between them is cut. What broker 1
/// saw, and when in milliseconds.
fn story() -> Vec<(u128, &'static str)> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let mut sim = turmoil::Builder::new().rng_seed(3).simulation_duration(Duration::from_secs(60)).build();
    sim.host("two", || async {
        let env = env(&Dice::new(1), false);
        let listener = env.net.listen("0.0.0.0:9093").await?;
        let _server = PeerServer::start(&env, listener, member(2), Handler::default())?;
        pending().await
    });
    let told = Arc::clone(&seen);
    sim.client("one", async move {
        let env = env(&Dice::new(2), false);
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
                Err(PeerError::Unanswered(_)) => "unanswered",
                Err(_) => "not sent",
            };
            if now != last {
                told.lock().push((clock.monotonic().as_millis(), now));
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
fn a_cut_network_is_noticed_and_heals() {
    let seen = story();
    let words: Vec<_> = seen.iter().map(|(_, what)| *what).collect();
    assert_eq!(words, ["answered", "unanswered", "not sent", "answered"]);
    assert_eq!(story(), seen, "the same again");
}

/// Counts how often each call came, and takes some time for it.
struct Counter {
    came: Arc<Mutex<BTreeMap<u64, usize>>>,
    dice: Dice,
}

impl PeerHandler for Counter {
    async fn handle(&self, _from: BrokerId, _kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        let call = u64::from_be_bytes(*body.first_chunk().expect("it begins with a number"));
        *self.came.lock().entry(call).or_default() += 1;
        sleep(Duration::from_millis(self.dice.below(30))).await;
        Ok(body)
    }
}

/// Two hundred calls over connections that break: how many were answered, not answered, not sent.
fn broken_connections(seed: u64) -> [usize; 3] {
    let came = Arc::new(Mutex::new(BTreeMap::new()));
    let ends = Arc::new(Mutex::new([0; 3]));
    let mut sim =
        turmoil::Builder::new().rng_seed(seed).simulation_duration(Duration::from_secs(600)).build();
    let at_two = Arc::clone(&came);
    sim.host("two", move || {
        let (came, dice) = (Arc::clone(&at_two), Dice::new(seed));
        async move {
            let env = env(&dice, true);
            let listener = env.net.listen("0.0.0.0:9093").await?;
            let _server = PeerServer::start(&env, listener, member(2), Counter { came, dice })?;
            pending().await
        }
    });
    let counted = Arc::clone(&ends);
    sim.client("one", async move {
        let dice = Dice::new(seed + 1);
        let peers = Arc::new(Peers::new(env(&dice, true), member(1)));
        let two = PeerAddress { id: 2, address: "two:9093".to_owned() };
        let mut calls = tokio::task::JoinSet::new();
        for call in 0..200_u64 {
            let (peers, two, came) = (Arc::clone(&peers), two.clone(), Arc::clone(&came));
            let mut body =
                vec![call as u8; 8 + dice.below(if call % 10 == 0 { 300_000 } else { 100 }) as usize];
            body[..8].copy_from_slice(&call.to_be_bytes());
            let (body, within) = (Bytes::from(body), Duration::from_millis(10 + dice.below(1000)));
            calls.spawn(async move {
                let answer = peers.call(&two, 0, body.clone(), within).await;
                // A call that is on its way would come meanwhile.
                sleep(Duration::from_secs(5)).await;
                let times = came.lock().get(&call).copied().unwrap_or(0);
                match answer {
                    Ok(answer) => {
                        assert!(answer == body && times == 1, "call {call} came {times} times");
                        0
                    }
                    Err(PeerError::Unanswered(_)) => {
                        assert!(times <= 1, "call {call} came {times} times");
                        1
                    }
                    Err(error) => {
                        assert_eq!(times, 0, "call {call} came: {error}");
                        2
                    }
                }
            });
            sleep(Duration::from_millis(dice.below(20))).await;
        }
        while let Some(end) = calls.join_next().await {
            counted.lock()[end?] += 1;
        }
        Ok(())
    });
    sim.run().expect("each call ends as it should");
    drop(sim);
    Arc::into_inner(ends).expect("the simulation is over").into_inner()
}

#[test]
fn errors_say_whether_a_call_came() {
    let mut all = [0; 3];
    for seed in 0..8 {
        let ends = broken_connections(seed);
        assert_eq!(ends.iter().sum::<usize>(), 200);
        all.iter_mut().zip(ends).for_each(|(all, one)| *all += one);
    }
    println!("answered, not answered, not sent: {all:?}");
    assert!(all.iter().all(|count| *count > 100), "{all:?}");
    assert_eq!(broken_connections(0), broken_connections(0), "the same again");
}
