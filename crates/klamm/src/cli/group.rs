//! `klamm group`: lists, describes, resets and deletes classic, consumer, share and streams groups. For a share group, the start offsets
//! take the place of committed offsets.

mod config;
mod streams;

use clap::{Args, Subcommand};
use klamm_client::{Client, ErrorCode, GroupDetails, GroupType};
use serde_json::{Value, json};

use self::config::GroupConfigCommand;
use super::{
    CliError, ConnectionArgs, InvalidValue,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    reset::{self, ResetArgs},
    say::plural,
    suggest,
};

/// The subcommands of `klamm group`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List groups
    #[command(after_help = "\
Examples:
  klamm group list
  klamm group list --type share
  klamm group list -o json | jq -r '.[].group'")]
    List {
        /// Only groups of this type: classic, consumer, share or streams
        #[arg(long = "type", value_name = "TYPE", value_parser = parse_group_type)]
        group_type: Option<GroupType>,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Show a group's state, its members and their assignments, and the topology of a streams group
    #[command(after_help = "\
Examples:
  klamm group describe billing")]
    Describe(GroupArgs),
    /// Show a group's lag for each partition
    #[command(after_help = "\
Examples:
  klamm group lag billing
  klamm group lag billing --committed    as read_committed consumers see it
  klamm group lag billing -o json | jq 'map(.lag) | add'")]
    Lag {
        #[command(flatten)]
        one: GroupArgs,
        /// Count up to the first record of an open transaction (the last stable offset)
        #[arg(long)]
        committed: bool,
    },
    /// Reset a group's offsets; without --execute it only shows what would change
    #[command(after_help = reset::EXAMPLES)]
    Reset(ResetArgs),
    /// Delete a group that has no members, with its offsets
    #[command(after_help = "\
Examples:
  klamm group delete billing")]
    Delete {
        /// The group; also -g or --group
        group: String,
    },
    /// Delete a group's offsets in a topic that no member reads; a share group must have no members
    #[command(after_help = "\
Examples:
  klamm group delete-offsets billing --topic orders -p 3
  klamm group delete-offsets billing --topic orders")]
    DeleteOffsets {
        /// The group; also -g or --group
        group: String,
        /// The topic
        #[arg(short, long)]
        topic: String,
        /// The partition; not for a share group [default: all]
        #[arg(short, long)]
        partition: Option<i32>,
    },
    /// Show or change a group's configuration
    #[command(subcommand)]
    Config(GroupConfigCommand),
}

/// The arguments of a command that shows one group.
#[derive(Debug, Args)]
pub(crate) struct GroupArgs {
    /// The group; also -g or --group
    group: String,
    #[command(flatten)]
    list: OutputArgs,
}

/// Runs `klamm group`.
pub(super) async fn run(command: GroupCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    match command {
        GroupCommand::List { group_type, list } => self::list(&client, group_type, &list).await,
        GroupCommand::Describe(args) => describe(&client, &args).await,
        GroupCommand::Lag { one: args, committed } => {
            let offsets = lag_table(&client, &args.group, committed).await?;
            match args.list.output {
                OutputFormat::Json => print_json(&offsets.json()),
                OutputFormat::Table => print(&format_lag(&args.group, &offsets)),
            }
        }
        GroupCommand::Reset(args) => reset::run(&client, &args).await,
        GroupCommand::Delete { group } => {
            match client.delete_group(&group).await {
                Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
                    return Err(CliError::failed(suggest::append(
                        &error,
                        &suggest::group(&client, &group).await,
                    )));
                }
                deleted => deleted?,
            }
            print(&format!("deleted group {group}\n"))
        }
        GroupCommand::DeleteOffsets { group, topic, partition } => {
            delete_offsets(&client, &group, &topic, partition).await
        }
        GroupCommand::Config(command) => config::run(&client, command).await,
    }
}

async fn list(client: &Client, group_type: Option<GroupType>, args: &OutputArgs) -> Result<(), CliError> {
    let groups = match group_type {
        Some(group_type) => client.groups_of_type(group_type).await?,
        None => client.groups().await?,
    };
    let mut listing = OutputTable::new(&["group", "state", "kind", "protocol"]);
    let or_null = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
    for group in groups {
        listing.push(vec![
            json!(group.id),
            or_null(&group.state),
            or_null(&group.kind),
            or_null(&group.protocol),
        ]);
    }
    listing.print(args)
}

fn parse_group_type(text: &str) -> Result<GroupType, InvalidValue> {
    GroupType::named(text).ok_or(InvalidValue::GroupType)
}

/// Returns the group's details, or an error if the group does not exist.
async fn existing_group(client: &Client, group: &str) -> Result<GroupDetails, CliError> {
    match client.describe_group(group).await? {
        Some(described) => Ok(described),
        None => {
            let suggestion = suggest::group(client, group).await;
            Err(CliError::failed(format!(
                "there is no group {group}; `klamm group list` lists them{suggestion}"
            )))
        }
    }
}

async fn describe(client: &Client, args: &GroupArgs) -> Result<(), CliError> {
    let described = existing_group(client, &args.group).await?;
    if described.group_type == GroupType::Streams {
        let offsets = client.group_offsets(&args.group, false).await?;
        return streams::describe(&args.group, &described, &offsets, args.list.output);
    }
    let mut members = OutputTable::new(&["member", "client", "host", "partitions", "instance"]);
    for member in &described.members {
        let partitions: Vec<_> = member.assigned.iter().map(ToString::to_string).collect();
        members.push(vec![
            json!(member.id),
            json!(member.client),
            json!(member.host),
            json!(partitions),
            json!(member.instance),
        ]);
    }
    let offsets = lag_table(client, &args.group, false).await?;
    let GroupDetails { group_type, state, epoch, assignor, .. } = &described;
    if args.list.output == OutputFormat::Json {
        return print_json(&json!({
            "group": args.group, "kind": group_type.name(), "state": state, "epoch": epoch, "assignor": assignor,
            "members": members.json(), "offsets": offsets.json(),
        }));
    }
    let assignor = if assignor.is_empty() { String::new() } else { format!(", assignor {assignor}") };
    let members = if described.members.is_empty() { "no members\n".to_owned() } else { members.table() };
    let offsets = format_lag(&args.group, &offsets);
    print(&format!("{}: {state}{assignor}, {group_type} group\n{members}\n{offsets}", args.group))
}

async fn delete_offsets(
    client: &Client,
    group: &str,
    topic: &str,
    partition: Option<i32>,
) -> Result<(), CliError> {
    let partitions = client.partitions(topic, partition).await?;
    match (existing_group(client, group).await?.group_type, partition) {
        (GroupType::Share, None) => client.delete_share_offsets(group, topic).await?,
        (GroupType::Share, Some(_)) => {
            return Err(CliError::failed(format!(
                "{group} is a share group, whose offsets are deleted by topic; leave out -p"
            )));
        }
        _ => client.delete_offsets(group, &partitions).await?,
    }
    print(&format!(
        "deleted the offsets of group {group} in {} of {topic}\n",
        plural(partitions.len(), "partition")
    ))
}

fn format_lag(group: &str, offsets: &OutputTable) -> String {
    if offsets.is_empty() {
        format!("group {group} has no committed offsets\n")
    } else {
        offsets.without_unset("committed").table()
    }
}

async fn lag_table(client: &Client, group: &str, only_committed: bool) -> Result<OutputTable, CliError> {
    let offsets = client.group_offsets(group, only_committed).await?;
    if offsets.is_empty() {
        existing_group(client, group).await?;
    }
    let mut listing = OutputTable::new(&["topic", "partition", "committed", "end", "lag"]);
    for entry in &offsets {
        listing.push(vec![
            json!(entry.of.topic),
            json!(entry.of.partition),
            json!(entry.offset),
            json!(entry.end),
            json!(entry.lag),
        ]);
    }
    Ok(listing)
}
