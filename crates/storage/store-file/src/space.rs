//! Watches the free space of a data folder's disk, and keeps a reserve on it (`docs/adr/0050`).
//!
//! The *available* space is the free space plus the file `reserve`. Below the *threshold*, records are refused. The file holds up to half
//! of the threshold, so that another program can't take all of it, and is deleted when the disk is about to run out.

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
/// The default threshold has room for so many journal files, within the bounds below, and is at most a quarter of the disk.
const THRESHOLD_FILES: u64 = 8;
const THRESHOLD_BYTES: (u64, u64) = (128 << 20, 8 << 30);
/// A disk with so much space above the threshold needs no reserve file yet. With twice as much, the file is deleted.
const ROOMY_BYTES: u64 = 4 << 30;
/// The time between two measurements of a disk that is under pressure, is not roomy, and is roomy.
const INTERVALS: [Duration; 3] =
    [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(10)];
/// Space that was released stays free for at least this long.
const RESERVE_COOLDOWN: Duration = Duration::from_secs(5);
/// A writer waits at most so long for a measurement. The monitor may be writing the reserve.
const MEASUREMENT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The reserve is written in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// The last measurement. All stores in a data folder share it.
pub struct DiskSpace {
    available_bytes: AtomicU64,
    threshold_bytes: AtomicU64,
    /// The bytes that may be written before the disk is measured again.
    credit_bytes: AtomicI64,
    stale: Notify,
    /// Counts the calls of [`Self::measure`].
    requested: AtomicU64,
    /// The value that `requested` had when the last complete measurement began.
    measured: watch::Sender<u64>,
}

impl DiskSpace {
    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        let (available, threshold) = (self.available_bytes.load(Relaxed), self.threshold_bytes.load(Relaxed));
        (available / 2 < threshold).then(|| SpacePressure::new(available < threshold, available))
    }

    /// How many more bytes the disk takes before records are refused; None if it is not measured.
    pub fn bytes_for_records(&self) -> Option<u64> {
        let available = self.available_bytes.load(Relaxed);
        (available < u64::MAX).then(|| available.saturating_sub(self.threshold_bytes.load(Relaxed)))
    }

    /// A part of the space above the threshold. A journal allocates no more than this ahead of its entries.
    pub(crate) fn headroom_bytes(&self) -> u64 {
        self.available_bytes.load(Relaxed).saturating_sub(self.threshold_bytes.load(Relaxed)) / 4
    }

    /// Counts bytes that were written or allocated.
    pub fn consumed(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        if self.credit_bytes.fetch_sub(bytes, Relaxed) <= bytes {
            self.measure_soon();
        }
    }

    pub(crate) fn measure_soon(&self) {
        self.stale.notify_one();
    }

    /// Waits for a new measurement, which releases the reserve if the disk is full.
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

/// The task that measures a disk. Dropping this ends it.
pub struct SpaceMonitor {
    space: Arc<DiskSpace>,
    task: JoinHandle<()>,
}

impl SpaceMonitor {
    /// Measures the disk of a data folder that this process has locked, and keeps doing so. A full disk has the reserve's space when
    /// this returns. `threshold_bytes` is `klamm.disk.min.free.bytes`.
    #[klamm_env::boxed]
    pub async fn start(env: &Env, folder: &Path, threshold_bytes: Option<u64>, file_bytes: u64) -> Self {
        let space = Arc::new(DiskSpace {
            available_bytes: AtomicU64::new(u64::MAX),
            threshold_bytes: AtomicU64::new(0),
            credit_bytes: AtomicI64::new(i64::MAX),
            stale: Notify::new(),
            requested: AtomicU64::new(0),
            measured: watch::Sender::new(0),
        });
        let mut task = Task {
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

    /// For [`crate::Options::space`].
    pub fn space(&self) -> Arc<DiskSpace> {
        Arc::clone(&self.space)
    }
}

impl Drop for SpaceMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Task {
    env: Env,
    folder: PathBuf,
    configured_bytes: Option<u64>,
    file_bytes: u64,
    space: Arc<DiskSpace>,
    /// The size of the reserve file; None until the folder has been looked at.
    reserve_bytes: Option<u64>,
    /// When the reserve file may be created again, by the monotonic clock.
    reserve_not_before: Duration,
}

fn default_threshold(total_bytes: u64, file_bytes: u64) -> u64 {
    file_bytes
        .saturating_mul(THRESHOLD_FILES)
        .clamp(THRESHOLD_BYTES.0, THRESHOLD_BYTES.1)
        .min(total_bytes / 4)
}

/// The size of a reserve file that should replace the present one. It leaves a margin above the free space at which it is released.
fn larger_reserve(present: u64, available: u64, threshold: u64) -> Option<u64> {
    let (eighth, whole) = (threshold / 8, threshold / 2);
    let bytes = available.saturating_sub(3 * eighth).min(whole);
    (bytes > present && (bytes == whole || bytes - present >= eighth)).then_some(bytes)
}

impl Task {
    async fn run(mut self) {
        loop {
            // After an error, the last measurement stands until the next one.
            let interval = self.tend().await.unwrap_or(INTERVALS[2]);
            let _ = timeout(interval, self.space.stale.notified()).await;
        }
    }

    /// Measures, and creates the reserve file if it is due. Returns the time until the next measurement.
    async fn tend(&mut self) -> io::Result<Duration> {
        let (available, threshold) = self.measure().await?;
        let is_roomy = available.saturating_sub(threshold) >= ROOMY_BYTES;
        let (path, reserve) = (self.folder.join(RESERVE_FILE), self.reserve_bytes.unwrap_or(0));
        if !is_roomy
            && self.env.clock.monotonic() >= self.reserve_not_before
            && let Some(bytes) = larger_reserve(reserve, available, threshold)
        {
            self.reserve_bytes = None;
            self.env.disk.remove(&path).await?;
            if let Err(error) = self.create_reserve(bytes, available).await {
                self.reserve_not_before = self.env.clock.monotonic() + RESERVE_COOLDOWN;
                self.env.disk.remove(&path).await?;
                return Err(error);
            }
        }
        Ok(INTERVALS[if self.space.pressure().is_some() { 0 } else { 1 + usize::from(is_roomy) }])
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
        let is_outdated = reserve > threshold / 2 || available.saturating_sub(threshold) >= 2 * ROOMY_BYTES;
        if reserve > 0 && (is_needed || is_outdated) {
            self.env.disk.remove(&path).await?;
            if is_needed {
                self.reserve_not_before = self.env.clock.monotonic() + RESERVE_COOLDOWN;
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

    async fn create_reserve(&self, bytes: u64, free_before: u64) -> io::Result<()> {
        let file = self.env.disk.open(&self.folder.join(RESERVE_FILE), OpenMode::Create).await?;
        file.allocate(bytes).await?;
        if self.env.disk.space(&self.folder).await?.usable <= free_before.saturating_sub(bytes / 2) {
            return Ok(());
        }
        // This file system reserves nothing, and may compress what is written. The file is always as long as what it holds.
        file.truncate(0).await?;
        let mut piece = vec![0; PIECE_BYTES];
        self.env.entropy.fill(&mut piece);
        for position in (0..bytes).step_by(PIECE_BYTES) {
            let length = (bytes - position).min(PIECE_BYTES as u64) as usize;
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
    let larger = |(present, available)| larger_reserve(present, available, 800);
    assert_eq!(
        [(0, 399), (0, 400), (100, 499), (100, 500), (350, 700)].map(larger),
        [None, Some(100), None, Some(200), Some(400)]
    );
    assert_eq!((larger((400, 9000)), larger_reserve(0, 9000, 0)), (None, None));
}
