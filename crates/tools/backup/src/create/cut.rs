//! Takes a cut: reads the metadata, the committed offsets and the end offsets of all partitions while every broker holds back transaction
//! commits.
//!
//! Invariant: a transaction is entirely in the cut or not at all: its commit markers precede the ends of all its partitions and its offsets
//! are in its groups, or none of this holds. A materialized view's table has all results that the view's state has dropped, and no
//! uncommitted ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::try_join;
use klamm_api::backup::{
    Catalog, Coordinators, ExportCatalog, Group, HoldCommits, LogBounds, PartitionKey, ReadGroups,
    ReadLogEnds, ReleaseCommits, Status, Topic,
};

use super::share_groups;
use crate::{
    Error, Result,
    cluster::ClusterClient,
    concurrently,
    manifest::SqlCatalogEntry,
    tables::{self, DeltaTable},
};

/// A consistent description of the cluster at one moment, which a backup copies up to.
#[derive(Default)]
pub(super) struct ConsistentCut {
    /// The wall-clock time of the cut.
    pub(super) created_ms: i64,
    pub(super) held_ms: u64,
    pub(super) catalog: Catalog,
    pub(super) groups: Vec<Group>,
    /// The offsets of each partition in `catalog`, and of no others.
    pub(super) ends: BTreeMap<PartitionKey, LogBounds>,
    pub(super) entries: Vec<SqlCatalogEntry>,
    pub(super) tables: Vec<DeltaTable>,
    pub(super) notes: Vec<String>,
}

/// Makes one attempt at a cut. Fails with `Error::Changed` if the cluster changed in a way that invalidates the cut.
pub(super) async fn take_consistent_cut(
    cluster: &ClusterClient,
    chosen: &BTreeSet<String>,
) -> Result<ConsistentCut> {
    let (env, status) = (cluster.env(), cluster.status().await?);
    let entries = if status.has_table_store && chosen.is_empty() {
        tables::read_catalog_entries(cluster).await?
    } else {
        Vec::new()
    };
    let (lease, started_at) = (env.entropy.u64(), env.clock.monotonic());
    let read =
        Box::pin(hold_and_read(cluster, &status, lease, chosen, tables::tables_in_catalog(&entries))).await;
    let released = cluster.call_each(&status.brokers, &ReleaseCommits { lease }).await;
    let held_ms = (env.clock.monotonic() - started_at).as_millis() as u64;
    let (held, mut cut) = read?;
    if released? != held {
        return Err(Error::Changed("a coordinator moved during the cut".to_owned()));
    }
    if !chosen.is_empty() {
        cut.catalog.omitted.push("SQL tables, and the topics that were not chosen".to_owned());
    } else if !status.has_table_store {
        cut.catalog.omitted.push("SQL tables, as the cluster has no store for them".to_owned());
    } else {
        Box::pin(tables::pin_versions(cluster, &mut cut.tables)).await?;
        if tables::read_catalog_entries(cluster).await? != entries {
            return Err(Error::Changed("SQL's catalog changed during the cut".to_owned()));
        }
    }
    cut.notes = share_groups::clamp_to_cut(&mut cut.groups, &cut.catalog.topics, &cut.ends);
    cut.notes.extend(clamp_committed_offsets(&mut cut.groups, &cut.catalog.topics, &cut.ends));
    Ok(ConsistentCut { entries, held_ms, ..cut })
}

async fn hold_and_read(
    cluster: &ClusterClient,
    status: &Status,
    lease: u64,
    chosen: &BTreeSet<String>,
    tables: Vec<DeltaTable>,
) -> Result<(Vec<Coordinators>, ConsistentCut)> {
    let held = cluster.call_each(&status.brokers, &HoldCommits { lease }).await?;
    let mut shards: Vec<u32> = held.iter().flat_map(|broker| broker.epochs.keys().copied()).collect();
    shards.sort_unstable();
    let is_offline =
        !chosen.is_empty() && shards.is_sorted_by(|a, b| a < b) && shards.len() < status.group_shards.len();
    if shards != status.group_shards && !is_offline {
        return Err(Error::Changed("a shard of groups and transactions has no coordinator".to_owned()));
    }
    let pinning = concurrently(tables.into_iter().map(|table| pin_materialized_view(cluster, table)));
    let (mut cut, tables) = try_join(read_cut(cluster, &status.brokers, chosen), pinning).await?;
    if is_offline {
        // Without its coordinator, a transaction that has written only some of its markers stays so.
        cut.catalog.omitted.push(
            "the groups whose coordinator is offline, and the last commits of its transactions".to_owned(),
        );
    }
    Ok((held, ConsistentCut { tables, ..cut }))
}

/// Pins the current version of a materialized view's table. Other tables take part in no Kafka transaction, so their versions need not be read
/// while commits are held back.
async fn pin_materialized_view(cluster: &ClusterClient, mut table: DeltaTable) -> Result<DeltaTable> {
    if table.is_view {
        table.version = Some(tables::newest_version(cluster, &table.folder).await?);
    }
    Ok(table)
}

/// Reads the groups, then the catalog, then the log ends. This order ensures that each committed offset refers to a topic in the catalog,
/// and does not exceed the end of its log.
async fn read_cut(
    cluster: &ClusterClient,
    brokers: &[i32],
    chosen: &BTreeSet<String>,
) -> Result<ConsistentCut> {
    let created_ms = cluster.env().clock.wall_ms();
    let request = ReadGroups { knows_share_groups: true };
    let groups = cluster.call_each(brokers, &request).await?.into_iter().flat_map(|broker| broker.groups);
    let request = ExportCatalog { with_security: true, knows_registry: true };
    let (mut catalog, _) = cluster.call_controller(&request, Bytes::new()).await?;
    keep_chosen(&mut catalog, chosen);
    if let Some(deleted) = chosen.iter().find(|name| catalog.topics.iter().all(|topic| topic.name != **name))
    {
        return Err(Error::UnknownTopic(deleted.clone()));
    }
    let logs = cluster.call_each(brokers, &ReadLogEnds {}).await?.into_iter().flat_map(|broker| broker.logs);
    let mut found: BTreeMap<PartitionKey, LogBounds> = logs.map(|log| (log.partition.clone(), log)).collect();
    let mut ends = BTreeMap::new();
    for topic in &catalog.topics {
        for index in 0..topic.partitions {
            let key = PartitionKey { topic_id: topic.id.clone(), index };
            let Some(log) = found.remove(&key) else {
                return Err(Error::Changed(format!(
                    "{}[{index}] has no leader; --topic backs up other topics",
                    topic.name
                )));
            };
            ends.insert(key, log);
        }
    }
    Ok(ConsistentCut { created_ms, groups: groups.collect(), catalog, ends, ..ConsistentCut::default() })
}

/// Drops the topics that were not chosen, if any were.
pub(super) fn keep_chosen(catalog: &mut Catalog, chosen: &BTreeSet<String>) {
    catalog.topics.retain(|topic| chosen.is_empty() || chosen.contains(&topic.name));
}

/// Drops committed offsets of deleted topics, and lowers offsets that exceed the end of their log. Returns a note for each lowered offset.
fn clamp_committed_offsets(
    groups: &mut Vec<Group>,
    topics: &[Topic],
    ends: &BTreeMap<PartitionKey, LogBounds>,
) -> Vec<String> {
    let ids: BTreeMap<&str, &Vec<u8>> = topics.iter().map(|topic| (topic.name.as_str(), &topic.id)).collect();
    let mut notes = Vec::new();
    for Group { name, offsets, .. } in groups.iter_mut() {
        offsets.retain_mut(|committed| {
            let Some(&id) = ids.get(committed.topic.as_str()) else { return false };
            let topic_id_matches = committed.topic_id == *id || committed.topic_id.iter().all(|byte| *byte == 0);
            let key = PartitionKey { topic_id: id.clone(), index: committed.partition };
            let Some(log) = ends.get(&key).filter(|_| topic_id_matches) else { return false };
            if committed.offset > log.end {
                let (topic, index, offset, end) = (&committed.topic, key.index, committed.offset, log.end);
                notes.push(format!(
                    "group {name} has committed {offset}, beyond the end of {topic}[{index}]; the backup has {end}"
                ));
                committed.offset = end;
            }
            true
        });
    }
    groups.retain(|group| !group.offsets.is_empty() || !group.share_topics.is_empty());
    groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    notes
}

#[cfg(test)]
mod tests {
    use klamm_api::backup::GroupOffset;

    use super::*;

    #[test]
    fn drops_offsets_of_deleted_topics_and_clamps_the_others() {
        let topics = [Topic { name: "t".to_owned(), id: vec![1; 16], partitions: 1, ..Topic::default() }];
        let key = PartitionKey { topic_id: vec![1; 16], index: 0 };
        let ends = BTreeMap::from([(key, LogBounds { end: 10, ..LogBounds::default() })]);
        let group = |name: &str, id: u8, offset: i64| {
            let committed = GroupOffset {
                topic: "t".to_owned(),
                topic_id: vec![id; 16],
                offset,
                ..GroupOffset::default()
            };
            Group { name: name.to_owned(), offsets: vec![committed], ..Group::default() }
        };
        let mut groups =
            vec![group("beyond", 1, 11), group("no id", 0, 10), group("of a deleted topic", 2, 5)];
        let notes = clamp_committed_offsets(&mut groups, &topics, &ends);
        assert_eq!(groups, [group("beyond", 1, 10), group("no id", 0, 10)]);
        assert_eq!(notes, ["group beyond has committed 11, beyond the end of t[0]; the backup has 10"]);
    }
}
