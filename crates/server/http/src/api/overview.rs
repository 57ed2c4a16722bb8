//! `/api/v1/overview`: a summary of the whole cluster, built from its brokers' snapshots.
//!
//! Contract: only topics and groups that the caller may describe are counted. Nothing is cached between calls, and the wait for any broker
//! is limited.

mod health;
mod lag;
mod types;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Weak},
};

use async_trait::async_trait;
use axum::Json;
use klamm_broker::{
    Broker, Principal,
    operations::{Health, HealthSource},
    snapshot::{Member, Snapshot},
};
use serde_json::json;

use self::types::{
    BrokerMetrics, BrokerOverview, BrokerState, ClassStorage, ClusterHealth, DiskUsage, HealthStatus,
    KafkaListener, Overview,
};
use super::snapshots::{self, Silence, SnapshotResult};
use crate::{caller::Caller, problem::Problem};

/// Show the cluster's health, its brokers and their counters, its lag and its storage
#[utoipa::path(get, path = "/api/v1/overview", operation_id = "overview", tag = "cluster", responses((status = 200, body = Overview), Problem))]
pub(super) async fn show(caller: Caller) -> Json<Overview> {
    Json(overview(&caller.app.broker, &caller.identity.principal, caller.identity.address.ip()).await)
}

/// Gives the overview's health to the clients of Kafka's listeners.
pub struct OverviewHealth(pub Weak<Broker>);

#[async_trait]
impl HealthSource for OverviewHealth {
    async fn health(&self, principal: &Principal, from: IpAddr) -> Option<Health> {
        let broker = self.0.upgrade()?;
        let ClusterHealth { status, reasons, affected_topics } =
            overview(&broker, principal, from).await.health;
        let problems =
            reasons.iter().map(|reason| match health::next_step(reason, broker.monitoring.has_replicas()) {
                Some(step) => format!("{}; {step}", reason.message),
                None => reason.message.clone(),
            });
        Some(Health {
            status: json!(status).as_str()?.to_owned(),
            problems: problems.collect(),
            affected_topics,
        })
    }
}

/// The health as one broker sees it, without a call to the others. The worst of all brokers' is the cluster's.
pub(crate) struct LocalHealth {
    /// 0 for healthy, 1 for degraded, and 2 for down.
    pub(crate) severity: i64,
    /// The number of problems of each kind.
    pub(crate) problems: BTreeMap<&'static str, i64>,
    pub(crate) offline_partitions: usize,
    pub(crate) affected_topics: Vec<String>,
}

pub(crate) fn local_health(broker: &Broker, principal: &Principal, from: IpAddr) -> LocalHealth {
    let (mut topology, own) =
        (broker.monitoring.topology(principal, from), broker.monitoring.condition_snapshot(principal, from));
    let polled = |member: &Member| match member.id == broker.id() {
        true => Some(Ok(own.clone())),
        false if member.is_live && member.is_unreliable => {
            Some(Err(Silence::NoResponse("it misses probes, or has withdrawn".to_owned())))
        }
        false => member.is_live.then(|| Err(Silence::NoMetrics(String::new()))),
    };
    let brokers = Vec::from_iter(
        std::mem::take(&mut topology.members)
            .into_iter()
            .map(|member| broker_overview(polled(&member), member)),
    );
    let stalled = own.stalled_shards.iter().copied().collect();
    let ClusterHealth { status, reasons, affected_topics } =
        health::assess(&topology, &brokers, &stalled, health::storage_problems(broker.id(), &own));
    let mut problems = BTreeMap::new();
    reasons.iter().for_each(|reason| *problems.entry(reason.kind).or_default() += 1);
    let severity = match status {
        HealthStatus::Healthy => 0,
        HealthStatus::Degraded => 1,
        HealthStatus::Down => 2,
    };
    LocalHealth { severity, problems, offline_partitions: topology.offline, affected_topics }
}

async fn overview(broker: &Arc<Broker>, principal: &Principal, from: IpAddr) -> Overview {
    let mut topology = broker.monitoring.topology(principal, from);
    let mut polled = snapshots::poll(broker, &topology.members, principal, from).await;

    let snapshots: Vec<_> = polled.values().flatten().collect();
    let (totals, storage) = (lag::totals(&snapshots), storage(&snapshots));
    let stalled_shards = snapshots.iter().flat_map(|snapshot| &snapshot.stalled_shards).copied().collect();
    let storage_faults = polled
        .iter()
        .flat_map(|(id, polled)| polled.iter().flat_map(|snapshot| health::storage_problems(*id, snapshot)))
        .collect();
    let members = std::mem::take(&mut topology.members);
    let brokers: Vec<_> =
        members.into_iter().map(|member| broker_overview(polled.remove(&member.id), member)).collect();
    let is_silent = |one: &BrokerOverview| one.metrics.is_none() && one.state != BrokerState::Gone;
    Overview {
        health: health::assess(&topology, &brokers, &stalled_shards, storage_faults),
        partial: topology.offline > 0 || brokers.iter().any(is_silent),
        cluster_id: topology.id,
        controller: topology.controller,
        broker: broker.id(),
        listener: KafkaListener {
            address: topology.listener.address,
            tls: topology.listener.has_tls,
            sasl: topology.listener.has_sasl,
        },
        topics: topology.topics,
        partitions: topology.partitions,
        offline_partitions: topology.offline,
        under_replicated_partitions: topology.under_replicated,
        records: totals.records,
        groups: totals.groups,
        lag: totals.lag,
        lagging_groups: totals.lagging,
        latency_bounds_s: klamm_env::LATENCY_BUCKET_BOUNDS_S.to_vec(),
        brokers,
        storage,
    }
}

fn broker_overview(polled: Option<SnapshotResult>, member: Member) -> BrokerOverview {
    let (state, reasons, metrics) = match polled {
        None => (BrokerState::Gone, vec!["it has stopped, or sends no heartbeats".to_owned()], None),
        Some(Err(Silence::NoMetrics(reason))) => (BrokerState::Unknown, vec![reason], None),
        Some(Err(Silence::NoResponse(reason))) => (BrokerState::Unresponsive, vec![reason], None),
        Some(Ok(snapshot)) => {
            let state = if snapshot.unready.is_empty() { BrokerState::Ready } else { BrokerState::Unready };
            let metrics = BrokerMetrics {
                version: snapshot.version,
                uptime_ms: snapshot.uptime_ms,
                connections: snapshot.connections,
                disk: snapshot.disk.map(|disk| DiskUsage { size_bytes: disk.total, free_bytes: disk.usable }),
                produced_bytes: snapshot.produced_bytes,
                produced_records: snapshot.produced_records,
                fetched_bytes: snapshot.fetched_bytes,
                fetched_records: snapshot.fetched_records,
                produce_latency: snapshot.produce_latency,
                fetch_latency: snapshot.fetch_latency,
            };
            (state, snapshot.unready, Some(metrics))
        }
    };
    let Member { id, address, rack, partitions, .. } = member;
    BrokerOverview { id, address, rack, partitions, state, reasons, metrics }
}

fn storage(snapshots: &[&Snapshot]) -> Vec<ClassStorage> {
    let mut classes = BTreeMap::new();
    for usage in snapshots.iter().flat_map(|snapshot| &snapshot.storage) {
        let empty = || ClassStorage { class: usage.class.clone(), partitions: 0, bytes: 0 };
        let sum = classes.entry(&usage.class).or_insert_with(empty);
        sum.partitions += usage.partitions;
        sum.bytes += usage.bytes;
    }
    classes.into_values().collect()
}
