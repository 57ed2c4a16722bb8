//! `klamm group`: list, describe, lag, reset, delete.

use clap::{Args, Subcommand};
use klamm_client::{Client, GroupDescription};
use serde_json::{Value, json};

use super::{
    Remote, Stop,
    listing::{ListArgs, Listing, Shape, print, print_json},
    reset::{self, ResetArgs},
};

/// What to do with groups.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List consumer groups
    #[command(after_help = "\
Examples:
  klamm group list
  klamm group list -o json | jq -r '.[].group'")]
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Show a group's state, its members and their assignments
    #[command(after_help = "\
Examples:
  klamm group describe billing")]
    Describe(OneArgs),
    /// Show a group's lag for each partition
    #[command(after_help = "\
Examples:
  klamm group lag billing
  klamm group lag billing --committed    as read_committed consumers see it
  klamm group lag billing -o json | jq 'map(.lag) | add'")]
    Lag {
        #[command(flatten)]
        one: OneArgs,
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
        /// The group
        group: String,
    },
}

/// One group.
#[derive(Debug, Args)]
pub(crate) struct OneArgs {
    /// The group
    group: String,
    #[command(flatten)]
    list: ListArgs,
}

/// Runs it.
pub(super) async fn run(command: GroupCommand, remote: &Remote) -> Result<(), Stop> {
    let client = remote.client().await?;
    match command {
        GroupCommand::List { list } => self::list(&client, &list).await,
        GroupCommand::Describe(args) => describe(&client, &args).await,
        GroupCommand::Lag { one: args, committed } => {
            let offsets = lag(&client, &args.group, committed).await?;
            match args.list.output {
                Shape::Json => print_json(&offsets.json()),
                Shape::Table => print(&lag_text(&args.group, &offsets)),
            }
        }
        GroupCommand::Reset(args) => reset::run(&client, &args).await,
        GroupCommand::Delete { group } => {
            client.delete_group(&group).await?;
            print(&format!("deleted group {group}\n"))
        }
    }
}

async fn list(client: &Client, args: &ListArgs) -> Result<(), Stop> {
    let mut listing = Listing::new(&["group", "state", "kind", "protocol"]);
    let told = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
    for group in client.groups().await? {
        listing.push(vec![json!(group.id), told(&group.state), told(&group.kind), told(&group.protocol)]);
    }
    listing.print(args)
}

/// The group, or an error if there is none.
async fn known(client: &Client, group: &str) -> Result<GroupDescription, Stop> {
    match client.describe_group(group).await? {
        Some(described) => Ok(described),
        None => Err(Stop::failed(format!("there is no group {group}; `klamm group list` lists them"))),
    }
}

async fn describe(client: &Client, args: &OneArgs) -> Result<(), Stop> {
    let described = known(client, &args.group).await?;
    let mut members = Listing::new(&["member", "client", "host", "partitions"]);
    for member in &described.members {
        let partitions: Vec<_> = member.assigned.iter().map(ToString::to_string).collect();
        members.push(vec![json!(member.id), json!(member.client), json!(member.host), json!(partitions)]);
    }
    let offsets = lag(client, &args.group, false).await?;
    let GroupDescription { state, assignor, .. } = described;
    if args.list.output == Shape::Json {
        return print_json(&json!({
            "group": args.group, "state": state, "assignor": assignor,
            "members": members.json(), "offsets": offsets.json(),
        }));
    }
    let assignor = if assignor.is_empty() { String::new() } else { format!(", assignor {assignor}") };
    let members = if described.members.is_empty() { "no members\n".to_owned() } else { members.table() };
    print(&format!("{}: {state}{assignor}\n{members}\n{}", args.group, lag_text(&args.group, &offsets)))
}

fn lag_text(group: &str, offsets: &Listing) -> String {
    if offsets.is_empty() { format!("group {group} has no committed offsets\n") } else { offsets.table() }
}

async fn lag(client: &Client, group: &str, only_committed: bool) -> Result<Listing, Stop> {
    let all = client.lag(group, only_committed).await?;
    if all.is_empty() {
        known(client, group).await?;
    }
    let mut listing = Listing::new(&["topic", "partition", "committed", "end", "lag"]);
    for one in &all {
        listing.push(vec![
            json!(one.of.topic),
            json!(one.of.partition),
            json!(one.committed),
            json!(one.end),
            json!(one.records()),
        ]);
    }
    Ok(listing)
}
