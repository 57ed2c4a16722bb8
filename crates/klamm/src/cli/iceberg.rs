//! `klamm iceberg`: shows the exports of topics to Iceberg tables, and replays their errors. Only the brokers need the feature `iceberg`.

use std::time::Duration;

use clap::Subcommand;
use klamm_api::iceberg::{ExportState, IcebergClient, ReplayStatus, TableDetails, TableStatus};
use klamm_client::{Client, ConfigOwner};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A replay that has not started counts as failed once the export has been stalled for this many polls.
const STALLED_POLLS_MAX: u32 = 150;

/// The subcommands of `klamm iceberg`.
#[derive(Debug, Subcommand)]
pub(crate) enum IcebergCommand {
    /// Show the tables' lag and errors, and how to read a table
    #[command(after_help = "\
Examples:
  klamm iceberg status
  klamm iceberg status orders    with snippets for DuckDB, pyiceberg, Spark and Trino

The topic setting klamm.iceberg.mode=append starts an export.")]
    Status {
        /// Only this topic, with a snippet for each reader
        topic: Option<String>,
        /// The catalog's URL in the snippets [default: from a broker's key http]
        #[arg(long, value_name = "URL", requires = "topic")]
        catalog_url: Option<String>,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Convert the rows of a topic's error table again, and move those that now fit to its table
    #[command(after_help = "\
Examples:
  klamm iceberg replay orders    after you have registered the missing schema, or changed a setting")]
    Replay {
        /// The exported topic
        topic: String,
        #[command(flatten)]
        list: OutputArgs,
    },
}

/// Runs `klamm iceberg`.
pub(super) async fn run(command: IcebergCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    match command {
        IcebergCommand::Status { topic, catalog_url, list } => {
            status(client, topic, catalog_url, &list).await
        }
        IcebergCommand::Replay { topic, list } => replay(&IcebergClient::of(&client), &topic, &list).await,
    }
}

async fn replay(iceberg: &IcebergClient, topic: &str, list: &OutputArgs) -> Result<(), CliError> {
    iceberg.replay(topic).await.map_err(CliError::failed)?;
    let failed = |reason: &str| {
        CliError::failed(format!("the replay has not finished: {}", reason.replace(char::is_control, " ")))
    };
    let mut stalled_polls = 0;
    let (rows, left) = loop {
        let status = iceberg.status(topic).await.map_err(CliError::failed)?;
        stalled_polls = if matches!(status.state, ExportState::Failing | ExportState::Paused) {
            stalled_polls + 1
        } else {
            0
        };
        match status.replay {
            None => return Err(failed("the export has restarted; run the command again")),
            Some(ReplayStatus { error: Some(reason), .. }) => return Err(failed(&reason)),
            Some(ReplayStatus { is_running: false, rows, .. }) => break (rows, status.error_rows),
            _ if stalled_polls > STALLED_POLLS_MAX => {
                return Err(failed(&status.message.unwrap_or_default()));
            }
            _ => tokio::time::sleep(REPLAY_POLL_INTERVAL).await,
        }
    };
    match list.output {
        OutputFormat::Json => print_json(&json!({"topic": topic, "replayed_rows": rows, "error_rows": left})),
        OutputFormat::Table => {
            print(&format!("replayed rows: {rows}; rows left in the error table: {left}\n"))
        }
    }
}

async fn status(
    client: Client,
    topic: Option<String>,
    catalog_url: Option<String>,
    list: &OutputArgs,
) -> Result<(), CliError> {
    let (iceberg, is_json) = (IcebergClient::of(&client), list.output == OutputFormat::Json);
    let Some(topic) = topic else {
        let tables = iceberg.statuses().await.map_err(CliError::failed)?;
        return if is_json { print_json(&json!(tables)) } else { print_tables(&client, &tables) };
    };
    let status = iceberg.status(&topic).await.map_err(CliError::failed)?;
    let catalog_url = match catalog_url {
        Some(url) => url,
        None => find_catalog_url(&client).await.unwrap_or_else(|| {
            print_stderr("no broker shows its HTTP address; pass --catalog-url, or replace HOST:PORT");
            "http://HOST:PORT/iceberg".to_owned()
        }),
    };
    let details = TableDetails::new(status, catalog_url);
    if is_json {
        return print_json(&json!(details));
    }
    print_tables(&client, std::slice::from_ref(&details.status))?;
    for gap in &details.status.gaps {
        print(&format!("gap: partition {}, offsets {} to {}\n", gap.partition, gap.from, gap.to - 1))?;
    }
    if let Some(location) = &details.status.location {
        print(&format!("location: {location}\n"))?;
    }
    details
        .snippets
        .iter()
        .try_for_each(|snippet| print(&format!("\n{}:\n{}\n", snippet.reader, snippet.text)))
}

fn print_tables(client: &Client, tables: &[TableStatus]) -> Result<(), CliError> {
    if tables.is_empty() {
        return print("no topic is exported; the topic setting klamm.iceberg.mode=append starts an export\n");
    }
    let now_ms = client.env().clock.wall_ms();
    let mut listing = OutputTable::new(&[
        "topic",
        "mode",
        "state",
        "broker",
        "lag",
        "rows",
        "errors",
        "files",
        "bytes",
        "commit_age_s",
    ]);
    for table in tables {
        listing.push(vec![
            json!(table.topic),
            json!(table.mode),
            json!(table.state),
            json!(table.broker),
            json!(table.lag),
            json!(table.rows),
            json!(table.error_rows),
            json!(table.data_files + table.delete_files),
            json!(table.bytes),
            json!(table.last_commit_ms.map(|time_ms| (now_ms - time_ms).max(0) / 1000)),
        ]);
    }
    print(&listing.table())?;
    for TableStatus { topic, message, gap_offsets, warnings, .. } in tables {
        if let Some(message) = message {
            // The message can quote a field's name, which a producer chose.
            print(&format!("{topic}: {}\n", message.replace(char::is_control, " ")))?;
        }
        for warning in warnings {
            let first = warning.partition.zip(warning.offset).map(|(partition, offset)| {
                format!(" (count: {}, first at offset {offset} of partition {partition})", warning.count)
            });
            print(&format!(
                "{topic}: warning: {}{}\n",
                warning.message.replace(char::is_control, " "),
                first.unwrap_or_default()
            ))?;
        }
        if *gap_offsets > 0 {
            print(&format!("{topic}: offsets that were deleted before their export: {gap_offsets}\n"))?;
        }
    }
    Ok(())
}

/// Derives the catalog's URL from the configuration of the first broker that serves HTTP on a fixed port.
async fn find_catalog_url(client: &Client) -> Option<String> {
    let metadata = client.refresh(Some(&[]), false).await.ok()?;
    for broker in metadata.brokers.values() {
        let Ok(configs) = client.configs(&ConfigOwner::Broker(broker.id)).await else { continue };
        let value = |name: &str| {
            configs
                .iter()
                .find(|entry| entry.name == name)
                .and_then(|entry| entry.value.as_deref())
                .unwrap_or_default()
        };
        let (host, port) = match value("http").rsplit_once(':') {
            None | Some((_, "0")) => continue,
            Some(("" | "0.0.0.0" | "[::]", port)) => (broker.address.rsplit_once(':')?.0, port),
            Some(address) => address,
        };
        let config = klamm_node::Config {
            listen: value("listen").to_owned(),
            listener_security_protocol_map: value("listener.security.protocol.map").to_owned(),
            http_ssl: value("http.ssl").to_owned(),
            ..klamm_node::Config::default()
        };
        let scheme = config.http_scheme(value("http"));
        return Some(format!(
            "{scheme}://{host}:{port}{}/iceberg",
            value("http.path.prefix").trim_end_matches('/')
        ));
    }
    None
}
