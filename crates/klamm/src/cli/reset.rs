//! `klamm group reset`: moves a group's offsets. A dry run unless told otherwise.

use std::{cmp::Ordering, collections::BTreeMap};

use clap::Args;
use klamm_client::{At, Client, TopicPartition};
use serde_json::json;

use super::{
    Stop, datetime,
    listing::{ListArgs, Listing, Shape},
    say::say,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  klamm group reset billing --topic orders --to earliest                    shows what would change
  klamm group reset billing --topic orders --to earliest --execute          applies it
  klamm group reset billing --topic orders -p 3 --to offset 1000 --execute
  klamm group reset billing --topic orders --to datetime 2026-11-21T10:00:00Z
  klamm group reset workers --share --topic orders --to earliest --execute  a new share group

The group must have no members: stop its consumers first.";

/// What to move, and where to.
#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// The group
    group: String,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The partition [default: all]
    #[arg(short, long)]
    partition: Option<i32>,
    /// earliest, latest, offset N, or datetime TIME (UTC unless it names a zone)
    #[arg(long, num_args = 1..=2, required = true, value_names = ["WHERE", "VALUE"])]
    to: Vec<String>,
    /// Create the group as a share group if it does not exist
    #[arg(long)]
    share: bool,
    /// Apply the change; without this it is a dry run
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    list: ListArgs,
}

/// Where to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Place(At),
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

fn target(words: &[String]) -> Result<Target, InvalidTarget> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["earliest"] => Ok(Target::Place(At::Earliest)),
        ["latest"] => Ok(Target::Place(At::Latest)),
        ["offset", text] => match text.parse() {
            Ok(offset) if offset >= 0 => Ok(Target::Offset(offset)),
            _ => Err(InvalidTarget::Offset(text.to_owned())),
        },
        ["datetime", text] => match datetime::parse(text) {
            Some(ms) if ms >= 0 => Ok(Target::Place(At::Time(ms))),
            _ => Err(InvalidTarget::Datetime(text.to_owned())),
        },
        _ => Err(InvalidTarget::Unknown(words.join(" "))),
    }
}

/// Runs it.
pub(super) async fn run(client: &Client, args: &ResetArgs) -> Result<(), Stop> {
    let target = target(&args.to).map_err(Stop::failed)?;
    let partitions = client.partitions(&args.topic, args.partition).await?;
    // A group that does not exist is made by giving it offsets.
    let reset = Box::pin(client.prepare_reset(&args.group, &partitions, args.share)).await?;
    let new = match target {
        Target::Place(at) => client.offsets(&partitions, at, false).await?,
        Target::Offset(offset) => within(client, &partitions, offset).await?,
    };
    let mut listing = Listing::new(&["topic", "partition", "current", "new"]);
    for (of, offset) in &new {
        listing.push(vec![json!(of.topic), json!(of.partition), json!(reset.current.get(of)), json!(offset)]);
    }
    if args.execute {
        reset.execute(client, &new).await?;
    }
    listing.print(&args.list)?;
    if !args.execute && args.list.output == Shape::Table {
        say("nothing was changed: this was a dry run; --execute applies it");
    }
    Ok(())
}

/// The offset for each partition, cut to what that has. Says so on standard error.
async fn within(
    client: &Client,
    partitions: &[TopicPartition],
    offset: i64,
) -> Result<BTreeMap<TopicPartition, i64>, Stop> {
    let kept = client.nearest(partitions, offset).await?;
    for (of, kept) in &kept {
        match offset.cmp(kept) {
            Ordering::Less => say(format!("offset {offset} is before the start of {of}; using {kept}")),
            Ordering::Equal => {}
            Ordering::Greater => say(format!("offset {offset} is beyond the end of {of}; using {kept}")),
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets() {
        let check = |text: &str, expected: Option<Target>| {
            let words: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
            assert_eq!(target(&words).ok(), expected, "{text}");
        };
        check("earliest", Some(Target::Place(At::Earliest)));
        check("latest", Some(Target::Place(At::Latest)));
        check("offset 12", Some(Target::Offset(12)));
        check("datetime 1970-01-01T00:00:01Z", Some(Target::Place(At::Time(1000))));
        for bad in ["", "offset", "offset -1", "datetime", "datetime now", "earliest 3", "soon"] {
            check(bad, None);
        }
    }
}
