//! Restores a backup into a new cluster: validates the backup and the cluster, closes the cluster to clients, imports schemas, topics,
//! tables and offsets, and reopens the cluster with the backup's users and ACLs.
//!
//! Invariant: every step is idempotent, and the cluster itself tracks the progress. A restore that was killed resumes when it is run again.

mod log;
mod offsets;
mod retention;
mod schemas;
pub(crate) mod topics;
mod until;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_api::backup::{
    BeginRestore, CommitGroups, CreateTopic, FinishRestore, Group, ImportRegistry, Topic, WriteFile,
};
use klamm_client::{Options, TokenSource};
use klamm_env::Env;

use self::log::TargetTopic;
use crate::{
    Archive, Error, Progress, Result, Summary,
    cluster::ClusterClient,
    concurrently,
    manifest::{Manifest, SqlCatalogEntry, TableFile, registry_folder, table_folder, topic_names},
    verify::check_parts,
};

/// A topic to restore.
#[derive(Debug, Clone)]
pub struct TopicChoice {
    /// The topic's name in the backup.
    pub source: String,
    /// The name to give the topic in the cluster.
    pub target: String,
}

/// The maximum number of groups in one `CommitGroups` call.
const GROUPS_PER_CALL: usize = 64;

/// The options of a restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The id of the backup to restore; None for the newest.
    pub backup: Option<String>,
    /// Whether to skip the SQL catalog and tables.
    pub without_sql: bool,
    /// Whether all topics get `retention.ms=-1` and `retention.bytes=-1`.
    pub no_retention: bool,
    /// Whether to skip verifying all parts before the cluster is changed. Each part is still verified as it is imported.
    pub no_verify: bool,
}

/// The context that all steps of one restore share.
struct RestoreRun<'a> {
    cluster: &'a ClusterClient,
    archive: &'a Archive,
    manifest: &'a Manifest,
    progress: &'a Progress,
}

/// Restores a backup into the cluster that `options` point to.
///
/// # Errors
/// If the backup is damaged, the cluster is not empty, a permission is missing, or the cluster or the archive fails. Once the initial
/// checks have passed, the cluster serves no clients until a run succeeds.
pub async fn restore(
    env: Env,
    options: Options,
    token: Option<TokenSource>,
    archive: &Archive,
    restore_options: &RestoreOptions,
    progress: &Progress,
) -> Result<Summary> {
    let mut manifest = archive.manifest(restore_options.backup.as_deref()).await?;
    let backup_ms = manifest.created_ms;
    let notes = apply_options(&mut manifest, restore_options, backup_ms, env.clock.wall_ms());
    let cluster = ClusterClient::connect(env, options, token).await?;
    let mut begin = BeginRestore {
        backup: manifest.id.clone(),
        catalog: manifest.catalog.clone(),
        groups: manifest.groups.iter().map(|group| group.name.clone()).collect(),
        sql_entries: manifest.entries.iter().map(|entry| entry.path.clone()).collect(),
        validate_only: true,
        part_bytes_max: manifest
            .logs
            .iter()
            .flat_map(|log| &log.parts)
            .map(|part| part.bytes)
            .max()
            .unwrap_or(0),
        has_share_groups: manifest.has_share_groups(),
        has_registry: manifest.registry.is_some(),
    };
    let status = cluster.retry(async || cluster.status().await).await?;
    cluster.call_controller(&begin, Bytes::new()).await?;
    let is_resumed = !status.restoring.is_empty();
    if !is_resumed && status.groups > 0 {
        return Err(Error::HasGroups);
    }
    progress.note(notes);
    if is_resumed {
        progress.note(["an earlier run began this restore; it goes on".to_owned()]);
    } else if !restore_options.no_verify {
        Box::pin(check_parts(archive, &manifest, progress)).await?;
    }

    let summary = manifest.summary();
    progress.start_phase("restoring", Some(summary.bytes));
    begin.validate_only = false;
    progress.note(cluster.call_controller(&begin, Bytes::new()).await?.0.notes);
    Box::pin(RestoreRun { cluster: &cluster, archive, manifest: &manifest, progress }.import_backup())
        .await?;
    let finish = FinishRestore { backup: manifest.id.clone(), security: manifest.catalog.security.clone() };
    progress.note(cluster.call_controller(&finish, Bytes::new()).await?.0.notes);
    progress.note([manifest.omitted_state_note()]);
    Ok(summary)
}

/// Applies the options to a manifest that has the records up to `backup_ms`. Returns notes about data that the restored cluster will lack.
fn apply_options(
    manifest: &mut Manifest,
    restore_options: &RestoreOptions,
    backup_ms: i64,
    now_ms: i64,
) -> Vec<String> {
    let mut notes = Vec::new();
    if restore_options.without_sql && !manifest.entries.is_empty() {
        notes.push(format!("{} SQL tables and views are left out", manifest.entries.len()));
        (manifest.entries, manifest.files) = (Vec::new(), Vec::new());
    }
    for topic in &mut manifest.catalog.topics {
        if restore_options.no_retention {
            for key in ["retention.ms", "retention.bytes"] {
                topic.configs.insert(key.to_owned(), "-1".to_owned());
                topic.retention.insert(key.to_owned(), "-1".to_owned());
            }
        }
        retention::pause(topic, backup_ms, now_ms);
    }
    notes
}

impl RestoreRun<'_> {
    async fn import_backup(&self) -> Result<()> {
        let manifest = self.manifest;
        self.import_registry().await?;
        let mut ends = BTreeMap::<&[u8], Vec<i64>>::new();
        // The manifest lists each topic's logs in partition order.
        for partition in &manifest.logs {
            ends.entry(partition.offsets.partition.topic_id.as_slice())
                .or_default()
                .push(log::restored_end_offset(&partition.offsets));
        }
        let topics = manifest.catalog.topics.iter();
        let topics = topics.map(|topic| {
            self.create_topic(topic, ends.get(topic.id.as_slice()).cloned().unwrap_or_default())
        });
        concurrently(topics).await?;
        self.cluster.retry(async || self.cluster.refresh().await).await?;

        let names = topic_names(&manifest.catalog);
        let logs = manifest.logs.iter().map(|partition| {
            let topic =
                names.get(partition.offsets.partition.topic_id.as_slice()).copied().unwrap_or_default();
            log::import_partition(
                self,
                partition,
                TargetTopic { restore: &manifest.id, topic, id: &partition.offsets.partition.topic_id },
            )
        });
        concurrently(logs).await?;
        self.import_groups(&manifest.id, &manifest.groups).await?;
        // A SQL table becomes visible when its catalog entry is written, so write all its files first.
        concurrently(manifest.files.iter().map(|file| self.import_table_file(file))).await?;
        concurrently(manifest.entries.iter().map(|entry| self.import_catalog_entry(entry))).await?;
        Ok(())
    }

    async fn import_registry(&self) -> Result<()> {
        let folder = registry_folder(&self.manifest.catalog.cluster_id);
        let request = ImportRegistry { backup: self.manifest.id.clone() };
        for part in self.manifest.registry_parts() {
            let (piece, _) = self.archive.read_part(&folder, part, "the schema registry").await?;
            self.cluster.call_controller(&request, piece).await?;
            self.progress.add(part.bytes);
        }
        Ok(())
    }

    async fn create_topic(&self, topic: &Topic, ends: Vec<i64>) -> Result<()> {
        let request = CreateTopic { backup: self.manifest.id.clone(), topic: topic.clone(), ends };
        self.progress.note(self.cluster.call_controller(&request, Bytes::new()).await?.0.notes);
        Ok(())
    }

    /// `restore` is the id with which the cluster, or the groups' topic, is closed.
    async fn import_groups(&self, restore: &str, groups: &[Group]) -> Result<()> {
        let import = async |groups: &[Group]| {
            let request = CommitGroups { backup: restore.to_owned(), groups: groups.to_vec() };
            self.cluster.retry(async || self.commit_group_offsets(&request).await).await
        };
        concurrently(groups.chunks(GROUPS_PER_CALL).map(import)).await.map(drop)
    }

    /// Sends the groups' offsets to all brokers. Each broker commits those of the groups that it coordinates.
    async fn commit_group_offsets(&self, request: &CommitGroups) -> Result<()> {
        let brokers = self.cluster.status().await?.brokers;
        let replies = self.cluster.call_each(&brokers, request).await?;
        let done: BTreeSet<String> = replies.into_iter().flat_map(|reply| reply.groups).collect();
        match request.groups.iter().find(|group| !done.contains(&group.name)) {
            Some(group) => Err(Error::Changed(format!("group {} has no coordinator", group.name))),
            None => Ok(()),
        }
    }

    async fn import_table_file(&self, file: &TableFile) -> Result<()> {
        let folder = table_folder(&self.manifest.catalog.cluster_id, &file.path);
        for (chunk, part) in (0..).zip(&file.chunks) {
            let (body, _) = self.archive.read_part(&folder, part, &file.path).await?;
            self.write_chunk(&file.path, chunk, file.chunks.len() as u32, body).await?;
            self.progress.add(part.bytes);
        }
        Ok(())
    }

    async fn import_catalog_entry(&self, entry: &SqlCatalogEntry) -> Result<()> {
        self.write_chunk(&entry.path, 0, 1, Bytes::from(entry.json.clone())).await
    }

    async fn write_chunk(&self, path: &str, chunk: u32, chunks: u32, bytes: Bytes) -> Result<()> {
        let request = WriteFile { backup: self.manifest.id.clone(), path: path.to_owned(), chunk, chunks };
        self.cluster.call_controller(&request, bytes).await.map(drop)
    }
}
