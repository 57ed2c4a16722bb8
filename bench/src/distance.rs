//! A server of objects far away: a proxy that holds back each answer until as much time is over as S3 takes.
//!
//! It looks at a request's method only, since an HTTP/1.1 client sends the next request after the answer. What a request does is
//! done at once; only its answer is late, as if the way back were long. Requests are counted by kind.

use std::{io, sync::Arc, time::Duration};

use klamm_store::{Request, Usage};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng as _},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep_until},
};

/// How many standard deviations the 99th percentile lies above the median.
const P99: f64 = 2.326;
const BUFFER_BYTES: usize = 256 << 10;

/// Times of one kind of request: their logarithms are distributed normally, as those of real stores roughly are.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// Half of the requests take less, in milliseconds.
    pub median_ms: f64,
    /// One in a hundred takes more.
    pub p99_ms: f64,
}

/// How far away a store is.
#[derive(Debug, Clone, Copy)]
pub struct Distance {
    /// Of everything but gets.
    pub put: Times,
    /// Of gets and lists.
    pub get: Times,
    /// The most bytes a second that one connection gets in responses; None for as many as this machine gives.
    pub connection_bytes_s: Option<f64>,
}

impl Default for Distance {
    /// S3 from the same region.
    fn default() -> Self {
        Self {
            put: Times { median_ms: 60.0, p99_ms: 200.0 },
            get: Times { median_ms: 30.0, p99_ms: 100.0 },
            connection_bytes_s: None,
        }
    }
}

impl Times {
    /// The time of one request.
    pub fn draw(&self, random: &mut impl Rng) -> Duration {
        if self.median_ms <= 0.0 {
            return Duration::ZERO;
        }
        let mut uniform = || (random.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        // Box and Muller; 1 - x is never 0.
        let normal = (-2.0 * (1.0 - uniform()).ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
        let spread = (self.p99_ms / self.median_ms).ln() / P99;
        Duration::from_secs_f64(self.median_ms / 1000.0 * (spread * normal).exp())
    }
}

/// Passes connections on to a server for ever. The same seed gives a connection of the same number the same times.
pub async fn serve(
    listener: TcpListener,
    server: String,
    distance: Distance,
    seed: u64,
    usage: Arc<Usage>,
) -> io::Result<()> {
    for number in 0.. {
        let (client, _) = listener.accept().await?;
        let (server, usage) = (server.clone(), Arc::clone(&usage));
        let random = ChaCha8Rng::seed_from_u64(seed ^ (number << 32));
        // A connection that breaks is its client's affair.
        tokio::spawn(async move {
            pass_on(client, TcpStream::connect(server).await?, distance, random, &usage).await
        });
    }
    unreachable!("there are not so many connections")
}

/// The kind of a request of S3 that begins so.
fn kind(request: &[u8]) -> Request {
    let line = request.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let has = |wanted: &[u8]| line.windows(wanted.len()).any(|part| part == wanted);
    match line.split(|byte| *byte == b' ').next().unwrap_or_default() {
        b"GET" | b"HEAD" if has(b"list-type=2") => Request::List,
        b"GET" | b"HEAD" => Request::Get,
        b"DELETE" => Request::Delete,
        b"POST" if has(b"?delete") => Request::Delete,
        _ => Request::Put,
    }
}

async fn pass_on(
    mut client: TcpStream,
    mut server: TcpStream,
    distance: Distance,
    mut random: ChaCha8Rng,
    usage: &Usage,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut answer) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]);
    // When the answer to the request under way may go; None once it has begun.
    let mut due = None;
    // When the bytes of that answer so far would have arrived.
    let mut arrival = Instant::now();
    loop {
        tokio::select! {
            biased;
            read = client.read(&mut request) => {
                let bytes = &request[..read?];
                if bytes.is_empty() {
                    return server.shutdown().await;
                }
                if due.is_none() {
                    let kind = kind(bytes);
                    usage.add_request(kind);
                    let reads = matches!(kind, Request::Get | Request::List);
                    let times = if reads { distance.get } else { distance.put };
                    due = Some(Instant::now() + times.draw(&mut random));
                }
                server.write_all(bytes).await?;
            }
            read = server.read(&mut answer) => {
                let bytes = &answer[..read?];
                if bytes.is_empty() {
                    return client.shutdown().await;
                }
                if let Some(due) = due.take() {
                    sleep_until(due).await;
                    arrival = Instant::now();
                }
                if let Some(rate) = distance.connection_bytes_s {
                    arrival += Duration::from_secs_f64(bytes.len() as f64 / rate);
                    if arrival > Instant::now() + Duration::from_millis(1) {
                        sleep_until(arrival).await;
                    }
                }
                client.write_all(bytes).await?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_as_asked() {
        let (mut random, times) = (ChaCha8Rng::seed_from_u64(1), Distance::default().put);
        let mut drawn: Vec<u128> = (0..20_000).map(|_| times.draw(&mut random).as_millis()).collect();
        drawn.sort_unstable();
        let at = |percent: usize| drawn[drawn.len() * percent / 100];
        assert!((58..=62).contains(&at(50)) && (190..=210).contains(&at(99)), "{} and {}", at(50), at(99));
    }

    #[tokio::test]
    async fn requests_and_answers_are_passed_on() {
        let usage = Arc::<Usage>::default();
        let near = Times { median_ms: 0.0, p99_ms: 0.0 };
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (server, proxy) = (listen().await, listen().await);
        let [to, from] = [&server, &proxy].map(|listener| listener.local_addr().unwrap().to_string());
        tokio::spawn(serve(
            proxy,
            to,
            Distance { put: near, get: near, connection_bytes_s: None },
            1,
            Arc::clone(&usage),
        ));
        let mut client = TcpStream::connect(from).await.unwrap();
        client.write_all(b"PUT 1").await.unwrap();
        let (mut end, mut got) = (server.accept().await.unwrap().0, [0; 5]);
        for (request, answer) in [(b"PUT 1", b"one  "), (b"GET 2", b"two  ")] {
            end.read_exact(&mut got).await.unwrap();
            assert_eq!(&got, request);
            end.write_all(answer).await.unwrap();
            client.read_exact(&mut got).await.unwrap();
            assert_eq!(&got, answer);
            client.write_all(b"GET 2").await.unwrap();
        }
        // It was counted before it was passed on.
        end.read_exact(&mut got).await.unwrap();
        assert_eq!([Request::Put, Request::Get].map(|kind| usage.count(kind).requests), [1, 2]);
    }
}
