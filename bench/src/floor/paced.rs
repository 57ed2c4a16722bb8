//! The least CPU time that the rows `small-*`, `tail-*` and `light-plain-*` of `bench/run compare-brokers` can take.
//!
//! Each broker is one thread that only makes the system calls. It knows which connection is next, so a blocking read replaces
//! `epoll_wait`, and a reader's next request does not wake it.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    thread,
    time::{Duration, Instant},
};

const O_DIRECT: i32 = if cfg!(any(target_arch = "aarch64", target_arch = "arm")) { 0x1_0000 } else { 0x4000 };
const PAGE_BYTES: usize = 4096;
/// The approximate size of a request or response without its batch and its list of fetched partitions.
const HEADER_BYTES: usize = 60;
/// One partition in a request of Fetch v16.
const REQUESTED_PARTITION_BYTES: usize = 33;
/// One partition without records in a response of Fetch v16.
const RETURNED_PARTITION_BYTES: usize = 37;

/// Small requests at a fixed rate, with readers at the tail.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    brokers: usize,
    producers: usize,
    readers: usize,
    requests_per_s: usize,
    /// The batches of one request.
    request_bytes: usize,
    /// The requests that share a sync, a message to each follower, and a response to each reader.
    requests_per_sync: usize,
    /// The partitions that each fetch names: all of one broker with librdkafka, one with Java's fetch session.
    listed_partitions: usize,
}

/// Each request has one record of 500 bytes.
const SMALL: Load = Load {
    brokers: 1,
    producers: 50,
    readers: 3,
    requests_per_s: 1000,
    request_bytes: 570,
    requests_per_sync: 1,
    listed_partitions: 1,
};
const TAIL: Load = Load { producers: 1, readers: 1, requests_per_s: 200, ..SMALL };
/// Java's linger puts 2.5 records of 1 kB into a request. The reader of the backlog is left out.
const LIGHT: Load =
    Load { producers: 10, requests_per_s: 1200, request_bytes: 2700, listed_partitions: 3, ..SMALL };
const LIGHT_X3: Load =
    Load { brokers: 3, requests_per_s: 900, request_bytes: 1200, listed_partitions: 1, ..LIGHT };

/// The loads, by the names of their rows.
pub const ROWS: [(&str, Load); 11] = [
    ("light-plain-x1", LIGHT),
    (
        "light-plain-x1, four requests in a sync",
        Load { requests_per_sync: 4, listed_partitions: 10, ..LIGHT },
    ),
    ("light-plain-x3", LIGHT_X3),
    (
        "light-plain-x3, two requests in a sync",
        Load { requests_per_sync: 2, listed_partitions: 2, ..LIGHT_X3 },
    ),
    ("small-librdkafka-x1", Load { listed_partitions: 24, ..SMALL }),
    ("small-java-x1", SMALL),
    ("small-librdkafka-x3", Load { brokers: 3, listed_partitions: 8, ..SMALL }),
    ("small-java-x3", Load { brokers: 3, ..SMALL }),
    ("tail-20-librdkafka-x1", Load { listed_partitions: 20, ..TAIL }),
    ("tail-2000-librdkafka-x1", Load { listed_partitions: 2000, ..TAIL }),
    ("tail-*-java-x1", TAIL),
];

/// The CPU time of all brokers in one run.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// Microseconds for each request.
    pub request_us: f64,
    /// The share of a core at the load's rate.
    pub cores: f64,
    /// The rate that was reached. It is below the load's if the disk can't sync so often.
    pub requests_per_s: f64,
}

/// A file that is written past the page cache. Its blocks were written before, so a sync changes no metadata.
struct Journal {
    file: File,
    memory: Vec<u8>,
}

impl Journal {
    fn create(folder: &Path, bytes: usize) -> io::Result<Self> {
        let path = folder.join(format!("klamm-floor-{}", std::process::id()));
        let file = File::options().write(true).create_new(true).custom_flags(O_DIRECT).open(&path)?;
        fs::remove_file(path)?;
        let journal = Self { file, memory: vec![7; bytes + 2 * PAGE_BYTES] };
        journal.write_durably(0, bytes)?;
        Ok(journal)
    }

    /// Writes and syncs the pages that hold `bytes` from `position` on.
    fn write_durably(&self, position: usize, bytes: usize) -> io::Result<()> {
        let (start, end) =
            (position - position % PAGE_BYTES, (position + bytes).next_multiple_of(PAGE_BYTES));
        let aligned = &self.memory[self.memory.as_ptr().align_offset(PAGE_BYTES)..];
        self.file.write_all_at(&aligned[..end - start], start as u64)?;
        self.file.sync_data()
    }
}

/// A follower is a broker whose only producer is the leader.
struct Broker {
    journal: Journal,
    producers: Vec<TcpStream>,
    followers: Vec<TcpStream>,
    readers: Vec<TcpStream>,
}

impl Broker {
    /// Returns the thread's CPU seconds.
    fn serve(mut self, load: Load, syncs: usize) -> io::Result<f64> {
        let (mut produce, mut acknowledgement) =
            (vec![0; HEADER_BYTES + load.request_bytes], [0; HEADER_BYTES]);
        let (entry, (mut request, response)) =
            (vec![1; HEADER_BYTES + load.sync_bytes()], load.fetch_frames());
        for number in 0..syncs {
            let producers = load.senders(&self.producers, number);
            producers.clone().try_for_each(|mut producer| producer.read_exact(&mut produce))?;
            self.followers.iter_mut().try_for_each(|follower| follower.write_all(&entry))?;
            self.journal.write_durably(number * load.sync_bytes(), load.sync_bytes())?;
            self.followers.iter_mut().try_for_each(|follower| follower.read_exact(&mut acknowledgement))?;
            producers.into_iter().try_for_each(|mut producer| producer.write_all(&acknowledgement))?;
            for reader in &mut self.readers {
                reader.read_exact(&mut request)?;
                reader.write_all(&response)?;
            }
        }
        thread_cpu_s()
    }
}

impl Load {
    /// Runs the load for `seconds`, with the brokers' files in `folder`.
    pub fn run(self, folder: &Path, seconds: usize) -> io::Result<Cost> {
        let syncs = self.requests_per_s * seconds / self.requests_per_sync;
        let (requests, bytes) = ((syncs * self.requests_per_sync) as f64, syncs * self.sync_bytes());
        let replicated = Self { request_bytes: self.sync_bytes(), requests_per_sync: 1, ..self };
        let (producer_clients, producers) = connections(self.producers)?;
        let (reader_clients, readers) = connections(self.readers)?;
        let (followers, leaders) = connections(self.brokers - 1)?;
        let mut brokers =
            vec![(self, Broker { journal: Journal::create(folder, bytes)?, producers, followers, readers })];
        for leader in leaders {
            let journal = Journal::create(folder, bytes)?;
            brokers.push((
                replicated,
                Broker { journal, producers: vec![leader], followers: vec![], readers: vec![] },
            ));
        }
        thread::scope(|scope| {
            let brokers: Vec<_> = brokers
                .into_iter()
                .map(|(load, broker)| scope.spawn(move || broker.serve(load, syncs)))
                .collect();
            for stream in reader_clients {
                // A reader that fails closes its connection, which fails the leader.
                scope.spawn(move || self.read(stream, syncs));
            }
            let took = self.produce(&producer_clients, syncs);
            drop(producer_clients);
            let cpu_s: io::Result<f64> =
                brokers.into_iter().map(|broker| broker.join().expect("no panic")).sum();
            let (request_s, requests_per_s) = (cpu_s? / requests, requests / took?.as_secs_f64());
            Ok(Cost {
                request_us: request_s * 1e6,
                cores: request_s * self.requests_per_s as f64,
                requests_per_s,
            })
        })
    }

    fn sync_bytes(self) -> usize {
        self.requests_per_sync * self.request_bytes
    }

    /// Returns the connections whose requests share the sync with this number.
    fn senders(self, streams: &[TcpStream], sync: usize) -> impl Iterator<Item = &TcpStream> + Clone {
        (0..self.requests_per_sync)
            .map(move |at| &streams[(sync * self.requests_per_sync + at) % streams.len()])
    }

    fn fetch_frames(self) -> (Vec<u8>, Vec<u8>) {
        let request = vec![1; HEADER_BYTES + self.listed_partitions * REQUESTED_PARTITION_BYTES];
        (
            request,
            vec![1; HEADER_BYTES + self.listed_partitions * RETURNED_PARTITION_BYTES + self.sync_bytes()],
        )
    }

    fn produce(self, streams: &[TcpStream], syncs: usize) -> io::Result<Duration> {
        let (began, request) = (Instant::now(), vec![1; HEADER_BYTES + self.request_bytes]);
        for sync in 0..syncs {
            for (number, mut stream) in (sync * self.requests_per_sync..).zip(self.senders(streams, sync)) {
                let planned = Duration::from_secs_f64(number as f64 / self.requests_per_s as f64);
                thread::sleep(planned.saturating_sub(began.elapsed()));
                stream.write_all(&request)?;
            }
            self.senders(streams, sync)
                .try_for_each(|mut stream| stream.read_exact(&mut [0; HEADER_BYTES]))?;
        }
        Ok(began.elapsed())
    }

    fn read(self, mut stream: TcpStream, syncs: usize) -> io::Result<()> {
        let (request, mut response) = self.fetch_frames();
        (0..syncs)
            .try_for_each(|_| stream.write_all(&request).and_then(|()| stream.read_exact(&mut response)))
    }
}

/// Returns the connecting and the accepted ends of `count` loopback connections.
fn connections(count: usize) -> io::Result<(Vec<TcpStream>, Vec<TcpStream>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let connect = |_| {
        let (near, (far, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        Ok((near, far))
    };
    (0..count).map(connect).collect()
}

pub(super) fn thread_cpu_s() -> io::Result<f64> {
    let stat = fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanoseconds = stat.split(' ').next().and_then(|field| field.parse::<f64>().ok());
    nanoseconds.map(|ns| ns / 1e9).ok_or_else(|| io::Error::other("schedstat has no CPU time"))
}
