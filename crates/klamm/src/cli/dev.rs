//! `klamm dev`: in-memory brokers for development and tests. Nothing is persisted.

use std::{io::Write as _, time::Duration};

use clap::Args;
use klamm_env::WatchedProcess;
use klamm_node::{
    Config, Env,
    client::NewTopic,
    config::{ConfigError, Fit},
    dev::{DevCluster, DevEvent, DevOptions, DevState},
};

use super::{
    CliError, InvalidValue, ServeArgs, log, parse_config, parse_key_value, serve,
    signals::{SIGHUP_NAME, Signals},
};

const EPHEMERAL_LOOPBACK_ADDRESS: &str = "127.0.0.1:0";
/// The interval between checks that the process of `--parent` is still alive.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `klamm dev`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  klamm dev                              on 127.0.0.1:9092
  klamm dev --listen 127.0.0.1:0         on a free port
  klamm dev -c num.partitions=3

Topics are created automatically, and live in memory. Ctrl-C stops the broker and discards all data.
docs/start/testing.md describes the flags for tests, the controls and the fixtures.")]
pub(crate) struct DevArgs {
    /// Where Kafka clients connect; port 0 chooses a free one [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// The HTTP address for health, metrics and administration [default: 127.0.0.1:8080]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// The HTTP address of the controls for tests: faults, leaders, restarts, reset [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    control: Option<String>,
    /// For programs: use free ports by default, serve the controls, and print one line of JSON when ready
    #[arg(long)]
    json: bool,
    /// How many brokers run in this process; they listen on consecutive ports
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    brokers: u8,
    /// Create a topic before the broker is ready; may be repeated
    #[arg(short, long = "topic", value_name = "NAME[:PARTITIONS[:KEY=VALUE;…]]", value_parser = parse_new_topic)]
    topics: Vec<NewTopic>,
    /// Exit when this process ends
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
    parent: Option<i32>,
    /// Set a configuration key; may be repeated
    #[arg(short = 'c', long = "set", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    set: Vec<(String, String)>,
}

fn parse_new_topic(text: &str) -> Result<NewTopic, InvalidValue> {
    let mut parts = text.splitn(3, ':');
    let name = parts.next().unwrap_or_default().to_owned();
    let count = |text: &str| text.parse().ok().filter(|count| *count > 0);
    let partitions = parts.next().filter(|text| !text.is_empty());
    let partitions = partitions
        .map(|text| count(text).ok_or_else(|| InvalidValue::PartitionCount { topic: name.clone() }));
    let configs = parts.next().into_iter().flat_map(|text| text.split(';')).filter(|text| !text.is_empty());
    let configs = configs.map(parse_config).collect::<Result<_, _>>()?;
    Ok(NewTopic { partitions: partitions.transpose()?, name, replicas: None, configs })
}

impl DevArgs {
    /// Returns the flags of `klamm serve`. Only `-c` chooses a store, because the controls delete data. The other defaults of `klamm dev`
    /// apply to the keys that no variable, file or flag sets.
    async fn serve_args(&self, env: &Env) -> Result<ServeArgs, ConfigError> {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let set = [owned(("store", "memory:"))].into_iter().chain(self.set.iter().cloned()).collect();
        let mut serve =
            ServeArgs { listen: self.listen.clone(), http: self.http.clone(), set, ..ServeArgs::default() };
        let given = serve.load(&*env.disk, std::env::vars_os()).await?;
        let addresses =
            ["listen", "http"].into_iter().filter(|_| self.json).map(|key| (key, EPHEMERAL_LOOPBACK_ADDRESS));
        let defaults = addresses.chain([("klamm.log", "warn")]);
        serve.set.extend(defaults.filter(|(key, _)| !given.sources.of(key).is_set()).map(owned));
        Ok(serve)
    }

    fn options(&self) -> DevOptions {
        let mut options = DevOptions::default();
        options.brokers = self.brokers.into();
        options.topics.clone_from(&self.topics);
        options.control = self.control.clone().or(self.json.then(|| EPHEMERAL_LOOPBACK_ADDRESS.to_owned()));
        options
    }
}

/// Removes the delays with which groups wait for more members, unless the user has configured them.
fn without_rebalance_delays(mut config: Config) -> Config {
    if !config.sources.of("group.initial.rebalance.delay.ms").is_set() {
        config.group_initial_rebalance_delay_ms = 0;
    }
    if !config.sources.of("group.consumer.assignment.interval.ms").is_set() {
        config.group_consumer_assignment_interval_ms = config.group_consumer_min_assignment_interval_ms;
    }
    if !config.sources.of("group.streams.initial.rebalance.delay.ms").is_set() {
        config.group_streams_initial_rebalance_delay_ms = 0;
    }
    if !config.sources.of("group.streams.assignment.interval.ms").is_set() {
        config.group_streams_assignment_interval_ms = config.group_streams_min_assignment_interval_ms;
    }
    serve::with_machine_defaults(config)
}

/// Runs `klamm dev`.
pub(super) async fn run(args: &DevArgs) -> Result<(), CliError> {
    let env = Env::os();
    let serve = args.serve_args(&env).await?;
    let parent = args.parent.map(find_parent).transpose()?;
    let (config, fit) = serve.configure(&*env.disk).await?;
    let cluster = Box::pin(run_cluster(args, &serve, env, config.clone(), fit, parent));
    serve::run_with_logging(&config, cluster).await
}

async fn run_cluster(
    args: &DevArgs,
    serve: &ServeArgs,
    env: Env,
    config: Config,
    fit: Fit,
    parent: Option<WatchedProcess>,
) -> Result<(), CliError> {
    serve::warn_about_settings(serve, &env, &config, &fit).await;
    let (config, options) = (without_rebalance_delays(config), args.options());
    let (cluster, mut signals) = tokio::select! {
        started = Signals::run_interruptible_startup(Box::pin(DevCluster::start(&config, &options, env.clone()))) => started?,
        () = wait_for_exit(parent) => return Ok(()),
    };
    let mut cluster = cluster.map_err(CliError::failed)?;
    let state = cluster.state().await;
    let ready = match args.json {
        true => serde_json::to_string(&state).map_err(CliError::failed)?,
        false => format_ready_message(&state),
    };
    // `serve` logs this URL, but here the log level is `warn`. It goes to standard error because programs parse standard output.
    if let Some(url) = state.console.filter(|_| !args.json) {
        let _ = writeln!(std::io::stderr(), "The web console is at {url}");
    }
    serve::print_ready_line(&ready);
    loop {
        let event = tokio::select! { biased;
            event = cluster.next_event() => event,
            signal = signals.next() => if signal == SIGHUP_NAME { DevEvent::ReloadAsked } else { break },
            () = wait_for_exit(parent) => break,
        };
        match event {
            DevEvent::Failed(reason) => return Err(CliError::failed(reason)),
            DevEvent::LogFilter(filter) => log::set_filter(&filter),
            DevEvent::ReloadAsked => {
                let reloaded = match serve.configure(&*env.disk).await {
                    Ok((config, _)) => {
                        cluster.reload(&without_rebalance_delays(config)).await.map_err(CliError::failed)
                    }
                    Err(error) => Err(error.into()),
                };
                if let Err(error) = reloaded {
                    tracing::error!(%error, "the configuration stays as it was");
                }
            }
            other => tracing::warn!(?other, "an event of the brokers is not handled"),
        }
    }
    cluster.stop().await;
    Ok(())
}

/// Finds the process of `--parent`.
fn find_parent(pid: i32) -> Result<WatchedProcess, CliError> {
    WatchedProcess::find(pid).ok_or_else(|| CliError::failed(format!("--parent: there is no process {pid}")))
}

/// Waits until the parent exits. Never returns if `parent` is `None`.
async fn wait_for_exit(parent: Option<WatchedProcess>) {
    let Some(parent) = parent else { return std::future::pending().await };
    while parent.is_alive() {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}

/// Returns the ready message, with an example line for each client.
fn format_ready_message(state: &DevState) -> String {
    let address = state.brokers[0].address;
    let others = match state.brokers.len() {
        1 => String::new(),
        count => format!("The {count} brokers are {}.\n", state.bootstrap),
    };
    let control =
        state.control.as_ref().map(|url| format!("The controls are at {url}.\n")).unwrap_or_default();
    format!(
        "\
Klamm is ready on {address} (in memory; nothing is kept)

  klamm    echo hello | klamm produce demo -b {address}; klamm consume demo -e -b {address}
  kcat     echo hello | kcat -P -b {address} -t demo; kcat -C -b {address} -t demo -e
  python   from kafka import KafkaProducer; KafkaProducer(bootstrap_servers=\"{address}\").send(\"demo\", b\"hello\").get()
  java     new KafkaProducer<>(Map.of(\"bootstrap.servers\", \"{address}\"), new StringSerializer(), new StringSerializer())
  node     new (require(\"kafkajs\").Kafka)({{ brokers: [\"{address}\"] }}).producer()
  go       kgo.NewClient(kgo.SeedBrokers(\"{address}\"))

{others}{control}Ctrl-C ends it."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_parsed() {
        let parsed = parse_new_topic("orders:3:cleanup.policy=compact,delete;retention.ms=5").unwrap();
        assert_eq!((parsed.name.as_str(), parsed.partitions), ("orders", Some(3)));
        assert_eq!(parsed.configs[0], ("cleanup.policy".to_owned(), "compact,delete".to_owned()));
        assert_eq!(parse_new_topic("orders::a=b").unwrap().partitions, None);
        for bad in ["orders:0", "orders:a=b", "orders:1:compact"] {
            assert!(parse_new_topic(bad).is_err(), "{bad}");
        }
    }
}
