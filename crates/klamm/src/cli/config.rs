//! `klamm config`: shows the configuration that `klamm serve` would use, and changes that of running brokers.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use klamm_client::{ConfigChange, ConfigOwner};
use klamm_node::{
    Config, Env,
    config::{ConfigError, Format, KEYS, decode, kafka},
    storage::check_plan,
};
use serde_json::json;

use super::{
    CliError, ConnectionArgs, ServeArgs,
    listing::{OutputArgs, OutputTable, print},
    parse_config,
    say::{plural, print_stderr},
};

/// The subcommands of `klamm config`.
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
    #[command(after_help = "\
Examples:
  klamm config show --broker 1")]
    Show {
        #[command(flatten)]
        whose: ResourceArgs,
        #[command(flatten)]
        list: OutputArgs,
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
        #[arg(value_name = "KEY=VALUE", value_parser = parse_config, required = true)]
        values: Vec<(String, String)>,
        #[command(flatten)]
        whose: ResourceArgs,
    },
    /// Remove what was set with `klamm config set`
    #[command(after_help = "\
Examples:
  klamm config unset num.partitions")]
    Unset {
        /// The keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        whose: ResourceArgs,
    },
}

/// The flags that choose the configuration resource. The default is the configuration of all brokers.
#[derive(Debug, Args)]
pub(crate) struct ResourceArgs {
    /// Only this broker [default: all]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// A client metrics subscription (KIP-714) instead of brokers
    #[arg(long, value_name = "NAME", conflicts_with = "broker")]
    client_metrics: Option<String>,
}

/// The arguments of `klamm config print`.
#[derive(Debug, Args)]
pub(crate) struct PrintArgs {
    #[command(flatten)]
    serve: ServeArgs,
    #[command(flatten)]
    list: OutputArgs,
}

/// The arguments of `klamm config check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A file in TOML or YAML, as --config; or an Apache Kafka broker's server.properties, whose equivalent in TOML is printed
    #[arg(conflicts_with = "config")]
    properties: Option<PathBuf>,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs `klamm config`.
pub(super) async fn run(command: ConfigCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    match command {
        ConfigCommand::Print(args) => {
            let config = load(&args.serve).await?;
            let mut listing = OutputTable::new(&["key", "value", "source"]);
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
        ConfigCommand::Show { whose: resource, list } => {
            let mut listing = OutputTable::new(&["key", "value", "set"]);
            for config in remote.client().await?.configs(&resource.owner().0).await? {
                listing.push(vec![json!(config.name), json!(config.value), json!(config.own)]);
            }
            listing.print(&list)
        }
        ConfigCommand::Set { values, whose: resource } => {
            let changes = values.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect();
            alter(remote, &resource, changes).await
        }
        ConfigCommand::Unset { keys, whose: resource } => {
            alter(remote, &resource, keys.into_iter().map(ConfigChange::Delete).collect()).await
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
                    print_translated_properties(&text)?;
                    return check_translated_config(ServeArgs { config: properties, ..serve }).await;
                }
            }
            serve.config = properties.or(serve.config);
            let config = load(&serve).await?;
            check_plan(&config).map_err(CliError::failed)?;
            config.caveats().iter().for_each(|caveat| print_stderr(format!("note: {caveat}")));
            print_changed_defaults(&config);
            for (key, reason) in serve.ignored_kafka_settings(&*Env::os().disk, &config).await {
                print_stderr(format!("{} has no effect: {reason}", key.escape_debug()));
            }
            let set_count = KEYS.iter().filter(|key| config.sources.of(key.name).is_set()).count();
            print(&format!(
                "the configuration is good: {set_count} of {} keys are set, the others have defaults\n",
                KEYS.len()
            ))
        }
    }
}

impl ResourceArgs {
    fn owner(&self) -> (ConfigOwner, String) {
        match (&self.client_metrics, self.broker) {
            (Some(name), _) => (ConfigOwner::ClientMetrics(name.clone()), format!("client metrics {name}")),
            (None, Some(id)) => (ConfigOwner::Broker(id), format!("broker {id}")),
            (None, None) => (ConfigOwner::Brokers, "all brokers".to_owned()),
        }
    }
}

async fn alter(
    remote: &ConnectionArgs,
    resource: &ResourceArgs,
    changes: Vec<ConfigChange>,
) -> Result<(), CliError> {
    let (owner, resource) = resource.owner();
    let client = remote.client().await?;
    warn_of_unset_keys(&changes, client.configs(&owner)).await;
    client.alter_configs(&owner, &changes).await?;
    print(&format!("{resource}: {} changed\n", plural(changes.len(), "configuration")))
}

/// Warns of each removed key that is not set, and so may be mistyped. It reads `current` only if a key is removed.
pub(super) async fn warn_of_unset_keys(
    changes: &[ConfigChange],
    current: impl Future<Output = Result<Vec<klamm_client::ConfigEntry>, klamm_client::Error>>,
) {
    let removed = Vec::from_iter(
        changes.iter().filter_map(|one| if let ConfigChange::Delete(key) = one { Some(key) } else { None }),
    );
    if !removed.is_empty()
        && let Ok(current) = current.await
    {
        for key in
            removed.into_iter().filter(|key| !current.iter().any(|entry| entry.own && entry.name == **key))
        {
            print_stderr(format_args!("warning: {key} was not set"));
        }
    }
}

async fn load(args: &ServeArgs) -> Result<Config, CliError> {
    Ok(args.configure(&*Env::os().disk).await?.0)
}

/// Fails if a broker could not start with a translated file, although each of its settings is valid. Kafka needs no `--insecure`, so the
/// need for that flag is only a note.
async fn check_translated_config(mut serve: ServeArgs) -> Result<(), CliError> {
    if let Err(insecure_error @ ConfigError::Open { .. }) = serve.configure(&*Env::os().disk).await {
        print_stderr(format!("note: {insecure_error}"));
        serve.insecure = true;
    }
    let mut config = load(&serve).await?;
    if let Err(insecure_error) = check_plan(&config) {
        config.insecure = true;
        check_plan(&config).map_err(CliError::failed)?;
        print_stderr(format!("note: {insecure_error}"));
    }
    print_changed_defaults(&config);
    Ok(())
}

fn print_changed_defaults(config: &Config) {
    for change in config.changed_defaults() {
        print_stderr(format!("note: changed in 0.2.0: {change}"));
    }
}

fn print_translated_properties(text: &str) -> Result<(), CliError> {
    let settings = kafka::translate(text);
    let lines: String = settings.iter().map(|setting| format!("{setting}\n")).collect();
    print(&lines)?;
    print_stderr(kafka::Summary::of(&settings).to_string());
    let refused: Vec<_> = settings
        .iter()
        .filter_map(|setting| Some(format!("{}: {}", setting.key, setting.refusal()?)))
        .collect();
    if refused.is_empty() { Ok(()) } else { Err(CliError::failed(refused.join("\nklamm: "))) }
}
