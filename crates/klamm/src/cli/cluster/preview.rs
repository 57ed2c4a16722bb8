//! Describes by topic what a change of the cluster's disks would touch. Pure.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::{BrokerId, ShardId};
use klamm_store_raft::ShardFacts;

pub(super) const DRY_RUN: &str = "nothing was changed: this was a dry run";

/// Returns what the shards hold: a line for each topic, and one for groups.
pub(super) fn contents<'a>(shards: impl IntoIterator<Item = &'a ShardFacts>) -> Vec<String> {
    let (mut topics, mut has_groups) = (BTreeMap::<&str, BTreeSet<u32>>::new(), false);
    for shard in shards {
        has_groups |= shard.has_groups;
        shard.topics.iter().for_each(|(name, indexes)| topics.entry(name).or_default().extend(indexes));
    }
    let topics = topics.into_iter().map(|(name, indexes)| {
        let noun = if indexes.len() == 1 { "partition" } else { "partitions" };
        format!("{name}: {noun} {}", Vec::from_iter(indexes.iter().map(u32::to_string)).join(", "))
    });
    topics.chain(has_groups.then(|| "consumer groups and transactions".to_owned())).collect()
}

/// Returns a heading with its indented lines, or nothing if there are none.
pub(super) fn section(heading: &str, lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("{heading}:\n  {}\n", lines.join("\n  ")) }
}

/// Describes what happens to the replicas of a broker whose disk leaves, or is lost.
pub(super) fn of_retirement(shards: &[ShardFacts], broker: BrokerId, is_lost: bool) -> String {
    let held = shards.iter().filter(|shard| shard.replicas.contains(&broker));
    let (lost, copied): (Vec<_>, Vec<_>) = held.partition(|shard| is_lost && ShardId(shard.id).is_single());
    section("Lost with their only replica, and empty afterwards", &contents(lost))
        + &section(&format!("The replicas of broker {broker} that are copied"), &contents(copied))
}
