//! Monitors the free space on a data directory's disk, and maintains a reserve file there (`docs/adr/0050`).
//!
//! The *available* space is the free space plus the size of the file `reserve`. Below the *threshold*, new records are rejected. The file
//! holds up to half of the threshold, so that another program can't take all of that space, and is deleted when the disk is about to run
//! out.

use std::{
    fmt,
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::{Env, OpenMode, Space, watch};
use klamm_store::SpacePressure;
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

const RESERVE_FILE: &str = "reserve";
/// The default threshold is the size of this many journal files, clamped to `DEFAULT_THRESHOLD_BYTES_RANGE`, and at most a quarter of the disk.
const DEFAULT_THRESHOLD_JOURNAL_FILES: u64 = 8;
const DEFAULT_THRESHOLD_BYTES_RANGE: (u64, u64) = (128 << 20, 8 << 30);
/// A disk with this much space above the threshold needs no reserve file yet. With twice as much, an existing file is deleted.
const AMPLE_SPACE_BYTES: u64 = 4 << 30;
/// The measurement intervals for a disk that is under pressure, has moderate free space, and has ample free space.
const MEASUREMENT_INTERVALS: [Duration; 3] =
    [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(10)];
/// After the reserve file was released, or could not be created, it is not created again for this long.
const RESERVE_FILE_COOLDOWN: Duration = Duration::from_secs(5);
/// The longest time that a writer waits for a measurement. The monitor may be busy writing the reserve file.
const MEASUREMENT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The reserve file is written in pieces of this size.
const RESERVE_FILE_WRITE_BYTES: usize = 1 << 20;

/// The latest measurement of a disk's available space. All stores in a data directory share it.
pub struct DiskSpace {
    available_bytes: AtomicU64,
    threshold_bytes: AtomicU64,
    /// The bytes that may be written before the disk is measured again.
    credit_bytes: AtomicI64,
    measurement_needed: Notify,
    /// Counts the calls of [`Self::measure`].
    requested: AtomicU64,
    /// The value of `requested` at the start of the last completed measurement.
    measured: watch::Sender<u64>,
}

impl DiskSpace {
    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        let (available, threshold) = (self.available_bytes.load(Relaxed), self.threshold_bytes.load(Relaxed));
        (available / 2 < threshold).then(|| SpacePressure::new(available < threshold, available))
    }

    /// Returns the free space below which records are rejected.
    pub fn free_bytes_min(&self) -> u64 {
        self.threshold_bytes.load(Relaxed)
    }

    /// Returns how many more bytes can be written before records are rejected; None if the disk is not measured.
    pub fn bytes_until_records_rejected(&self) -> Option<u64> {
        let available = self.available_bytes.load(Relaxed);
        (available < u64::MAX).then(|| available.saturating_sub(self.threshold_bytes.load(Relaxed)))
    }

    /// Returns a quarter of the space above the threshold, which is the most that a journal preallocates ahead of its entries.
    pub(crate) fn headroom_bytes(&self) -> u64 {
        self.available_bytes.load(Relaxed).saturating_sub(self.threshold_bytes.load(Relaxed)) / 4
    }

    /// Accounts for bytes that were written or allocated, and triggers a measurement when the credit is used up.
    pub fn consumed(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        if self.credit_bytes.fetch_sub(bytes, Relaxed) <= bytes {
            self.measure_soon();
        }
    }

    pub(crate) fn measure_soon(&self) {
        self.measurement_needed.notify_one();
    }

    /// Triggers a measurement and waits for it, up to a timeout. The measurement releases the reserve if the disk is full.
    pub(crate) async fn measure(&self) {
        let request = self.requested.fetch_add(1, Relaxed) + 1;
        self.measure_soon();
        let mut measured = self.measured.subscribe();
        let _ = timeout(MEASUREMENT_WAIT_MAX, measured.wait_for(|measured| *measured >= request)).await;
    }
}

impl fmt::Debug for DiskSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskSpace({:?})", self.pressure())
    }
}

/// The handle of the task that measures a disk. Dropping it stops the task.
pub struct SpaceMonitor {
    space: Arc<DiskSpace>,
    task: JoinHandle<()>,
}

impl SpaceMonitor {
    /// Measures the disk of a data directory that this process has locked, and starts the task that keeps measuring it. If the disk is
    /// full, the reserve has been released when this returns. `threshold_bytes` is `klamm.disk.min.free.bytes`.
    #[klamm_env::boxed]
    pub async fn start(env: &Env, folder: &Path, threshold_bytes: Option<u64>, file_bytes: u64) -> Self {
        let space = Arc::new(DiskSpace {
            available_bytes: AtomicU64::new(u64::MAX),
            threshold_bytes: AtomicU64::new(0),
            credit_bytes: AtomicI64::new(i64::MAX),
            measurement_needed: Notify::new(),
            requested: AtomicU64::new(0),
            measured: watch::Sender::new(0),
        });
        let mut task = MonitorTask {
            env: env.clone(),
            folder: folder.to_owned(),
            configured_bytes: threshold_bytes,
            file_bytes,
            space: Arc::clone(&space),
            reserve_bytes: None,
            reserve_not_before: Duration::ZERO,
        };
        let is_supported =
            !task.measure().await.is_err_and(|error| error.kind() == io::ErrorKind::Unsupported);
        let task = tokio::spawn(async move {
            if is_supported {
                task.run().await;
            }
        });
        Self { space, task }
    }

    /// Returns the shared measurement, for [`crate::Options::space`].
    pub fn space(&self) -> Arc<DiskSpace> {
        Arc::clone(&self.space)
    }
}

impl Drop for SpaceMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct MonitorTask {
    env: Env,
    folder: PathBuf,
    configured_bytes: Option<u64>,
    file_bytes: u64,
    space: Arc<DiskSpace>,
    /// The size of the reserve file; None if it must be read from the disk.
    reserve_bytes: Option<u64>,
    /// When the reserve file may be created again, by the monotonic clock.
    reserve_not_before: Duration,
}

fn default_threshold(total_bytes: u64, file_bytes: u64) -> u64 {
    file_bytes
        .saturating_mul(DEFAULT_THRESHOLD_JOURNAL_FILES)
        .clamp(DEFAULT_THRESHOLD_BYTES_RANGE.0, DEFAULT_THRESHOLD_BYTES_RANGE.1)
        .min(total_bytes / 4)
}

/// Returns the size of a larger reserve file that should replace the present one, if any. The size leaves a margin above the free space at
/// which the reserve is released.
fn enlarged_reserve_bytes(present: u64, available: u64, threshold: u64) -> Option<u64> {
    let (eighth, bytes_max) = (threshold / 8, threshold / 2);
    let bytes = available.saturating_sub(3 * eighth).min(bytes_max);
    (bytes > present && (bytes == bytes_max || bytes - present >= eighth)).then_some(bytes)
}

impl MonitorTask {
    async fn run(mut self) {
        loop {
            // After an error, the previous measurement stays in effect until the next one.
            let interval = self.run_once().await.unwrap_or(MEASUREMENT_INTERVALS[2]);
            let _ = timeout(interval, self.space.measurement_needed.notified()).await;
        }
    }

    /// Measures the disk, and creates or enlarges the reserve file if that is due. Returns the time until the next measurement.
    async fn run_once(&mut self) -> io::Result<Duration> {
        let (available, threshold) = self.measure().await?;
        let has_ample_space = available.saturating_sub(threshold) >= AMPLE_SPACE_BYTES;
        let (path, reserve) = (self.folder.join(RESERVE_FILE), self.reserve_bytes.unwrap_or(0));
        if !has_ample_space
            && self.env.clock.monotonic() >= self.reserve_not_before
            && let Some(bytes) = enlarged_reserve_bytes(reserve, available, threshold)
        {
            self.reserve_bytes = None;
            self.env.disk.remove(&path).await?;
            if let Err(error) = self.create_reserve_file(bytes, available).await {
                self.reserve_not_before = self.env.clock.monotonic() + RESERVE_FILE_COOLDOWN;
                self.env.disk.remove(&path).await?;
                return Err(error);
            }
        }
        Ok(MEASUREMENT_INTERVALS
            [if self.space.pressure().is_some() { 0 } else { 1 + usize::from(has_ample_space) }])
    }

    /// Publishes the available bytes and the threshold, and returns both. Deletes the reserve file if its space is needed.
    async fn measure(&mut self) -> io::Result<(u64, u64)> {
        let requested = self.space.requested.load(Relaxed);
        let Space { total, usable } = self.env.disk.space(&self.folder).await?;
        let (path, data) = (self.folder.join(RESERVE_FILE), self.folder.display());
        let mut reserve = match self.reserve_bytes {
            Some(bytes) => bytes,
            None => match self.env.disk.open(&path, OpenMode::Read).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
                file => file?.size().await?.max(1),
            },
        };
        // Some network file systems report no size.
        let configured = self.configured_bytes.filter(|_| total > 0);
        let threshold = configured.unwrap_or_else(|| default_threshold(total, self.file_bytes));
        let available = usable.saturating_add(reserve);
        let is_needed = usable < threshold / 4;
        let is_outdated =
            reserve > threshold / 2 || available.saturating_sub(threshold) >= 2 * AMPLE_SPACE_BYTES;
        if reserve > 0 && (is_needed || is_outdated) {
            self.env.disk.remove(&path).await?;
            if is_needed {
                self.reserve_not_before = self.env.clock.monotonic() + RESERVE_FILE_COOLDOWN;
                tracing::warn!(%data, bytes = reserve, "the disk is out of space; the broker's reserve is released");
            }
            reserve = 0;
        }
        self.reserve_bytes = Some(reserve);

        let was_full = self.space.pressure().is_some_and(|pressure| pressure.is_full);
        self.space.available_bytes.store(available, Relaxed);
        self.space.threshold_bytes.store(threshold, Relaxed);
        let credit = self.space.headroom_bytes().max(threshold / 64).clamp(64 << 10, 256 << 20);
        self.space.credit_bytes.store(credit.cast_signed(), Relaxed);
        self.space.measured.send_replace(requested);
        match (was_full, available < threshold) {
            (false, true) => tracing::warn!(%data, available_bytes = available, min_free_bytes = threshold,
                "the disk is full, so it takes no more records; delete a topic, shorten a retention, or add space"),
            (true, false) => {
                tracing::info!(%data, available_bytes = available, "the disk takes records again")
            }
            _ => {}
        }
        Ok((available, threshold))
    }

    async fn create_reserve_file(&self, bytes: u64, free_before: u64) -> io::Result<()> {
        let file = self.env.disk.open(&self.folder.join(RESERVE_FILE), OpenMode::Create).await?;
        file.allocate(bytes).await?;
        if self.env.disk.space(&self.folder).await?.usable <= free_before.saturating_sub(bytes / 2) {
            return Ok(());
        }
        // The allocation reserved nothing on this file system, so write real data, which is random because the file system may compress it.
        // Truncating first keeps the file's length equal to the space that it holds.
        file.truncate(0).await?;
        let mut piece = vec![0; RESERVE_FILE_WRITE_BYTES];
        self.env.entropy.fill(&mut piece);
        for position in (0..bytes).step_by(RESERVE_FILE_WRITE_BYTES) {
            let length = (bytes - position).min(RESERVE_FILE_WRITE_BYTES as u64) as usize;
            file.write_at(position, &mut [IoSlice::new(&piece[..length])])?;
            tokio::task::yield_now().await;
        }
        file.sync_data().await
    }
}

#[test]
fn the_default_threshold_follows_the_journal_files_and_small_disks() {
    let threshold_mib =
        |total_mib: u64, file_mib: u64| default_threshold(total_mib << 20, file_mib << 20) >> 20;
    assert_eq!([1, 64, 4096].map(|file_mib| threshold_mib(1 << 20, file_mib)), [128, 512, 8192]);
    assert_eq!([0, 48, 1024].map(|total_mib| threshold_mib(total_mib, 64)), [0, 12, 256]);
}

#[test]
fn a_reserve_grows_in_steps_with_the_available_space() {
    let larger = |(present, available)| enlarged_reserve_bytes(present, available, 800);
    assert_eq!(
        [(0, 399), (0, 400), (100, 499), (100, 500), (350, 700)].map(larger),
        [None, Some(100), None, Some(200), Some(400)]
    );
    assert_eq!((larger((400, 9000)), enlarged_reserve_bytes(0, 9000, 0)), (None, None));
}
