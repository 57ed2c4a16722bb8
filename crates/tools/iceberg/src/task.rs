//! The task that runs one export: a round at each commit interval, and maintenance in between.

use std::{convert::Infallible, sync::Arc, time::Duration};

use klamm_client::At;
use klamm_env::{Backoff, LogLimit, busy};
use klamm_iceberg_api::{ExportState, Namespace, TableStatus};
use klamm_iceberg_format::manifest::Content;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{
    error::{Error, Result},
    export::Export,
    host::{ExportedTopic, Host},
    memory::Memory,
    round::RoundEnd,
    table::Table,
};

const REOPEN_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(250), Duration::from_secs(30));
const LAG_TIMEOUT: Duration = Duration::from_secs(2);
/// A sweep lists all files of a table. It runs four times in the snapshots' retention, but at least this often while they expire.
const SWEEP_INTERVAL_MS_MAX: i64 = 600_000;
/// An empty table checks for records this often, so that a new user sees the first ones at once.
const FIRST_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The state of an exported topic that its task shares with the broker.
pub(crate) struct Shared {
    pub(crate) topic: Mutex<ExportedTopic>,
    /// Notified when `topic` changes.
    pub(crate) changed: Notify,
    pub(crate) status: Mutex<TableStatus>,
    /// The table's offsets as far as they are known. Empty before the table has been read.
    pub(crate) offsets: Mutex<Vec<i64>>,
}

impl Shared {
    pub(crate) fn topic(&self) -> ExportedTopic {
        self.topic.lock().clone()
    }

    /// Measures the lag, and returns the status with it.
    #[klamm_env::boxed]
    pub(crate) async fn measure_lag(&self, host: &Host) -> TableStatus {
        let partitions = self.topic().all_partitions();
        // A stable offset that is read later can't be below these, unless the partition was truncated.
        let offsets = self.offsets.lock().clone();
        let ends = timeout(LAG_TIMEOUT, host.client.offsets(&partitions, At::Latest, true))
            .await
            .ok()
            .and_then(Result::ok);
        let lag = |(index, end): (usize, i64)| u64::try_from(end - offsets.get(index).unwrap_or(&0)).ok();
        let mut status = self.status.lock();
        status.lag = ends
            .filter(|_| !offsets.is_empty())
            .and_then(|ends| ends.into_values().enumerate().map(lag).sum());
        status.clone()
    }
}

pub(crate) struct Task {
    host: Arc<Host>,
    memory: Arc<Memory>,
    shared: Arc<Shared>,
    /// The number of consecutive errors after which the tables were opened again.
    failures: u32,
    log_limit: LogLimit,
}

/// When a table was last published and swept.
#[derive(Default)]
struct Upkeep {
    published_version: u64,
    swept_at: Option<Duration>,
}

impl Task {
    pub(crate) async fn run(host: Arc<Host>, memory: Arc<Memory>, shared: Arc<Shared>) {
        let mut task = Self { host, memory, shared, failures: 0, log_limit: LogLimit::once_per_minute() };
        loop {
            match Export::open(&task.host, &task.shared.topic()).await {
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
            task.shared.measure_lag(&task.host).await;
            task.wait(REOPEN_BACKOFF.delay(task.failures)).await;
        }
    }

    fn now(&self) -> Duration {
        self.host.client.env().clock.monotonic()
    }

    /// Waits for `duration`, or until the topic's settings change.
    async fn wait(&self, duration: Duration) {
        let _ = timeout(duration, self.shared.changed.notified()).await;
    }

    #[klamm_env::boxed]
    async fn serve(&mut self, export: &mut Export) -> Result<Infallible> {
        let mut upkeep = [Upkeep::default(), Upkeep::default()];
        self.report_figures(export);
        // Garbage may be the reason why the last round did not fit into the store.
        self.clean_up(export, &mut upkeep).await?;
        loop {
            let started_ms = export.table.now_ms();
            let (started_at, lag) = (self.now(), self.shared.measure_lag(&self.host).await.lag);
            let topic = self.shared.topic();
            let end = match (self.host.owners.authorize(&topic), lag) {
                (Err(denial), _) => RoundEnd::Stopped(Error::Denied(denial)),
                (Ok(()), Some(0)) => {
                    export.progress.caught_up_ms = started_ms;
                    RoundEnd::CaughtUp
                }
                _ => export.run_round(&self.host, &self.memory, &topic).await?,
            };
            self.report_figures(export);
            let interval = match end {
                RoundEnd::Backlog => Duration::ZERO,
                RoundEnd::CaughtUp
                    if export.table.metadata.sequence() + export.errors.metadata.sequence() == 0 =>
                {
                    topic.commit_interval.min(FIRST_COMMIT_INTERVAL)
                }
                _ => topic.commit_interval,
            };
            let round_time = self.now() - started_at;
            let cleanup_error = self.clean_up(export, &mut upkeep).await?;
            // Compaction gets as much time as the round took, so that it keeps up with any backlog.
            let deadline = (started_at + interval).max(self.now() + round_time);
            while self.compact(export, &topic).await? && self.now() < deadline {}
            self.report_figures(export);
            self.report_state(if let RoundEnd::Stopped(error) = &end {
                Some(error)
            } else {
                cleanup_error.as_ref()
            });
            self.failures = 0;
            self.wait((started_at + interval).saturating_sub(self.now())).await;
        }
    }

    /// Runs one compaction of each table. Returns false if none was due.
    async fn compact(&self, export: &mut Export, topic: &ExportedTopic) -> Result<bool> {
        let (Export { table, errors, progress, index, .. }, purge_ms) = (export, topic.purge_interval_ms);
        Ok(table.compact(index.as_mut(), &self.memory, purge_ms, &progress.offsets).await?
            | errors.compact(None, &self.memory, purge_ms, &progress.offsets).await?)
    }

    /// Expires snapshots, updates the outside catalog and sweeps. Returns an error of the last two, which leaves the tables usable.
    #[klamm_env::boxed]
    async fn clean_up(&self, export: &mut Export, upkeep: &mut [Upkeep; 2]) -> Result<Option<Error>> {
        let topic = self.shared.topic();
        let interval =
            Duration::from_millis((topic.snapshot_retention_ms / 4).clamp(0, SWEEP_INTERVAL_MS_MAX) as u64);
        for (namespace, table) in
            [(Namespace::Topics, &mut export.table), (Namespace::Errors, &mut export.errors)]
        {
            let upkeep = &mut upkeep[namespace as usize];
            let is_due = upkeep.swept_at.is_none_or(|at| self.now() >= at + interval);
            table.snapshot_retention_ms = topic.snapshot_retention_ms;
            if is_due && table.expired_snapshots() > 0 {
                table.commit().await?;
            }
            // Readers of the outside catalog need its snapshots' files until it has the expiry too.
            let mut result = self.publish(namespace, &topic, table, upkeep).await;
            if result.is_ok() && is_due && table.needs_sweep {
                result = table.sweep().await.inspect(|()| upkeep.swept_at = Some(self.now()));
            }
            if result.is_err() {
                return Ok(result.err());
            }
        }
        Ok(None)
    }

    async fn publish(
        &self,
        namespace: Namespace,
        topic: &ExportedTopic,
        table: &Table,
        upkeep: &mut Upkeep,
    ) -> Result<()> {
        if let Some(catalog) =
            self.host.outside_catalog.as_ref().filter(|_| upkeep.published_version < table.version)
        {
            catalog.publish(namespace, &topic.name, &busy(|| table.metadata.to_json())).await?;
            upkeep.published_version = table.version;
        }
        Ok(())
    }

    fn report_figures(&self, Export { table, errors, progress, .. }: &Export) {
        let mut status = self.shared.status.lock();
        status.location = Some(table.folder.location.clone());
        (status.rows, status.error_rows) = (table.rows(), errors.rows());
        status.data_files = table.files_with(Content::Data).count() as u64;
        status.delete_files = table.files.len() as u64 - status.data_files;
        status.bytes = table.files.values().map(|live| live.file.bytes).sum();
        status.snapshots = table.metadata.snapshots.len() as u64;
        status.last_commit_ms = table.metadata.snapshots.last().map(|snapshot| snapshot.timestamp_ms);
        (status.gap_offsets, status.gaps) = (progress.gap_offsets, progress.gaps.clone());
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
