//! Restores selected topics into a running cluster, either completely or up to a point in time (`docs/adr/0054`).
//!
//! Invariant: the topics serve no clients until all of them are complete. A run that was killed resumes when it is repeated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_api::backup::{Catalog, CreateClosedTopic, Group, OpenTopics, Topic};
use klamm_client::{Options, TokenSource};
use klamm_env::Env;
use klamm_registry::Registry;
use klamm_registry_client::RegistryClient;

use super::{
    RestoreOptions, RestoreRun, TopicChoice, apply_options,
    log::{self, TargetTopic},
    offsets::groups_of,
    schemas::{SchemaPlan, read_registry},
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

/// The options of a restore of selected topics.
#[derive(Debug, Clone)]
pub struct TopicRestoreOptions {
    /// The topics to restore.
    pub topics: Vec<TopicChoice>,
    /// If set, each restored partition ends before its first record with this timestamp or a later one.
    pub until_ms: Option<i64>,
    /// Whether the records keep their schema ids without a check, and the registry stays as it is.
    pub without_schemas: bool,
    /// Whether the groups' offsets are left out. Only a topic that gets its own name has them restored.
    pub without_offsets: bool,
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
    let mut full_manifest = choose_backup(archive, topic_options).await?;
    let registry = match topic_options.without_schemas {
        true => Registry::default(),
        false => Box::pin(read_registry(archive, &full_manifest)).await?,
    };
    let groups = std::mem::take(&mut full_manifest.groups);
    let mut manifest = select_topics(full_manifest, &topic_options.topics);
    let backup_ms = manifest.created_ms.min(topic_options.until_ms.unwrap_or(i64::MAX));
    let notes = apply_options(&mut manifest, &topic_options.common, backup_ms, env.clock.wall_ms());
    let cluster = ClusterClient::connect(env, options, token).await?;
    let status = cluster.retry(async || cluster.status().await).await?;
    for request in create_topic_requests(&manifest, topic_options) {
        cluster.call_controller(&CreateClosedTopic { validate_only: true, ..request }, Bytes::new()).await?;
    }
    progress.note(notes);
    let requests = create_topic_requests(&manifest, topic_options);
    let topics = manifest.catalog.topics.iter().zip(&requests);
    let restored =
        topics.flat_map(|(topic, request)| restored_groups(&groups, topic, request, topic_options, &[]));
    let restored = BTreeSet::from_iter(restored.map(|group| group.name));
    Box::pin(require_no_members(&cluster, &restored)).await?;
    if let Some(until_ms) = topic_options.until_ms {
        Box::pin(truncate_at_time(archive, &mut manifest, until_ms, progress)).await?;
    }
    let target = RegistryClient::of_cluster(cluster.client().apart());
    // Ids of another cluster's external registry could name schemas of this one.
    let has_schemas = registry.revision() > 0
        || !topic_options.without_schemas
            && status.cluster_id != manifest.catalog.cluster_id
            && target.api().has_subjects().await?;
    let mut plan = SchemaPlan::default();
    if has_schemas {
        let source = (archive, &manifest, progress);
        plan = Box::pin(SchemaPlan::new(source, &topic_options.topics, &registry, target.api())).await?;
    } else if topic_options.until_ms.is_none() && !topic_options.common.no_verify {
        Box::pin(check_parts(archive, &manifest, progress)).await?;
    }
    let schemas = Box::pin(plan.apply(target.api())).await?;
    let summary = Summary { schemas, groups: restored.len(), ..manifest.summary() };
    progress.start_phase("restoring", Some(summary.bytes));
    let run = RestoreRun { cluster: &cluster, archive, manifest: &manifest, progress };
    Box::pin(import_topics(&run, &groups, topic_options)).await?;
    progress.note(["the topics' ACLs are not restored".to_owned()]);
    Ok(summary)
}

/// Returns the groups that get their offsets in a topic back. Under another name, it is not the topic that they read.
fn restored_groups(
    groups: &[Group],
    topic: &Topic,
    request: &CreateClosedTopic,
    topic_options: &TopicRestoreOptions,
    new_id: &[u8],
) -> Vec<Group> {
    match topic.name == request.topic.name && !topic_options.without_offsets {
        true => groups_of(groups, topic, &request.ends, new_id),
        false => Vec::new(),
    }
}

/// A running member would take the topic up at its end, before its offsets are back.
async fn require_no_members(cluster: &ClusterClient, names: &BTreeSet<String>) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let mut groups = cluster.client().groups().await?.into_iter();
    match groups.find(|group| names.contains(&group.id) && !["Empty", "Dead"].contains(&group.state.as_str()))
    {
        Some(group) => Err(Error::GroupHasMembers(group.id)),
        None => Ok(()),
    }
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

async fn import_topics(
    run: &RestoreRun<'_>,
    groups: &[Group],
    topic_options: &TopicRestoreOptions,
) -> Result<()> {
    let (cluster, manifest, mut created) = (run.cluster, run.manifest, BTreeMap::new());
    for request in create_topic_requests(manifest, topic_options) {
        let (closed, _) = cluster.call_controller(&request, Bytes::new()).await?;
        run.progress.note(closed.notes);
        created.insert(request.topic.id.clone(), (request, closed.id));
    }
    cluster.retry(async || cluster.refresh().await).await?;
    for topic in &manifest.catalog.topics {
        let (request, id) = &created[&topic.id];
        run.import_groups(&request.restore, &restored_groups(groups, topic, request, topic_options, id))
            .await?;
    }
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
