//! `klamm cluster upgrade`: shows the format levels that the brokers support, and raises the cluster's.

use std::ops::RangeInclusive;

use clap::Args;
use klamm_client::{BrokerFeature, Client, ErrorCode, FeatureLevels};
use klamm_model::FormatLevel;
use serde_json::json;

use crate::cli::{
    CliError,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

/// The arguments of `klamm cluster upgrade`.
#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    /// Only check whether the level can be raised
    #[arg(long)]
    dry_run: bool,
    /// Raise to this level instead of the newest
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    level: Option<i16>,
    /// First unregister these fenced brokers, which will not return
    #[arg(long, value_name = "ID,…", value_delimiter = ',', conflicts_with = "dry_run")]
    unregister: Vec<i32>,
    #[command(flatten)]
    list: OutputArgs,
}

/// Returns the format levels that a broker supports, or `None` if it has not responded. A broker that does not know the feature supports
/// only the first level.
fn supported_levels(broker: &BrokerFeature) -> Option<RangeInclusive<i16>> {
    let first = FormatLevel::FIRST.0;
    broker.has_responded.then(|| broker.supports.clone().unwrap_or(first..=first))
}

/// Runs `klamm cluster upgrade`.
pub(super) async fn run(client: &Client, args: &UpgradeArgs) -> Result<(), CliError> {
    for id in &args.unregister {
        client.unregister_broker(*id).await?;
        print_stderr(format!("broker {id} is unregistered"));
    }
    let features = client.feature_levels(FormatLevel::FEATURE).await?;
    let before = features.finalized.unwrap_or(FormatLevel::FIRST.0);
    let highest = features.brokers.iter().filter_map(supported_levels).map(|levels| *levels.end());
    let newest = highest.fold(before.max(FormatLevel::NEWEST.0), i16::max);
    let target = args.level.unwrap_or(newest);
    let refusal = if target == before {
        None
    } else {
        raise_format_level(client, &features, target, args.dry_run).await?
    };
    let (result, level, line) = if refusal.is_some() {
        ("refused", before, format!("the cluster stays at format level {before}"))
    } else if target == before {
        let suffix = if before == newest { ", the newest" } else { "" };
        ("unchanged", before, format!("the cluster is at format level {before}{suffix}"))
    } else if args.dry_run {
        ("possible", before, format!("the format level can be raised from {before} to {target}"))
    } else {
        ("raised", target, format!("the format level is raised from {before} to {target}"))
    };
    let brokers = broker_levels_table(&features.brokers);
    match args.list.output {
        OutputFormat::Table => print(&format!("{}{line}\n", brokers.table()))?,
        OutputFormat::Json => print_json(&json!({
            "result": result,
            "level": level,
            "previous_level": before,
            "target_level": target,
            "brokers": brokers.json(),
        }))?,
    }
    refusal.map_or(Ok(()), |reason| Err(CliError::failed(reason)))
}

/// Requests a format level from the controller. Returns the reason if the request is refused.
async fn raise_format_level(
    client: &Client,
    features: &FeatureLevels,
    level: i16,
    is_dry_run: bool,
) -> Result<Option<String>, CliError> {
    // A controller that does not know the feature can't list the brokers that lack it, so list them here.
    if features.controller_supports.is_none() {
        let is_behind =
            |broker: &&BrokerFeature| supported_levels(broker).is_some_and(|levels| *levels.end() < level);
        let behind =
            features.brokers.iter().filter(is_behind).map(|broker| format!("broker {}", broker.broker));
        let behind = behind.collect::<Vec<_>>().join(", ");
        return Ok(Some(format!(
            "format level {level} is not supported by {behind}; start them with a newer release (docs/operate/upgrading.md)"
        )));
    }
    match client.upgrade_feature(FormatLevel::FEATURE, level, is_dry_run).await {
        Ok(()) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION) => Ok(Some(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn broker_levels_table(brokers: &[BrokerFeature]) -> OutputTable {
    let mut listing = OutputTable::new(&["broker", "address", "state", "min_level", "max_level"]);
    for broker in brokers {
        let state = match (broker.is_fenced, broker.has_responded) {
            (true, _) => "fenced",
            (false, true) => "live",
            (false, false) => "unreachable",
        };
        let (min, max) = supported_levels(broker).map(RangeInclusive::into_inner).unzip();
        listing.push(vec![json!(broker.broker), json!(broker.address), json!(state), json!(min), json!(max)]);
    }
    listing
}
