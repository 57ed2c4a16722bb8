//! `GET /api/v1/overview/history`: the cluster's recent throughput, latency and lag, from this broker's memory.

use axum::Json;
use klamm_broker::history::Point;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// The recent metrics of the whole cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct History {
    /// The time between two points.
    interval_ms: u64,
    /// Whether the rates or the lag are left out. The rates need Describe on every topic, and the lag also on every group.
    restricted: bool,
    /// Up to 360 points, oldest first.
    points: Vec<HistoryPoint>,
}

/// The metrics of one interval. The rates are null and the latencies empty if a broker started, stopped or did not respond in it.
#[derive(Serialize, ToSchema)]
struct HistoryPoint {
    /// The time since the end of the interval.
    age_ms: u64,
    /// The bytes per second that producers sent.
    produced_bytes: Option<f32>,
    /// The records per second that producers sent.
    produced_records: Option<f32>,
    /// The bytes per second that consumers fetched.
    fetched_bytes: Option<f32>,
    /// The records per second that consumers fetched.
    fetched_records: Option<f32>,
    /// The total lag of all groups. Null if any of it is unknown.
    lag: Option<u64>,
    /// The number of produce requests in each latency bucket of the overview.
    produce_latency: Vec<u32>,
    /// The number of fetch requests in each latency bucket of the overview.
    fetch_latency: Vec<u32>,
}

/// Show the cluster's throughput, latency and lag in the last hour
#[utoipa::path(get, path = "/api/v1/overview/history", tag = "cluster", responses((status = 200, body = History), Problem))]
pub(super) async fn show_history(caller: Caller) -> Json<History> {
    let history =
        caller.app.broker.monitoring.history(&caller.identity.principal, caller.identity.address.ip());
    let point = |Point { age_ms, throughput, lag, produce_latency, fetch_latency }| HistoryPoint {
        age_ms,
        produced_bytes: throughput.map(|rates| rates.produced_bytes),
        produced_records: throughput.map(|rates| rates.produced_records),
        fetched_bytes: throughput.map(|rates| rates.fetched_bytes),
        fetched_records: throughput.map(|rates| rates.fetched_records),
        lag,
        produce_latency,
        fetch_latency,
    };
    Json(History {
        interval_ms: history.interval.as_millis() as u64,
        restricted: history.is_restricted,
        points: history.points.into_iter().map(point).collect(),
    })
}
