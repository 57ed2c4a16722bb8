//! `klamm client`: lists the connections of all brokers, with their load.

use clap::{Args, Subcommand, ValueEnum};
use klamm_api::access::{
    AccessClient, CONNECTION_ROWS_MAX, Connection, ConnectionQuery, ConnectionSort, Error,
};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    acl::principal,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

/// The topics that a table's cell names.
const TOPICS_SHOWN_MAX: usize = 3;

/// The subcommands of `klamm client`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// List the connections of all brokers, the busiest first (Klamm)
    #[command(after_help = "\
Examples:
  klamm client list
  klamm client list --by-client --sort connections     who has the most connections
  klamm client list --topic orders -o json

Rates cover the last 5 to 10 seconds. A user without Describe on the cluster sees only itself and its teams.")]
    List(ListArgs),
}

/// The arguments of `klamm client list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only the connections of this user
    #[arg(long)]
    user: Option<String>,
    /// Only those that have written or read records of this topic
    #[arg(short, long)]
    topic: Option<String>,
    /// Only those whose user, client id, software or address contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// One row for all connections with the same user, client id and software
    #[arg(long)]
    by_client: bool,
    /// The figure by which the rows descend
    #[arg(long, value_enum, default_value = "bytes")]
    sort: SortArg,
    /// The most rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=CONNECTION_ROWS_MAX as i64))]
    limit: u32,
    #[command(flatten)]
    list: OutputArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SortArg {
    Bytes,
    Requests,
    Errors,
    Throttled,
    Connections,
}

/// Runs `klamm client`.
pub(super) async fn run(
    ClientCommand::List(args): ClientCommand,
    remote: &ConnectionArgs,
) -> Result<(), CliError> {
    let sort = match args.sort {
        SortArg::Bytes => ConnectionSort::Bytes,
        SortArg::Requests => ConnectionSort::Requests,
        SortArg::Errors => ConnectionSort::Errors,
        SortArg::Throttled => ConnectionSort::Throttled,
        SortArg::Connections => ConnectionSort::Connections,
    };
    let ListArgs { topic, search, by_client, .. } = args;
    let query = ConnectionQuery {
        user: args.user.as_deref().map(principal),
        search,
        topic,
        by_client,
        sort,
        limit: args.limit as usize,
    };
    let list = match AccessClient::of(&remote.client().await?).connections(&query).await {
        Err(Error::NotServed) => return Err(CliError::failed("only Klamm's brokers list their connections")),
        list => list?,
    };
    match args.list.output {
        OutputFormat::Json => print_json(&json!(list.rows))?,
        OutputFormat::Table => print(&table(&list.rows, by_client).table())?,
    }
    let shown: u64 = list.rows.iter().map(|row| row.connections).sum();
    if shown < list.total {
        print_stderr(format_args!("these are {shown} of {} connections; --limit shows more", list.total));
    }
    match list.missing_brokers.is_empty() {
        true => Ok(()),
        false => {
            Err(CliError::failed(format!("the list is incomplete: {}", list.missing_brokers.join("; "))))
        }
    }
}

pub(super) fn table(rows: &[Connection], by_client: bool) -> OutputTable {
    let place: &[&str] = if by_client { &["connections"] } else { &["address", "broker"] };
    let figures =
        ["requests/s", "bytes_in/s", "bytes_out/s", "errors", "throttled_ms/s", "topics", "last_error"];
    let mut table = OutputTable::new(&[&["user", "client", "software"], place, &figures].concat());
    for row in rows {
        let user = row.user.as_deref().map(|user| user.strip_prefix("User:").unwrap_or(user));
        let software =
            (!row.software.is_empty()).then(|| format!("{} {}", row.software, row.software_version));
        let mut cells = vec![json!(user), json!(row.client_id), json!(software)];
        cells.extend(if by_client {
            vec![json!(row.connections)]
        } else {
            vec![
                json!(if row.connections == 0 {
                    format!("{} (closed)", row.address)
                } else {
                    row.address.clone()
                }),
                json!(row.broker),
            ]
        });
        let rates = row.rates;
        cells
            .extend([rates.requests, rates.bytes_in, rates.bytes_out].map(|rate| json!(rate.round() as u64)));
        let mut topics = Vec::from_iter(row.produces.union(&row.fetches).cloned());
        if topics.len() > TOPICS_SHOWN_MAX {
            topics.splice(TOPICS_SHOWN_MAX.., ["…".to_owned()]);
        }
        let topics = (!topics.is_empty()).then_some(topics);
        cells.extend([
            json!(row.errors),
            json!(rates.throttled_ms.round() as u64),
            json!(topics),
            json!(row.last_error),
        ]);
        table.push(cells);
    }
    table
}
