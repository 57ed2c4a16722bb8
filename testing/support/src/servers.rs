//! Real servers for tests. Each has a port and a temporary folder of its own, and ends with its value. A server that was
//! killed comes back on the same port with the data that it had.
//!
//! The programs are those of Debian's packages and others (`testing/conformance/setup postgres redis minio moto azurite`). An `Err` of a start says why a server
//! can't run here: hand it to [`not_run`](crate::not_run).

mod azure;
mod http;
mod moto;
mod other_s3;
mod pgbouncer;
mod postgres;
mod redis;
mod s3;
mod tikv;

use std::{
    collections::VecDeque,
    fmt,
    fs::{self, File},
    net::{TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{
        Mutex,
        atomic::{AtomicU16, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::{
    fs::statvfs,
    process::{Pid, Signal, kill_process},
};

pub use http::{environment, installed};

use crate::{Process, TempDir, watch};

/// The password of each server's user.
pub const PASSWORD: &str = "Geheim-4711";
/// How long a server may take to start, recovery after a crash included.
const START_MAX: Duration = Duration::from_secs(60);
/// How long a start is tried again that fails.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Ports below those that the system gives to clients: nobody takes one while its server restarts.
const PORTS: std::ops::Range<u16> = 12_000..30_000;
/// A process keeps its claims to so many of its latest ports. Each takes a file descriptor.
const CLAIMS_MAX: usize = 256;
const ROOM_MIN_BYTES: u64 = 4 << 30;
/// The openssl configuration of a certificate for 127.0.0.1 that signs itself and no other.
const REQUEST: &str = "[req]\nprompt=no\ndistinguished_name=name\nx509_extensions=use\n[name]\nCN=klamm test\n\
                       [use]\nbasicConstraints=critical,CA:FALSE\nsubjectAltName=IP:127.0.0.1,DNS:localhost\n";

/// The behaviour that is specific to one kind of server.
trait Program: fmt::Debug + Send + Sync {
    /// The command that becomes the server.
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String>;
    /// A command that succeeds when the server has loaded its data.
    fn probe(&self, port: u16, is_secure: bool) -> Command;
    /// The arguments that make it use TLS.
    fn secure(&self, port: u16, certificate: &Path, key: &Path) -> Result<Vec<String>, String>;
    fn url(&self, port: u16, is_secure: bool) -> String;
}

/// A server on a port of 127.0.0.1.
#[derive(Debug)]
pub struct Server {
    program: Box<dyn Program>,
    folder: TempDir,
    port: u16,
    /// Further arguments of its command.
    arguments: Vec<String>,
    is_secure: bool,
    process: Option<Process>,
}

impl Server {
    /// PostgreSQL with the user `klamm` and the database `postgres`. Settings are such as `fsync=off`.
    pub fn postgres(settings: &[&str]) -> Result<Self, String> {
        Self::postgres_in(folder(), settings)
    }

    /// The same in a folder: on a disk, for measurements.
    pub fn postgres_in(folder: TempDir, settings: &[&str]) -> Result<Self, String> {
        let program = postgres::Postgres::create(&folder)?;
        Self::start(
            Box::new(program),
            folder,
            settings.iter().map(|setting| format!("-c{setting}")).collect(),
        )
    }

    /// Redis, which syncs each write before it responds, unless its settings say otherwise. They are such as `--appendonly=no`.
    pub fn redis(settings: &[&str]) -> Result<Self, String> {
        Self::redis_in(folder(), settings)
    }

    /// The same in a folder: on a disk, for measurements.
    pub fn redis_in(folder: TempDir, settings: &[&str]) -> Result<Self, String> {
        let program = redis::Redis::create(&folder)?;
        Self::start(Box::new(program), folder, redis::arguments(settings))
    }

    /// Starts a stand-in for TiKV, which no test can install: the example `fake_tikv` of the crate `klamm-store-tikv`.
    pub fn fake_tikv() -> Result<Self, String> {
        let program = tikv::FakeTikv::find()?;
        Self::start(Box::new(program), folder(), Vec::new())
    }

    fn start(program: Box<dyn Program>, folder: TempDir, arguments: Vec<String>) -> Result<Self, String> {
        let mut server =
            Self { program, folder, port: free_port(), arguments, is_secure: false, process: None };
        server.start_again()?;
        Ok(server)
    }

    /// Starts it after its end, with the data that it has.
    pub fn start_again(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + RETRY_MAX;
        loop {
            match self.try_start() {
                // Processes of the killed server may hold its memory for a moment.
                Err(_) if Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    fn try_start(&mut self) -> Result<(), String> {
        let log = self.folder.file("log");
        let output = |file: &Path| File::options().create(true).append(true).open(file);
        let output = output(&log).map_err(|error| format!("{}: {error}", log.display()))?;
        let mut serve = self.program.serve(&self.folder.file("data"), self.port)?;
        let mut process =
            Process::spawn(serve.args(&self.arguments).stderr(output)).map_err(|e| e.to_string())?;
        let ready = watch(START_MAX, || {
            // A process for each probe would take as much CPU time as the server's start.
            let listens = TcpStream::connect(("127.0.0.1", self.port)).is_ok();
            if listens && run(&mut self.program.probe(self.port, self.is_secure)).is_ok() {
                return Some(true);
            }
            process.ended().map(|_| false)
        });
        self.process = Some(process);
        if ready == Some(true) {
            return Ok(());
        }
        let text = fs::read_to_string(&log).unwrap_or_default();
        Err(format!("the server does not start: {}", text.lines().next_back().unwrap_or("it said nothing")))
    }

    /// Kills all its processes at once.
    pub fn kill(&mut self) {
        let Some(process) = self.process.take() else { return };
        let children = children(process.id());
        drop(process);
        signal_all(&children, Signal::KILL);
    }

    /// Freezes all its processes: no call gets a response until it is killed.
    pub fn freeze(&self) {
        let Some(process) = &self.process else { return };
        process.freeze().expect("it runs");
        signal_all(&children(process.id()), Signal::STOP);
    }

    /// Copies its data; it is killed for that, and started again.
    pub fn back_up(&mut self) -> Result<(), String> {
        self.copy("data", "backup")
    }

    /// Kills it, and starts it with the data that it had at the backup.
    pub fn restore(&mut self) -> Result<(), String> {
        self.copy("backup", "data")
    }

    fn copy(&mut self, from: &str, to: &str) -> Result<(), String> {
        self.kill();
        let [from, to] = [from, to].map(|name| self.folder.file(name));
        let _ = fs::remove_dir_all(&to);
        run(Command::new("cp").arg("-a").args([from, to]))?;
        self.start_again()
    }

    /// Starts it again with TLS. Returns the file of its certificate, which is its own authority.
    pub fn secure(&mut self) -> Result<PathBuf, String> {
        self.kill();
        let [request, certificate, key] =
            ["request", "certificate.pem", "key.pem"].map(|name| self.folder.file(name));
        fs::write(&request, REQUEST).map_err(|error| error.to_string())?;
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-nodes", "-days", "30", "-newkey", "ec"]);
        openssl.args(["-pkeyopt", "ec_paramgen_curve:prime256v1", "-config"]).arg(request);
        run(openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key))?;
        self.arguments.extend(self.program.secure(self.port, &certificate, &key)?);
        self.is_secure = true;
        self.start_again()?;
        Ok(certificate)
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its URL, with user and password.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// Its URL for clients that come through another port, as of a [`Proxy`](crate::Proxy).
    pub fn url_at(&self, port: u16) -> String {
        self.program.url(port, self.is_secure)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A folder for a server's data: in memory where there is much room, since a restart syncs thousands of files. What a killed server
/// wrote stays there, too.
fn folder() -> TempDir {
    let in_memory = statvfs("/dev/shm").is_ok_and(|space| space.f_bavail * space.f_frsize > ROOM_MIN_BYTES);
    if in_memory { TempDir::fast() } else { TempDir::new() }
}

/// A port of 127.0.0.1 that nobody listens on, and that no other process gets from here while this one runs.
///
/// The claim is the UDP port of the same number: it does not hinder a TCP server, and ends with the process.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    static CLAIMS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let first = (process::id() as u16).wrapping_mul(61);
    let count = PORTS.end - PORTS.start;
    let (port, claim) = (0..count)
        .map(|_| PORTS.start + first.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % count)
        // A broker of d0f5763 in a cluster also takes the port 1000 above its own, so every other thousand stays free.
        .filter(|port| (port / 1000).is_multiple_of(2))
        .filter_map(|port| UdpSocket::bind(("127.0.0.1", port)).ok().map(|claim| (port, claim)))
        .find(|(port, _)| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("one of thousands of ports is free");
    let mut claims = CLAIMS.lock().expect("not poisoned");
    claims.push_front(claim);
    claims.truncate(CLAIMS_MAX);
    port
}

/// Runs a program to its end; what it printed, or why it failed.
fn run(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    Err(format!("{program} failed: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// Signals processes; some may have noticed the end of their parent, and ended.
fn signal_all(processes: &[Pid], signal: Signal) {
    for process in processes {
        let _ = kill_process(*process, signal);
    }
}

/// The processes that a process started.
fn children(parent: u32) -> Vec<Pid> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|process| process.file_name().to_str()?.parse().ok());
    let is_child = |id: &i32| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        // Its number, its name in parentheses, its state, its parent.
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        after_name.split_whitespace().nth(1) == Some(&parent.to_string())
    };
    ids.filter(is_child).filter_map(Pid::from_raw).collect()
}
