//! The uncommitted change of one table: the files that a transaction has added and removed, on top of a committed version.
//!
//! Invariant: a change moves to a later version only if that has the same columns, still has all files that the change removes, and has
//! none of its new keys. So no update is lost, and no version has two rows with one primary key.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use datafusion::{common::plan_err, error::Result, prelude::SessionContext};
use deltalake_core::{
    DeltaTable, DeltaTableError,
    kernel::{Action, Add, Metadata, Protocol, Remove, transaction::PROTOCOL},
};
use tokio::sync::OnceCell;

use super::{CommitInfo, DeltaTableHandle, keys, merge_small_files, overlay};
use crate::ErrorKind;

/// A transaction merges its own small files when it has this many, because each of its statements opens all of them.
const OWN_FILES_MAX: usize = 16;

/// The files and definitions that one or more statements have changed.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileChanges {
    pub(crate) added: Vec<Add>,
    pub(crate) removed: Vec<Remove>,
    pub(crate) metadata: Option<Metadata>,
    pub(crate) protocol: Option<Protocol>,
    /// False if the rows have only moved to other files.
    pub(crate) changes_rows: bool,
    /// True if the result depends on the stored rows, so that it might differ on a later version.
    pub(crate) has_read_rows: bool,
}

/// One version of a table, and a transaction's changes to it.
#[derive(Debug, Clone)]
pub(crate) struct TableChange {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) primary_key: Vec<String>,
    pub(crate) handle: Arc<DeltaTableHandle>,
    base: DeltaTable,
    files: Arc<FileChanges>,
    result: Arc<OnceCell<DeltaTable>>,
}

impl TableChange {
    /// Starts an empty change on the latest version.
    pub(crate) async fn start(
        name: &str,
        id: &str,
        primary_key: &[String],
        handle: Arc<DeltaTableHandle>,
    ) -> Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            id: id.to_owned(),
            primary_key: primary_key.to_vec(),
            base: handle.load().await?,
            handle,
            files: Arc::default(),
            result: Arc::default(),
        })
    }

    /// Returns the committed version on which the change is made.
    pub(crate) fn version(&self) -> u64 {
        self.base.version().expect("the table was loaded")
    }

    pub(crate) fn file_count(&self) -> usize {
        self.files.added.len() + self.files.removed.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.file_count() == 0 && self.files.metadata.is_none()
    }

    /// Returns the table as the transaction sees it.
    pub(crate) async fn table(&self) -> Result<&DeltaTable> {
        if self.is_empty() {
            return Ok(&self.base);
        }
        let load =
            || Box::pin(overlay::with_commit(&self.base, &self.id, self.log_entry(&CommitInfo::default())));
        self.result.get_or_try_init(load).await
    }

    /// Fails if another engine has given the table a feature that writers must implement.
    pub(crate) fn check_is_writable(&self) -> Result<()> {
        let snapshot = self.base.snapshot()?;
        PROTOCOL.can_write_to(snapshot).map_err(DeltaTableError::from)?;
        let is_feature = |(key, value): &(&String, &String)| {
            let keys = ["delta.appendOnly", "delta.enableChangeDataFeed", "delta.columnMapping.mode"];
            key.starts_with("delta.constraints.")
                || keys.contains(&&***key) && !["false", "none"].contains(&&***value)
        };
        match snapshot.metadata().configuration().iter().find(is_feature) {
            Some((key, _)) => {
                plan_err!("another engine has set {key} on {}; unset it to write here", self.name)
            }
            None => Ok(()),
        }
    }

    /// Returns the change followed by `next`.
    pub(crate) fn followed_by(&self, next: FileChanges) -> Self {
        let mut files = FileChanges::clone(&self.files);
        let own: BTreeSet<_> = files.added.iter().map(|file| file.path.clone()).collect();
        let (replaced, removed): (Vec<_>, Vec<_>) =
            next.removed.into_iter().partition(|file| own.contains(&file.path));
        let replaced: BTreeSet<_> = replaced.into_iter().map(|file| file.path).collect();
        files.added.retain(|file| !replaced.contains(&file.path));
        files.added.extend(next.added);
        files.removed.extend(removed);
        files.metadata = next.metadata.or(files.metadata);
        files.protocol = next.protocol.or(files.protocol);
        files.changes_rows |= next.changes_rows;
        files.has_read_rows |= next.has_read_rows;
        Self { files: Arc::new(files), result: Arc::default(), ..self.clone() }
    }

    /// Returns the change with fewer files, if it has added many small ones.
    pub(crate) async fn with_merged_files(self, context: &SessionContext) -> Result<Self> {
        if self.files.added.len() < OWN_FILES_MAX {
            return Ok(self);
        }
        let own: BTreeSet<_> = self.files.added.iter().map(|file| file.path.as_str()).collect();
        let merged =
            merge_small_files(self.table().await?, context, OWN_FILES_MAX, |path| own.contains(path));
        let merged = Box::pin(merged).await?;
        Ok(if merged.removed.is_empty() { self } else { self.followed_by(merged) })
    }

    /// Fails if a row of the files at `paths` has the primary key of another row.
    pub(crate) async fn check_keys(&self, context: &SessionContext, paths: Vec<String>) -> Result<()> {
        match self.duplicate_key(context, paths).await? {
            Some(key) => Err(keys::duplicate_key_error(&self.primary_key, &key)),
            None => Ok(()),
        }
    }

    async fn duplicate_key(&self, context: &SessionContext, paths: Vec<String>) -> Result<Option<String>> {
        if self.primary_key.is_empty() || paths.is_empty() {
            return Ok(None);
        }
        Box::pin(keys::find_duplicate(context, self.table().await?, &self.primary_key, paths)).await
    }

    /// Moves the change to the table's latest version.
    pub(crate) async fn on_latest_version(&self, context: &SessionContext) -> Result<Self> {
        let latest = self.handle.load().await?;
        if latest.version() == self.base.version() {
            return Ok(self.clone());
        }
        let (old, new) = (self.base.snapshot()?, latest.snapshot()?);
        let live: BTreeSet<_> =
            new.log_data().into_iter().map(|file| file.remove_action(true)).map(file_identity).collect();
        let is_overtaken = self.files.metadata.is_some()
            || old.schema() != new.schema()
            || !self.files.removed.iter().all(|file| live.contains(&file_identity(file.clone())));
        if is_overtaken && !self.is_empty() {
            return Err(self.conflict_error());
        }
        let moved = Self { base: latest, result: Arc::default(), ..self.clone() };
        let added = self.files.added.iter().filter(|_| self.files.changes_rows);
        match moved.duplicate_key(context, added.map(|file| file.path.clone()).collect()).await? {
            None => Ok(moved),
            Some(_) if self.files.has_read_rows => Err(self.conflict_error()),
            Some(key) => Err(keys::duplicate_key_error(&self.primary_key, &key)),
        }
    }

    pub(crate) fn conflict_error(&self) -> datafusion::error::DataFusionError {
        ErrorKind::conflict_error(&self.name)
    }

    /// Returns the Delta commit that makes the change.
    pub(crate) fn log_entry(&self, info: &CommitInfo) -> Bytes {
        let FileChanges { added, removed, metadata, protocol, changes_rows, .. } = (*self.files).clone();
        let definitions = protocol.map(Action::Protocol).into_iter().chain(metadata.map(Action::Metadata));
        let removed =
            removed.into_iter().map(|file| Action::Remove(Remove { data_change: changes_rows, ..file }));
        let added = added.into_iter().map(|file| Action::Add(Add { data_change: changes_rows, ..file }));
        info.log_entry(definitions.chain(removed).chain(added))
    }
}

/// Another engine may delete rows of a file by giving it a deletion vector, so the path alone does not identify its rows.
fn file_identity(file: Remove) -> (String, Option<i64>) {
    (file.path, file.deletion_vector.map(|vector| vector.cardinality))
}
