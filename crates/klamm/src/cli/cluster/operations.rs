//! `klamm cluster may-stop`, `klamm cluster disks` and the health, and the client of the brokers' private API for them.

use std::time::Duration;

use clap::Args;
use klamm_broker::operations::{
    API, CLIENT_ID, DiskPlan, Health, PlacementAction, Request, Response, Verdict,
};
use klamm_client::Client;
use prost::Message as _;
use serde_json::json;

use crate::cli::{
    CliError,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const UNSUPPORTED: &str = "no broker supports this command; it needs one of Klamm 0.1.4 or later";

/// The arguments of `klamm cluster may-stop`.
#[derive(Debug, Args)]
pub(crate) struct MayStopArgs {
    /// The broker's id
    broker: i32,
    /// Wait up to this many seconds until the broker may stop
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Accept the outages and losses that no waiting avoids
    #[arg(long)]
    allow_outage: bool,
    #[command(flatten)]
    list: OutputArgs,
}

/// Sends a request to the controller, or else to another broker that supports it. Returns None if none does.
async fn call(client: &Client, request: Request) -> klamm_client::Result<Option<Vec<u8>>> {
    let (metadata, client) = (client.refresh(Some(&[]), false).await?, client.with_id(CLIENT_ID));
    let mut brokers = Vec::from_iter(metadata.brokers.keys().copied());
    brokers.sort_by_key(|id| *id != metadata.controller);
    let mut result = Ok(None);
    for id in brokers {
        match client.call_extension(id, API, vec![request.encode_to_vec().into()], CALL_TIMEOUT).await {
            Ok(Some(body)) => return Ok(Some(body.into())),
            Ok(None) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

fn decode(body: Option<Vec<u8>>) -> Result<Option<Response>, CliError> {
    let Some(body) = body else { return Ok(None) };
    let mut response = Response::decode(&body[..]).map_err(CliError::failed)?;
    response.error.take().map_or(Ok(Some(response)), |error| Err(CliError::failed(error)))
}

pub(super) async fn placement(
    client: &Client,
    action: PlacementAction,
) -> Result<Option<Response>, CliError> {
    decode(call(client, Request { placement: Some(action.into()), ..Request::default() }).await?)
}

/// Returns the brokers' peer addresses. There are none unless the brokers replicate to their own disks.
pub(super) async fn seeds(client: &Client) -> Result<Vec<String>, CliError> {
    let response = decode(call(client, Request { seeds: true, ..Request::default() }).await?)?;
    let seeds = response.and_then(|response| response.seeds).map(|seeds| seeds.addresses);
    seeds.ok_or_else(|| CliError::failed("the brokers don't name their peer addresses"))
}

/// Returns None if the brokers don't tell this user.
pub(super) async fn health(client: &Client) -> Result<Option<Health>, CliError> {
    let body = call(client, Request { health: true, ..Request::default() }).await?;
    Ok(decode(body).ok().flatten().and_then(|response| response.health))
}

pub(super) async fn may_stop(
    client: &Client,
    MayStopArgs { broker, wait, allow_outage, list }: &MayStopArgs,
) -> Result<(), CliError> {
    let clock = &client.env().clock;
    let deadline = clock.monotonic() + Duration::from_secs((*wait).into());
    let Verdict { blockers, outages } = loop {
        let response = match call(client, Request { may_stop: Some(*broker), ..Request::default() }).await {
            Err(error) if error.is_retriable() && clock.monotonic() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            response => decode(response?)?,
        };
        let verdict =
            response.and_then(|response| response.verdict).ok_or_else(|| CliError::failed(UNSUPPORTED))?;
        if verdict.blockers.is_empty() || clock.monotonic() >= deadline {
            break verdict;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let may_stop = blockers.is_empty() && (outages.is_empty() || *allow_outage);
    if list.output == OutputFormat::Json {
        print_json(&json!({ "may_stop": may_stop, "blockers": blockers, "warnings": outages }))?;
    } else if may_stop {
        outages.iter().for_each(|outage| print_stderr(format!("warning: {outage}")));
        print(&format!("broker {broker} may stop\n"))?;
    }
    match (may_stop, blockers.is_empty()) {
        (true, _) => Ok(()),
        (_, false) => {
            Err(CliError::failed(format!("broker {broker} should not stop now: {}", blockers.join("; "))))
        }
        (_, true) => Err(CliError::failed(format!(
            "broker {broker} can't stop without harm: {}; --allow-outage accepts that",
            outages.join("; ")
        ))),
    }
}

pub(super) async fn list_disks(client: &Client, args: &OutputArgs) -> Result<(), CliError> {
    let response =
        placement(client, PlacementAction::Describe).await?.ok_or_else(|| CliError::failed(UNSUPPORTED))?;
    if response.disks.is_empty() {
        return Err(CliError::failed("this cluster does not replicate to its brokers' disks"));
    }
    disk_table(&response.disks).print(args)
}

pub(super) fn disk_table(disks: &[DiskPlan]) -> OutputTable {
    let mut table = OutputTable::new(&["broker", "rack", "bytes", "free", "planned", "incoming", "missing"]);
    for disk in disks {
        table.push(vec![
            json!(disk.broker),
            json!(Some(&disk.rack).filter(|rack| !rack.is_empty())),
            json!(disk.bytes),
            json!(disk.free_bytes),
            json!(disk.planned_bytes),
            json!(Vec::from_iter(disk.incoming.keys())),
            json!(disk.incoming.values().sum::<u64>()),
        ]);
    }
    table
}
