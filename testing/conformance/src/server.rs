//! The `klamm` binary as a child process with a folder of its own.

use std::fs;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use std::{env, thread};

use klamm_testing::{Process, Serve, command, free_address};

use crate::{Finished, Signal, TempDir, process};

const STOP_LIMIT: Duration = Duration::from_secs(20);

/// A running (or ended, see [`Server::kill9`]) broker.
#[derive(Debug)]
pub struct Server {
    process: Option<Process>,
    address: String,
    arguments: Vec<String>,
    variables: &'static [(&'static str, &'static str)],
    dir: TempDir,
}

impl Server {
    /// Starts `klamm serve` on a free port with more `arguments`, and waits until it is ready.
    ///
    /// # Panics
    /// When there is no binary, or it is not ready within 90 s.
    pub fn start(arguments: &[&str]) -> Server {
        Server::start_on(&free_address(), arguments)
    }

    /// [`Server::start`] with the timings of groups that `oracle/kafka` gives Apache Kafka.
    pub fn start_like_oracle(arguments: &[&str]) -> Server {
        const TIMINGS: [&str; 11] = [
            "group.consumer.assignment.interval.ms=0",
            "group.initial.rebalance.delay.ms=0",
            "group.consumer.heartbeat.interval.ms=300",
            "group.consumer.min.heartbeat.interval.ms=300",
            "group.consumer.min.session.timeout.ms=6000",
            "group.share.min.heartbeat.interval.ms=300",
            "group.share.min.record.lock.duration.ms=1000",
            "group.streams.initial.rebalance.delay.ms=0",
            "group.streams.assignment.interval.ms=0",
            "group.streams.min.heartbeat.interval.ms=300",
            "group.streams.min.session.timeout.ms=2000",
        ];
        let timings = TIMINGS.into_iter().flat_map(|timing| ["-c", timing]);
        let mut all: Vec<&str> = timings.collect();
        all.extend(arguments);
        Server::start(&all)
    }

    /// [`Server::start`] on another address.
    pub fn start_on(address: &str, arguments: &[&str]) -> Server {
        Server::start_with(address, arguments, &[])
    }

    /// [`Server::start`], and what it frees goes back to the system at once. So [`Server::rss_bytes`] is what it holds,
    /// and not what its allocator keeps for later: that depends on the moment.
    pub fn start_measured(arguments: &[&str]) -> Server {
        const AT_ONCE: (&str, &str) = ("_RJEM_MALLOC_CONF", "dirty_decay_ms:0,muzzy_decay_ms:0");
        Server::start_with(&free_address(), arguments, &[AT_ONCE])
    }

    fn start_with(
        address: &str,
        arguments: &[&str],
        variables: &'static [(&'static str, &'static str)],
    ) -> Server {
        let mut server = Server {
            process: None,
            address: address.into(),
            arguments: arguments.iter().map(|&a| a.into()).collect(),
            variables,
            dir: TempDir::new(),
        };
        server.launch();
        server
    }

    /// Where clients reach it, `127.0.0.1:PORT`. The same after [`Server::restart`].
    pub fn addr(&self) -> &str {
        &self.address
    }

    /// Its data folder.
    pub fn data(&self) -> PathBuf {
        self.dir.file("data")
    }

    /// Its process id.
    ///
    /// # Panics
    /// When it does not run.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("klamm does not run").id()
    }

    /// Ends it as a crash would.
    pub fn kill9(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM, and waits for its exit.
    ///
    /// # Panics
    /// When it does not run, or still runs after 20 s.
    pub fn terminate(&mut self) -> ExitStatus {
        self.stop_by(Signal::TERM)
    }

    /// [`Server::terminate`] by another signal.
    pub fn stop_by(&mut self, signal: Signal) -> ExitStatus {
        let mut process = self.process.take().expect("klamm does not run");
        process.signal(signal).expect("our own child can be signalled");
        process
            .wait(STOP_LIMIT)
            .unwrap_or_else(|| panic!("klamm still ran {STOP_LIMIT:?} after {signal:?}\n{}", self.log()))
    }

    /// Starts it again on the same port and data; it is stopped by SIGTERM first if it runs.
    pub fn restart(&mut self) {
        if self.process.is_some() {
            self.terminate();
        }
        self.launch();
    }

    /// [`Server::restart`] with another `--listen`. A listener with a protocol needs this, because [`Server::addr`] has none.
    pub fn restart_on(&mut self, listen: &str) {
        listen.clone_into(&mut self.address);
        self.restart();
    }

    /// Its memory that is resident, in bytes.
    ///
    /// # Panics
    /// When it does not run.
    pub fn rss_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The most that was resident since its start or the last [`Server::forget_peak`], in bytes.
    ///
    /// # Panics
    /// When it does not run.
    pub fn peak_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    /// Lets [`Server::peak_bytes`] count from now.
    ///
    /// # Panics
    /// When it does not run.
    pub fn forget_peak(&self) {
        // "5" resets the peak resident set size: proc_pid_clear_refs(5).
        fs::write(format!("/proc/{}/clear_refs", self.pid()), "5").expect("klamm runs");
    }

    fn memory(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("klamm runs");
        let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("a process has memory");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
    }

    /// All that it wrote to stderr.
    pub fn whole_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.file("log")).unwrap_or_default()).into_owned()
    }

    /// The end of what it wrote to stderr.
    pub fn log(&self) -> String {
        let text = fs::read(self.dir.file("log")).unwrap_or_default();
        let end = &text[text.len().saturating_sub(8000)..];
        format!("--- log of klamm at {}:\n{}", self.address, String::from_utf8_lossy(end))
    }

    fn launch(&mut self) {
        let serve =
            Serve::new(binary()).args(["--listen", &self.address]).data(self.data()).args(&self.arguments);
        // The HTTP listener is off unless a test's arguments enable it.
        let serve = serve.envs([("KLAMM_HTTP", "")]).envs(self.variables.iter().copied());
        let broker = serve.log(self.dir.file("log")).start();
        (self.process, self.address) = (Some(broker.process), broker.address);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            let ended = self.process.as_mut().and_then(Process::ended);
            eprintln!(
                "{}{}",
                self.log(),
                ended.map(|e| format!("klamm had ended: {e}\n")).unwrap_or_default()
            );
        }
    }
}

/// Runs the binary with `arguments` (and `variables` in its environment) to its end, at most 20 s.
///
/// # Panics
/// When it still runs then.
pub fn run_klamm(arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut command = command(binary());
    command.args(arguments).envs(variables.iter().copied());
    process::run(command, vec![], STOP_LIMIT)
}

/// A program that was built with this test.
pub(crate) fn beside(name: &str) -> PathBuf {
    let test = env::current_exe().expect("a test knows where it is");
    test.ancestors().nth(5).expect("a test is in target/PROFILE/build/PACKAGE/HASH/out").join(name)
}

/// `KLAMM_BIN`, else `klamm` beside the folder of this test's own binary.
pub fn binary() -> PathBuf {
    let path = env::var_os("KLAMM_BIN").map_or_else(|| beside("klamm"), PathBuf::from);
    assert!(
        path.is_file(),
        "no klamm at {}: build it with `cargo build -p klamm`, or set KLAMM_BIN",
        path.display()
    );
    path
}
