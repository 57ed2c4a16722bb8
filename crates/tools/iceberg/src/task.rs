//! The task that runs one export: a round at each commit interval, and maintenance in between.

use std::{convert::Infallible, sync::Arc, time::Duration};

use klamm_api::iceberg::{ExportState, ExportWarning, Namespace, ReplayStatus};
use klamm_env::{Backoff, LogLimit, busy};
use klamm_iceberg_format::{Mode, manifest::Content};
use tokio::time::timeout;

use crate::{
    error::{Error, Result},
    export::Export,
    folder::is_managed_by_service,
    host::{ExportedTopic, Host},
    memory::Memory,
    round::RoundEnd,
    shared::Shared,
    table::Table,
};

const REOPEN_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(250), Duration::from_secs(30));
/// A sweep lists all files of a table. It runs four times in the snapshots' retention, but at least this often while they expire.
const SWEEP_INTERVAL_MS_MAX: i64 = 600_000;
/// An idle table looks at the outside catalog this often. After another engine's compaction, no snapshot there keeps Klamm's files for long.
const CATALOG_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// An empty table checks for records this often, so that a new user sees the first ones at once.
const FIRST_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Task {
    host: Arc<Host>,
    memory: Arc<Memory>,
    shared: Arc<Shared>,
    /// The number of consecutive errors after which the tables were opened again.
    failures: u32,
    log_limit: LogLimit,
    /// By [`Namespace`].
    upkeep: [Upkeep; 2],
}

/// When a table was last published and swept.
#[derive(Default)]
struct Upkeep {
    /// The version, and the topic's settings for its namespace and name.
    published: Option<(u64, Option<String>, String)>,
    published_at: Duration,
    /// True while the catalog has not taken the last commit, in a location whose service deletes the files that it does not know.
    is_stranded: bool,
    /// True if the next publication is due at once.
    has_new_snapshot: bool,
    swept_at: Option<Duration>,
    catalog_warnings: Vec<String>,
}

impl Task {
    pub(crate) async fn run(host: Arc<Host>, memory: Arc<Memory>, shared: Arc<Shared>) {
        let mut task = Self {
            host,
            memory,
            shared,
            failures: 0,
            log_limit: LogLimit::once_per_minute(),
            upkeep: Default::default(),
        };
        loop {
            let slot = task.memory.commit_slot().await;
            let opened = Export::open(&task.host, &task.shared.topic(), task.shared.was_exported).await;
            drop(slot);
            match opened {
                Err(error) => task.report_state(Some(&error)),
                Ok(mut export) => {
                    let Err(error) = task.serve(&mut export).await;
                    task.report_state(Some(&error));
                    export.table.discard_uncommitted().await;
                    export.errors.discard_uncommitted().await;
                    busy(|| drop(export));
                }
            }
            task.failures += 1;
            task.shared.settled_offsets.send_modify(|_| {});
            task.shared.measure_lag(&task.host).await;
            task.wait(REOPEN_BACKOFF.delay(task.failures)).await;
        }
    }

    fn now(&self) -> Duration {
        self.host.client.env().clock.monotonic()
    }

    fn is_stranded(&self) -> bool {
        self.upkeep.iter().any(|upkeep| upkeep.is_stranded)
    }

    /// Waits for `duration`, or until the topic's settings change.
    async fn wait(&self, duration: Duration) {
        let _ = timeout(duration, self.shared.changed.notified()).await;
    }

    #[klamm_env::boxed]
    async fn serve(&mut self, export: &mut Export) -> Result<Infallible> {
        self.upkeep = Default::default();
        self.report_figures(export);
        // Garbage may be the reason why the last round did not fit into the store.
        self.clean_up(export).await?;
        loop {
            let (started_at, topic) = (self.now(), self.shared.topic());
            let end = self.advance(export, &topic).await?;
            self.report_figures(export);
            let is_empty = export.table.metadata.sequence() + export.errors.metadata.sequence() == 0;
            let interval = match end {
                RoundEnd::Backlog => Duration::ZERO,
                RoundEnd::CaughtUp | RoundEnd::Waiting if is_empty => {
                    topic.commit_interval.min(FIRST_COMMIT_INTERVAL)
                }
                _ => topic.commit_interval,
            };
            let round_time = self.now() - started_at;
            let cleanup_error = self.clean_up(export).await?;
            let is_settled = !matches!(end, RoundEnd::Stopped(Error::Diverged { .. }))
                && !cleanup_error.as_ref().is_some_and(Error::is_of_catalog);
            let error = if let RoundEnd::Stopped(error) = end { Some(error) } else { cleanup_error };
            if error.is_some() {
                self.report_state(error.as_ref());
            }
            self.shared.settled_offsets.send_replace(if is_settled {
                export.progress.offsets.clone()
            } else {
                Vec::new()
            });
            // Compaction gets as much time as the round took, so that it keeps up with any backlog.
            let deadline = (started_at + interval).max(self.now() + round_time);
            while !self.is_stranded() && self.compact(export, &topic).await? && self.now() < deadline {}
            self.report_figures(export);
            self.report_state(error.as_ref());
            self.failures = 0;
            let is_due = self.upkeep.iter().any(|upkeep| upkeep.has_new_snapshot);
            let interval = if is_due { interval.min(FIRST_COMMIT_INTERVAL) } else { interval };
            self.wait((started_at + interval).saturating_sub(self.now())).await;
        }
    }

    /// Exports the new records, and replays the error table if a user has asked for that.
    #[klamm_env::boxed]
    async fn advance(&self, export: &mut Export, topic: &ExportedTopic) -> Result<RoundEnd> {
        let (host, memory, started_ms) = (&*self.host, &*self.memory, export.table.now_ms());
        let status = self.shared.measure_lag(host).await;
        if let Err(denial) = host.owners.authorize(topic) {
            return Ok(RoundEnd::Stopped(Error::Denied(denial)));
        } else if host.outside_catalog.is_some()
            && (export.table.awaits_location() || export.errors.awaits_location() || self.is_stranded())
        {
            return Ok(RoundEnd::Waiting);
        }
        let replays = status.replay.is_some_and(|replay| replay.is_running);
        if status.lag.is_none() {
            export.verified_leaders.clear();
        }
        if status.lag != Some(0) || export.verified_leaders.is_empty() || replays {
            match export.verify(host, memory, topic).await {
                Err(error) if error.is_of_source() => {
                    export.verified_leaders.clear();
                    return Ok(RoundEnd::Stopped(error));
                }
                verified => verified?,
            }
        }
        let mut end = RoundEnd::CaughtUp;
        match status.lag {
            Some(0) => export.progress.caught_up_ms = started_ms,
            _ => end = export.run_round(host, memory, topic).await?,
        }
        if replays {
            let before = export.errors.rows();
            let result = export.replay(host, memory, topic).await;
            self.report_figures(export);
            let (rows, error) =
                (before.saturating_sub(export.errors.rows()), result.as_ref().err().map(Error::to_string));
            self.shared.status.lock().replay = Some(ReplayStatus { is_running: false, rows, error });
            result?;
        }
        export
            .deleted_keys
            .expire((host, topic), &export.table, &export.progress, export.index.as_mut())
            .await?;
        Ok(end)
    }

    /// Runs one compaction of each table. Returns false if none was due.
    async fn compact(&self, export: &mut Export, topic: &ExportedTopic) -> Result<bool> {
        let (Export { table, errors, progress, index, .. }, purge_ms) = (export, topic.purge_interval_ms);
        Ok(table.compact(index.as_mut(), &self.memory, (topic.mode, purge_ms), &progress.offsets).await?
            | errors.compact(None, &self.memory, (Mode::Append, purge_ms), &progress.offsets).await?)
    }

    /// Expires snapshots, updates the outside catalog and sweeps. Returns an error of the last two, which leaves the tables usable.
    #[klamm_env::boxed]
    async fn clean_up(&mut self, export: &mut Export) -> Result<Option<Error>> {
        let topic = self.shared.topic();
        let first = self.clean_up_table(&mut export.table, Namespace::Topics, &topic).await?;
        export.errors.snapshot_retention_ms = topic.snapshot_retention_ms;
        match first {
            Some(error) => Ok(Some(error)),
            None => self.clean_up_table(&mut export.errors, Namespace::Errors, &topic).await,
        }
    }

    async fn clean_up_table(
        &mut self,
        table: &mut Table,
        namespace: Namespace,
        topic: &ExportedTopic,
    ) -> Result<Option<Error>> {
        let interval =
            Duration::from_millis((topic.snapshot_retention_ms / 4).clamp(0, SWEEP_INTERVAL_MS_MAX) as u64);
        let (now, upkeep) = (self.now(), &mut self.upkeep[namespace as usize]);
        let is_due = upkeep.swept_at.is_none_or(|at| now >= at + interval);
        table.snapshot_retention_ms = topic.snapshot_retention_ms;
        table.has_metadata_log = topic.has_metadata_log;
        if is_due && table.expired_snapshots() > 0 {
            let _slot = self.memory.commit_slot().await;
            table.commit().await?;
        }
        let (sweeps, mut outside) = (is_due && table.needs_sweep, Vec::new());
        let state = |table: &Table| Some((table.version, topic.namespace.clone(), topic.table.clone()));
        let publishes =
            sweeps || upkeep.published != state(table) || now >= upkeep.published_at + CATALOG_CHECK_INTERVAL;
        if let Some(catalog) = self.host.outside_catalog.as_deref().filter(|_| publishes) {
            (upkeep.is_stranded, upkeep.has_new_snapshot) =
                (is_managed_by_service(&table.files_folder.location), false);
            let identifier = catalog.identifier(namespace, topic.namespace.as_deref(), &topic.table);
            let published =
                match table.publish((&self.host, &self.memory), (catalog, identifier), sweeps).await {
                    Err(error) if error.is_of_catalog() => return Ok(Some(error)),
                    published => published?,
                };
            upkeep.has_new_snapshot = published.has_new_snapshot;
            // Readers of the outside catalog need the files of all its snapshots.
            if !published.is_current {
                return Ok(None);
            }
            (upkeep.published_at, upkeep.is_stranded) = (now, false);
            (upkeep.published, outside) = (state(table), published.other_manifest_lists);
            if sweeps || upkeep.catalog_warnings.is_empty() {
                upkeep.catalog_warnings = published.warnings;
            }
        } else if sweeps && self.host.outside_catalog.is_none() {
            upkeep.catalog_warnings = Vec::from_iter(table.detach(&self.memory).await?);
        }
        if !sweeps {
            return Ok(None);
        }
        let _slot = self.memory.commit_slot().await;
        Ok(table.sweep(&outside).await.inspect(|()| upkeep.swept_at = Some(now)).err())
    }

    fn report_figures(&self, Export { table, errors, progress, .. }: &Export) {
        let topic = self.shared.topic();
        let column = topic.partition_column.as_deref().filter(|_| table.metadata.sequence() > 0);
        let unusable = column
            .and_then(|column| table.mapping().ok()?.partition_rule(topic.partitioning, Some(column)).err());
        let current = self
            .upkeep
            .iter()
            .flat_map(|upkeep| upkeep.catalog_warnings.clone())
            .chain(unusable.map(|reason| reason.to_string()));
        let current =
            current.map(|message| ExportWarning { message, count: 1, partition: None, offset: None });
        let mut status = self.shared.status.lock();
        status.location = Some(table.folder.location.clone());
        (status.rows, status.error_rows) = (table.rows(), errors.rows());
        status.data_files = table.files_with(Content::Data).count() as u64;
        status.delete_files = table.files.len() as u64 - status.data_files;
        status.bytes = table.files.values().map(|live| live.file.bytes).sum();
        status.snapshots = table.metadata.snapshots.count() as u64;
        status.last_commit_ms = table.metadata.snapshots.current().map(|snapshot| snapshot.timestamp_ms);
        (status.gap_offsets, status.gaps) = (progress.gap_offsets, progress.gaps.clone());
        status.warnings = progress.warnings.iter().cloned().chain(current).collect();
        self.shared.offsets.lock().clone_from(&progress.offsets);
    }

    fn report_state(&self, error: Option<&Error>) {
        let (mut status, message) = (self.shared.status.lock(), error.map(Error::to_string));
        if let Some(error) = error.filter(|_| status.message != message && self.log_limit.allows(self.now()))
        {
            tracing::warn!(topic = status.topic, %error, "the export to an Iceberg table is stalled");
        }
        (status.state, status.message) = (error.map_or(ExportState::Running, Error::state), message);
    }
}
