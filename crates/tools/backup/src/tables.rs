//! Finds the files of SQL's catalog and tables. `crates/sql/sql/src/store.rs` has their layout.
//!
//! A Delta table's files never change. So a table at a version is its log up to that version, and the data files that a
//! later listing shows. Those of later versions do no harm.

use bytes::Bytes;
use klamm_backup_api::{File, ListFiles, PAYLOAD_BYTES_MAX, ReadFile};
use serde_json::Value;

use crate::{Error, Result, cluster::Cluster, concurrently, manifest::Entry};

const CATALOG: &str = "_catalog";
const LOG: &str = "_delta_log";

/// A Delta table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) folder: String,
    /// Whether it has the results of a materialized view.
    pub(crate) is_view: bool,
    /// The version to back up; None for the newest.
    pub(crate) version: Option<u64>,
}

async fn list(cluster: &Cluster, folder: &str) -> Result<Vec<File>> {
    Ok(cluster.ask(&ListFiles { folder: folder.to_owned() }, Bytes::new()).await?.0.files)
}

/// The next bytes of a file, as many as one call carries.
pub(crate) async fn read(cluster: &Cluster, file: &File, position: u64) -> Result<Bytes> {
    let bytes = (file.bytes - position).min(PAYLOAD_BYTES_MAX as u64);
    if bytes == 0 {
        return Ok(Bytes::new());
    }
    let request = ReadFile { path: file.path.clone(), position, bytes };
    let (chunk, payload) = cluster.ask(&request, Bytes::new()).await?;
    if chunk.is_missing || payload.len() as u64 != bytes {
        return Err(Error::Changed(format!("SQL's file {} changed while it was read", file.path)));
    }
    Ok(payload)
}

/// The catalog, by path.
pub(crate) async fn entries(cluster: &Cluster) -> Result<Vec<Entry>> {
    let files = list(cluster, CATALOG).await?;
    let files = files.iter().filter(|file| file.path.ends_with(".json"));
    let mut entries = concurrently(files.map(|file| entry(cluster, file))).await?;
    entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(entries)
}

async fn entry(cluster: &Cluster, file: &File) -> Result<Entry> {
    if file.bytes > PAYLOAD_BYTES_MAX as u64 {
        return Err(Error::Malformed(format!("{} is too large for an entry of SQL's catalog", file.path)));
    }
    Ok(Entry { path: file.path.clone(), json: read(cluster, file, 0).await?.to_vec() })
}

/// The tables that entries own.
pub(crate) fn of_entries(entries: &[Entry]) -> Vec<Table> {
    let table = |entry: &Entry| {
        let json: Value = serde_json::from_slice(&entry.json).ok()?;
        let folder = json["id"].as_str()?.to_owned();
        Some(Table { folder, is_view: json["kind"] == "materialized", version: None })
    };
    entries.iter().filter_map(table).collect()
}

/// The version and the suffix of a file in a table's log, such as `.json`.
fn in_log<'a>(folder: &str, file: &'a File) -> Option<(Option<u64>, &'a str)> {
    let name = file.path.strip_prefix(folder)?.strip_prefix('/')?.strip_prefix(LOG)?.strip_prefix('/')?;
    Some(name.split_at_checked(20).map_or((None, name), |(number, suffix)| (number.parse().ok(), suffix)))
}

/// A table's newest version.
pub(crate) async fn version(cluster: &Cluster, folder: &str) -> Result<u64> {
    let files = list(cluster, &format!("{folder}/{LOG}")).await?;
    let commits =
        files.iter().filter_map(|file| in_log(folder, file)).filter(|(_, suffix)| *suffix == ".json");
    let newest = commits.filter_map(|(version, _)| version).max();
    newest.ok_or_else(|| Error::Changed(format!("the SQL table in {folder} has no log")))
}

/// The files of a table at its version.
pub(crate) async fn files(cluster: &Cluster, table: &Table) -> Result<Vec<File>> {
    let folder = &table.folder;
    let version = match table.version {
        Some(version) => version,
        None => version(cluster, folder).await?,
    };
    at_version(list(cluster, folder).await?, folder, version).ok_or_else(|| {
        Error::Changed(format!("the log of the SQL table in {folder} lacks version {version}"))
    })
}

/// None if the version can't be built from these files: its log was cleaned up. `_last_checkpoint` is left out, since it is only
/// a hint, and may name a later checkpoint.
fn at_version(mut files: Vec<File>, folder: &str, version: u64) -> Option<Vec<File>> {
    files.retain(|file| in_log(folder, file).is_none_or(|(of, _)| of.is_some_and(|of| of <= version)));
    let versions = |wanted: &str| -> Vec<u64> {
        let log = files.iter().filter_map(|file| in_log(folder, file));
        log.filter(|(_, suffix)| *suffix == wanted).filter_map(|(of, _)| of).collect()
    };
    let first = versions(".checkpoint.parquet").into_iter().max().unwrap_or(0);
    let commits = versions(".json").into_iter().filter(|of| *of >= first).count() as u64;
    (commits == version - first + 1).then_some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_its_log_and_no_later_one() {
        let file = |name: &str| File { path: format!("t-1/{name}"), ..File::default() };
        let log = |version: u64, suffix: &str| file(&format!("_delta_log/{version:020}.{suffix}"));
        let wanted = vec![log(20, "checkpoint.parquet"), log(20, "json"), log(21, "json"), file("a.parquet")];
        let later = [log(22, "json"), log(22, "checkpoint.parquet"), file("_delta_log/_last_checkpoint")];
        let all = [&wanted[..], &later[..]].concat();
        assert_eq!(at_version(all.clone(), "t-1", 21), Some(wanted));
        assert_eq!(at_version(all.clone(), "t-1", 19), None);
        assert_eq!(at_version(all[1..].to_vec(), "t-1", 21), None);
    }
}
