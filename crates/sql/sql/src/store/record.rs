//! The persisted format of commit records, with which a transaction changes several objects atomically (`docs/adr/0106`).
//!
//! Invariant: the put-if-absent of `_commits/ID.json` decides the transaction. A record commits it, and is deleted once its changes are in
//! place. An empty object aborts it, and is never deleted.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::{error::Result, object_store::path::Path};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{Store, is_valid_name};
use crate::{ErrorKind, delta::commit_path, entry::CatalogEntry};

pub(super) const RECORDS_FOLDER: &str = "_commits";
const CONCURRENT_READS_MAX: usize = 16;

/// Catalog entries that are committed, but may not be in place yet. `None` is a removed entry.
pub(crate) type PendingEntries = BTreeMap<String, Option<CatalogEntry>>;

/// All changes of one transaction. New fields need defaults.
#[derive(Serialize, Deserialize)]
pub(crate) struct CommitRecord {
    pub(crate) entries: PendingEntries,
    /// By table id.
    pub(crate) tables: BTreeMap<String, TableCommit>,
}

/// A Delta commit, and the version that is reserved for it.
#[derive(Serialize, Deserialize)]
pub(crate) struct TableCommit {
    pub(crate) version: u64,
    pub(crate) log_entry: String,
}

pub(crate) enum Decision {
    Committed(CommitRecord),
    Aborted,
}

fn record_path(id: &str) -> Path {
    format!("{RECORDS_FOLDER}/{id}.json").into()
}

impl Store {
    /// Decides a transaction, and returns false if it was decided before.
    pub(crate) async fn decide(&self, id: &str, decision: Option<&CommitRecord>) -> Result<bool> {
        let bytes = decision.map(|record| serde_json::to_vec(record).expect("all keys are texts"));
        self.create(&record_path(id), bytes.unwrap_or_default().into()).await
    }

    /// Returns `None` if the transaction is undecided, or its changes are in place.
    pub(crate) async fn decision(&self, id: &str) -> Result<Option<Decision>> {
        let path = record_path(id);
        match self.read(&path).await? {
            None => Ok(None),
            Some(bytes) if bytes.is_empty() => Ok(Some(Decision::Aborted)),
            Some(bytes) => {
                serde_json::from_slice(&bytes).map(Decision::Committed).map(Some).map_err(|error| {
                    ErrorKind::Internal
                        .with_message(format!("{path} is damaged, or a newer Klamm wrote it: {error}"))
                })
            }
        }
    }

    /// Returns the committed transactions whose changes may not be in place, by id.
    pub(crate) async fn records(&self) -> Result<Vec<(String, CommitRecord)>> {
        let mut records = Vec::new();
        for object in self.list(RECORDS_FOLDER).await?.into_iter().filter(|object| object.size > 0) {
            if let Some(id) = object.location.filename().and_then(|name| name.strip_suffix(".json"))
                && let Some(Decision::Committed(record)) = self.decision(id).await?
            {
                records.push((id.to_owned(), record));
            }
        }
        Ok(records)
    }

    /// Puts the Delta commits of all records in place, and returns the records' catalog entries, which only a holder of their locks may
    /// write. A reader calls this before it reads the catalog or a table.
    pub(crate) async fn apply_records(&self) -> Result<PendingEntries> {
        let mut entries = PendingEntries::new();
        for (_, record) in self.records().await? {
            self.record_seen.notify_one();
            self.apply_to_tables(&record).await?;
            entries.extend(record.entries);
        }
        Ok(entries)
    }

    /// Puts a record's Delta commits in place. It is safe to repeat, also concurrently.
    pub(crate) async fn apply_to_tables(&self, record: &CommitRecord) -> Result<()> {
        for (id, commit) in &record.tables {
            let bytes = Bytes::from(commit.log_entry.clone());
            // Only another engine takes a reserved version. The transaction has committed, so its change then follows that engine's.
            for path in (commit.version..).map(|version| commit_path(id, version)) {
                if self.create(&path, bytes.clone()).await?
                    || self.read(&path).await?.as_ref() == Some(&bytes)
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Puts all changes of a record in place, and deletes it. The caller must hold the locks of its entries.
    pub(crate) async fn finish(&self, id: &str, record: &CommitRecord) -> Result<()> {
        self.apply_to_tables(record).await?;
        for (name, entry) in &record.entries {
            self.set_entry(name, entry.as_ref()).await?;
        }
        self.delete(&record_path(id)).await
    }

    pub(crate) async fn committed_entry(
        &self,
        pending: &PendingEntries,
        name: &str,
    ) -> Result<Option<CatalogEntry>> {
        match pending.get(name) {
            Some(entry) => Ok(entry.clone()),
            None => self.entry(name).await,
        }
    }

    pub(crate) async fn committed_entries(
        &self,
        pending: &PendingEntries,
    ) -> Result<BTreeMap<String, CatalogEntry>> {
        let (mut entries, mut names) = (BTreeMap::new(), self.names().await?);
        names.retain(|name| is_valid_name(name));
        names.extend(pending.keys().cloned());
        for names in names.chunks(CONCURRENT_READS_MAX) {
            let read = try_join_all(names.iter().map(|name| self.committed_entry(pending, name))).await?;
            entries.extend(names.iter().zip(read).filter_map(|(name, entry)| Some((name.clone(), entry?))));
        }
        Ok(entries)
    }
}

#[cfg(test)]
#[test]
fn record_json_round_trips() {
    let text = r#"{"entries":{"t":null,"v":{"kind":"view","query":"SELECT 1"}},"tables":{"u-1":{"version":3,"log_entry":"{}"}}}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<CommitRecord>(text).unwrap()).unwrap(), text);
}
