//! The least CPU time that the rows of `bench/run compare-brokers` can take with Klamm's guarantees. Each server is one thread that only
//! makes the system calls and computes the checksum. It has no protocol, index or second client.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    thread::{Scope, ScopedJoinHandle, scope},
    time::Instant,
};

use rustix::fs::{FallocateFlags, OFlags, fallocate, sendfile};

use super::paced::thread_cpu_s;

/// An idempotent producer has so many requests in flight. They all share a sync here, which is the best case.
const IN_FLIGHT: usize = 5;
const PAGE_BYTES: usize = 4096;
/// The bytes that Klamm reads from its files for one fetch.
const RESPONSE_BYTES: usize = 4 << 20;

/// The resources that the servers used in one run.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// CPU seconds for each GB.
    pub cpu_s_gb: f64,
    /// MB a second.
    pub mb_s: f64,
}

/// Gives its thread's CPU seconds.
type Server<'a> = ScopedJoinHandle<'a, io::Result<f64>>;

fn checksum(bytes: &[u8]) {
    std::hint::black_box(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes));
}

/// Starts a server, and gives the other end of its connection.
fn spawn<'a>(
    scope: &'a Scope<'a, '_>,
    serve: impl FnOnce(TcpStream) -> io::Result<()> + Send + 'a,
) -> io::Result<(TcpStream, Server<'a>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (near, (far, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, scope.spawn(move || serve(far).and_then(|()| thread_cpu_s()))))
}

fn cost(servers: Vec<Server<'_>>, bytes: usize, began: Instant) -> io::Result<Cost> {
    let mb_s = bytes as f64 / 1e6 / began.elapsed().as_secs_f64();
    let cpu_s: io::Result<f64> = servers.into_iter().map(|server| server.join().expect("no panic")).sum();
    Ok(Cost { cpu_s_gb: cpu_s? / (bytes as f64 / 1e9), mb_s })
}

/// Receives, checks, passes on, writes past the page cache and syncs; responds when the followers have.
fn append(
    mut client: TcpStream,
    mut followers: Vec<TcpStream>,
    path: &Path,
    (group_bytes, groups): (usize, usize),
) -> io::Result<()> {
    let direct = OFlags::DIRECT.bits().cast_signed();
    let file = File::options().write(true).create(true).truncate(true).custom_flags(direct).open(path)?;
    fs::remove_file(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, (group_bytes * groups) as u64)?;
    let mut memory = vec![0; group_bytes + PAGE_BYTES];
    let start = memory.as_ptr().align_offset(PAGE_BYTES);
    let group = &mut memory[start..start + group_bytes];
    for number in 0..groups {
        client.read_exact(group)?;
        checksum(group);
        followers.iter_mut().try_for_each(|follower| follower.write_all(group))?;
        file.write_all_at(group, (number * group_bytes) as u64)?;
        file.sync_data()?;
        followers.iter_mut().try_for_each(|follower| follower.read_exact(&mut [0]))?;
        client.write_all(&[0])?;
    }
    Ok(())
}

/// Produces about `bytes` in batches of `batch_bytes`, a multiple of 4 KiB, to so many replicas with files in `folder`.
pub fn produce(folder: &Path, replicas: usize, batch_bytes: usize, bytes: usize) -> io::Result<Cost> {
    let batch: Vec<u8> = (0..batch_bytes).map(|at| (at * 31 + at / 7) as u8).collect();
    let shape = (IN_FLIGHT * batch_bytes, bytes.div_ceil(IN_FLIGHT * batch_bytes));
    scope(|scope| {
        let (mut streams, mut servers) = (Vec::new(), Vec::new());
        for replica in (0..replicas).rev() {
            let followers = if replica == 0 { std::mem::take(&mut streams) } else { Vec::new() };
            let path = folder.join(format!("klamm-floor-{}-{replica}", std::process::id()));
            let (stream, server) = spawn(scope, move |client| append(client, followers, &path, shape))?;
            streams.push(stream);
            servers.push(server);
        }
        let began = Instant::now();
        for _ in 0..shape.1 {
            (0..IN_FLIGHT).try_for_each(|_| streams[0].write_all(&batch))?;
            streams[0].read_exact(&mut [0])?;
        }
        cost(servers, shape.0 * shape.1, began)
    })
}

/// Fetches about `bytes` from the page cache: read and checked as Klamm does, or sent by the kernel as Kafka does.
pub fn fetch(folder: &Path, is_checked: bool, bytes: usize) -> io::Result<Cost> {
    let path = folder.join(format!("klamm-floor-{}", std::process::id()));
    let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    fs::remove_file(path)?;
    let (mut response, responses) = (vec![7; RESPONSE_BYTES], bytes.div_ceil(RESPONSE_BYTES));
    (0..responses).try_for_each(|_| file.write_all(&response))?;
    file.sync_data()?;
    let serve = |mut client: TcpStream| {
        let mut buffer = vec![0; RESPONSE_BYTES];
        for mut at in (0..responses).map(|number| (number * RESPONSE_BYTES) as u64) {
            client.read_exact(&mut [0])?;
            if is_checked {
                file.read_exact_at(&mut buffer, at)?;
                checksum(&buffer);
                client.write_all(&buffer)?;
                continue;
            }
            let mut left = RESPONSE_BYTES;
            while left > 0 {
                left -= sendfile(&client, &file, Some(&mut at), left)?;
            }
        }
        Ok(())
    };
    scope(|scope| {
        let ((mut stream, server), began) = (spawn(scope, serve)?, Instant::now());
        for _ in 0..responses {
            stream.write_all(&[0])?;
            stream.read_exact(&mut response)?;
        }
        cost(vec![server], responses * RESPONSE_BYTES, began)
    })
}
