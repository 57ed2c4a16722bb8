//! `klamm group reset`: resets a group's offsets. Without `--execute` it is a dry run.

use std::{cmp::Ordering, collections::BTreeMap};

use clap::Args;
use klamm_client::{At, Client, TopicPartition};
use serde_json::json;

use super::{
    CliError, datetime,
    listing::{OutputArgs, OutputFormat, OutputTable},
    say::print_stderr,
    suggest,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  klamm group reset billing --topic orders --to earliest                    shows what would change
  klamm group reset billing --topic orders --to earliest --execute          applies it
  klamm group reset billing --topic orders -p 3 --to offset 1000 --execute
  klamm group reset billing --topic orders --to datetime 2026-11-21T10:00:00Z
  klamm group reset workers --share --topic orders --to earliest --execute  a new share group

The group must have no members: stop its consumers first.";

/// The arguments of `klamm group reset`.
#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// The group; also -g or --group
    group: String,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The partition [default: all]
    #[arg(short, long)]
    partition: Option<i32>,
    /// earliest, latest, offset N, or datetime TIME (UTC unless it names a zone)
    #[arg(long, num_args = 1..=2, required_unless_present = "KafkaTarget", conflicts_with = "KafkaTarget", value_names = ["WHERE", "VALUE"])]
    to: Vec<String>,
    #[command(flatten)]
    kafka_target: KafkaTarget,
    /// Create the group as a share group if it does not exist
    #[arg(long)]
    share: bool,
    /// Create the group although another one has a similar name
    #[arg(long)]
    create: bool,
    /// Apply the change; without this it is a dry run
    #[arg(long)]
    execute: bool,
    /// The default, as kafka-consumer-groups spells it
    #[arg(long = "dry-run", hide = true, conflicts_with = "execute")]
    _dry_run: bool,
    #[command(flatten)]
    list: OutputArgs,
}

/// The values of `--to`, as kafka-consumer-groups spells them.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct KafkaTarget {
    #[arg(long, hide = true)]
    to_earliest: bool,
    #[arg(long, hide = true)]
    to_latest: bool,
    #[arg(long, hide = true, value_name = "OFFSET")]
    to_offset: Option<String>,
    #[arg(long, hide = true, value_name = "TIME")]
    to_datetime: Option<String>,
}

impl ResetArgs {
    fn target_words(&self) -> Vec<String> {
        match &self.kafka_target {
            KafkaTarget { to_earliest: true, .. } => vec!["earliest".to_owned()],
            KafkaTarget { to_latest: true, .. } => vec!["latest".to_owned()],
            KafkaTarget { to_offset: Some(offset), .. } => vec!["offset".to_owned(), offset.clone()],
            KafkaTarget { to_datetime: Some(time), .. } => vec!["datetime".to_owned(), time.clone()],
            _ => self.to.clone(),
        }
    }
}

/// The parsed value of `--to`: a position to look up in each partition, or an absolute offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResetTarget {
    Position(At),
    Offset(i64),
}

/// The value of `--to` can't be parsed. Each variant holds the rejected input.
#[derive(Debug, thiserror::Error)]
enum InvalidTarget {
    #[error("--to offset {0}: expected a whole number from 0")]
    Offset(String),
    #[error("--to datetime {0}: expected a time such as 2026-11-21T10:00:00Z")]
    Datetime(String),
    #[error("--to {0}: expected earliest, latest, offset N or datetime TIME")]
    Unknown(String),
}

fn parse_reset_target(words: &[String]) -> Result<ResetTarget, InvalidTarget> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["earliest"] => Ok(ResetTarget::Position(At::Earliest)),
        ["latest"] => Ok(ResetTarget::Position(At::Latest)),
        ["offset", text] => match text.parse() {
            Ok(offset) if offset >= 0 => Ok(ResetTarget::Offset(offset)),
            _ => Err(InvalidTarget::Offset(text.to_owned())),
        },
        ["datetime", text] => match datetime::parse(text) {
            Some(ms) if ms >= 0 => Ok(ResetTarget::Position(At::Time(ms))),
            _ => Err(InvalidTarget::Datetime(text.to_owned())),
        },
        _ => Err(InvalidTarget::Unknown(words.join(" "))),
    }
}

/// Runs `klamm group reset`.
pub(super) async fn run(client: &Client, args: &ResetArgs) -> Result<(), CliError> {
    let target = parse_reset_target(&args.target_words()).map_err(CliError::failed)?;
    let partitions = client.partitions(&args.topic, args.partition).await?;
    // Setting the offsets of a group that does not exist creates the group.
    let reset = Box::pin(client.prepare_reset(&args.group, &partitions, args.share)).await?;
    if reset.current.is_empty() {
        let suggestion = suggest::group(client, &args.group).await;
        if !suggestion.is_empty() && args.execute && !args.create && !args.share {
            let group = &args.group;
            return Err(CliError::failed(format!(
                "group {group} does not exist, and only --create makes it{suggestion}"
            )));
        } else if !suggestion.is_empty() {
            print_stderr(format_args!("group {} does not exist yet{suggestion}", args.group));
        }
    }
    let new = match target {
        ResetTarget::Position(at) => client.offsets(&partitions, at, false).await?,
        ResetTarget::Offset(offset) => clamp_offset(client, &partitions, offset).await?,
    };
    let mut listing = OutputTable::new(&["topic", "partition", "current", "new"]);
    for (of, offset) in &new {
        listing.push(vec![json!(of.topic), json!(of.partition), json!(reset.current.get(of)), json!(offset)]);
    }
    if args.execute {
        reset.execute(client, &new).await?;
    }
    listing.print(&args.list)?;
    if !args.execute && args.list.output == OutputFormat::Table {
        print_stderr("nothing was changed: this was a dry run; --execute applies it");
    }
    Ok(())
}

/// Clamps the offset to each partition's range, and reports each adjustment on standard error.
async fn clamp_offset(
    client: &Client,
    partitions: &[TopicPartition],
    offset: i64,
) -> Result<BTreeMap<TopicPartition, i64>, CliError> {
    let clamped = client.nearest(partitions, offset).await?;
    for (partition, clamped) in &clamped {
        match offset.cmp(clamped) {
            Ordering::Less => {
                print_stderr(format!("offset {offset} is before the start of {partition}; using {clamped}"))
            }
            Ordering::Equal => {}
            Ordering::Greater => {
                print_stderr(format!("offset {offset} is beyond the end of {partition}; using {clamped}"))
            }
        }
    }
    Ok(clamped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_targets() {
        let check = |text: &str, expected: Option<ResetTarget>| {
            let words: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
            assert_eq!(parse_reset_target(&words).ok(), expected, "{text}");
        };
        check("earliest", Some(ResetTarget::Position(At::Earliest)));
        check("latest", Some(ResetTarget::Position(At::Latest)));
        check("offset 12", Some(ResetTarget::Offset(12)));
        check("datetime 1970-01-01T00:00:01Z", Some(ResetTarget::Position(At::Time(1000))));
        for bad in ["", "offset", "offset -1", "datetime", "datetime now", "earliest 3", "soon"] {
            check(bad, None);
        }
    }
}
