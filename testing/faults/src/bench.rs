//! The resources that all trials share: the binary, Python with librdkafka, and the random number generator.

use std::{env, path::PathBuf, process::Command, time::Duration};

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};

use crate::stop::Stop;

/// The resources that all trials share.
pub(crate) struct Bench {
    pub(crate) binary: PathBuf,
    pub(crate) python: PathBuf,
    /// The bug that is planted in the brokers.
    pub(crate) bug: Option<&'static str>,
    /// No round has more faults.
    pub(crate) at_once_max: u32,
    /// Clusters and pipelines run over S3 only, with brokers in three zones and all clients in the first.
    pub(crate) has_zones: bool,
    rng: ChaCha8Rng,
}

impl Bench {
    /// Finds the binary and, after installing it if need be, Python's client.
    pub(crate) fn new(binary: Option<PathBuf>, seed: u64, has_zones: bool) -> Result<Self, Stop> {
        let beside = || Some(env::current_exe().ok()?.parent()?.join("klamm"));
        let named = || env::var_os("KLAMM_BIN").map(PathBuf::from);
        let binary = binary.or_else(named).or_else(beside).filter(|path| path.is_file());
        let binary = binary.ok_or_else(|| {
            Stop::wrong(
                "there is no klamm beside this program: cargo build -p klamm, or name it with --binary",
            )
        })?;
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let python = install("python")?.join("python/bin/python");
        Ok(Self { binary, python, bug: None, at_once_max: u32::MAX, has_zones, rng })
    }

    /// The arguments that assign zones to this broker and its clients. Empty without zones.
    pub(crate) fn zone_arguments(&self, broker: usize) -> Vec<String> {
        if !self.has_zones {
            return Vec::new();
        }
        let zone = ["a", "b", "c"][broker % 3];
        vec![format!("--set=broker.rack={zone}"), "--set=klamm.zone.subnets=0.0.0.0/0=a".to_owned()]
    }

    /// A number of a range.
    pub(crate) fn within(&mut self, range: std::ops::Range<u64>) -> u64 {
        range.start + self.rng.next_u64() % (range.end - range.start)
    }

    /// A time of a range of milliseconds.
    pub(crate) fn millis(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.within(range))
    }
}

/// Installs a client, unless it is there. Returns the folder that has the clients.
pub(crate) fn install(client: &str) -> Result<PathBuf, Stop> {
    let setup = klamm_testing::in_repository("testing/conformance/setup");
    let output = Command::new(&setup).arg(client).output();
    let output = output.map_err(Stop::missing("testing/conformance/setup"))?;
    if !output.status.success() {
        return Err(Stop::Missing(format!(
            "no client for {client}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    let home = || env::var_os("HOME").map_or_else(|| "/tmp".into(), PathBuf::from).join(".cache/klamm");
    Ok(env::var_os("KLAMM_CACHE").map_or_else(home, PathBuf::from))
}
