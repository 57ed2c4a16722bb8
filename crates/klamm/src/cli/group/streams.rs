//! `klamm group describe` for a streams group: its members with their processes and tasks, its topology, and the owner of each partition.

use std::collections::BTreeMap;

use klamm_client::{GroupDetails, GroupOffset, StreamsTopology};
use serde_json::{Value, json};

use crate::cli::{
    CliError,
    listing::{OutputFormat, OutputTable, print, print_json},
};

/// Prints a streams group. Its JSON has all the fields that other groups have.
pub(super) fn describe(
    name: &str,
    group: &GroupDetails,
    offsets: &[GroupOffset],
    output: OutputFormat,
) -> Result<(), CliError> {
    let offsets = offset_table(group, offsets);
    let topology = group.topology.as_ref();
    if output == OutputFormat::Json {
        let topology = topology.map(
            |topology| json!({"epoch": topology.epoch, "subtopologies": subtopology_table(topology).json()}),
        );
        return print_json(&json!({
            "group": name, "kind": group.group_type.name(), "state": group.state, "epoch": group.epoch, "assignor": group.assignor,
            "members": members_json(group), "offsets": offsets.json(), "topology": topology,
        }));
    }
    let sections = [
        (member_table(group), "no members\n"),
        (topology.map(subtopology_table).unwrap_or_default(), "the broker reports no topology\n"),
        (offsets.without_unset("committed"), "no committed offsets\n"),
    ];
    let sections =
        sections.map(|(rows, if_empty)| if rows.is_empty() { if_empty.to_owned() } else { rows.table() });
    print(&format!("{name}: {}, streams group\n{}", group.state, sections.join("\n")))
}

fn strings(items: &[impl ToString]) -> Value {
    items.iter().map(ToString::to_string).collect()
}

fn member_table(group: &GroupDetails) -> OutputTable {
    let mut table =
        OutputTable::new(&["member", "process", "host", "endpoint", "active", "standby", "warmup", "client"]);
    for member in &group.members {
        let Some(streams) = &member.streams else { continue };
        let mut row =
            vec![json!(member.id), json!(streams.process), json!(member.host), json!(streams.endpoint)];
        for tasks in [&streams.active_tasks, &streams.standby_tasks, &streams.warmup_tasks] {
            row.push(if tasks.is_empty() { Value::Null } else { strings(tasks) });
        }
        // Kafka Streams has long client ids, which would shift the columns after them.
        row.push(json!(member.client));
        table.push(row);
    }
    table
}

fn members_json(group: &GroupDetails) -> Vec<Value> {
    let mut members = Vec::new();
    for member in &group.members {
        let Some(streams) = &member.streams else { continue };
        members.push(json!({
            "member": member.id, "client": member.client, "host": member.host, "partitions": strings(&member.assigned),
            "instance": member.instance, "process": streams.process, "endpoint": streams.endpoint,
            "active": strings(&streams.active_tasks), "standby": strings(&streams.standby_tasks), "warmup": strings(&streams.warmup_tasks),
        }));
    }
    members
}

fn subtopology_table(topology: &StreamsTopology) -> OutputTable {
    let mut table = OutputTable::new(&[
        "subtopology",
        "sources",
        "repartition_sources",
        "repartition_sinks",
        "changelogs",
    ]);
    for (id, subtopology) in &topology.subtopologies {
        table.push(vec![
            json!(id),
            json!(subtopology.source_topics),
            json!(subtopology.repartition_source_topics),
            json!(subtopology.repartition_sink_topics),
            json!(subtopology.changelog_topics),
        ]);
    }
    table
}

fn offset_table(group: &GroupDetails, offsets: &[GroupOffset]) -> OutputTable {
    let owners: BTreeMap<_, _> = (group.members.iter())
        .flat_map(|member| member.assigned.iter().map(move |partition| (partition, &member.id)))
        .collect();
    let mut table = OutputTable::new(&["topic", "partition", "committed", "end", "lag", "member"]);
    for entry in offsets {
        table.push(vec![
            json!(entry.of.topic),
            json!(entry.of.partition),
            json!(entry.offset),
            json!(entry.end),
            json!(entry.lag),
            json!(owners.get(&entry.of)),
        ]);
    }
    table
}
