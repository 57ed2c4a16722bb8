//! A test service and its client. A frame is a letter, a number `ms` (two bytes) and a text. The letter selects the behavior:
//!
//! - `o` overlaps and `a` runs alone. Both echo their frame after `ms` milliseconds.
//! - `n` has no response, and `c` closes the connection.
//! - `p` panics when polled, and `P` when called.
//! - `f` runs alone and never finishes.
//! - `s` responds with `ms` segments, and `b` (alone) with `ms` KiB.
//! - `k` overlaps, and reports 1 MiB of extra bytes while it runs.
//! - `w` and `g` overlap and wait: `w` until the call whose text is the next letter is dropped, `g` until the log has "go".

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut as _, Bytes};
use klamm_env::{Connection, Env};
use klamm_net::{Call, ConnectionInfo, Limits, Response, Server, Service, Session};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};

/// The events that the test service recorded, in order.
#[derive(Debug, Default, Clone)]
pub(crate) struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    pub(crate) fn add(&self, event: impl Into<String>) {
        self.0.lock().unwrap().push(event.into());
    }

    pub(crate) fn events(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    pub(crate) fn has(&self, event: &str) -> bool {
        self.events().iter().any(|had| had == event)
    }

    /// Waits until `event` is in the log.
    pub(crate) async fn wait(&self, event: &str) {
        for _ in 0..3000 {
            if self.has(event) {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("{event} did not happen: {:?}", self.events());
    }
}

pub(crate) struct TestService(pub(crate) Log);

pub(crate) struct TestSession(Log, Arc<AtomicUsize>);

struct OnDrop(Log, String);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.add(format!("drop {}", self.1));
    }
}

impl Service for TestService {
    type Session = TestSession;

    fn open(&self, info: ConnectionInfo) -> TestSession {
        assert!(info.local.port() != 0 && info.peer.port() != 0);
        TestSession(self.0.clone(), Arc::default())
    }
}

impl Session for TestSession {
    fn call(&mut self, frame: Bytes) -> Call {
        if frame[0] == b'n' && frame.len() > 20 {
            return Call { overlaps: true, response: Box::pin(std::future::ready(Response::Nothing)) };
        }
        let log = self.0.clone();
        let ms = u16::from_be_bytes([frame[1], frame[2]]);
        let name = String::from_utf8_lossy(&frame[3..frame.len().min(10)]).into_owned();
        log.add(format!("call {name}"));
        if frame[0] == b'P' {
            panic!("as the frame {name} said");
        }
        let overlaps = matches!(frame[0], b'o' | b'n' | b's' | b'k' | b'w' | b'g');
        let (extra_bytes, extra_bytes_total) =
            (if frame[0] == b'k' { 1 << 20 } else { 0 }, Arc::clone(&self.1));
        let answer = async move {
            log.add(format!("start {name}"));
            extra_bytes_total.fetch_add(extra_bytes, Ordering::Relaxed);
            let guard = OnDrop(log.clone(), name.clone());
            match frame[0] {
                b'n' => return Response::Nothing,
                b'c' => return Response::close("as \x1b[31mthe frame\r\n said"),
                b'p' => panic!("as the frame {name} said"),
                b'f' => std::future::pending().await,
                b'w' => log.wait(&format!("drop {}", char::from(frame[3] + 1))).await,
                b'g' => log.wait("go").await,
                b'b' => return kibibytes(ms.into()),
                b's' => return segments(ms.into()),
                _ => {}
            }
            if ms > 0 {
                sleep(Duration::from_millis(ms.into())).await;
            }
            extra_bytes_total.fetch_sub(extra_bytes, Ordering::Relaxed);
            log.add(format!("end {name}"));
            drop(guard);
            Response::Frame(vec![Bytes::copy_from_slice(&(frame.len() as u32).to_be_bytes()), frame])
        };
        Call { overlaps, response: Box::pin(answer) }
    }

    fn extra_bytes(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }
}

fn segments(count: u32) -> Response {
    let head = Bytes::copy_from_slice(&(2 * count).to_be_bytes());
    Response::Frame(std::iter::once(head).chain((0..count).map(|n| Bytes::from(vec![n as u8; 2]))).collect())
}

fn kibibytes(count: u32) -> Response {
    let head = Bytes::copy_from_slice(&(count << 10).to_be_bytes());
    Response::Frame(vec![head, vec![b'x'; (count as usize) << 10].into()])
}

/// A running server with the test service.
pub(crate) struct Setup {
    pub(crate) env: Env,
    pub(crate) server: Server,
    pub(crate) log: Log,
}

impl Setup {
    pub(crate) async fn new(limits: Limits) -> Self {
        let env = Env::os();
        let log = Log::default();
        let listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let service = Arc::new(TestService(log.clone()));
        let server = Server::start(vec![(listener, service)], limits, Arc::clone(&env.clock)).unwrap();
        Self { env, server, log }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.server.local_addresses()[0]
    }

    pub(crate) async fn client(&self) -> Client {
        Client(self.env.net.connect(&self.address().to_string()).await.unwrap())
    }
}

pub(crate) struct Client(pub(crate) Box<dyn Connection>);

/// Encodes a frame for the test service, including its length prefix.
pub(crate) fn frame(letter: u8, ms: u16, text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_u32(3 + text.len() as u32);
    bytes.put_u8(letter);
    bytes.put_u16(ms);
    bytes.put_slice(text);
    bytes
}

impl Client {
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Reads the next response, without its length prefix. Returns `None` if the connection is closed.
    pub(crate) async fn response(&mut self) -> Option<Vec<u8>> {
        let answer = async {
            let length = self.0.read_u32().await.ok()?;
            let mut bytes = vec![0; length as usize];
            self.0.read_exact(&mut bytes).await.ok()?;
            Some(bytes)
        };
        timeout(Duration::from_secs(20), answer).await.expect("a response or a close before the timeout")
    }

    /// Reads the next response and returns its text.
    pub(crate) async fn text(&mut self) -> Option<String> {
        self.response().await.map(|bytes| String::from_utf8(bytes[3..].to_vec()).unwrap())
    }
}
