//! Finds the files of the SQL catalog and tables. `crates/sql/sql/src/store.rs` defines their layout.
//!
//! A Delta table's files are immutable. The backup of a table at a version is therefore its transaction log up to that version, plus the
//! data files in a later listing. Data files of later versions are harmless.
//!
//! Invariant: the pinned versions have each SQL transaction entirely or not at all (`docs/adr/0106`).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use klamm_api::backup::{File, ListFiles, PAYLOAD_BYTES_MAX, ReadFile};
use serde_json::Value;

use crate::{Error, Result, cluster::ClusterClient, concurrently, manifest::SqlCatalogEntry};

const CATALOG_FOLDER: &str = "_catalog";
const DELTA_LOG_FOLDER: &str = "_delta_log";
const COMMIT_RECORDS_FOLDER: &str = "_commits";
/// The time for a broker to finish the commit record of a killed process, whose locks last a minute.
const COMMIT_RECORD_TIMEOUT: Duration = Duration::from_secs(90);
const COMMIT_RECORD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A Delta table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeltaTable {
    pub(crate) folder: String,
    /// True if the table holds the results of a materialized view.
    pub(crate) is_view: bool,
    /// The version to back up; None for the newest.
    pub(crate) version: Option<u64>,
}

async fn list_files(cluster: &ClusterClient, folder: &str) -> Result<Vec<File>> {
    Ok(cluster.call_controller(&ListFiles { folder: folder.to_owned() }, Bytes::new()).await?.0.files)
}

/// Reads a chunk of `file` starting at `position`, as large as one call can carry.
pub(crate) async fn read_file_chunk(cluster: &ClusterClient, file: &File, position: u64) -> Result<Bytes> {
    let bytes = (file.bytes - position).min(PAYLOAD_BYTES_MAX as u64);
    if bytes == 0 {
        return Ok(Bytes::new());
    }
    let request = ReadFile { path: file.path.clone(), position, bytes };
    let (chunk, payload) = cluster.call_controller(&request, Bytes::new()).await?;
    if chunk.is_missing || payload.len() as u64 != bytes {
        return Err(Error::Changed(format!("SQL's file {} changed while it was read", file.path)));
    }
    Ok(payload)
}

/// Reads the entries of the SQL catalog, sorted by path.
pub(crate) async fn read_catalog_entries(cluster: &ClusterClient) -> Result<Vec<SqlCatalogEntry>> {
    wait_for_commit_records(cluster).await?;
    let files = list_files(cluster, CATALOG_FOLDER).await?;
    let files = files.iter().filter(|file| file.path.ends_with(".json"));
    let mut entries = concurrently(files.map(|file| read_catalog_entry(cluster, file))).await?;
    entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(entries)
}

async fn read_catalog_entry(cluster: &ClusterClient, file: &File) -> Result<SqlCatalogEntry> {
    if file.bytes > PAYLOAD_BYTES_MAX as u64 {
        return Err(Error::Malformed(format!("{} is too large for an entry of SQL's catalog", file.path)));
    }
    Ok(SqlCatalogEntry { path: file.path.clone(), json: read_file_chunk(cluster, file, 0).await?.to_vec() })
}

/// Returns the Delta tables that the catalog entries refer to.
pub(crate) fn tables_in_catalog(entries: &[SqlCatalogEntry]) -> Vec<DeltaTable> {
    let table = |entry: &SqlCatalogEntry| {
        let json: Value = serde_json::from_slice(&entry.json).ok()?;
        let folder = json["id"].as_str()?.to_owned();
        Some(DeltaTable { folder, is_view: json["kind"] == "materialized", version: None })
    };
    entries.iter().filter_map(table).collect()
}

/// Splits the name of a file in the table's transaction log into its version and its suffix, such as `.json`. Returns None for a file
/// outside the log.
fn parse_log_file_name<'a>(folder: &str, file: &'a File) -> Option<(Option<u64>, &'a str)> {
    let name = file
        .path
        .strip_prefix(folder)?
        .strip_prefix('/')?
        .strip_prefix(DELTA_LOG_FOLDER)?
        .strip_prefix('/')?;
    Some(name.split_at_checked(20).map_or((None, name), |(number, suffix)| (number.parse().ok(), suffix)))
}

/// Returns a table's newest version.
pub(crate) async fn newest_version(cluster: &ClusterClient, folder: &str) -> Result<u64> {
    let files = list_files(cluster, &format!("{folder}/{DELTA_LOG_FOLDER}")).await?;
    let commits = files
        .iter()
        .filter_map(|file| parse_log_file_name(folder, file))
        .filter(|(_, suffix)| *suffix == ".json");
    let newest = commits.filter_map(|(version, _)| version).max();
    newest.ok_or_else(|| Error::Changed(format!("the SQL table in {folder} has no log")))
}

/// Pins a version of each table that is no materialized view.
pub(crate) async fn pin_versions(cluster: &ClusterClient, tables: &mut [DeltaTable]) -> Result<()> {
    let folders =
        Vec::from_iter(tables.iter().filter(|table| !table.is_view).map(|table| table.folder.clone()));
    let newest_versions = || concurrently(folders.iter().map(|folder| named_newest_version(cluster, folder)));
    let mut checked = BTreeMap::from_iter(newest_versions().await?);
    // The transactions up to those versions are now complete in all their tables, so only later commits need to be read.
    wait_for_commit_records(cluster).await?;
    let mut pinned = BTreeMap::from_iter(newest_versions().await?);
    while let Some((folder, first)) = checked.iter().find(|(folder, version)| **version < pinned[*folder]) {
        let (folder, first) = (folder.clone(), first + 1);
        let last = pinned[&folder];
        wait_for_commit_records(cluster).await?;
        for file in list_files(cluster, &format!("{folder}/{DELTA_LOG_FOLDER}")).await? {
            if let Some((Some(version), ".json")) = parse_log_file_name(&folder, &file)
                && (first..=last).contains(&version)
            {
                for (other, version) in versions_of_transaction(&read_file_chunk(cluster, &file, 0).await?) {
                    pinned.entry(other).and_modify(|pinned| *pinned = version.max(*pinned));
                }
            }
        }
        checked.insert(folder, last);
    }
    for table in tables {
        table.version = pinned.get(&table.folder).copied().or(table.version);
    }
    Ok(())
}

async fn named_newest_version(cluster: &ClusterClient, folder: &str) -> Result<(String, u64)> {
    Ok((folder.to_owned(), newest_version(cluster, folder).await?))
}

/// Returns the version that the transaction of a Delta commit has written in each table (`crates/sql/sql/src/delta/log.rs`).
fn versions_of_transaction(log_entry: &[u8]) -> BTreeMap<String, u64> {
    let first_line = log_entry.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let info: Value = serde_json::from_slice(first_line).unwrap_or_default();
    serde_json::from_value(info["commitInfo"]["klammTransaction"]["applies"]["versions"].clone())
        .unwrap_or_default()
}

/// Waits until the changes of all transactions that have committed so far are in place.
async fn wait_for_commit_records(cluster: &ClusterClient) -> Result<()> {
    let (clock, mut records) = (&cluster.env().clock, list_files(cluster, COMMIT_RECORDS_FOLDER).await?);
    let started_at = clock.monotonic();
    // An empty record belongs to an aborted transaction.
    records.retain(|record| record.bytes > 0);
    while let Some(record) = records.first() {
        if clock.monotonic() - started_at > COMMIT_RECORD_TIMEOUT {
            return Err(Error::Changed(format!(
                "the SQL transaction in {} is not in place yet",
                record.path
            )));
        }
        tokio::time::sleep(COMMIT_RECORD_POLL_INTERVAL).await;
        let left = list_files(cluster, COMMIT_RECORDS_FOLDER).await?;
        records.retain(|record| left.iter().any(|file| file.path == record.path && file.bytes > 0));
    }
    Ok(())
}

/// Lists the files of a table at its pinned version, or else at its newest version.
pub(crate) async fn files(cluster: &ClusterClient, table: &DeltaTable) -> Result<Vec<File>> {
    let folder = &table.folder;
    let version = match table.version {
        Some(version) => version,
        None => newest_version(cluster, folder).await?,
    };
    files_at_version(list_files(cluster, folder).await?, folder, version).ok_or_else(|| {
        Error::Changed(format!("the log of the SQL table in {folder} lacks version {version}"))
    })
}

/// Removes from `files` the log files that are newer than `version`. Returns None if the version can't be rebuilt, because its log was
/// cleaned up. `_last_checkpoint` is removed too, since it is only a hint and may name a later checkpoint.
fn files_at_version(mut files: Vec<File>, folder: &str, version: u64) -> Option<Vec<File>> {
    files.retain(|file| {
        parse_log_file_name(folder, file)
            .is_none_or(|(file_version, _)| file_version.is_some_and(|file_version| file_version <= version))
    });
    let versions = |wanted_suffix: &str| -> Vec<u64> {
        let log = files.iter().filter_map(|file| parse_log_file_name(folder, file));
        log.filter(|(_, suffix)| *suffix == wanted_suffix)
            .filter_map(|(file_version, _)| file_version)
            .collect()
    };
    let first = versions(".checkpoint.parquet").into_iter().max().unwrap_or(0);
    let commits = versions(".json").into_iter().filter(|file_version| *file_version >= first).count() as u64;
    (commits == version - first + 1).then_some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_needs_its_log_files_and_excludes_later_ones() {
        let file = |name: &str| File { path: format!("t-1/{name}"), ..File::default() };
        let log = |version: u64, suffix: &str| file(&format!("_delta_log/{version:020}.{suffix}"));
        let wanted = vec![log(20, "checkpoint.parquet"), log(20, "json"), log(21, "json"), file("a.parquet")];
        let later = [log(22, "json"), log(22, "checkpoint.parquet"), file("_delta_log/_last_checkpoint")];
        let all = [&wanted[..], &later[..]].concat();
        assert_eq!(files_at_version(all.clone(), "t-1", 21), Some(wanted));
        assert_eq!(files_at_version(all.clone(), "t-1", 19), None);
        assert_eq!(files_at_version(all[1..].to_vec(), "t-1", 21), None);
    }
}
