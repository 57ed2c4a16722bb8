//! The parts of streams groups (KIP-1071) that lie between the handlers and the coordinator.

pub(crate) mod endpoints;
pub(crate) mod internal_topics;
pub(crate) mod request;
pub(crate) mod topology;

use klamm_cluster::Cluster;
use klamm_group::TaskId;
use klamm_protocol::Str;

/// Returns the partition count of a topic; None if it does not exist.
pub(crate) fn partition_count(cluster: &Cluster, topic: &str) -> Option<i32> {
    i32::try_from(cluster.topic_named(topic)?.partitions.len()).ok()
}

/// Copies a text into a response.
pub(crate) fn owned_text(text: &str) -> Str<'static> {
    text.to_owned().into()
}

/// Groups sorted tasks by subtopology, and builds a response's entry from each subtopology's id and partitions.
pub(crate) fn by_subtopology<'t, T>(
    tasks: impl IntoIterator<Item = &'t TaskId>,
    entry: impl Fn(Str<'static>, Vec<i32>) -> T,
) -> Vec<T> {
    let tasks: Vec<_> = tasks.into_iter().collect();
    let chunks = tasks.chunk_by(|a, b| a.subtopology == b.subtopology);
    chunks
        .map(|tasks| {
            entry(owned_text(&tasks[0].subtopology), tasks.iter().map(|task| task.partition).collect())
        })
        .collect()
}
