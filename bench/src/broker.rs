//! The broker that is measured, as a process of its own.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use klamm_bench::{client::Client, cpu::Cpu};
use klamm_testing::{Process, command, servers::environment};

/// The given binary, or else a build of this checkout in the profile and the target folder of this program.
pub(crate) fn binary(given: Option<&Path>) -> io::Result<PathBuf> {
    if let Some(path) = given {
        return path.canonicalize();
    }
    let own = env::current_exe()?;
    let (Some(folder), Some(target)) = (own.parent(), own.ancestors().nth(2)) else {
        return Err(io::Error::other("this program is not in a target folder; pass --klamm"));
    };
    let profile = ["release", "dist"].into_iter().find(|profile| folder.ends_with(profile)).unwrap_or("dev");
    let mut cargo = Command::new("cargo");
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    cargo.args(["build", "--quiet", "-p", "klamm", "--profile", profile, "--target-dir"]).arg(target);
    if !cargo.status()?.success() {
        return Err(io::Error::other("cargo did not build the broker (above)"));
    }
    Ok(folder.join("klamm"))
}

pub(crate) struct Broker {
    process: Process,
    pub(crate) address: String,
}

impl Broker {
    pub(crate) fn start(klamm: &Path, store: &str) -> io::Result<Self> {
        Self::start_with(klamm, store, &[])
    }

    /// With further settings, each `KEY=VALUE`.
    pub(crate) fn start_with(klamm: &Path, store: &str, settings: &[&str]) -> io::Result<Self> {
        let mut serve = command(klamm);
        serve.args(["serve", "--store", store]).args(settings.iter().flat_map(|setting| ["-c", setting]));
        Self::spawn(serve)
    }

    /// On one core, with its data in the directory `data`.
    pub(crate) fn start_pinned(klamm: &Path, core: usize, data: &Path) -> io::Result<Self> {
        let mut serve = command("taskset");
        serve.args(["-c", &core.to_string()]).arg(klamm).args(["serve", "--data"]).arg(data);
        Self::spawn(serve)
    }

    fn spawn(mut serve: Command) -> io::Result<Self> {
        // Unlike a test, it uses all cores that it may run on.
        serve.env_remove("TOKIO_WORKER_THREADS");
        serve.args(["--listen", "127.0.0.1:0", "-c", "klamm.log=warn"]);
        let mut process = Process::spawn(serve.envs(environment()))?;
        let address = process.ready(Duration::from_secs(60)).map_err(io::Error::other)?;
        Ok(Self { process, address })
    }

    pub(crate) fn pid(&self) -> String {
        self.process.id().to_string()
    }

    pub(crate) fn topic(&self, name: &str, partitions: usize) -> io::Result<()> {
        Client::connect(&self.address)?.create_topic(name, partitions as i32, &[])
    }

    /// CPU seconds so far.
    pub(crate) fn cpu_s(&self) -> io::Result<f64> {
        Ok(Cpu::of(&self.pid())?.all_s())
    }

    /// Its memory is watched from now on.
    pub(crate) fn watch_memory(&self) {
        // Where the kernel refuses, the peak is the one since the start.
        let _ = fs::write(format!("/proc/{}/clear_refs", self.pid()), "5");
    }

    /// The most memory since then, in MB.
    pub(crate) fn peak_mb(&self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        kib.and_then(|kib| kib.parse::<f64>().ok()).unwrap_or_default() * 1024.0 / 1e6
    }
}
