//! The klamm binary as a child process: the same address and data over all its lives. It ends with its value.

use std::{
    fs::{self, File},
    io::{Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::{Child, ExitStatus, Stdio},
    time::Duration,
};

use klamm_testing::{Process, Serve, Signal, command, free_address, servers::environment};

use crate::{
    bench::Bench,
    stop::{Stop, wait_for},
};

/// The variable that selects a planted bug, in a broker with the feature `planted`.
pub(crate) const BUG_VARIABLE: &str = "PLANTED_BUG";
const START_LIMIT: Duration = Duration::from_secs(30);
/// Small, so that files are sealed and checkpoints made all the time.
const SETTINGS: [&str; 1] = ["klamm.journal.file.bytes=1MiB"];

/// A broker; it may run or not.
pub(crate) struct Broker {
    binary: PathBuf,
    /// A bug that is planted in it.
    pub(crate) bug: Option<&'static str>,
    /// The stores, if it keeps nothing in `data`.
    stores: Vec<String>,
    /// More than [`SETTINGS`].
    settings: &'static [&'static str],
    /// Whether it goes without [`SETTINGS`].
    has_default_files: bool,
    data: PathBuf,
    log: PathBuf,
    address: String,
    /// A command that runs it where that address is.
    wrapper: Vec<String>,
    child: Option<Process>,
}

/// The outcome of a start.
pub(crate) enum Started {
    /// It serves.
    Ready,
    /// It ended by itself.
    Ended(ExitStatus),
}

impl Broker {
    /// A broker that does not run yet. Its log goes to the file `log`.
    pub(crate) fn new(bench: &Bench, data: &Path, log: &Path) -> Result<Self, Stop> {
        let address = free_address();
        let (binary, data, log) = (bench.binary.clone(), data.to_owned(), log.to_owned());
        let (stores, wrapper) = Default::default();
        Ok(Self {
            binary,
            bug: None,
            stores,
            settings: &[],
            has_default_files: false,
            data,
            log,
            address,
            wrapper,
            child: None,
        })
    }

    /// A broker of a cluster. The arguments name the stores that all its brokers share.
    pub(crate) fn over(bench: &Bench, stores: Vec<String>, log: &Path) -> Result<Self, Stop> {
        Ok(Self { stores, ..Self::new(bench, Path::new(""), log)? })
    }

    /// The same broker at this address, to which `wrapper`, a command that runs its arguments, brings it.
    pub(crate) fn at(self, address: String, wrapper: Vec<String>) -> Self {
        Self { address, wrapper, ..self }
    }

    /// The same broker with more settings, each `key=value`.
    pub(crate) fn with(self, settings: &'static [&'static str]) -> Self {
        Self { settings, ..self }
    }

    /// The same broker with journal files of the default size.
    pub(crate) fn with_default_files(self) -> Self {
        Self { has_default_files: true, ..self }
    }

    /// The program of its next starts.
    pub(crate) fn set_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// Where clients reach it, in all its lives.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the argument that follows `flag` on the broker's command line.
    pub(crate) fn argument(&self, flag: &str) -> &str {
        let at = self.stores.iter().position(|word| word == flag).expect("the flag is set");
        &self.stores[at + 1]
    }

    /// Begins a command of the same program.
    pub(crate) fn run(&self, words: &[&str]) -> Result<Child, Stop> {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(Stop::io("open", &self.log))?;
        let mut command = command(&self.binary);
        command.args(words).stdout(Stdio::null()).stderr(log).spawn().map_err(Stop::io("run", &self.binary))
    }

    /// Runs a `klamm` command against this broker, and returns its output.
    pub(crate) fn output(&self, words: &[&str]) -> Result<Vec<u8>, Stop> {
        let output = command(&self.binary).args(words).args(["-b", &self.address]).output();
        Ok(output.map_err(Stop::io("run", &self.binary))?.stdout)
    }

    /// Its data folder.
    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// Starts the process under `wrapper`, a command that runs its arguments, and waits for nothing.
    pub(crate) fn launch(&mut self, wrapper: &[String]) -> Result<(), Stop> {
        assert!(self.child.is_none(), "one process at a time");
        let serve = Serve::under(wrapper, &self.binary).args(["--insecure", "--listen", &self.address]);
        let serve = match self.stores.is_empty() {
            true => serve.data(&self.data),
            false => serve.args(&self.stores).envs(environment()),
        };
        let settings = SETTINGS.iter().filter(|_| !self.has_default_files).chain(self.settings);
        let serve = serve.set(settings).envs(self.bug.map(|bug| (BUG_VARIABLE, bug))).log(&self.log);
        self.child = Some(serve.try_launch().map_err(Stop::io("run", &self.binary))?.process);
        Ok(())
    }

    /// Waits until the process that was launched is ready or has ended.
    pub(crate) fn wait(&mut self) -> Result<Started, Stop> {
        let child = self.child.as_mut().expect("it was launched");
        match wait_for(START_LIMIT, || child.started())? {
            Some(Ok(_address)) => Ok(Started::Ready),
            Some(Err(status)) => {
                self.child = None;
                Ok(Started::Ended(status))
            }
            None => Err(self.late("is not ready within 30 s")),
        }
    }

    /// Starts it; it must become ready.
    pub(crate) fn start(&mut self) -> Result<(), Stop> {
        Self::start_all([self])
    }

    /// Starts brokers at the same moment, which may need each other; they must become ready.
    pub(crate) fn start_all<'a>(brokers: impl IntoIterator<Item = &'a mut Self>) -> Result<(), Stop> {
        let mut brokers: Vec<_> = brokers.into_iter().collect();
        for broker in &mut brokers {
            let wrapper = broker.wrapper.clone();
            broker.launch(&wrapper)?;
        }
        for broker in brokers {
            if let Started::Ended(status) = broker.wait()? {
                return Err(broker.wrong(&format!("did not start: {status}")));
            }
        }
        Ok(())
    }

    /// How it ended, if it did.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.ended()?;
        self.child = None;
        Some(status)
    }

    /// Whether it was started and has not been seen to end.
    pub(crate) fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// `kill -9`. Nothing happens if it has ended.
    pub(crate) fn kill(&mut self) {
        self.child = None;
    }

    /// Its process. It runs.
    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Stop> {
        let child = self.child.as_ref().expect("it runs");
        child.signal(signal).map_err(|error| Stop::wrong(format!("{signal:?}: {error}")))
    }

    /// Waits until a SIGSTOP has taken effect. Threads that are in a system call stop when it returns.
    pub(crate) fn await_stop(&mut self) -> Result<(), Stop> {
        let path = format!("/proc/{}/status", self.pid());
        let is_stopped = || fs::read_to_string(&path).is_ok_and(|status| status.contains("\nState:\tT"));
        match wait_for(START_LIMIT, || is_stopped().then_some(()))? {
            Some(()) => Ok(()),
            None => Err(self.late("is not stopped 30 s after SIGSTOP")),
        }
    }

    /// The log is as long as this.
    pub(crate) fn log_end(&self) -> u64 {
        fs::metadata(&self.log).map_or(0, |file| file.len())
    }

    /// Returns the broker's log from `position` on.
    pub(crate) fn log_since(&self, position: u64) -> String {
        let read = || {
            let mut file = File::open(&self.log)?;
            file.seek(SeekFrom::Start(position))?;
            std::io::read_to_string(file)
        };
        read().unwrap_or_default()
    }

    /// A broken promise of this broker, with the end of its log.
    pub(crate) fn wrong(&self, what: &str) -> Stop {
        Stop::Broken(self.with_log(what))
    }

    /// Something did not come in time. If the broker is gone, that is why, and no slow machine.
    pub(crate) fn late(&mut self, what: &str) -> Stop {
        match self.ended() {
            Some(status) => self.wrong(&format!("ended ({status}) and {what}")),
            None => Stop::Late(self.with_log(what)),
        }
    }

    fn with_log(&self, what: &str) -> String {
        let log = self.log_since(self.log_end().saturating_sub(4000));
        format!("klamm {what}; the end of its log:\n{log}")
    }
}
