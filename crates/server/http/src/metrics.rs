//! Encodes the broker's metrics for Prometheus. Names that start with `kafka_` match kafka_exporter's, so that its dashboards work.
//!
//! Contract: a series about a topic, a group or a transactional id is served only to callers who may describe that resource.

use std::collections::BTreeMap;
use std::fmt;

use klamm_broker::{
    ClientMetric, GroupMetrics, Operation, Resource, ShareGroupMetrics, TopicMetrics, TrafficMetrics,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, text::encode},
    metrics::MetricType,
    registry::Registry,
};

use klamm_model::ShardId;

use crate::{
    AppState,
    api::overview::{LocalHealth, local_health},
    caller::Caller,
    cost, iceberg, machine,
    metric_families::{counters, gauges, histograms, one, saturating_i64},
    mirror_metrics, share_metrics,
};

/// The content type of the OpenMetrics format, which Prometheus reads.
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns all metrics that the caller may see, in the OpenMetrics text format.
pub(crate) fn text(caller: Caller) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(caller));
    encode(&mut text, &registry).expect("writing to a String cannot fail");
    text
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Caller")
    }
}

impl Collector for Caller {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let app @ AppState { broker, .. } = &self.app;
        app.encode_requests(&mut out)?;
        app.encode_shards(&mut out)?;
        if let Some(syncs) = app.env.disk.syncs() {
            histograms(
                &mut out,
                "klamm_disk_sync_seconds",
                "Sync latency of journals and segments",
                one(syncs),
            )?;
        }
        machine::encode(&*app.host_metrics, &mut out)?;
        let usage = broker.monitoring.usage(&self.identity.principal, self.identity.address.ip());
        cost::metrics::encode(&mut out, &usage, broker.zones.zone_traffic())?;
        app.encode_connections(&mut out)?;
        app.encode_memory(&mut out)?;
        let (brokers, controller) = broker.monitoring.live_broker_count_and_controller();
        gauges(&mut out, "kafka_brokers", "Live brokers", one(saturating_i64(brokers)))?;
        gauges(&mut out, "klamm_controller", "The controller's id", one(controller.into()))?;
        encode_health(&mut out, local_health(broker, &self.identity.principal, self.identity.address.ip()))?;
        app.encode_registry(&mut out)?;
        let can_describe = |topic: &str| self.may(Operation::Describe, Resource::Topic(topic));
        let mut partitions = SeriesBudget::new(app.metrics_partitions_max);
        let visible =
            broker.monitoring.topic_metrics_where(|topic, led| can_describe(topic) && partitions.admits(led));
        topics(&mut out, &visible)?;
        let mut visible = broker.monitoring.traffic_metrics();
        visible.retain(|traffic| traffic.is_overflow() || can_describe(&traffic.topic));
        encode_traffic(&mut out, &visible)?;
        let mut visible = broker.monitoring.mirror_metrics();
        visible.retain(|mirrored| can_describe(&mirrored.topic));
        mirror_metrics::encode(&mut out, visible)?;
        let mut visible = (app.iceberg_metrics)();
        visible.retain(|table| can_describe(&table.topic));
        iceberg::metrics::encode(&mut out, &visible)?;
        let mut visible = broker.monitoring.group_metrics();
        visible.retain(|group| self.may(Operation::Describe, Resource::Group(&group.name)));
        for group in &mut visible {
            group.offsets.retain(|(topic, ..)| can_describe(topic));
        }
        // Groups with members get the series budget first, because the lag of empty groups matters less.
        let mut offsets = SeriesBudget::new(app.metrics_partitions_max);
        let (mut visible, idle): (Vec<_>, Vec<_>) = visible.into_iter().partition(|group| group.members > 0);
        visible.extend(idle);
        visible.retain(|group| offsets.admits(1 + group.offsets.len()));
        groups(&mut out, &visible)?;
        let mut shared = broker.monitoring.share_group_metrics();
        shared.retain(|group| self.may(Operation::Describe, Resource::Group(&group.name)));
        for group in &mut shared {
            group.partitions.retain(|partition| can_describe(&partition.topic));
        }
        shared.retain(|group| offsets.admits(1 + group.partitions.len()));
        let omitted = [("topic", partitions.omitted), ("group", offsets.omitted)].into_iter();
        let omitted = omitted.map(|(kind, count)| ([("kind", kind.to_owned())], saturating_i64(count)));
        gauges(
            &mut out,
            "klamm_metrics_omitted",
            "Topics and groups left out by klamm.metrics.partitions.max",
            omitted,
        )?;
        encode_group_states(&mut out, &visible, &shared)?;
        share_metrics::groups(&mut out, &shared)?;
        share_metrics::records(&mut out, &broker.shares.share_metrics())?;
        #[cfg(feature = "sql")]
        encode_views(&mut out, self)?;
        encode_client_metrics(&mut out, self)
    }
}

fn encode_health(out: &mut DescriptorEncoder<'_>, health: LocalHealth) -> fmt::Result {
    let LocalHealth { severity, problems, offline_partitions, affected_topics } = health;
    gauges(
        out,
        "klamm_health",
        "The cluster's health as this broker sees it: 0 healthy, 1 degraded, 2 down",
        one(severity),
    )?;
    let problems = problems.into_iter().map(|(kind, count)| ([("kind", kind.to_owned())], count));
    gauges(out, "klamm_health_problems", "Problems that this broker sees, by kind", problems)?;
    gauges(
        out,
        "klamm_offline_partitions",
        "Partitions of the cluster without a leader",
        one(saturating_i64(offline_partitions)),
    )?;
    let topics = affected_topics.into_iter().map(|topic| ([("topic", topic)], 1));
    gauges(
        out,
        "klamm_topic_unwritable",
        "1 for each of up to 100 topics with a partition that takes no writes",
        topics,
    )
}

/// Limits the number of series that grow with the partitions or the committed offsets. A topic or group gets all its series or none,
/// because a sum over some of them would mislead.
struct SeriesBudget {
    left: usize,
    omitted: usize,
}

impl SeriesBudget {
    fn new(left: usize) -> Self {
        Self { left, omitted: 0 }
    }

    fn admits(&mut self, count: usize) -> bool {
        let fits = count.max(1) <= self.left;
        if fits {
            self.left -= count.max(1);
        } else {
            self.omitted += 1;
        }
        fits
    }
}

impl AppState {
    fn encode_memory(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (mut all, requests) = (self.host_metrics.memory(), self.server.request_memory());
        all.push(("requests", requests.used() as u64, requests.limit() as u64));
        all.extend(
            self.broker
                .limits
                .memory_usage()
                .into_iter()
                .map(|(name, used, limit)| (name, used as u64, limit as u64)),
        );
        let series =
            |name: &str, bytes: u64| ([("component", name.to_owned())], saturating_i64(bytes as usize));
        let used = all.iter().map(|(name, bytes, _)| series(name, *bytes));
        gauges(out, "klamm_memory_used_bytes", "Memory in use, by component", used)?;
        let limits = all.iter().map(|(name, _, limit)| series(name, *limit));
        gauges(out, "klamm_memory_limit_bytes", "A component's part of klamm.memory.bytes", limits)
    }

    fn encode_requests(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let metrics = self.broker.monitoring.request_metrics();
        let used = || metrics.iter().filter(|of| of.latency.count() > 0);
        let errors = used().map(|of| ([("api", of.api.to_string())], of.errors));
        counters(out, "klamm_request_errors", "Requests with an error response", errors)?;
        let help = "Request latency, excluding waits for records or for other members";
        let times = used().map(|of| ([("api", of.api.to_string())], of.latency.clone()));
        histograms(out, "klamm_request_duration_seconds", help, times)
    }

    fn encode_shards(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (shards, now) = (self.broker.monitoring.shard_metrics(), self.env.clock.monotonic());
        let shard = |id: ShardId| [("shard", id.to_string())];
        let times = shards.iter().map(|(id, of)| (shard(*id), of.append_latency()));
        histograms(out, "klamm_journal_append_seconds", "Latency of journal appends until durable", times)?;
        let bytes = shards.iter().map(|(id, of)| (shard(*id), of.appended_bytes()));
        counters(out, "klamm_journal_appended_bytes", "Bytes appended to journals", bytes)?;
        let ages = shards.iter().filter_map(|(id, of)| {
            Some((shard(*id), now.saturating_sub(of.last_checkpoint_time()?).as_secs() as i64))
        });
        gauges(out, "klamm_checkpoint_age_seconds", "Time since a shard's last checkpoint", ages)
    }

    fn encode_registry(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let metrics = self.broker.registry.registry_metrics();
        for (name, help, value) in [
            ("klamm_registry_subjects", "Subjects with a version that is not deleted", metrics.subjects),
            ("klamm_registry_schemas", "Schemas with an id", metrics.schemas),
            ("klamm_registry_schema_bytes", "Bytes of the texts of all schemas", metrics.bytes),
        ] {
            gauges(out, name, help, one(saturating_i64(value as usize)))?;
        }
        let responses =
            metrics.responses.iter().map(|(status, count)| ([("status", status.to_string())], *count));
        counters(
            out,
            "klamm_registry_requests",
            "Requests to the schema registry, by HTTP's status",
            responses,
        )
    }

    fn encode_connections(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let counts = self.server.counts();
        gauges(
            out,
            "klamm_connections",
            "Open connections of Kafka clients",
            one(saturating_i64(counts.open as usize)),
        )?;
        for (name, help, value) in [
            ("klamm_connections_accepted", "Connections that were accepted", counts.accepted),
            ("klamm_received_bytes", "Bytes from Kafka clients", counts.bytes_in),
            ("klamm_sent_bytes", "Bytes to Kafka clients", counts.bytes_out),
        ] {
            counters(out, name, help, one(value))?;
        }
        let refused = [
            ("too many", counts.refused_total),
            ("too many from one address", counts.refused_address),
            ("too many new ones from one address", counts.refused_rate),
        ];
        let refused = refused.into_iter().map(|(reason, count)| ([("why", reason.to_owned())], count));
        counters(out, "klamm_connections_refused", "Connections that were refused", refused)
    }
}

fn topics(out: &mut DescriptorEncoder<'_>, topics: &[TopicMetrics]) -> fmt::Result {
    let counts =
        topics.iter().map(|topic| ([("topic", topic.name.clone())], saturating_i64(topic.partition_count)));
    gauges(out, "kafka_topic_partitions", "Partitions of a topic", counts)?;
    type Getter = fn(&klamm_broker::PartitionMetrics) -> i64;
    let each: [(&str, &str, Getter); 8] = [
        ("kafka_topic_partition_leader", "The broker that leads a partition", |one| one.leader.into()),
        ("kafka_topic_partition_current_offset", "The offset after a partition's last record", |one| {
            one.high_watermark
        }),
        ("kafka_topic_partition_oldest_offset", "A partition's first offset", |one| one.log_start),
        ("kafka_topic_partition_replicas", "Replicas of a partition", |one| saturating_i64(one.replicas)),
        ("kafka_topic_partition_in_sync_replica", "In-sync replicas of a partition", |one| {
            saturating_i64(one.in_sync)
        }),
        (
            "kafka_topic_partition_under_replicated_partition",
            "Whether a partition is under-replicated",
            |one| (one.in_sync < one.replicas).into(),
        ),
        (
            "klamm_partition_last_stable_offset",
            "Last stable offset: read_committed consumers read below it",
            |one| one.last_stable_offset,
        ),
        ("klamm_partition_size_bytes", "Size of a partition in its store", |one| {
            saturating_i64(one.bytes as usize)
        }),
    ];
    for (name, help, getter) in each {
        let values = topics.iter().flat_map(|topic| {
            let labels = |index: i32| [("topic", topic.name.clone()), ("partition", index.to_string())];
            topic.partitions.iter().map(move |one| (labels(one.index), getter(one)))
        });
        gauges(out, name, help, values)?;
    }
    Ok(())
}

fn encode_traffic(out: &mut DescriptorEncoder<'_>, topics: &[TrafficMetrics]) -> fmt::Result {
    let of = |getter: fn(&TrafficMetrics) -> u64| {
        topics.iter().map(move |one| ([("topic", one.topic.clone())], getter(one)))
    };
    counters(
        out,
        "klamm_topic_produced_bytes",
        "Bytes of valid batches from producers",
        of(|one| one.bytes_in),
    )?;
    counters(
        out,
        "klamm_topic_produced_records",
        "Records in valid batches from producers",
        of(|one| one.records_in),
    )?;
    counters(
        out,
        "klamm_topic_invalid_records",
        "Records that were refused as invalid, as by schema validation",
        of(|one| one.records_invalid),
    )?;
    counters(
        out,
        "klamm_topic_fetched_bytes",
        "Bytes of batches that were fetched",
        of(|one| one.bytes_out),
    )?;
    counters(
        out,
        "klamm_topic_fetched_records",
        "Offsets covered by fetched batches",
        of(|one| one.records_out),
    )
}

/// Encodes the metrics of the materialized views that this broker runs.
#[cfg(feature = "sql")]
fn encode_views(out: &mut DescriptorEncoder<'_>, caller: &Caller) -> fmt::Result {
    let Some(sql) = &caller.app.sql else { return Ok(()) };
    let mut views = sql.database.view_metrics();
    views.retain(|view| caller.may(Operation::Describe, Resource::Topic(&view.name)));
    let of = |count: fn(&klamm_sql::ViewMetrics) -> u64| {
        views.iter().map(move |view| ([("view", view.name.clone())], count(view)))
    };
    let help = "Records that a materialized view left out, since they were late or had no time";
    counters(out, "klamm_view_late_records", help, of(|view| view.late))?;
    let help =
        "Records that a materialized view did not fully decode, or that were deleted before it read them";
    counters(out, "klamm_view_undecoded_records", help, of(|view| view.undecoded))
}

/// Returns the resource that a label of a client's metric refers to, if any (KIP-714).
fn label_resource((label, value): &(String, String)) -> Option<Resource<'_>> {
    match label.replace(['-', '.'], "_").as_str() {
        "topic" => Some(Resource::Topic(value)),
        "group_id" => Some(Resource::Group(value)),
        "transactional_id" => Some(Resource::TransactionalId(value)),
        _ => None,
    }
}

/// Encodes the metrics that clients report about themselves.
fn encode_client_metrics(out: &mut DescriptorEncoder<'_>, caller: &Caller) -> fmt::Result {
    let help = "Metrics that clients report, named as in their libraries";
    let mut family = out.encode_descriptor("klamm_client_metric", help, None, MetricType::Gauge)?;
    for (client, instance, metrics) in caller.app.broker.monitoring.client_metrics() {
        for ClientMetric { name, labels, value } in metrics {
            if !labels
                .iter()
                .filter_map(label_resource)
                .all(|resource| caller.may(Operation::Describe, resource))
            {
                continue;
            }
            let own =
                [("metric", name), ("client", client.to_string()), ("client_instance", instance.clone())];
            let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
            let word = |c: char| c.is_ascii_alphanumeric();
            let reported = labels
                .into_iter()
                .map(|(name, value)| (format!("of_{}", name.replace(|c| !word(c), "_")), value));
            // Collect by name, so that no label appears twice.
            let labels: BTreeMap<_, _> = own.chain(reported).collect();
            family.encode_family(&labels.into_iter().collect::<Vec<_>>())?.encode_gauge(&value)?;
        }
    }
    Ok(())
}

fn encode_group_states(
    out: &mut DescriptorEncoder<'_>,
    groups: &[GroupMetrics],
    shared: &[ShareGroupMetrics],
) -> fmt::Result {
    let groups = groups.iter().map(|group| (&group.name, group.group_type, group.state));
    let shared = shared.iter().map(|group| (&group.name, group.group_type, group.state));
    let values = groups.chain(shared).map(|(name, kind, state)| {
        ([("group", name.clone()), ("type", kind.to_owned()), ("state", state.to_owned())], 1_i64)
    });
    gauges(out, "klamm_group_state", "1, labelled with the type and the state of a group", values)
}

fn groups(out: &mut DescriptorEncoder<'_>, groups: &[GroupMetrics]) -> fmt::Result {
    let members =
        groups.iter().map(|group| ([("consumergroup", group.name.clone())], saturating_i64(group.members)));
    gauges(out, "kafka_consumergroup_members", "Members of a group", members)?;
    let labels = |group: &GroupMetrics, topic: &str, partition: i32| {
        [
            ("consumergroup", group.name.clone()),
            ("topic", topic.to_owned()),
            ("partition", partition.to_string()),
        ]
    };
    let offsets = groups.iter().flat_map(|group| {
        group
            .offsets
            .iter()
            .map(move |(topic, partition, offset, _)| (labels(group, topic, *partition), *offset))
    });
    gauges(out, "kafka_consumergroup_current_offset", "Committed offset of a group", offsets)?;
    let lags = groups.iter().flat_map(|group| {
        let lag = move |(topic, partition, _, lag): &(String, i32, i64, Option<i64>)| {
            Some((labels(group, topic, *partition), (*lag)?))
        };
        group.offsets.iter().filter_map(lag)
    });
    gauges(out, "kafka_consumergroup_lag", "Lag of a group: records after its committed offset", lags)?;
    let by_topic = groups.iter().flat_map(|group| {
        group
            .offsets
            .chunk_by(|a, b| a.0 == b.0)
            .map(|all| ([("consumergroup", group.name.clone()), ("topic", all[0].0.clone())], all))
    });
    let offsets = by_topic
        .clone()
        .map(|(labels, all)| (labels, all.iter().fold(0_i64, |sum, one| sum.saturating_add(one.2.max(0)))));
    gauges(out, "kafka_consumergroup_current_offset_sum", "A group's offsets in a topic", offsets)?;
    // Emit the sum only if every partition's lag is known, because a partial sum would understate it.
    let lags = by_topic.filter_map(|(labels, all)| {
        Some((labels, all.iter().try_fold(0_i64, |sum, one| sum.checked_add(one.3?))?))
    });
    gauges(out, "kafka_consumergroup_lag_sum", "A group's lag in a topic", lags)
}
