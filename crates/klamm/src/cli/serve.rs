//! `klamm serve`: runs a broker, prints a line when it is ready, and stops it on SIGTERM or SIGINT.

use std::{ffi::OsString, fmt::Write as _, io::Write as _, path::PathBuf, time::Duration};

use clap::Args;
use klamm_env::Disk;
use klamm_node::{
    Config, Env, Klamm, Seed,
    config::{ConfigError, Fit, Flag, Inputs, KEYS, LISTENER_KEYS, decode, variable_of},
};

use super::{
    CliError, container, log, parse_key_value,
    signals::{SIGHUP_NAME, Signals},
};

/// The time limit of a graceful shutdown. Without it, a write could wait for disk space forever.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const EXAMPLES: &str = "\
Examples:
  klamm serve --data /data -c num.partitions=6";

/// The flags that configure a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct ServeArgs {
    /// Where Kafka clients connect [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) listen: Option<String>,
    /// The HTTP address for health, metrics and administration [default: 127.0.0.1:8080]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) http: Option<String>,
    /// A further HTTP address with only the schema registry, such as 127.0.0.1:8081 [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) registry: Option<String>,
    /// The gRPC address, such as 127.0.0.1:50051 [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) grpc: Option<String>,
    /// The address for SQL over the PostgreSQL protocol, such as 127.0.0.1:5432 [default: disabled]
    #[arg(long, value_name = "HOST:PORT", hide = cfg!(not(feature = "sql")))]
    pub(super) postgres: Option<String>,
    /// The data directory [default: ./klamm-data]
    #[arg(long, value_name = "DIR")]
    pub(super) data: Option<String>,
    /// The peer addresses of all brokers of a cluster on local disks, including this one: a:9093,b:9093,c:9093
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(super) cluster: Option<String>,
    /// Join or bootstrap a cluster through these peer addresses; instead of --cluster
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(super) seeds: Option<String>,
    /// Bootstrap the cluster of --seeds once this many brokers are running
    #[arg(long, value_name = "COUNT")]
    pub(super) bootstrap_expect: Option<String>,
    /// The stores for all data, such as s3://BUCKET/PREFIX [default: the data directory]
    #[arg(long, value_name = "URL")]
    pub(super) store: Option<String>,
    /// The store for metadata and consumer groups [default: --store]
    #[arg(long, value_name = "URL")]
    pub(super) meta: Option<String>,
    /// The stores for records, one for each storage class, comma-separated [default: --store]
    #[arg(long, value_name = "URL,…")]
    pub(super) log: Option<String>,
    /// The store for snapshots and indexes [default: --store]
    #[arg(long, value_name = "URL")]
    pub(super) index: Option<String>,
    /// A PostgreSQL or Redis for the newest writes to an object store, for low latency
    #[arg(long, value_name = "URL")]
    pub(super) journal: Option<String>,
    /// Allow listeners without authentication on addresses other than loopback
    #[arg(long)]
    pub(super) insecure: bool,
    /// A configuration file: TOML, YAML, or Kafka's server.properties; also KLAMM_CONFIG
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Set a configuration key; may be repeated
    #[arg(short = 'c', long = "set", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    pub(super) set: Vec<(String, String)>,
}

/// Returns the list of all configuration keys, for `klamm serve --help`.
pub(super) fn keys_help() -> String {
    let mut help = String::from(
        "Configuration keys, each as `-c KEY=VALUE`, as KLAMM_… in the environment, or in the file.\n\
         Flags override the environment, which overrides the file.\n",
    );
    for key in KEYS {
        let default = if key.default.is_empty() { "empty" } else { key.default };
        let (name, variable) = (key.name, variable_of(key.name));
        let _ =
            write!(help, "\n  {name}  [{default}]  {variable}\n      {}\n      {}\n", key.doc(), key.kind);
    }
    help += "\n  listener.name.NAME.KEY  KLAMM_LISTENER_NAME_…\n      One of these keys for one listener:\n";
    for key in LISTENER_KEYS {
        let _ = writeln!(help, "      {key}");
    }
    help
}

impl ServeArgs {
    /// Loads the configuration with this process's environment, raises the limit of open files, and fits the configuration to that limit.
    pub(super) async fn configure(&self, disk: &dyn Disk) -> Result<(Config, Fit), ConfigError> {
        let mut config = self.load(disk, std::env::vars_os()).await?;
        let limit = klamm_env::raise_open_files_limit();
        let fit = limit.map_or(Fit::Enough, |limit| config.fit_open_files(limit));
        Ok((config, fit))
    }

    /// Loads the configuration. In order of increasing precedence, the sources are the defaults, the file, the environment and the flags.
    pub(crate) async fn load(
        &self,
        disk: &dyn Disk,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Config, ConfigError> {
        container::load(disk, self.inputs(disk, environment).await?).await
    }

    /// Returns the keys of Kafka's settings that have no effect in this process's environment, each with the reason.
    pub(super) async fn ignored_kafka_settings(
        &self,
        disk: &dyn Disk,
        config: &Config,
    ) -> Vec<(String, String)> {
        let inputs = self.inputs(disk, std::env::vars_os()).await.unwrap_or_default();
        container::ignored_kafka_settings(disk, inputs, config).await
    }

    async fn inputs(
        &self,
        disk: &dyn Disk,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Inputs, ConfigError> {
        let lossy = |text: OsString| text.to_string_lossy().into_owned();
        let environment: Vec<_> =
            environment.into_iter().map(|(name, value)| (lossy(name), lossy(value))).collect();
        let named =
            || environment.iter().find(|(name, _)| name == "KLAMM_CONFIG").map(|(_, path)| path.into());
        let file = match self.config.clone().or_else(named) {
            Some(path) => {
                let bytes =
                    disk.read_input(&path).await.map_err(|error| ConfigError::from_io(&path, &error))?;
                let text = decode(&path, &bytes)?;
                Some((path, text))
            }
            None => None,
        };
        Ok(Inputs { file, environment, flags: self.flags() })
    }

    fn flags(&self) -> Vec<Flag> {
        let set = self.set.iter().map(|(key, value)| ("-c", key.as_str(), value));
        let own = [
            ("--listen", "listen", &self.listen),
            ("--http", "http", &self.http),
            ("--registry", "registry", &self.registry),
            ("--grpc", "grpc", &self.grpc),
            ("--postgres", "postgres", &self.postgres),
            ("--data", "data", &self.data),
            ("--cluster", "cluster.brokers", &self.cluster),
            ("--seeds", "cluster.seeds", &self.seeds),
            ("--bootstrap-expect", "cluster.bootstrap.expect", &self.bootstrap_expect),
            ("--store", "store", &self.store),
            ("--meta", "store.meta", &self.meta),
            ("--log", "store.log", &self.log),
            ("--index", "store.index", &self.index),
            ("--journal", "store.journal", &self.journal),
        ];
        let insecure = self.insecure.then(|| Flag {
            flag: "--insecure",
            key: "insecure".to_owned(),
            value: "true".to_owned(),
        });
        let own = own.into_iter().filter_map(|(flag, key, value)| Some((flag, key, value.as_ref()?)));
        let flag =
            |(flag, key, value): (_, &str, &String)| Flag { flag, key: key.to_owned(), value: value.clone() };
        set.chain(own).map(flag).chain(insecure).collect()
    }
}

/// Runs `klamm serve`.
pub(crate) async fn run(args: &ServeArgs) -> Result<(), CliError> {
    let env = Env::os();
    let (config, fit) = args.configure(&*env.disk).await?;
    let broker = Box::pin(run_broker(env, args, config.clone(), fit));
    run_with_logging(&config, broker).await
}

/// Starts the log that `config` specifies, and then runs the brokers' future.
pub(super) async fn run_with_logging(
    config: &Config,
    brokers: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    log::start(config).map_err(CliError::failed)?;
    let is_json = log::is_json(config);
    let result = brokers.await;
    #[cfg(feature = "traces")]
    super::traces::shutdown();
    match result {
        // A JSON log must contain only JSON, so log the error instead of printing it.
        Err(CliError::Failed(reason)) if is_json && tracing::enabled!(tracing::Level::ERROR) => {
            tracing::error!("{reason}");
            Err(CliError::Logged)
        }
        result => result,
    }
}

/// Sets `klamm.cores` and `klamm.memory.*` from this machine, unless they are configured. The runtime has a thread for each core that
/// the process may use, unless `TOKIO_WORKER_THREADS` is set.
pub(super) fn with_machine_defaults(mut config: Config) -> Config {
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    config.klamm_cores = config.klamm_cores.or(Some(threads.min(4096) as i64));
    let memory_bytes = || klamm_env::default_memory_budget().and_then(|bytes| i64::try_from(bytes).ok());
    if config.klamm_memory_bytes.is_none() {
        // Without a limit, the budget for buffers is a small part of the machine. Lasting state may use far more.
        let state_bytes = || klamm_env::available_memory().and_then(|bytes| i64::try_from(bytes / 2).ok());
        config.klamm_memory_state_bytes = config.klamm_memory_state_bytes.or_else(state_bytes);
        config.klamm_memory_bytes = memory_bytes();
    }
    config
}

/// Runs a seed-only node until SIGTERM or SIGINT.
async fn run_seed(config: &Config, env: &Env) -> Result<(), CliError> {
    for reason in config.caveats() {
        tracing::warn!(why = reason, "the configuration may not do what is meant");
    }
    let seed = Seed::start(config, env).await.map_err(CliError::failed)?;
    let mut signals = Signals::new()?;
    let _ = writeln!(
        std::io::stdout(),
        "Klamm is ready on {} (a seed for brokers; it serves no clients)",
        seed.address()
    );
    while signals.next().await == SIGHUP_NAME {}
    seed.stop().await;
    Ok(())
}

/// Logs a warning if the limit of open files is too low, and one for each Kafka setting that has no effect.
pub(super) async fn warn_about_settings(args: &ServeArgs, env: &Env, config: &Config, fit: &Fit) {
    if let Fit::Short(message) = fit {
        tracing::warn!("{message}");
    }
    for (key, reason) in args.ignored_kafka_settings(&*env.disk, config).await {
        tracing::warn!(%key, why = %reason, "a setting for Kafka has no effect");
    }
}

/// Prints the ready line. Write errors are ignored, so the broker runs even if standard output is closed.
pub(super) fn print_ready_line(ready: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{ready}");
    let _ = out.flush();
}

/// Runs a broker until it fails or receives SIGTERM or SIGINT. SIGHUP reloads the configuration.
async fn run_broker(env: Env, args: &ServeArgs, config: Config, fit: Fit) -> Result<(), CliError> {
    let started_at = env.clock.monotonic();
    warn_about_settings(args, &env, &config, &fit).await;
    if config.cluster_seed_only {
        return run_seed(&config, &env).await;
    }
    let (klamm, mut signals) = Signals::run_interruptible_startup(Box::pin(Klamm::start(
        with_machine_defaults(config),
        env.clone(),
    )))
    .await?;
    let klamm = klamm.map_err(CliError::failed)?;
    if let Fit::GaveWay(message) = &fit {
        tracing::info!("{message}"); // Logged only after a successful start, to keep startup errors free of noise.
    }
    if cfg!(debug_assertions) {
        tracing::info!(
            "this is a development build; for production, install a package or build with --release"
        );
    }
    let mut filter = klamm.log_filter();
    // Apply the current filter first: a client may already have changed `klamm.log`.
    log::set_filter(&filter.borrow_and_see());
    let (address, stores, topics) = (klamm.listens_on(), klamm.stores(), klamm.topic_count());
    let took_ms = (env.clock.monotonic() - started_at).as_millis();
    print_ready_line(&format!(
        "Klamm is ready on {address} (data: {stores}, {topics} topics, started in {took_ms} ms)"
    ));
    let signal = tokio::select! { biased;
        reason = klamm.failed() => {
            if !klamm.is_removed() {
                return Err(CliError::failed(reason));
            }
            // Exit with 0, because a supervisor would restart a removed broker that exits with an error.
            super::say::print_stderr(reason);
            return Ok(());
        }
        signal = async {
            loop {
                let signal = tokio::select! { biased;
                    signal = signals.next() => signal,
                    () = klamm.reload_asked() => SIGHUP_NAME,
                    Ok(()) = filter.changed() => {
                        log::set_filter(&filter.borrow_and_see());
                        continue;
                    }
                };
                if signal != SIGHUP_NAME {
                    break signal;
                }
                match args.configure(&*env.disk).await {
                    Ok((config, _)) => klamm.reload(&with_machine_defaults(config)).await,
                    Err(error) => tracing::error!(%error, "the configuration stays as it was"),
                }
            }
        } => signal,
    };
    tracing::info!(signal, "broker stops; requests in progress are completed first");
    stop_within(SHUTDOWN_TIMEOUT, Box::pin(klamm.stop())).await
}

/// Waits for a broker to stop, and fails after `limit`.
pub(super) async fn stop_within(limit: Duration, stop: impl Future<Output = ()>) -> Result<(), CliError> {
    tokio::time::timeout(limit, stop).await.map_err(|_| {
        CliError::failed(format!(
            "the broker exits without finishing its writes, which have waited for {limit:?}; its disk may be full or stalled; \
             free space or repair the disk, then start the broker again"
        ))
    })
}
