//! Deletes the data of tables and materialized views, also after their statement's process was killed.
//!
//! Invariant: data are deleted only if a marker names them, and the catalog neither refers to them nor ever will. That the
//! catalog lacks a folder is no reason: a `CREATE` may be writing it, or it may be another program's.
//!
//! Markers are empty objects, `_gc/STATE/ID.KIND`:
//!
//! - `staged`: a `CREATE` writes the data. It deletes this marker, then looks for `abandoned`, then writes the entry.
//! - `abandoned`: the sweep gave up on that `CREATE`. It writes this marker, then looks for `staged`, then deletes the data.
//!   So at least one of the two sees the other, whatever the clocks say. This marker stays.
//! - `dropped`: the entry is about to be removed or replaced. The marker outlasts the statement, so the sweep also deletes
//!   what concurrent writers added to the folder.

use std::{sync::Arc, time::Duration};

use datafusion::{error::Result, object_store::path::Path};
use klamm_client::ErrorCode;
use klamm_env::find_files;

use crate::{
    ErrorKind,
    entry::{Entry, VIEW_PREFIX},
    error::broker_error,
    shared::Shared,
    store::is_name,
};

const MARKERS: &str = "_gc";
const STAGED: &str = "staged";
const ABANDONED: &str = "abandoned";
const DROPPED: &str = "dropped";
/// The age at which the sweep acts on a marker, in milliseconds.
const GRACE_MS: [(&str, i64); 2] = [(DROPPED, 600_000), (STAGED, 86_400_000)];
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// What an entry owns: a folder, and for a materialized view also a state topic and a group.
pub(crate) struct Data {
    pub(crate) id: String,
    pub(crate) is_view: bool,
}

impl Data {
    fn of(entry: &Entry) -> Option<Self> {
        match entry {
            Entry::Table(table) => Some(Self { id: table.id.clone(), is_view: false }),
            Entry::Materialized(view) => Some(Self { id: view.id.clone(), is_view: true }),
            Entry::Topic { .. } | Entry::View { .. } | Entry::External { .. } => None,
        }
    }

    fn of_marker(marker: &Path) -> Option<Self> {
        let (id, kind) = marker.filename()?.rsplit_once('.')?;
        let data = Self { id: id.to_owned(), is_view: kind == "view" };
        (is_name(data.name()) && ["table", "view"].contains(&kind)).then_some(data)
    }

    fn name(&self) -> &str {
        self.id.rsplit_once('-').unwrap_or_default().0
    }

    fn marker(&self, state: &str) -> Path {
        format!("{MARKERS}/{state}/{}.{}", self.id, if self.is_view { "view" } else { "table" }).into()
    }

    /// Marks the data of an entry that the caller is about to remove or replace.
    pub(crate) async fn mark_dropped(shared: &Shared, entry: &Entry) -> Result<Option<Self>> {
        let Some(data) = Self::of(entry) else { return Ok(None) };
        shared.store()?.touch(&data.marker(DROPPED)).await?;
        Ok(Some(data))
    }

    /// Idempotent.
    pub(crate) async fn delete(&self, shared: &Shared) -> Result<()> {
        if self.is_view {
            Box::pin(delete_view_state(shared, &self.id)).await?;
        }
        remove_interrupted_puts(shared, &self.id).await?;
        shared.store()?.remove_table(&self.id).await
    }

    /// Deletes the data unless they are live, and then their marker.
    async fn collect(&self, shared: &Shared, state: &str) -> Result<()> {
        let store = shared.store()?;
        if state == STAGED {
            store.touch(&self.marker(ABANDONED)).await?;
            if !store.exists(&self.marker(STAGED)).await? {
                return Ok(());
            }
        }
        let live = store.entry(self.name()).await?.as_ref().and_then(Self::of);
        if live.is_none_or(|live| live.id != self.id) {
            self.delete(shared).await?;
        }
        store.delete(&self.marker(state)).await
    }
}

/// A put into a folder that was cut off leaves its rows in `NAME#1`, which the store neither lists nor deletes.
async fn remove_interrupted_puts(shared: &Shared, id: &str) -> Result<()> {
    let Some(folder) = shared.store()?.folder() else { return Ok(()) };
    for file in find_files(vec![folder.join(id)], |name| name.contains('#')).await? {
        shared.env.disk.remove(&file.path).await?;
    }
    Ok(())
}

/// Fences the view with this id, and deletes its state, if there is any. The topic with the results stays.
async fn delete_view_state(shared: &Shared, id: &str) -> Result<()> {
    let (client, name) = (shared.own_client()?, format!("{VIEW_PREFIX}{id}"));
    client.abort_transaction(&name).await.map_err(broker_error)?;
    for (_, deleted) in client.delete_topics(std::slice::from_ref(&name)).await.map_err(broker_error)? {
        if let Err(error) = deleted
            && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        {
            return Err(broker_error(error));
        }
    }
    shared.views_changed.notify_one();
    // A view that has never committed has no group.
    let _ = client.delete_group(&name).await;
    Ok(())
}

/// Data that the catalog does not have yet. They are deleted if their statement fails or is cancelled.
pub(crate) struct Staged {
    shared: Arc<Shared>,
    data: Option<Data>,
}

impl Staged {
    /// To be called before any of the data are written.
    pub(crate) async fn begin(shared: &Arc<Shared>, data: Data) -> Result<Self> {
        shared.store()?.touch(&data.marker(STAGED)).await?;
        Ok(Self { shared: Arc::clone(shared), data: Some(data) })
    }

    /// To be called right before the entry is written. The data then stay even if that write fails, since it may take effect.
    pub(crate) async fn keep(mut self) -> Result<()> {
        if let Some(data) = &self.data {
            let store = self.shared.store()?;
            store.delete(&data.marker(STAGED)).await?;
            if store.exists(&data.marker(ABANDONED)).await? {
                let why = "CREATE took more than a day, and its files were deleted; create the table, then INSERT in parts";
                return Err(ErrorKind::TimedOut.because(why));
            }
        }
        self.data = None;
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let Some(data) = self.data.take() else { return };
        let shared = Arc::clone(&self.shared);
        // After an error, a marker is left for the sweep.
        self.shared.threads.spawn(async move {
            data.delete(&shared).await?;
            shared.store()?.touch(&data.marker(DROPPED)).await?;
            shared.store()?.delete(&data.marker(STAGED)).await
        });
    }
}

pub(crate) async fn sweep_periodically(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        sweep(&shared).await;
    }
}

/// Acts on all markers that are due. What fails is logged, and left for the next sweep.
pub(crate) async fn sweep(shared: &Shared) {
    let Some(store) = &shared.store else { return };
    for (state, grace_ms) in GRACE_MS {
        let markers = store.list(&format!("{MARKERS}/{state}")).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "can't look for leftovers of SQL tables; trying again later");
            Vec::new()
        });
        for marker in markers {
            let Some(data) = Data::of_marker(&marker.location) else { continue };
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
