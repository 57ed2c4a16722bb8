//! Validates the topology in a member's join, and converts it for the group machine. The machine compares it with the cluster's topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_group::{InternalTopic, Subtopology, Topology};
use klamm_model::TopicName;
use klamm_protocol::{Str, streams_group_heartbeat as wire};

use crate::offsets_topic;

/// The maximum number of entries in a topology: subtopologies, topics, topic configurations, and members of co-partition groups.
const TOPOLOGY_ENTRIES_MAX: usize = 100_000;
/// The maximum size of a heartbeat with a topology.
const JOIN_BYTES_MAX: usize = 4 << 20;
/// The maximum length of a subtopology's id. Each task repeats it, and Kafka Streams uses numbers.
pub(crate) const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;

/// The reason for STREAMS_INVALID_TOPOLOGY. Where Kafka has the same rule, the message is Kafka's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MalformedTopology {
    #[error(
        "A topology can have {JOIN_BYTES_MAX} bytes and {TOPOLOGY_ENTRIES_MAX} subtopologies, topics and topic configurations at most."
    )]
    TooLarge,
    #[error("Use of Kafka internal topics {} in a Kafka Streams topology is prohibited.", .0.join(","))]
    ReservedTopics(Vec<String>),
    #[error("Topic names {} are not valid topic names.", .0.join(","))]
    IllegalTopics(Vec<String>),
    #[error("Changelog topic {topic} must have an undefined partition count, but it is set to {partitions}.")]
    ChangelogPartitions { topic: String, partitions: i32 },
    #[error("Repartition topic {0} has a negative partition count.")]
    NegativePartitions(String),
    #[error("The topology epoch is negative.")]
    NegativeEpoch,
    #[error("A subtopology's id can have {SUBTOPOLOGY_ID_BYTES_MAX} bytes at most.")]
    LongId,
    #[error("The topology has the {kind} {name} twice.")]
    Duplicate { kind: &'static str, name: String },
    #[error("A copartition group of subtopology {0} has an index that is out of range.")]
    CopartitionIndex(String),
}

fn internal_topics<'t, 'a>(
    subtopology: &'t wire::Subtopology<'a>,
) -> impl Iterator<Item = &'t wire::TopicInfo<'a>> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

fn entry_count(subtopology: &wire::Subtopology<'_>) -> usize {
    let internal = internal_topics(subtopology).map(|topic| 1 + topic.topic_configs.len());
    let groups = subtopology.copartition_groups.iter();
    let indexes = groups.map(|group| 1 + group.source_topics.len() + group.repartition_source_topics.len());
    1 + subtopology.source_topics.len()
        + subtopology.repartition_sink_topics.len()
        + internal.chain(indexes).sum::<usize>()
}

/// Checks the size of a topology and the names of its topics. Returns the distinct names.
pub(crate) fn check_topic_names<'t>(
    topology: &'t wire::Topology<'_>,
    request_bytes: usize,
) -> Result<Vec<&'t str>, MalformedTopology> {
    if request_bytes > JOIN_BYTES_MAX
        || topology.subtopologies.iter().map(entry_count).sum::<usize>() > TOPOLOGY_ENTRIES_MAX
    {
        return Err(MalformedTopology::TooLarge);
    }
    let mut seen = BTreeSet::new();
    let names = topology.subtopologies.iter().flat_map(|subtopology| {
        let internal = internal_topics(subtopology).map(|topic| &topic.name);
        subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal)
    });
    let names: Vec<&str> = names.map(|name| &**name).filter(|name| seen.insert(*name)).collect();
    let refuse_any = |is_refused: fn(&str) -> bool, error: fn(Vec<String>) -> MalformedTopology| {
        let refused: Vec<_> =
            names.iter().copied().filter(|name| is_refused(name)).map(str::to_owned).collect();
        if refused.is_empty() { Ok(()) } else { Err(error(refused)) }
    };
    refuse_any(offsets_topic::is_reserved, MalformedTopology::ReservedTopics)?;
    refuse_any(|name| TopicName::parse(name).is_err(), MalformedTopology::IllegalTopics)?;
    Ok(names)
}

/// Converts a topology that has passed [`check_topic_names`].
pub(crate) fn convert(topology: &wire::Topology<'_>) -> Result<Topology, MalformedTopology> {
    if topology.epoch < 0 {
        return Err(MalformedTopology::NegativeEpoch);
    }
    let subtopologies = index_by_name("subtopology", &topology.subtopologies, |subtopology| {
        Ok((&subtopology.subtopology_id, convert_subtopology(subtopology)?))
    })?;
    Ok(Topology { epoch: topology.epoch, subtopologies })
}

/// Converts a list to a map, and refuses a name that it has twice.
fn index_by_name<'t, W, T>(
    kind: &'static str,
    items: &'t [W],
    convert: impl Fn(&'t W) -> Result<(&'t Str<'t>, T), MalformedTopology>,
) -> Result<BTreeMap<Arc<str>, T>, MalformedTopology> {
    let mut map = BTreeMap::new();
    for item in items {
        let (name, value) = convert(item)?;
        if map.insert(Arc::from(&**name), value).is_some() {
            return Err(MalformedTopology::Duplicate { kind, name: name.to_string() });
        }
    }
    Ok(map)
}

fn convert_subtopology(subtopology: &wire::Subtopology<'_>) -> Result<Subtopology, MalformedTopology> {
    if subtopology.subtopology_id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
        return Err(MalformedTopology::LongId);
    }
    if let Some(changelog) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        let (topic, partitions) = (changelog.name.to_string(), changelog.partitions);
        return Err(MalformedTopology::ChangelogPartitions { topic, partitions });
    }
    let names = |names: &[Str<'_>]| names.iter().map(|name| Arc::from(&**name)).collect();
    let groups = subtopology.copartition_groups.iter().map(|group| copartitioned_topics(subtopology, group));
    let out_of_range = || MalformedTopology::CopartitionIndex(subtopology.subtopology_id.to_string());
    Ok(Subtopology {
        sources: names(&subtopology.source_topics),
        repartition_sources: convert_internal_topics(&subtopology.repartition_source_topics)?,
        repartition_sinks: names(&subtopology.repartition_sink_topics),
        changelogs: convert_internal_topics(&subtopology.state_changelog_topics)?,
        copartition_groups: groups.collect::<Option<_>>().ok_or_else(out_of_range)?,
    })
}

fn convert_internal_topics(
    topics: &[wire::TopicInfo<'_>],
) -> Result<BTreeMap<Arc<str>, InternalTopic>, MalformedTopology> {
    index_by_name("internal topic", topics, |topic| {
        let wire::TopicInfo { partitions, replication_factor, .. } = *topic;
        if partitions < 0 {
            return Err(MalformedTopology::NegativePartitions(topic.name.to_string()));
        }
        let configs = index_by_name("topic configuration", &topic.topic_configs, |config| {
            Ok((&config.key, Arc::from(&*config.value)))
        })?;
        Ok((&topic.name, InternalTopic { partitions, replication_factor, configs }))
    })
}

/// Resolves the indexes of a co-partition group to topic names. Returns None if one is out of range.
fn copartitioned_topics(
    subtopology: &wire::Subtopology<'_>,
    group: &wire::CopartitionGroup,
) -> Option<BTreeSet<Arc<str>>> {
    if !group.source_topic_regex.is_empty() {
        return None;
    }
    let position = |index: &i16| usize::try_from(*index).ok();
    let sources = group.source_topics.iter().map(|index| subtopology.source_topics.get(position(index)?));
    let internal = group.repartition_source_topics.iter();
    let internal =
        internal.map(|index| Some(&subtopology.repartition_source_topics.get(position(index)?)?.name));
    sources.chain(internal).map(|name| Some(Arc::from(&**name?))).collect()
}
