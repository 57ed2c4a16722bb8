//! Deletes the data of tables and materialized views, even if the process that ran their `CREATE` or `DROP` was killed.
//!
//! Invariant: data is deleted only if a marker names it, and the catalog neither refers to it nor ever will. A directory is never deleted
//! just because the catalog lacks it: a `CREATE` may be writing it, or it may belong to another program.
//!
//! Markers are named `_gc/STATE/ID.KIND`:
//!
//! - `staged`: a `CREATE` is writing the data. When it is done, it deletes this marker, then checks for `abandoned`, then writes the
//!   catalog entry.
//! - `abandoned`: the sweep has given up on that `CREATE`. The sweep writes this marker, then checks for `staged`, then deletes the data.
//!   So at least one of the two sides sees the other, regardless of clocks. This marker is never deleted.
//! - `dropped`: the entry is about to be removed or replaced. The marker outlives the statement, so the sweep also deletes the files that
//!   concurrent writers added to the directory. It holds the entry's name, or is empty if that is the name in the id. A rename deletes it
//!   first, and the sweep reads it again after the entry, so a renamed table is not taken for a dropped one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use datafusion::{error::Result, object_store::path::Path};
use klamm_client::ErrorCode;
use klamm_env::find_files;

use crate::{
    ErrorKind,
    entry::{CatalogEntry, VIEW_RESOURCE_PREFIX},
    error::broker_error,
    shared::Shared,
    store::is_valid_name,
};

const MARKERS_DIRECTORY: &str = "_gc";
const STAGED_MARKER: &str = "staged";
const ABANDONED_MARKER: &str = "abandoned";
const DROPPED_MARKER: &str = "dropped";
/// For each marker state, the age in milliseconds at which the sweep acts on the marker.
const MARKER_GRACE_MS: [(&str, i64); 2] = [(DROPPED_MARKER, 600_000), (STAGED_MARKER, 86_400_000)];
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// The data that a catalog entry owns: a directory, and for a materialized view also a state topic and a consumer group.
#[derive(Clone)]
pub(crate) struct CatalogEntryData {
    pub(crate) id: String,
    pub(crate) is_view: bool,
}

impl CatalogEntryData {
    pub(crate) fn of(entry: &CatalogEntry) -> Option<Self> {
        match entry {
            CatalogEntry::Table(table) => Some(Self { id: table.id.clone(), is_view: false }),
            CatalogEntry::Materialized(view) => Some(Self { id: view.id.clone(), is_view: true }),
            CatalogEntry::Topic { .. } | CatalogEntry::View { .. } | CatalogEntry::External { .. } => None,
        }
    }

    fn of_marker(marker: &Path) -> Option<Self> {
        let (id, kind) = marker.filename()?.rsplit_once('.')?;
        let data = Self { id: id.to_owned(), is_view: kind == "view" };
        (is_valid_name(data.name()) && ["table", "view"].contains(&kind)).then_some(data)
    }

    fn name(&self) -> &str {
        self.id.rsplit_once('-').unwrap_or_default().0
    }

    fn marker(&self, state: &str) -> Path {
        format!("{MARKERS_DIRECTORY}/{state}/{}.{}", self.id, if self.is_view { "view" } else { "table" })
            .into()
    }

    /// Writes the `dropped` marker. Call this before the entry `name` is removed or replaced.
    pub(crate) async fn mark_dropped(&self, shared: &Shared, name: &str) -> Result<()> {
        shared.store()?.write(&self.marker(DROPPED_MARKER), name.to_owned().into()).await
    }

    /// Deletes the marker of a `DROP` that has not committed. Call this before the table is renamed.
    pub(crate) async fn unmark_dropped(&self, shared: &Shared) -> Result<()> {
        shared.store()?.delete(&self.marker(DROPPED_MARKER)).await
    }

    /// Deletes the table's files, and a view's state topic and group. It is safe to repeat.
    pub(crate) async fn delete(&self, shared: &Shared) -> Result<()> {
        if self.is_view {
            Box::pin(delete_view_state(shared, &self.id)).await?;
        }
        remove_interrupted_puts(shared, &self.id).await?;
        shared.store()?.remove_table(&self.id).await
    }

    /// Deletes the data unless the catalog refers to it, and then deletes the marker.
    async fn collect(&self, shared: &Shared, state: &str) -> Result<()> {
        let store = shared.store()?;
        if state == STAGED_MARKER {
            store.touch(&self.marker(ABANDONED_MARKER)).await?;
            if !store.exists(&self.marker(STAGED_MARKER)).await? {
                return Ok(());
            }
        }
        let Some(marker) = store.read(&self.marker(state)).await? else { return Ok(()) };
        let name = str::from_utf8(&marker).ok().filter(|name| is_valid_name(name)).unwrap_or(self.name());
        let live = store.committed_entry(&store.apply_records().await?, name).await?;
        if store.read(&self.marker(state)).await?.as_ref() != Some(&marker) {
            return Ok(());
        }
        if live.is_none_or(|live| live.table_id() != Some(&self.id)) {
            self.delete(shared).await?;
        }
        store.delete(&self.marker(state)).await
    }
}

/// Removes the temporary files (`NAME#1`) that interrupted puts leave in a local directory. The store neither lists nor deletes them.
async fn remove_interrupted_puts(shared: &Shared, id: &str) -> Result<()> {
    let Some(folder) = shared.store()?.folder() else { return Ok(()) };
    for file in find_files(vec![folder.join(id)], |name| name.contains('#')).await? {
        shared.env.disk.remove(&file.path).await?;
    }
    Ok(())
}

/// Fences the producer of the view with this id, and deletes the view's state topic and group, if they exist. The result topic is kept.
async fn delete_view_state(shared: &Shared, id: &str) -> Result<()> {
    let (client, name) = (shared.internal_client()?, format!("{VIEW_RESOURCE_PREFIX}{id}"));
    client.abort_transaction(&name).await.map_err(broker_error)?;
    for (_, deleted) in client.delete_topics(std::slice::from_ref(&name)).await.map_err(broker_error)? {
        if let Err(error) = deleted
            && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        {
            return Err(broker_error(error));
        }
    }
    shared.views_changed.notify_one();
    // Ignore the error: a view that has never committed has no group.
    let _ = client.delete_group(&name).await;
    Ok(())
}

/// A guard for data that the catalog does not refer to. Dropping it deletes the data, as when the transaction is rolled back.
pub(crate) struct StagedDataGuard {
    shared: Arc<Shared>,
    data: CatalogEntryData,
    is_kept: AtomicBool,
}

impl StagedDataGuard {
    /// Writes the `staged` marker. Call this before writing any of the data.
    pub(crate) async fn start(shared: &Arc<Shared>, data: CatalogEntryData) -> Result<Self> {
        shared.store()?.touch(&data.marker(STAGED_MARKER)).await?;
        Ok(Self { shared: Arc::clone(shared), data, is_kept: AtomicBool::new(false) })
    }

    /// Takes the data from the sweep. Call this shortly before the commit.
    pub(crate) async fn unmark(&self) -> Result<()> {
        let store = self.shared.store()?;
        store.delete(&self.data.marker(STAGED_MARKER)).await?;
        if store.exists(&self.data.marker(ABANDONED_MARKER)).await? {
            let message = "CREATE took more than a day, and its files were deleted; create the table, then INSERT in parts";
            return Err(ErrorKind::TimedOut.with_message(message));
        }
        Ok(())
    }

    /// Sets whether the data outlives the guard. It must from the start of the write that commits: even a failed write may take effect.
    pub(crate) fn set_kept(&self, is_kept: bool) {
        self.is_kept.store(is_kept, SeqCst);
    }
}

impl Drop for StagedDataGuard {
    fn drop(&mut self) {
        if *self.is_kept.get_mut() {
            return;
        }
        let data = self.data.clone();
        let shared = Arc::clone(&self.shared);
        // If a step fails, a marker remains, and the sweep finishes the cleanup.
        self.shared.threads.spawn(async move {
            data.delete(&shared).await?;
            shared.store()?.touch(&data.marker(DROPPED_MARKER)).await?;
            shared.store()?.delete(&data.marker(STAGED_MARKER)).await
        });
    }
}

pub(crate) async fn sweep_periodically(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        sweep(&shared).await;
    }
}

/// Acts on all markers whose grace period has passed. A failure is logged, and retried in the next sweep.
pub(crate) async fn sweep(shared: &Shared) {
    let Some(store) = &shared.store else { return };
    for (state, grace_ms) in MARKER_GRACE_MS {
        let markers = store.list(&format!("{MARKERS_DIRECTORY}/{state}")).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "can't list the leftovers of SQL tables; retrying later");
            Vec::new()
        });
        for marker in markers {
            let Some(data) = CatalogEntryData::of_marker(&marker.location) else { continue };
            let is_due = shared.env.clock.wall_ms() - marker.last_modified.timestamp_millis() > grace_ms;
            if is_due
                && (shared.runs_views || !data.is_view)
                && let Err(error) = data.collect(shared, state).await
            {
                tracing::warn!(table = data.id, %error, "can't delete the leftovers of a SQL table; trying again later");
            }
        }
    }
}
