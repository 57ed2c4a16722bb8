//! Creates a backup: copies the data that the archive lacks, takes a cut (a consistent point across the cluster), copies the remaining data
//! up to the cut, and writes the manifest.
//!
//! Invariant: most data are copied before the cut, because compaction and retention after the cut can remove records that the backup needs.
//! If they remove any of the remaining data, another cut is taken.

mod chain;
mod cut;
mod files;
mod iceberg;
mod log;
mod registry;
mod share_groups;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chrono::{DateTime, Datelike as _, Timelike as _};
use klamm_api::backup::{ExportCatalog, File, LogBounds, PartitionKey, ReadLogEnds};
use klamm_client::{Options, TokenSource};
use klamm_env::Env;

use self::{cut::ConsistentCut, log::PartitionCopyState};
use crate::{
    Archive, Error, Progress, Result, Summary,
    archive::MANIFESTS_FOLDER,
    cluster::ClusterClient,
    concurrently,
    manifest::{Manifest, PartitionBackup, topic_names},
    prune, tables,
    verify::check_parts,
};

/// The maximum number of cuts to try before the backup fails.
const CUT_ATTEMPTS_MAX: usize = 10;
/// The maximum number of catch-up passes over all partitions before a cut.
const CATCH_UP_PASSES_MAX: usize = 3;
/// A catch-up pass that copies fewer bytes than this was quick, so little new data arrived during it, and the cut can be taken.
const CAUGHT_UP_THRESHOLD_BYTES: u64 = 64 << 20;

/// The request for the cluster's metadata without users, ACLs and quotas.
const CATALOG_WITHOUT_SECURITY: ExportCatalog = ExportCatalog { with_security: false, knows_registry: true };

/// The options of a backup.
#[derive(Debug, Clone, Default)]
pub struct CreateOptions {
    /// The only topics to back up, or none for the whole cluster. Other topics may then be offline.
    pub topics: BTreeSet<String>,
    /// Whether the backup counts as whole without the rows that only Iceberg tables have.
    pub without_iceberg: bool,
    /// Whether the parts of earlier backups are shared without being read.
    pub no_verify: bool,
}

/// The context that all steps of one backup share.
struct BackupRun<'a> {
    cluster: &'a ClusterClient,
    cluster_id: String,
    /// See [`CreateOptions::topics`].
    chosen: &'a BTreeSet<String>,
    archive: &'a Archive,
    progress: &'a Progress,
}

type LogCopiesByPartition = BTreeMap<PartitionKey, PartitionCopyState>;

/// Backs up the cluster that `options` point to into `archive`.
///
/// # Errors
/// If the cluster or the archive fails, or a permission is missing. Earlier backups stay valid, and the next run reuses the parts that this
/// run copied.
pub async fn create(
    env: Env,
    options: Options,
    token: Option<TokenSource>,
    archive: &Archive,
    create_options: CreateOptions,
    progress: &Progress,
) -> Result<Summary> {
    progress.start_phase("copying", None);
    let cluster = ClusterClient::connect(env, options, token).await?;
    let (catalog, _) = cluster.call_controller(&CATALOG_WITHOUT_SECURITY, Bytes::new()).await?;
    let chosen = &create_options.topics;
    if let Some(unknown) = chosen.iter().find(|name| catalog.topics.iter().all(|topic| topic.name != **name))
    {
        return Err(Error::UnknownTopic(unknown.clone()));
    }
    let run = BackupRun { cluster: &cluster, cluster_id: catalog.cluster_id, chosen, archive, progress };
    let (mut copies, mut cuts) = (LogCopiesByPartition::new(), 0);
    archive.check_key().await?;
    run.check_same_choice().await?;
    let earlier = prune::known_backups(archive).await?;
    loop {
        for _ in 0..CATCH_UP_PASSES_MAX {
            let before = progress.done_bytes();
            copies = Box::pin(run.catch_up(copies)).await?;
            if progress.done_bytes() - before < CAUGHT_UP_THRESHOLD_BYTES {
                break;
            }
        }
        let mut cut = cluster.retry(async || cut::take_consistent_cut(&cluster, chosen).await).await?;
        if cut.catalog.cluster_id != run.cluster_id {
            return Err(Error::Changed("another cluster took this one's address".to_owned()));
        }
        let notes = std::mem::take(&mut cut.notes);
        cuts += 1;
        match Box::pin(run.copy_to_cut(cut, &mut copies)).await {
            Ok(manifest) => {
                if !create_options.no_verify {
                    match Box::pin(check_parts(archive, &manifest, progress)).await {
                        Err(Error::Damaged(faults)) => return Err(Error::SharesDamage(faults)),
                        checked => checked?,
                    }
                }
                archive.put_manifest(MANIFESTS_FOLDER, &manifest).await?;
                if !Box::pin(prune::is_safe_from_prune(archive, &manifest, &earlier)).await? {
                    archive
                        .delete(&[format!("{MANIFESTS_FOLDER}/{}/{}", run.cluster_id, manifest.id)])
                        .await?;
                    return Err(archive.error(
                        "a prune deletes parts that this backup would share; let `klamm backup prune` finish, and run this command again",
                    ));
                }
                progress.note(notes);
                progress.note([manifest.omitted_state_note()]);
                let topics = iceberg::irreplaceable_tables(&manifest);
                return match topics.is_empty() || create_options.without_iceberg {
                    true => Ok(manifest.summary()),
                    false => Err(Error::LacksIcebergRows { id: manifest.id, topics }),
                };
            }
            Err(Error::Changed(_)) if cuts < CUT_ATTEMPTS_MAX => {}
            Err(error) => return Err(error),
        }
    }
}

impl BackupRun<'_> {
    /// Fails if the backup would lack topics that the archive's newest one was asked for. A restore takes the newest, and a prune keeps it.
    async fn check_same_choice(&self) -> Result<()> {
        let mut earlier = self.archive.list_backup_ids(MANIFESTS_FOLDER).await?;
        earlier.retain(|(_, cluster)| *cluster == self.cluster_id && !self.chosen.is_empty());
        let Some((id, cluster)) = earlier.pop() else { return Ok(()) };
        let chosen_before = self.archive.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await?.chosen_topics;
        if chosen_before.is_empty() || !chosen_before.iter().all(|topic| self.chosen.contains(topic)) {
            return Err(self.archive.error(
                "it has a backup of more topics, which this one would supersede; choose another location",
            ));
        }
        Ok(())
    }

    /// Copies each partition up to its current last stable offset, and the files of all SQL tables.
    async fn catch_up(&self, mut copies: LogCopiesByPartition) -> Result<LogCopiesByPartition> {
        let cluster = self.cluster;
        let (mut catalog, _) = cluster.call_controller(&CATALOG_WITHOUT_SECURITY, Bytes::new()).await?;
        cut::keep_chosen(&mut catalog, self.chosen);
        let (has_tables, ends) = cluster.retry(async || read_log_ends(cluster).await).await?;
        let (names, mut work) = (topic_names(&catalog), Vec::new());
        for offsets in ends.values() {
            if let Some(topic) = names.get(offsets.partition.topic_id.as_slice()) {
                let copy = copies.remove(&offsets.partition).unwrap_or_default();
                work.push((copy, *topic, offsets));
            }
        }
        let work = work.into_iter().map(|(copy, topic, offsets)| self.catch_up_log(copy, topic, offsets));
        copies.extend(concurrently(work).await?);
        if has_tables && self.chosen.is_empty() {
            match self.catch_up_tables().await {
                // A table changed during the copy. That is harmless here, because the cut reads the tables again.
                Ok(()) | Err(Error::Changed(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(copies)
    }

    async fn catch_up_log(
        &self,
        mut copy: PartitionCopyState,
        topic: &str,
        offsets: &LogBounds,
    ) -> Result<(PartitionKey, PartitionCopyState)> {
        copy.catch_up(self, topic, offsets).await?;
        Ok((offsets.partition.clone(), copy))
    }

    async fn catch_up_tables(&self) -> Result<()> {
        for table in tables::tables_in_catalog(&tables::read_catalog_entries(self.cluster).await?) {
            let listed = tables::files(self.cluster, &table).await?;
            files::copy_table_files(self, &table.folder, &listed).await?;
        }
        Ok(())
    }

    /// Copies the remaining data up to `cut`, and builds the manifest. Fails with [`Error::Changed`] if the cluster no longer has that
    /// data.
    async fn copy_to_cut(&self, cut: ConsistentCut, copies: &mut LogCopiesByPartition) -> Result<Manifest> {
        // List the tables' files first, before a vacuum can delete files that the versions at the cut need.
        let listings = cut.tables.iter().map(|table| self.list_table_files(table));
        let mut listings = concurrently(listings).await?;
        listings.sort_unstable_by_key(|(folder, _)| *folder);

        let names = topic_names(&cut.catalog);
        let name_of = |offsets: &LogBounds| {
            names.get(offsets.partition.topic_id.as_slice()).copied().unwrap_or_default()
        };
        copies.retain(|key, _| cut.ends.contains_key(key));
        for key in cut.ends.keys() {
            copies.entry(key.clone()).or_default();
        }
        // `copies` and `cut.ends` now have the same keys, so their values line up.
        let work = copies.values_mut().zip(cut.ends.values());
        let work = work.map(|(copy, offsets)| copy.copy_to_cut(self, name_of(offsets), offsets));
        let lost = concurrently(work).await?.into_iter().flatten().next();
        if let Some(reason) = lost {
            return Err(Error::Changed(reason));
        }
        let mut table_files = Vec::new();
        for (folder, listed) in &listings {
            table_files.extend(files::copy_table_files(self, folder, listed).await?);
        }

        let registry = registry::copy_schema_registry(self).await?;

        let logs = copies.values().zip(cut.ends.values());
        let logs = logs.map(|(copy, offsets)| PartitionBackup {
            offsets: offsets.clone(),
            parts: copy.parts().to_vec(),
        });
        Ok(Manifest {
            id: new_backup_id(cut.created_ms, self.cluster.env().entropy.u64()),
            created_ms: cut.created_ms,
            logs: logs.collect(),
            catalog: cut.catalog.clone(),
            groups: cut.groups,
            entries: cut.entries,
            files: table_files,
            registry,
            copied_bytes: self.progress.done_bytes(),
            held_ms: cut.held_ms,
            chosen_topics: self.chosen.iter().cloned().collect(),
        })
    }

    async fn list_table_files<'t>(&self, table: &'t tables::DeltaTable) -> Result<(&'t str, Vec<File>)> {
        Ok((table.folder.as_str(), tables::files(self.cluster, table).await?))
    }
}

/// Returns whether the cluster has a store for SQL tables, and the end offsets of all partitions that have a leader.
async fn read_log_ends(cluster: &ClusterClient) -> Result<(bool, BTreeMap<PartitionKey, LogBounds>)> {
    let status = cluster.status().await?;
    let logs =
        cluster.call_each(&status.brokers, &ReadLogEnds {}).await?.into_iter().flat_map(|ends| ends.logs);
    Ok((status.has_table_store, logs.map(|log| (log.partition.clone(), log)).collect()))
}

/// Builds a backup id from the time in UTC and a random number. Ids sort chronologically.
pub(crate) fn new_backup_id(time_ms: i64, random: u64) -> String {
    let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    let date = format!("{:04}{:02}{:02}", time.year(), time.month(), time.day());
    let clock = format!("{:02}{:02}{:02}", time.hour(), time.minute(), time.second());
    format!("{date}-{clock}.{:03}-{:06}", time_ms.rem_euclid(1000), random % 1_000_000)
}

#[cfg(test)]
mod tests {
    #[test]
    fn ids_begin_with_their_time() {
        assert_eq!(super::new_backup_id(1_795_256_130_250, 1_000_042), "20261121-101530.250-000042");
    }
}
