//! Restores selected topics into a running cluster, either completely or up to a point in time (`docs/adr/0054`).
//!
//! Invariant: the topics serve no clients until all of them are complete. A run that was killed resumes when it is repeated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_backup_api::{Catalog, CreateClosedTopic, OpenTopics, Topic};
use klamm_client::{Options, TokenSource};
use klamm_env::Env;

use super::{
    RestoreOptions, RestoreRun, apply_options,
    log::{self, TargetTopic},
    until::TimestampSearch,
};
use crate::{
    Archive, Error, Progress, Result, Summary,
    archive::MANIFESTS_FOLDER,
    cluster::ClusterClient,
    concurrently,
    create::new_backup_id,
    manifest::{Manifest, PartitionBackup, log_folder, topic_names},
    verify::check_parts,
};

/// The maximum number of topics in one run. Marking a topic as being restored rewrites the marks of all the other topics.
const SELECTED_TOPICS_MAX: usize = 200;

/// A topic to restore.
#[derive(Debug, Clone)]
pub struct TopicChoice {
    /// The topic's name in the backup.
    pub source: String,
    /// The name to give the topic in the cluster.
    pub target: String,
}

/// The options of a restore of selected topics.
#[derive(Debug, Clone)]
pub struct TopicRestoreOptions {
    /// The topics to restore.
    pub topics: Vec<TopicChoice>,
    /// If set, each restored partition ends before its first record with this timestamp or a later one.
    pub until_ms: Option<i64>,
    /// The options that are shared with the restore of a full cluster.
    pub common: RestoreOptions,
}

/// Restores the selected topics into the cluster that `options` point to.
///
/// # Errors
/// If the backup is damaged or lacks a topic, the cluster already has a topic of the target name, a permission is missing, or the cluster
/// or the archive fails.
pub async fn restore_topics(
    env: Env,
    options: Options,
    token: Option<TokenSource>,
    archive: &Archive,
    topic_options: &TopicRestoreOptions,
    progress: &Progress,
) -> Result<Summary> {
    validate_selection(&topic_options.topics)?;
    let full_manifest = choose_backup(archive, topic_options).await?;
    let has_schemas = full_manifest.registry.is_some();
    let mut manifest = select_topics(full_manifest, &topic_options.topics);
    // Retention depends on the age of the newest records. With `until_ms`, those are older than the backup by this amount.
    let extra_age_ms =
        topic_options.until_ms.map_or(0, |until_ms| manifest.created_ms.saturating_sub(until_ms).max(0));
    let notes =
        apply_options(&mut manifest, &topic_options.common, env.clock.wall_ms().saturating_add(extra_age_ms));
    let cluster = ClusterClient::connect(env, options, token).await?;
    let status = cluster.retry(async || cluster.status().await).await?;
    if !status.knows_closed_topics {
        return Err(Error::TopicRestoreUnsupported);
    }
    for request in create_topic_requests(&manifest, topic_options) {
        cluster.call_controller(&CreateClosedTopic { validate_only: true, ..request }, Bytes::new()).await?;
    }
    progress.note(notes);
    if has_schemas && status.cluster_id != manifest.catalog.cluster_id {
        progress
            .note(["the schemas of the backup's cluster are not restored; their ids may refer to different schemas here"
                .to_owned()]);
    }
    match topic_options.until_ms {
        Some(until_ms) => Box::pin(truncate_at_time(archive, &mut manifest, until_ms, progress)).await?,
        None if topic_options.common.no_verify => {}
        None => Box::pin(check_parts(archive, &manifest, progress)).await?,
    }
    let summary = manifest.summary();
    progress.start_phase("restoring", Some(summary.bytes));
    Box::pin(import_topics(
        &RestoreRun { cluster: &cluster, archive, manifest: &manifest, progress },
        topic_options,
    ))
    .await?;
    progress.note([
        "only records and the topics' configurations are restored; committed offsets and ACLs are not"
            .to_owned(),
    ]);
    Ok(summary)
}

fn validate_selection(topics: &[TopicChoice]) -> Result<()> {
    if topics.len() > SELECTED_TOPICS_MAX {
        return Err(Error::InvalidSelection(format!(
            "one run restores at most {SELECTED_TOPICS_MAX} topics"
        )));
    }
    let (mut sources, mut targets) = (BTreeSet::new(), BTreeSet::new());
    for TopicChoice { source, target } in topics {
        for (names, name) in [(&mut sources, source), (&mut targets, target)] {
            if !names.insert(name) {
                return Err(Error::InvalidSelection(format!("topic {name} is named twice")));
            }
        }
    }
    Ok(())
}

/// Returns the newest backup that has all the selected topics. With `until_ms`, it prefers the first backup after that time, from which
/// retention and compaction have removed the least.
async fn choose_backup(archive: &Archive, topic_options: &TopicRestoreOptions) -> Result<Manifest> {
    let ids = archive.matching_backup_ids(topic_options.common.backup.as_deref()).await?;
    let first_id = topic_options.until_ms.map(|until_ms| new_backup_id(until_ms, 0));
    let (earlier, later) =
        ids.split_at(ids.partition_point(|(id, _)| first_id.as_ref().is_none_or(|first| id < first)));
    let mut first_missing = None;
    for (id, cluster) in later.iter().chain(earlier.iter().rev()) {
        let manifest = archive.read_manifest(MANIFESTS_FOLDER, cluster, id).await?;
        let has = |name: &str| manifest.catalog.topics.iter().any(|topic| topic.name == name);
        let Some(missing) = topic_options.topics.iter().find(|choice| !has(&choice.source)) else {
            return Ok(manifest);
        };
        first_missing.get_or_insert_with(|| format!("backup {id} has no topic {}", missing.source));
    }
    let others = if ids.len() > 1 { ", and no other backup has all these topics" } else { "" };
    Err(archive.error(format!("{}{others}", first_missing.unwrap_or_default())))
}

/// Reduces a manifest to the selected topics, in the order of `choices`.
fn select_topics(full_manifest: Manifest, choices: &[TopicChoice]) -> Manifest {
    let Manifest { id, created_ms, catalog, mut logs, .. } = full_manifest;
    let find =
        |choice: &TopicChoice| catalog.topics.iter().find(|topic| topic.name == choice.source).cloned();
    let topics: Vec<Topic> = choices.iter().filter_map(find).collect();
    logs.retain(|log| topics.iter().any(|topic| topic.id == log.offsets.partition.topic_id));
    let catalog = Catalog { cluster_id: catalog.cluster_id, topics, ..Catalog::default() };
    Manifest { id, created_ms, catalog, logs, ..Manifest::default() }
}

fn logs_of<'a>(manifest: &'a Manifest, topic: &'a Topic) -> impl Iterator<Item = &'a PartitionBackup> {
    manifest.logs.iter().filter(|log| log.offsets.partition.topic_id == topic.id)
}

/// Builds a `CreateClosedTopic` request for each topic in the manifest.
fn create_topic_requests(manifest: &Manifest, topic_options: &TopicRestoreOptions) -> Vec<CreateClosedTopic> {
    let until = topic_options.until_ms.map_or_else(String::new, |until_ms| format!(" until {until_ms} ms"));
    let retention = if topic_options.common.no_retention { " without retention" } else { "" };
    let request = |(topic, choice): (&Topic, &TopicChoice)| CreateClosedTopic {
        restore: format!("{} of backup {}{until}{retention}", topic.name, manifest.id),
        topic: Topic { name: choice.target.clone(), ..topic.clone() },
        ends: logs_of(manifest, topic)
            .map(|partition| log::restored_end_offset(&partition.offsets))
            .collect(),
        part_bytes_max: logs_of(manifest, topic)
            .flat_map(|log| &log.parts)
            .map(|part| part.bytes)
            .max()
            .unwrap_or(0),
        validate_only: false,
    };
    manifest.catalog.topics.iter().zip(&topic_options.topics).map(request).collect()
}

/// Truncates each log in the manifest before its first record at or after `until_ms`. The search reads, and so verifies, all parts that
/// remain.
async fn truncate_at_time(
    archive: &Archive,
    manifest: &mut Manifest,
    until_ms: i64,
    progress: &Progress,
) -> Result<()> {
    progress.start_phase("searching", None);
    let (cluster, names) = (&manifest.catalog.cluster_id, topic_names(&manifest.catalog));
    let work = manifest.logs.iter_mut().map(async |log| {
        let key = &log.offsets.partition;
        let (folder, label) =
            (log_folder(cluster, key), format!("{}[{}]", names[key.topic_id.as_slice()], key.index));
        let (mut search, mut found) = (TimestampSearch::new(&log.offsets, until_ms), None);
        for part in &log.parts {
            found = search.scan_part(&archive.read_part(&folder, part, &label).await?.0)?;
            progress.add(part.bytes);
            if found.is_some() {
                break;
            }
        }
        if let Some(offsets) = found {
            log.parts.retain(|part| part.from.max(offsets.start) < offsets.end);
            log.offsets = offsets;
        }
        Ok(())
    });
    concurrently(work).await?;
    progress.note(manifest.catalog.topics.iter().flat_map(|topic| point_in_time_notes(manifest, topic)));
    if manifest.created_ms < until_ms {
        progress
            .note([format!("backup {} was made before that time, and has no later records", manifest.id)]);
    }
    Ok(())
}

/// Returns notes on how a topic that is restored to a point in time may differ from the topic as it was then.
fn point_in_time_notes(manifest: &Manifest, topic: &Topic) -> Vec<String> {
    let (name, mut notes) = (&topic.name, Vec::new());
    if logs_of(manifest, topic).all(|log| log.parts.is_empty()) {
        notes.push(format!("the backup has no record of {name} from before that time"));
    }
    let open = BTreeSet::from_iter(
        logs_of(manifest, topic).flat_map(|log| &log.offsets.open).map(|open| open.producer_id),
    );
    if !open.is_empty() {
        notes.push(format!("transactions that were open in {name} at that time are aborted: {}", open.len()));
    }
    if topic.retention.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        notes.push(format!(
            "{name} is compacted, so it may lack values that were replaced between that time and the backup"
        ));
    }
    notes
}

async fn import_topics(run: &RestoreRun<'_>, topic_options: &TopicRestoreOptions) -> Result<()> {
    let (cluster, manifest, mut created) = (run.cluster, run.manifest, BTreeMap::new());
    for request in create_topic_requests(manifest, topic_options) {
        let (closed, _) = cluster.call_controller(&request, Bytes::new()).await?;
        run.progress.note(closed.notes);
        created.insert(request.topic.id.clone(), (request, closed.id));
    }
    cluster.retry(async || cluster.refresh().await).await?;
    let logs = manifest.logs.iter().map(|partition| {
        let (request, id) = &created[&partition.offsets.partition.topic_id];
        log::import_partition(
            run,
            partition,
            TargetTopic { restore: &request.restore, topic: &request.topic.name, id },
        )
    });
    concurrently(logs).await?;
    let ids = created.into_values().map(|(_, id)| id).collect();
    cluster.call_controller(&OpenTopics { ids }, Bytes::new()).await.map(drop)
}
