//! The machine that the broker runs on: each start gets the surviving disk, and the facade starts on it.

use std::sync::{Arc, atomic::AtomicBool};

use klamm_model::{FormatLevel, NEWER_RELEASE_PHRASE};
use klamm_node::{Config, Env, Klamm};
use klamm_store::ConnectError;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    Log, Rng, Time,
    disk::SimDisk,
    env::{SimClock, SimEntropy, SimNet},
    releases::Releases,
    stores::{JOURNAL, RemoteStore},
};

/// Signals the running broker to shut down gracefully.
#[derive(Clone, Default)]
pub(crate) struct Control(Arc<Mutex<Arc<Notify>>>);

impl Control {
    pub(crate) fn stop(&self) {
        self.0.lock().notify_one();
    }

    fn renew(&self) -> Arc<Notify> {
        let new = Arc::new(Notify::new());
        *self.0.lock() = Arc::clone(&new);
        new
    }
}

/// The inputs of every start of the broker.
pub(crate) struct Host {
    name: String,
    pub(crate) config: Config,
    pub(crate) time: Time,
    pub(crate) log: Log,
    pub(crate) disk: SimDisk,
    pub(crate) control: Control,
    remote: Option<RemoteStore>,
    entropy: Arc<SimEntropy>,
    pub(crate) net: SimNet,
    /// Whether the broker's connections are reset now and then.
    pub(crate) resets: Arc<AtomicBool>,
    /// Chooses the release of each start, where brokers have mixed format levels.
    pub(crate) releases: Option<Releases>,
    /// The time from which the broker starts with `store.journal`.
    pub(crate) journal_from_ms: Option<u64>,
}

impl Host {
    pub(crate) fn new(
        seed: u64,
        number: usize,
        time: Time,
        log: Log,
        disk: SimDisk,
        control: Control,
    ) -> Self {
        let mut rng = Rng::new(seed, &format!("config {number}"));
        let config = Config {
            listen: "0.0.0.0:9092".to_owned(),
            insecure: true,
            http: String::new(),
            data: "/data".into(),
            auto_create_topics_enable: false,
            // Small, so that files are sealed and merged; some batches are larger than one. The smallest, so that the
            // metadata and the groups come to checkpoints.
            klamm_journal_file_bytes: *rng.pick(&[4 << 10, 128 << 10, 256 << 10, 1 << 20]),
            // The smallest: readers come to the files; the usual: to the tail.
            klamm_tail_bytes: *rng.pick(&[1 << 20, 64 << 20]),
            log_retention_check_interval_ms: *rng.pick(&[50, 300, 2000]),
            log_cleaner_backoff_ms: 500,
            klamm_erase_interval_ms: if seed % 2 == 1 { 2500 } else { 0 },
            // Dozens of crashes can leave more unused bytes than such a small shard has in use. `accidents` keeps the limit.
            klamm_sweep_max_percent: 100,
            klamm_reorder_after_ms: Some(if seed % 4 >= 2 { 400 } else { 0 }),
            klamm_write_interval_ms: (seed % 3 == 2).then_some(4),
            max_incremental_fetch_session_cache_slots: *rng.pick(&[1000, 1000, 1]),
            group_min_session_timeout_ms: 100,
            group_initial_rebalance_delay_ms: *rng.pick(&[0, 0, 100]),
            ..Config::default()
        };
        let entropy = Arc::new(SimEntropy(Mutex::new(Rng::new(seed, &format!("entropy {number}")))));
        let resets = Arc::new(AtomicBool::new(false));
        let net = SimNet::new(Rng::new(seed, &format!("broker's net {number}")), log.clone());
        let net = net.resetting(Arc::clone(&resets));
        let name = format!("broker{number}");
        Self {
            name,
            config,
            time,
            log,
            disk,
            control,
            remote: None,
            entropy,
            net,
            resets,
            releases: None,
            journal_from_ms: None,
        }
    }

    /// With a remote store beside the disk.
    pub(crate) fn with_remote(mut self, remote: Option<RemoteStore>) -> Self {
        if let Some(remote) = &remote {
            remote.configure(&mut self.config);
        }
        Self { remote, ..self }
    }

    /// One life of the broker.
    pub(crate) fn live(&self) -> impl Future<Output = turmoil::Result> + 'static + use<> {
        let env = Env {
            clock: Arc::new(SimClock(self.time.clone())),
            entropy: Arc::clone(&self.entropy) as _,
            disk: self.disk.mount(),
            net: Arc::new(self.net.clone()),
        };
        let (mut config, log, stopping) = (self.config.clone(), self.log.clone(), self.control.renew());
        let (name, disk, remote) = (self.name.clone(), self.disk.clone(), self.remote.clone());
        let old_release = self.releases.clone().filter(|releases| releases.start(&name));
        if self.releases.is_some() {
            config.klamm_format_level_initial = Some(FormatLevel::OLDEST_SERVED.0.into());
        }
        if old_release.is_some() {
            config.klamm_format_level_max = Some(FormatLevel::OLDEST_SERVED.0.into());
        }
        if self.journal_from_ms.is_some_and(|from| log.millis() >= from) {
            JOURNAL.clone_into(&mut config.store_journal);
        }
        // A broker that was cut off while the cluster adopted the journal store ends, and starts again with the setting.
        let lacks_journal = self.journal_from_ms.is_some() && config.store_journal.is_empty();
        async move {
            let clock = Arc::clone(&env.clock);
            let connect = move |url: &str| match &remote {
                Some(remote) => Ok(remote.connect(url, &clock)),
                None => Err(ConnectError::Refused(format!("nobody is at {url}"))),
            };
            // A broker that is taken out of its cluster ends, and does not start again with the disk that it had.
            let is_excused = |why: &str| {
                let needs_journal = why.contains("--journal") || why.contains(NEWER_RELEASE_PHRASE);
                disk.excuses(why)
                    || why.contains("was removed from its cluster")
                    || lacks_journal && needs_journal
            };
            let klamm = match Klamm::start_on_stores(config, env, &connect).await {
                Ok(klamm) => klamm,
                Err(error) if is_excused(&error.to_string()) => {
                    log.note(&name, format_args!("does not start: {error}"));
                    return Ok(());
                }
                Err(error) if old_release.is_some() && error.to_string().contains(NEWER_RELEASE_PHRASE) => {
                    log.note(&name, format_args!("is refused: {error}"));
                    log.count("work: old brokers refused after the raise", 1);
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            };
            if let Some(releases) = &old_release {
                releases.old_serves(&name);
            }
            log.note(&name, format_args!("serves"));
            let why = tokio::select! { biased;
                why = klamm.failed() => why,
                () = stopping.notified() => {
                    klamm.stop().await;
                    return Ok(());
                }
            };
            if is_excused(&why) {
                log.note(&name, format_args!("ends: {why}"));
                return Ok(());
            }
            Err(why.into())
        }
    }
}
