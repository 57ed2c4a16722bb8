//! The broker that is measured, as a process of its own.

use std::{io, path::Path, time::Duration};

use klamm_bench::{client::Client, cpu::Cpu};
use klamm_testing::{Process, command, servers::environment};

use crate::compare::process::{forget_peak, memory_bytes};

pub(super) struct Broker {
    process: Process,
    pub(super) address: String,
}

impl Broker {
    pub(super) fn start(klamm: &Path, store: &str) -> io::Result<Self> {
        Self::start_with(klamm, store, &[])
    }

    /// With further settings, each `KEY=VALUE`.
    pub(super) fn start_with(klamm: &Path, store: &str, settings: &[&str]) -> io::Result<Self> {
        let mut serve = command(klamm);
        // Unlike a test, it uses all cores.
        serve.env_remove("TOKIO_WORKER_THREADS");
        serve.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=warn", "--store", store]);
        serve.args(settings.iter().flat_map(|setting| ["-c", setting]));
        let mut process = Process::spawn(serve.envs(environment()))?;
        let address = process.ready(Duration::from_secs(60)).map_err(io::Error::other)?;
        Ok(Self { process, address })
    }

    pub(super) fn pid(&self) -> String {
        self.process.id().to_string()
    }

    pub(super) fn topic(&self, name: &str, partitions: usize) -> io::Result<()> {
        Client::connect(&self.address)?.create_topic(name, partitions as i32, &[])
    }

    /// CPU seconds so far.
    pub(super) fn cpu_s(&self) -> io::Result<f64> {
        Ok(Cpu::of(&self.pid())?.all_s())
    }

    /// Its memory is watched from now on.
    pub(super) fn watch_memory(&self) {
        forget_peak(self.process.id());
    }

    /// The most memory since then, in MB.
    pub(super) fn peak_mb(&self) -> f64 {
        memory_bytes(self.process.id(), "VmHWM").unwrap_or_default() as f64 / 1e6
    }
}
