//! Starts brokers: [`Serve`] builds the command line, [`Launched`] is a process that is starting, and [`Broker`] is one that serves.
//!
//! The brokers of a cluster may need each other to start, so launch them all before waiting for the first.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use crate::{Process, Signal, command, servers::free_port};

const START_LIMIT: Duration = Duration::from_secs(90);
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// Returns an unused loopback address. Unlike one from port 0, the system does not give it to another process while its broker is down.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// A `klamm serve` command line. Without `--listen`, the broker listens on any loopback port.
#[derive(Debug)]
#[must_use]
pub struct Serve {
    command: Command,
    binary: PathBuf,
    http: String,
    log: Option<PathBuf>,
}

impl Serve {
    /// Runs this binary.
    pub fn new(binary: impl AsRef<Path>) -> Self {
        Self::under(&[] as &[&str], binary)
    }

    /// Runs the binary under `wrapper`, a command such as strace that runs its arguments.
    pub fn under(wrapper: &[impl AsRef<OsStr>], binary: impl AsRef<Path>) -> Self {
        let binary = binary.as_ref().to_owned();
        let mut words = wrapper.iter().map(AsRef::as_ref).chain([binary.as_os_str()]);
        let mut command = command(words.next().expect("the binary is a word"));
        command.args(words).arg("serve");
        Self { command, binary, http: String::new(), log: None }
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        self.command.args(arguments);
        self
    }

    /// Adds arguments that are separated by whitespace.
    pub fn flags(self, flags: &str) -> Self {
        self.args(flags.split_whitespace())
    }

    /// Adds settings, each as `key=value`.
    pub fn set(self, settings: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        settings.into_iter().fold(self, |serve, setting| serve.args(["-c"]).args([setting]))
    }

    /// Sets the data directory.
    pub fn data(self, directory: impl AsRef<Path>) -> Self {
        self.args(["--data"]).args([directory.as_ref()])
    }

    /// Gives a free address to `flag`, which is `--http` or `--registry`. The address becomes [`Broker::http`].
    pub fn http(self, flag: &str) -> Self {
        let http = free_address();
        Self { http: http.clone(), ..self }.args([flag, &http])
    }

    /// Adds environment variables.
    pub fn envs(
        mut self,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> Self {
        self.command.envs(variables);
        self
    }

    /// Sets the working directory.
    pub fn current_dir(mut self, directory: &Path) -> Self {
        self.command.current_dir(directory);
        self
    }

    /// Appends the broker's log to this file.
    pub fn log(self, file: impl Into<PathBuf>) -> Self {
        Self { log: Some(file.into()), ..self }
    }

    /// Writes the broker's log to this file, and discards that of earlier starts.
    ///
    /// # Panics
    /// If the file can't be created.
    pub fn new_log(self, file: PathBuf) -> Self {
        File::create(&file).expect("the log can be created");
        self.log(file)
    }

    /// Returns the command, for a test that runs it to its end.
    pub fn into_command(mut self) -> io::Result<Command> {
        if !self.command.get_args().any(|argument| argument == "--listen") {
            self.command.args(["--listen", "127.0.0.1:0"]);
        }
        if let Some(log) = &self.log {
            self.command.stderr(File::options().create(true).append(true).open(log)?);
        }
        Ok(self.command)
    }

    /// Spawns the process, without waiting for it.
    pub fn try_launch(self) -> io::Result<Launched> {
        let (binary, http, log) = (self.binary.clone(), self.http.clone(), self.log.clone());
        Ok(Launched { process: Process::spawn(&mut self.into_command()?)?, http, binary, log })
    }

    /// [`Serve::try_launch`] that panics on failure.
    #[track_caller]
    pub fn launch(self) -> Launched {
        self.try_launch().expect("klamm can be started")
    }

    /// [`Serve::launch`], and then [`Launched::ready`].
    #[track_caller]
    pub fn start(self) -> Broker {
        self.launch().ready()
    }
}

/// A broker that has been spawned, but may not be ready yet. Dropping it kills the process.
#[derive(Debug)]
pub struct Launched {
    /// The broker's process.
    pub process: Process,
    /// As [`Broker::http`].
    pub http: String,
    binary: PathBuf,
    log: Option<PathBuf>,
}

impl Launched {
    /// Waits until the broker serves. The error says whether it exited or timed out, and includes its log file if it has one.
    pub fn try_ready(self) -> Result<Broker, String> {
        let Self { mut process, http, binary, log } = self;
        match (process.ready(START_LIMIT), log) {
            (Ok(address), _) => Ok(Broker { process, address, http, binary }),
            (Err(reason), None) => Err(reason),
            (Err(reason), Some(log)) => {
                Err(format!("{reason}\n{}", fs::read_to_string(log).unwrap_or_default()))
            }
        }
    }

    /// [`Launched::try_ready`] that panics on failure.
    #[track_caller]
    pub fn ready(self) -> Broker {
        match self.try_ready() {
            Ok(broker) => broker,
            Err(reason) => panic!("klamm does not serve: {reason}"),
        }
    }
}

/// A broker that serves. Dropping it kills the process.
#[derive(Debug)]
pub struct Broker {
    /// The broker's process.
    pub process: Process,
    /// The address for Kafka clients.
    pub address: String,
    /// The address from [`Serve::http`], or empty.
    pub http: String,
    binary: PathBuf,
}

impl Broker {
    /// Runs a shell line in which `klamm` is the broker's binary and connects to it, and `$HTTP` is its HTTP address. Returns the output.
    ///
    /// # Panics
    /// If the line fails.
    pub fn run(&self, line: &str) -> String {
        let directory = self.binary.parent().expect("the binary is in a directory").display();
        let path = format!("{directory}:{}", env::var("PATH").unwrap_or_default());
        let mut shell = command("sh");
        shell.args(["-c", line]).env("PATH", path).env("KLAMM_BOOTSTRAP", &self.address);
        let output = shell.env("HTTP", &self.http).output().expect("a shell");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    /// Runs a shell line as [`Broker::run`] does, and returns whether it succeeded.
    pub fn succeeds(&self, line: &str) -> bool {
        self.run(&format!("({line}) > /dev/null 2>&1 && echo yes || true")) == "yes\n"
    }

    /// Returns the body of the response to an HTTP GET request.
    pub fn get(&self, path: &str) -> String {
        self.run(&format!("curl -s --noproxy '*' $HTTP{path}"))
    }

    /// Shuts the broker down with SIGTERM.
    ///
    /// # Panics
    /// Unless it exits successfully within a minute.
    #[track_caller]
    pub fn stop(mut self) {
        self.process.signal(Signal::TERM).expect("our own child can be signalled");
        assert!(self.process.wait(STOP_LIMIT).expect("the broker exits").success());
    }
}
