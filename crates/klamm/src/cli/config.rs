//! `klamm config`: shows the configuration that `klamm serve` would use, and changes that of running brokers.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use klamm::{
    Config, Env,
    config::{ConfigError, Format, KEYS, decode, kafka},
    storage::check_plan,
};
use klamm_client::{ConfigChange, ConfigOwner};
use serde_json::json;

use super::{
    Remote, ServeArgs, Stop, assignment,
    listing::{ListArgs, Listing, print},
    say::{plural, say},
};

/// What to do with the configuration.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show every key with its value and source
    #[command(after_help = "\
Examples:
  klamm config print
  KLAMM_NUM_PARTITIONS=6 klamm config print --config klamm.toml -c node.id=7
  klamm config print -o json")]
    Print(PrintArgs),
    /// Validate the configuration, as `klamm serve` would
    #[command(after_help = "\
Examples:
  klamm config check --config klamm.toml
  klamm config check server.properties > klamm.toml    translate an Apache Kafka broker's file")]
    Check(CheckArgs),
    /// Show the configuration of running brokers
    Show {
        #[command(flatten)]
        whose: Whose,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Configure running brokers; the values are persisted, and override the brokers' files and flags
    #[command(after_help = "\
Examples:
  klamm config set log.retention.ms=86400000 num.partitions=6    on all brokers
  klamm config set klamm.log=info,klamm_net=debug --broker 1
  klamm config unset num.partitions                              back to each broker's static value
  klamm config set --client-metrics all metrics=* interval.ms=10000    clients push their metrics every 10 s")]
    Set {
        /// Keys and values
        #[arg(value_name = "KEY=VALUE", value_parser = assignment, required = true)]
        values: Vec<(String, String)>,
        #[command(flatten)]
        whose: Whose,
    },
    /// Remove what was set with `klamm config set`
    Unset {
        /// The keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        whose: Whose,
    },
}

/// Whose configuration it is; by default that of all brokers.
#[derive(Debug, Args)]
pub(crate) struct Whose {
    /// Only this broker [default: all]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// A client metrics subscription (KIP-714) instead of brokers
    #[arg(long, value_name = "NAME", conflicts_with = "broker")]
    client_metrics: Option<String>,
}

/// What to show.
#[derive(Debug, Args)]
pub(crate) struct PrintArgs {
    #[command(flatten)]
    serve: ServeArgs,
    #[command(flatten)]
    list: ListArgs,
}

/// What to check.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A file in TOML or YAML, as --config; or an Apache Kafka broker's server.properties, whose equivalent in TOML is printed
    #[arg(conflicts_with = "config")]
    properties: Option<PathBuf>,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs it.
pub(super) async fn run(command: ConfigCommand, remote: &Remote) -> Result<(), Stop> {
    match command {
        ConfigCommand::Print(args) => {
            let config = load(&args.serve).await?;
            let mut listing = Listing::new(&["key", "value", "source"]);
            for key in KEYS {
                let source = config.sources.of(key.name).to_string();
                let value = config.shown(key.name).filter(|value| !value.is_empty());
                listing.push(vec![json!(key.name), json!(value), json!(source)]);
            }
            for (key, value, source) in config.overrides.shown() {
                listing.push(vec![json!(key), json!(value), json!(source.to_string())]);
            }
            listing.print(&args.list)
        }
        ConfigCommand::Show { whose, list } => {
            let mut listing = Listing::new(&["key", "value", "set"]);
            for config in remote.client().await?.configs(&whose.owner().0).await? {
                listing.push(vec![json!(config.name), json!(config.value), json!(config.own)]);
            }
            listing.print(&list)
        }
        ConfigCommand::Set { values, whose } => {
            let changes = values.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect();
            alter(remote, &whose, changes).await
        }
        ConfigCommand::Unset { keys, whose } => {
            alter(remote, &whose, keys.into_iter().map(ConfigChange::Delete).collect()).await
        }
        ConfigCommand::Check(CheckArgs { properties, mut serve }) => {
            if let Some(file) = &properties {
                let bytes = Env::os()
                    .disk
                    .read_input(file)
                    .await
                    .map_err(|error| ConfigError::from_io(file, &error))?;
                let text = decode(file, &bytes)?;
                if Format::of(file, &text) == Format::Properties {
                    translate(&text)?;
                    return check_translated(ServeArgs { config: properties, ..serve }).await;
                }
            }
            serve.config = properties.or(serve.config);
            let config = load(&serve).await?;
            check_plan(&config).map_err(Stop::failed)?;
            config.caveats().iter().for_each(|caveat| say(format!("note: {caveat}")));
            for (key, why) in serve.unused(&*Env::os().disk, &config).await {
                say(format!("{} has no effect: {why}", key.escape_debug()));
            }
            let own = KEYS.iter().filter(|key| config.sources.of(key.name).is_set()).count();
            print(&format!(
                "the configuration is good: {own} of {} keys are set, the others have defaults\n",
                KEYS.len()
            ))
        }
    }
}

impl Whose {
    fn owner(&self) -> (ConfigOwner, String) {
        match (&self.client_metrics, self.broker) {
            (Some(name), _) => (ConfigOwner::ClientMetrics(name.clone()), format!("client metrics {name}")),
            (None, Some(id)) => (ConfigOwner::Broker(id), format!("broker {id}")),
            (None, None) => (ConfigOwner::Brokers, "all brokers".to_owned()),
        }
    }
}

async fn alter(remote: &Remote, whose: &Whose, changes: Vec<ConfigChange>) -> Result<(), Stop> {
    let (owner, whose) = whose.owner();
    remote.client().await?.alter_configs(&owner, &changes).await?;
    print(&format!("{whose}: {} changed\n", plural(changes.len(), "configuration")))
}

async fn load(args: &ServeArgs) -> Result<Config, Stop> {
    Ok(args.configure(&*Env::os().disk).await?.0)
}

/// Fails if no broker would start with a file whose settings are good one by one. Kafka needs no `--insecure`, so that is only a note.
async fn check_translated(mut serve: ServeArgs) -> Result<(), Stop> {
    if let Err(open @ ConfigError::Open { .. }) = serve.configure(&*Env::os().disk).await {
        say(format!("note: {open}"));
        serve.insecure = true;
    }
    let mut config = load(&serve).await?;
    if let Err(open) = check_plan(&config) {
        config.insecure = true;
        check_plan(&config).map_err(Stop::failed)?;
        say(format!("note: {open}"));
    }
    Ok(())
}

fn translate(text: &str) -> Result<(), Stop> {
    let all = kafka::translate(text);
    let lines: String = all.iter().map(|one| format!("{one}\n")).collect();
    print(&lines)?;
    say(kafka::Summary::of(&all).to_string());
    let refused: Vec<_> =
        all.iter().filter_map(|one| Some(format!("{}: {}", one.key, one.refusal()?))).collect();
    if refused.is_empty() { Ok(()) } else { Err(Stop::failed(refused.join("\nklamm: "))) }
}
