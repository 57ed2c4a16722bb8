//! Restores chosen topics into a running cluster, whole or up to a time (`docs/adr/0054`).
//!
//! Invariant: the topics serve no clients until all of them are complete. A run that was killed goes on if it is repeated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_backup_api::{Catalog, CreateClosedTopic, OpenTopics, Topic};
use klamm_client::{Options, TokenSource};
use klamm_env::Env;

use super::{
    RestoreOptions, Run, adapt,
    log::{self, Target},
    until::Search,
};
use crate::{
    Archive, Error, Progress, Result, Summary,
    archive::MANIFESTS,
    cluster::Cluster,
    concurrently,
    create::new_id,
    manifest::{Log, Manifest, log_folder, topic_names},
    verify::check_parts,
};

/// The most topics of one run. Each mark rewrites the marks of the others.
const TOPICS_MAX: usize = 200;

/// A topic to restore.
#[derive(Debug, Clone)]
pub struct TopicChoice {
    /// Its name in the backup.
    pub source: String,
    /// Its name in the cluster.
    pub target: String,
}

/// Which topics to restore, and how far.
#[derive(Debug, Clone)]
pub struct TopicsOptions {
    /// The topics.
    pub topics: Vec<TopicChoice>,
    /// Each partition ends before its first record with this timestamp or a later one.
    pub until_ms: Option<i64>,
    /// The options that a whole restore has, too.
    pub common: RestoreOptions,
}

/// Restores topics into the cluster that `options` name.
///
/// # Errors
/// If the backup is damaged or lacks a topic, the cluster has one of that name, a right is missing, or either fails.
pub async fn restore_topics(
    env: Env,
    options: Options,
    token: Option<TokenSource>,
    archive: &Archive,
    how: &TopicsOptions,
    progress: &Progress,
) -> Result<Summary> {
    check_choice(&how.topics)?;
    let whole = choose_backup(archive, how).await?;
    let has_schemas = whole.registry.is_some();
    let mut manifest = only_topics(whole, &how.topics);
    // Retention goes by the age of the newest records.
    let late_ms = how.until_ms.map_or(0, |until_ms| manifest.created_ms.saturating_sub(until_ms).max(0));
    let notes = adapt(&mut manifest, &how.common, env.clock.wall_ms().saturating_add(late_ms));
    let cluster = Cluster::connect(env, options, token).await?;
    let status = cluster.retry(async || cluster.status().await).await?;
    if !status.knows_closed_topics {
        return Err(Error::NoTopicRestore);
    }
    for request in requests(&manifest, how) {
        cluster.ask(&CreateClosedTopic { validate_only: true, ..request }, Bytes::new()).await?;
    }
    progress.note(notes);
    if has_schemas && status.cluster_id != manifest.catalog.cluster_id {
        progress
            .note(["the schemas of the backup's cluster are not restored; their ids may mean others here"
                .to_owned()]);
    }
    match how.until_ms {
        Some(until_ms) => Box::pin(shorten(archive, &mut manifest, until_ms, progress)).await?,
        None if how.common.no_verify => {}
        None => Box::pin(check_parts(archive, &manifest, progress)).await?,
    }
    let summary = manifest.summary();
    progress.begin("restoring", Some(summary.bytes));
    Box::pin(import(&Run { cluster: &cluster, archive, manifest: &manifest, progress }, how)).await?;
    progress.note([
        "only records and the topics' configurations are restored; committed offsets and ACLs are not"
            .to_owned(),
    ]);
    Ok(summary)
}

fn check_choice(topics: &[TopicChoice]) -> Result<()> {
    if topics.len() > TOPICS_MAX {
        return Err(Error::BadChoice(format!("one run restores at most {TOPICS_MAX} topics")));
    }
    let (mut sources, mut targets) = (BTreeSet::new(), BTreeSet::new());
    for TopicChoice { source, target } in topics {
        for (names, name) in [(&mut sources, source), (&mut targets, target)] {
            if !names.insert(name) {
                return Err(Error::BadChoice(format!("topic {name} is named twice")));
            }
        }
    }
    Ok(())
}

/// The newest backup that has all the topics. For a time limit it is the first one after that time, because retention and
/// compaction have taken least from it.
async fn choose_backup(archive: &Archive, how: &TopicsOptions) -> Result<Manifest> {
    let ids = archive.candidates(how.common.backup.as_deref()).await?;
    let first_id = how.until_ms.map(|until_ms| new_id(until_ms, 0));
    let (earlier, later) =
        ids.split_at(ids.partition_point(|(id, _)| first_id.as_ref().is_none_or(|first| id < first)));
    let mut first_missing = None;
    for (id, cluster) in later.iter().chain(earlier.iter().rev()) {
        let manifest = archive.read_manifest(MANIFESTS, cluster, id).await?;
        let has = |name: &str| manifest.catalog.topics.iter().any(|topic| topic.name == name);
        let Some(missing) = how.topics.iter().find(|choice| !has(&choice.source)) else {
            return Ok(manifest);
        };
        first_missing.get_or_insert_with(|| format!("backup {id} has no topic {}", missing.source));
    }
    let others = if ids.len() > 1 { ", and no other backup has all these topics" } else { "" };
    Err(archive.failed(format!("{}{others}", first_missing.unwrap_or_default())))
}

/// A backup of nothing but these topics, in their order.
fn only_topics(whole: Manifest, choices: &[TopicChoice]) -> Manifest {
    let Manifest { id, created_ms, catalog, mut logs, .. } = whole;
    let find =
        |choice: &TopicChoice| catalog.topics.iter().find(|topic| topic.name == choice.source).cloned();
    let topics: Vec<Topic> = choices.iter().filter_map(find).collect();
    logs.retain(|log| topics.iter().any(|topic| topic.id == log.offsets.partition.topic_id));
    let catalog = Catalog { cluster_id: catalog.cluster_id, topics, ..Catalog::default() };
    Manifest { id, created_ms, catalog, logs, ..Manifest::default() }
}

fn logs_of<'a>(manifest: &'a Manifest, topic: &'a Topic) -> impl Iterator<Item = &'a Log> {
    manifest.logs.iter().filter(|log| log.offsets.partition.topic_id == topic.id)
}

/// A request for each topic of the manifest.
fn requests(manifest: &Manifest, how: &TopicsOptions) -> Vec<CreateClosedTopic> {
    let until = how.until_ms.map_or_else(String::new, |until_ms| format!(" until {until_ms} ms"));
    let retention = if how.common.no_retention { " without retention" } else { "" };
    let request = |(topic, choice): (&Topic, &TopicChoice)| CreateClosedTopic {
        restore: format!("{} of backup {}{until}{retention}", topic.name, manifest.id),
        topic: Topic { name: choice.target.clone(), ..topic.clone() },
        ends: logs_of(manifest, topic).map(|one| log::end(&one.offsets)).collect(),
        part_bytes_max: logs_of(manifest, topic)
            .flat_map(|log| &log.parts)
            .map(|part| part.bytes)
            .max()
            .unwrap_or(0),
        validate_only: false,
    };
    manifest.catalog.topics.iter().zip(&how.topics).map(request).collect()
}

/// Ends each log before `until_ms`. That reads, and so verifies, all parts that stay.
async fn shorten(
    archive: &Archive,
    manifest: &mut Manifest,
    until_ms: i64,
    progress: &Progress,
) -> Result<()> {
    progress.begin("searching", None);
    let (cluster, names) = (&manifest.catalog.cluster_id, topic_names(&manifest.catalog));
    let work = manifest.logs.iter_mut().map(async |log| {
        let key = &log.offsets.partition;
        let (folder, of) =
            (log_folder(cluster, key), format!("{}[{}]", names[key.topic_id.as_slice()], key.index));
        let (mut search, mut found) = (Search::new(&log.offsets, until_ms), None);
        for part in &log.parts {
            found = search.next(&archive.part(&folder, part, &of).await?.0)?;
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
    progress.note(manifest.catalog.topics.iter().flat_map(|topic| notes_on_time(manifest, topic)));
    if manifest.created_ms < until_ms {
        progress
            .note([format!("backup {} was made before that time, and has no later records", manifest.id)]);
    }
    Ok(())
}

/// Says where a shortened topic may differ from the topic as it was.
fn notes_on_time(manifest: &Manifest, topic: &Topic) -> Vec<String> {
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

async fn import(run: &Run<'_>, how: &TopicsOptions) -> Result<()> {
    let (cluster, manifest, mut created) = (run.cluster, run.manifest, BTreeMap::new());
    for request in requests(manifest, how) {
        let (closed, _) = cluster.ask(&request, Bytes::new()).await?;
        run.progress.note(closed.notes);
        created.insert(request.topic.id.clone(), (request, closed.id));
    }
    cluster.retry(async || cluster.refresh().await).await?;
    let logs = manifest.logs.iter().map(|one| {
        let (request, id) = &created[&one.offsets.partition.topic_id];
        log::import(run, one, Target { restore: &request.restore, topic: &request.topic.name, id })
    });
    concurrently(logs).await?;
    let ids = created.into_values().map(|(_, id)| id).collect();
    cluster.ask(&OpenTopics { ids }, Bytes::new()).await.map(drop)
}
