//! `klamm team cap` and `klamm team list`.

use clap::{ArgGroup, Args};
use klamm_api::access::{AccessClient, Team};
use klamm_node::config::Kind;
use serde_json::{Value, json};

use crate::cli::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, OutputTable, print},
    units,
};

/// The value of a flag that removes its cap.
const NO_CAP: &str = "none";

/// The arguments of `klamm team cap`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("caps").required(true).multiple(true))]
pub(crate) struct CapArgs {
    /// The team
    name: String,
    /// The partitions of all its topics, or none
    #[arg(long, group = "caps", value_name = "COUNT", value_parser = count)]
    partitions: Option<Cap>,
    /// The stored bytes of all its topics, without replicas, or none
    #[arg(long, group = "caps", value_name = "SIZE", value_parser = size)]
    bytes: Option<Cap>,
    /// Its groups, or none
    #[arg(long, group = "caps", value_name = "COUNT", value_parser = count)]
    groups: Option<Cap>,
    /// The schema versions of all its subjects, or none
    #[arg(long, group = "caps", value_name = "COUNT", value_parser = count)]
    schemas: Option<Cap>,
    /// The producers that its partitions remember, or none
    #[arg(long, group = "caps", value_name = "COUNT", value_parser = count)]
    producers: Option<Cap>,
    /// The longest retention of a topic that is not only compacted, or none
    #[arg(long, group = "caps", value_name = "DURATION", value_parser = duration)]
    retention: Option<Cap>,
    /// The storage classes that its topics may have, or all
    #[arg(long, group = "caps", value_name = "CLASS,...", value_delimiter = ',')]
    classes: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy)]
struct Cap(Option<u64>);

#[derive(Debug, thiserror::Error)]
#[error("expected {0}, or {NO_CAP}")]
struct InvalidCap(&'static str);

fn cap(text: &str, number: Option<u64>, expected: &'static str) -> Result<Cap, InvalidCap> {
    if text == NO_CAP {
        Ok(Cap(None))
    } else {
        number.map(|number| Cap(Some(number))).ok_or(InvalidCap(expected))
    }
}

fn count(text: &str) -> Result<Cap, InvalidCap> {
    cap(text, text.parse().ok(), "a whole number")
}

fn size(text: &str) -> Result<Cap, InvalidCap> {
    cap(text, units::size(text), "a size such as 200GB")
}

fn duration(text: &str) -> Result<Cap, InvalidCap> {
    let ms = units::number(Kind::Millis { min: 1, max: i64::MAX }, text);
    cap(text, ms.filter(|_| text.ends_with(char::is_alphabetic)), "a duration with its unit, such as 30d")
}

/// Changes the named caps, and keeps the others.
pub(super) async fn set(args: CapArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let access = AccessClient::of(&remote.client().await?);
    let mut team = access.teams().await?.into_iter().find(|team| team.name == args.name);
    let mut caps = team.as_ref().map(|team| team.caps.clone()).unwrap_or_default();
    for (current, new) in [
        (&mut caps.partitions, args.partitions),
        (&mut caps.stored_bytes, args.bytes),
        (&mut caps.groups, args.groups),
        (&mut caps.schemas, args.schemas),
        (&mut caps.producers, args.producers),
        (&mut caps.retention_ms, args.retention),
    ] {
        *current = new.map_or(*current, |Cap(cap)| cap);
    }
    if let Some(classes) = args.classes {
        caps.classes = if classes == ["all"] { Vec::new() } else { classes };
    }
    // The broker says why a team is missing from the list.
    access.set_caps(&args.name, caps.clone()).await?;
    team.iter_mut().for_each(|team| team.caps = caps.clone());
    print(&table(Vec::from_iter(team)).table())
}

pub(super) async fn list(args: &OutputArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let teams = AccessClient::of(&remote.client().await?).teams().await?;
    if args.output == OutputFormat::Table {
        return table(teams).print(args);
    }
    let mut listing = OutputTable::new(&[
        "team",
        "prefixes",
        "partitions",
        "partitions_cap",
        "bytes",
        "bytes_cap",
        "groups",
        "groups_cap",
        "schemas",
        "schemas_cap",
        "producers",
        "producers_cap",
        "retention_ms_cap",
        "classes",
    ]);
    for team in teams {
        let amounts = amounts(&team).into_iter().flat_map(|(used, cap)| [json!(used), json!(cap)]);
        let rules = [json!(team.caps.retention_ms), json!(team.caps.classes)];
        listing
            .push([json!(team.name), json!(team.prefixes)].into_iter().chain(amounts).chain(rules).collect());
    }
    listing.print(args)
}

/// Returns the use and the cap of partitions, bytes, groups, schemas and producers.
fn amounts(Team { caps, usage, .. }: &Team) -> [(Option<u64>, Option<u64>); 5] {
    [
        (Some(usage.partitions), caps.partitions),
        (usage.stored_bytes, caps.stored_bytes),
        (usage.groups, caps.groups),
        (Some(usage.schemas), caps.schemas),
        (usage.producers, caps.producers),
    ]
}

fn table(teams: Vec<Team>) -> OutputTable {
    let mut table = OutputTable::new(&[
        "team",
        "prefixes",
        "partitions",
        "bytes",
        "groups",
        "schemas",
        "producers",
        "retention_ms",
        "classes",
    ]);
    let cell = |(used, cap): (Option<u64>, Option<u64>)| {
        let used = used.map_or_else(|| "unknown".to_owned(), |used| used.to_string());
        Value::from(cap.map(|cap| format!("{used} of {cap}")).unwrap_or(used))
    };
    for team in teams {
        let rules = [json!(team.caps.retention_ms), json!(team.caps.classes)];
        table.push(
            [json!(team.name), json!(team.prefixes)]
                .into_iter()
                .chain(amounts(&team).map(cell))
                .chain(rules)
                .collect(),
        );
    }
    table
}
