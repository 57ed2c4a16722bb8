//! `klamm group config`: a group's own configuration, which may be set before the group exists.

use clap::Subcommand;
use klamm_client::{Client, ConfigChange, ConfigOwner, ErrorCode};
use serde_json::json;

use super::GroupArgs;
use crate::cli::{
    CliError,
    listing::{OutputTable, print},
    parse_config,
    say::{plural, print_stderr},
};

/// The subcommands of `klamm group config`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupConfigCommand {
    /// Show a group's configuration, with the defaults
    #[command(after_help = "\
Examples:
  klamm group config show workers")]
    Show(GroupArgs),
    /// Configure a group; it need not exist yet
    #[command(after_help = "\
Examples:
  klamm group config set workers share.auto.offset.reset=earliest
  klamm group config set workers klamm.share.retry.backoff.ms=10s
  klamm group config set billing consumer.session.timeout.ms=60000")]
    Set {
        /// The group; also -g or --group
        group: String,
        /// Keys and values
        #[arg(value_name = "KEY=VALUE", value_parser = parse_config, required = true)]
        values: Vec<(String, String)>,
    },
    /// Return keys to their defaults
    #[command(after_help = "\
Examples:
  klamm group config unset billing consumer.session.timeout.ms")]
    Unset {
        /// The group; also -g or --group
        group: String,
        /// The keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}

/// Runs `klamm group config`.
pub(super) async fn run(client: &Client, command: GroupConfigCommand) -> Result<(), CliError> {
    let (group, changes): (String, Vec<ConfigChange>) = match command {
        GroupConfigCommand::Show(args) => {
            let mut listing = OutputTable::new(&["key", "value", "set"]);
            for config in client.group_configs(&args.group).await? {
                listing.push(vec![json!(config.name), json!(config.value), json!(config.own)]);
            }
            return listing.print(&args.list);
        }
        GroupConfigCommand::Set { group, values } => {
            (group, values.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect())
        }
        GroupConfigCommand::Unset { group, keys } => {
            (group, keys.into_iter().map(ConfigChange::Delete).collect())
        }
    };
    crate::cli::config::warn_of_unset_keys(&changes, client.group_configs(&group)).await;
    client.alter_group_configs(&group, &changes).await?;
    for change in &changes {
        if let ConfigChange::Set(key, topic) = change
            && key == "errors.deadletterqueue.topic.name"
            && let Some(remedy) = dead_letter_obstacle(client, topic).await
        {
            print_stderr(format_args!(
                "warning: dead letters will wait, and eventually stop the group, until you {remedy}"
            ));
        }
    }
    print(&format!("group {group}: {} changed\n", plural(changes.len(), "configuration")))
}

/// Returns what has to be done before the brokers write dead letters to a topic. What the user may not read is taken to be in order.
async fn dead_letter_obstacle(client: &Client, topic: &str) -> Option<String> {
    const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";
    let value = |configs: &[klamm_client::ConfigEntry], key: &str| {
        configs.iter().find(|entry| entry.name == key)?.value.clone()
    };
    let broker = *client.known().brokers.keys().next().filter(|_| !topic.is_empty())?;
    let of_broker = client.configs(&ConfigOwner::Broker(broker)).await.unwrap_or_default();
    match value(&of_broker, "errors.deadletterqueue.topic.name.prefix") {
        Some(prefix) if !topic.starts_with(&prefix) => {
            return Some(format!("name a topic that begins with {prefix}"));
        }
        None if !topic.starts_with("dlq.") => {
            return Some("name a topic with the brokers' prefix, by default dlq.".to_owned());
        }
        _ => {}
    }
    let command = match client.configs(&ConfigOwner::Topic(topic.to_owned())).await {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => "create",
        Ok(configs) if value(&configs, ENABLE_KEY).as_deref() == Some("false") => "alter",
        _ => return None,
    };
    Some(format!("run `klamm topic {command} {topic} -c {ENABLE_KEY}=true`"))
}
