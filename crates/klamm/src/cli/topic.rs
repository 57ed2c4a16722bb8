//! `klamm topic`: creates, lists, describes, alters and deletes topics. The submodules copy, move and fork them.

mod copy;
mod fork;
mod relocate;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use klamm_client::{
    ApiKey, At, Client, ConfigChange, ConfigEntry, ConfigOwner, Effect, Error, NewTopic, Topic,
    TopicPartition,
};
use serde_json::{Value, json};

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    parse_config,
    say::plural,
    suggest,
};

/// The subcommands of `klamm topic`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create a topic
    #[command(after_help = "\
Examples:
  klamm topic create orders
  klamm topic create orders -p 6 -r 3
  klamm topic create archive -c retention.ms=-1 -c compression.type=zstd
  klamm topic create scratch -c klamm.storage.class=memory      in memory only (Klamm)")]
    Create(CreateArgs),
    /// List topics
    #[command(after_help = "\
Examples:
  klamm topic list
  klamm topic list --all -o json | jq -r '.[].topic'")]
    List {
        /// Include internal topics, such as __consumer_offsets
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Show partitions, offsets and configuration of a topic, or of all
    #[command(after_help = "\
Examples:
  klamm topic describe orders
  klamm topic describe orders --defaults       every configuration key, not only those that were set
  klamm topic describe -o json")]
    Describe(DescribeArgs),
    /// Give a topic more partitions, or change its configuration
    #[command(after_help = "\
Examples:
  klamm topic alter orders -p 12
  klamm topic alter orders -c retention.ms=7d -c max.message.bytes=2000000
  klamm topic alter orders --delete-config retention.ms       back to the default")]
    Alter(AlterArgs),
    /// Move a topic to another storage class, with all records, offsets and groups (Klamm)
    #[command(after_help = "\
Clients are not interrupted. The command shows the progress; the move continues if the command exits.

Examples:
  klamm topic move orders --class object
  klamm topic move orders --class disk         back again, even during a move")]
    Move(MoveArgs),
    /// Create a topic that starts with the records of another one, without copying them (Klamm)
    #[command(after_help = "\
Examples:
  klamm topic fork orders orders-test                      all current records
  klamm topic fork orders@1200 orders-test                 those before offset 1200 of each partition
  klamm topic fork orders@2026-11-21T10:00 orders-test     those before a time")]
    Fork(ForkArgs),
    /// Copy a range of records to another topic or cluster
    Copy(Box<copy::CopyArgs>),
    /// Return dead letters to their topics
    Redrive(Box<copy::RedriveArgs>),
    /// Delete topics and their records
    #[command(after_help = "\
Examples:
  klamm topic delete orders
  klamm topic delete one two three")]
    Delete {
        /// The topics; also -t or --topic
        #[arg(id = "topic", required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Skip the topics that do not exist; without this, a missing one keeps all
        #[arg(long)]
        if_exists: bool,
    },
}

/// The arguments of `klamm topic create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The topic; also -t or --topic
    #[arg(id = "topic", value_name = "NAME")]
    name: String,
    /// How many partitions [default: the broker's]
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// How many replicas [default: the broker's]
    #[arg(short, long, visible_alias = "replication-factor", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A configuration of the topic; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Succeed if the topic exists already
    #[arg(long)]
    if_not_exists: bool,
}

/// The arguments of `klamm topic describe`.
#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// The topic; also -t or --topic [default: all]
    #[arg(id = "topic", value_name = "NAME")]
    name: Option<String>,
    /// Also the configuration keys that have their defaults
    #[arg(long)]
    defaults: bool,
    #[command(flatten)]
    list: OutputArgs,
}

/// The arguments of `klamm topic alter`.
#[derive(Debug, Args)]
pub(crate) struct AlterArgs {
    /// The topic; also -t or --topic
    #[arg(id = "topic", value_name = "NAME")]
    name: String,
    /// The new number of partitions; more than now
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Set a configuration; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Reset a configuration to its default; may be repeated
    #[arg(long, value_name = "KEY")]
    delete_config: Vec<String>,
}

/// The arguments of `klamm topic move`.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The topic; also -t or --topic
    #[arg(id = "topic", value_name = "NAME")]
    pub(super) name: String,
    /// The storage class: disk, memory, replicated, tiered, object, postgres, redis or tikv (experimental); the broker needs a store for it
    #[arg(long, value_name = "CLASS")]
    pub(super) class: String,
    /// Do not wait until the topic has moved
    #[arg(long)]
    pub(super) no_wait: bool,
}

/// The arguments of `klamm topic fork`.
#[derive(Debug, Args)]
pub(crate) struct ForkArgs {
    /// The topic to fork, with the offset or the time before which its records are taken
    #[arg(value_name = "SOURCE[@OFFSET|@TIME]")]
    pub(super) source: String,
    /// The new topic
    pub(super) name: String,
    /// A configuration of the new topic, instead of its source's; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = parse_config)]
    pub(super) config: Vec<(String, String)>,
}

/// Runs `klamm topic`.
pub(super) async fn run(command: TopicCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    match command {
        TopicCommand::Create(args) => create(&client, args).await,
        TopicCommand::List { all, list } => self::list(&client, all, &list).await,
        TopicCommand::Describe(args) => describe(&client, &args).await,
        TopicCommand::Alter(args) => alter(&client, args).await,
        TopicCommand::Move(args) => relocate::run(&client, &args).await,
        TopicCommand::Fork(args) => fork::run(&client, args).await,
        TopicCommand::Copy(args) => Box::pin(copy::copy(*args, remote)).await,
        TopicCommand::Redrive(args) => Box::pin(copy::redrive(*args, remote)).await,
        TopicCommand::Delete { names, if_exists } => delete(&client, names, if_exists).await,
    }
}

async fn create(client: &Client, args: CreateArgs) -> Result<(), CliError> {
    let CreateArgs { name, partitions, replicas, config: configs, if_not_exists } = args;
    let new = NewTopic { name, partitions, replicas, configs };
    match client.create_topic(&new).await {
        Ok(()) => {}
        Err(error)
            if if_not_exists && error.code() == Some(klamm_client::ErrorCode::TOPIC_ALREADY_EXISTS) =>
        {
            return print(&format!("topic {} exists already\n", new.name));
        }
        Err(error) => return Err(error.into()),
    }
    let count = client.topic(&new.name, false).await?.partitions.len();
    print(&format!("created topic {} with {}\n", new.name, plural(count, "partition")))
}

async fn list(client: &Client, all: bool, args: &OutputArgs) -> Result<(), CliError> {
    let mut listing = OutputTable::new(&["topic", "partitions", "replicas"]);
    for topic in client.topics().await?.iter().filter(|topic| all || !is_internal(topic)) {
        let replicas = topic.partitions.first().map(|partition| partition.replicas.len());
        listing.push(vec![json!(topic.name), json!(topic.partitions.len()), json!(replicas)]);
    }
    listing.print(args)
}

fn is_internal(topic: &Topic) -> bool {
    topic.internal || topic.name.starts_with("__")
}

async fn describe(client: &Client, args: &DescribeArgs) -> Result<(), CliError> {
    let topics = match &args.name {
        Some(name) => vec![client.topic(name, false).await?],
        None => client.topics().await?.into_iter().filter(|topic| !is_internal(topic)).collect(),
    };
    let configs_served = client.serves(ApiKey::DescribeConfigs).await?;
    let (mut text, mut all) = (String::new(), Vec::new());
    for topic in &topics {
        let listing = partitions_table(client, topic).await?;
        let configs = if configs_served {
            Some(client.configs(&ConfigOwner::Topic(topic.name.clone())).await?)
        } else {
            None
        };
        let shown = |config: &&ConfigEntry| args.defaults || config.own;
        let configs: Option<Vec<_>> = configs.as_ref().map(|all| all.iter().filter(shown).collect());
        if args.list.output == OutputFormat::Json {
            let entry = |config: &&ConfigEntry| (config.name.clone(), json!(config.value));
            let configs = configs.map(|all| Value::Object(all.iter().map(entry).collect()));
            let (id, partitions) = (topic.id.to_string(), listing.json());
            all.push(json!({"topic": topic.name, "id": id, "partitions": partitions, "configs": configs}));
            continue;
        }
        text.push_str(&format!(
            "{}{} (id {})\n",
            if text.is_empty() { "" } else { "\n" },
            topic.name,
            topic.id
        ));
        text.push_str(&listing.table());
        match configs {
            None => text.push_str("configuration: not known; this broker does not serve DescribeConfigs\n"),
            Some(configs) if configs.is_empty() => text.push_str("configuration: all defaults\n"),
            Some(configs) => configs.iter().for_each(|config| {
                let value = config.value.as_deref().unwrap_or("(hidden)");
                text.push_str(&format!("{}={value}\n", config.name));
            }),
        }
    }
    match args.list.output {
        OutputFormat::Json => print_json(&Value::Array(all)),
        OutputFormat::Table => print(&text),
    }
}

async fn partitions_table(client: &Client, topic: &Topic) -> Result<OutputTable, Error> {
    let topic_partition = |index| TopicPartition::new(topic.name.clone(), index);
    let led: Vec<_> = topic
        .partitions
        .iter()
        .filter(|partition| partition.leader >= 0)
        .map(|partition| topic_partition(partition.index))
        .collect();
    let begins = client.offsets(&led, At::Earliest, false).await?;
    let ends = client.offsets(&led, At::Latest, false).await?;
    let mut listing = OutputTable::new(&["partition", "leader", "epoch", "replicas", "isr", "begin", "end"]);
    for partition in &topic.partitions {
        let leader = (partition.leader >= 0).then_some(partition.leader);
        let (begin, end) =
            (begins.get(&topic_partition(partition.index)), ends.get(&topic_partition(partition.index)));
        listing.push(vec![
            json!(partition.index),
            json!(leader),
            json!(partition.leader_epoch),
            json!(partition.replicas),
            json!(partition.isr),
            json!(begin),
            json!(end),
        ]);
    }
    Ok(listing)
}

async fn alter(client: &Client, args: AlterArgs) -> Result<(), CliError> {
    let set = args.config.into_iter().map(|(key, value)| ConfigChange::Set(key, value));
    let delete = args.delete_config.iter().cloned().map(ConfigChange::Delete);
    let changes: Vec<_> = set.chain(delete).collect();
    if changes.is_empty() && args.partitions.is_none() {
        return Err(CliError::failed("nothing to alter: give -p N, -c KEY=VALUE or --delete-config KEY"));
    }
    client.topic(&args.name, false).await?;
    // Brokers accept the deletion of an unknown key, so a mistyped key would appear to succeed.
    if !args.delete_config.is_empty() && client.serves(ApiKey::DescribeConfigs).await? {
        let known = client.configs(&ConfigOwner::Topic(args.name.clone())).await?;
        let is_known = |key: &&String| known.iter().any(|config| config.name == **key);
        if let Some(unknown) = args.delete_config.iter().find(|key| !is_known(key)) {
            let hint = format!("`klamm topic describe {} --defaults` shows all", args.name);
            return Err(CliError::failed(format!(
                "topic {} has no configuration {unknown}; {hint}",
                args.name
            )));
        }
    }
    let mut text = String::new();
    if let Some(count) = args.partitions {
        if !changes.is_empty() {
            client
                .alter_topic_configs(&[(args.name.clone(), changes.clone())], Effect::Validate)
                .await?
                .remove(0)?;
        }
        client.grow_topic(&args.name, count).await?;
        text = format!("topic {} has {} now\n", args.name, plural(count as usize, "partition"));
    }
    let mut altered = Ok(());
    if !changes.is_empty() {
        altered = client.alter_configs(&ConfigOwner::Topic(args.name.clone()), &changes).await;
        if altered.is_ok() {
            text += &format!("topic {}: {} changed\n", args.name, plural(changes.len(), "configuration"));
        }
    }
    // Print last, so that a closed standard output can't prevent a change.
    let printed = print(&text);
    altered?;
    printed
}

async fn delete(client: &Client, mut names: Vec<String>, if_exists: bool) -> Result<(), CliError> {
    let (mut text, mut failed, mut seen) = (String::new(), Vec::new(), BTreeSet::new());
    names.retain(|name| seen.insert(name.clone()));
    let is_missing =
        |error: &Error| error.code() == Some(klamm_client::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    if names.len() > 1 {
        let metadata = client.refresh(Some(&names), false).await?;
        for topic in names.iter().filter_map(|name| metadata.topics.get(name)) {
            let error = Error::Refused {
                what: format!("can't delete topic {}", topic.name),
                code: topic.error,
                message: None,
            };
            if is_missing(&error) && !if_exists {
                let error = suggest::append(&error, &suggest::topic(client, &topic.name).await);
                return Err(CliError::failed(format!(
                    "{error}\nklamm: no topic was deleted; --if-exists skips missing ones"
                )));
            } else if topic.error.is_err() && !error.is_retriable() {
                return Err(CliError::failed(format!("{error}\nklamm: no topic was deleted")));
            }
        }
        // Delete on the cluster covers all topics, but Metadata does not show that. So a user who seems to lack all rights just tries.
        let mut refused = client.undeletable_topics(&names).await?;
        let existing = Vec::from_iter(
            names.iter().filter_map(|name| metadata.topics.get(name)).filter(|topic| topic.error.is_ok()),
        );
        if refused.len() == existing.len() {
            refused.clear();
        }
        refused.extend(existing.iter().filter(|topic| topic.internal).map(|topic| topic.name.clone()));
        if let Some(name) = refused.first() {
            return Err(CliError::failed(format!(
                "no topic was deleted: {name} is internal, or this user may not delete it"
            )));
        }
    }
    for (name, result) in client.delete_topics(&names).await? {
        match result {
            Ok(()) => text += &format!("deleted topic {name}\n"),
            Err(error) if is_missing(&error) && if_exists => {}
            Err(error) if is_missing(&error) => {
                failed.push(suggest::append(&error, &suggest::topic(client, &name).await));
            }
            Err(error) => failed.push(error.to_string()),
        }
    }
    let printed = print(&text);
    if failed.is_empty() { printed } else { Err(CliError::failed(failed.join("\nklamm: "))) }
}
