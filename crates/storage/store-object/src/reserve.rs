//! Keeps a full S3 server usable (`docs/adr/0105`). Such a server refuses every put, but takeovers, commits and deletions need puts too.
//!
//! So the brokers store a reserve of useless objects. A put that finds the server full deletes one of them, and shards refuse records
//! until there is room for the whole reserve again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_env::{Entropy as _, OsEntropy};
use klamm_store::SpacePressure;
use object_store::{ObjectStore, ObjectStoreExt as _, path::Path};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

const PIECE_BYTES: u64 = 4 << 20;
const PIECES_MAX: u64 = 16;
/// A broker adds a piece each time that it has put so many bytes, so a small cluster has a small reserve.
const BYTES_PER_PIECE: u64 = 2 * PIECE_BYTES;
/// Puts from this size on, which have records, leave half of the reserve to the others.
const LARGE_PUT_BYTES_MIN: u64 = 256 << 10;
/// How often a full server is tried.
const REFILL_INTERVAL: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The reserve of one prefix, which all its brokers share.
pub(crate) struct Reserve {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    put_bytes: AtomicU64,
    /// The number of pieces that this broker has deleted.
    releases: AtomicU64,
    is_full: AtomicBool,
    /// The number of pieces that there should be. The lock is held while they change.
    wanted: Mutex<u64>,
}

impl Reserve {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, folder: Path) -> Arc<Self> {
        let (put_bytes, releases, is_full, wanted) = Default::default();
        Arc::new(Self { store, folder, put_bytes, releases, is_full, wanted })
    }

    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        self.is_full.load(Ordering::Relaxed).then_some(SpacePressure::new(true, PIECES_MAX * PIECE_BYTES))
    }

    /// Returns a mark that [`Self::release`] takes. Get it before the put.
    pub(crate) fn releases(&self) -> u64 {
        self.releases.load(Ordering::Relaxed)
    }

    /// Counts a successful put, and grows the reserve in the background if that is due.
    pub(crate) fn on_put(self: &Arc<Self>, bytes: u64) {
        let before = self.put_bytes.fetch_add(bytes, Ordering::Relaxed);
        let [had, due] =
            [before, before + bytes].map(|bytes| ((bytes + PIECE_BYTES) / BYTES_PER_PIECE).min(PIECES_MAX));
        if due > had && self.pressure().is_none() {
            let reserve = Arc::clone(self);
            tokio::spawn(async move {
                let mut wanted = reserve.wanted.lock().await;
                if reserve.pressure().is_none() && reserve.fill(due).await.is_some() {
                    *wanted = due.max(*wanted);
                }
            });
        }
    }

    /// Frees a piece after a put of `bytes` bytes has found the server full, unless another put has done so since `releases`. Returns whether to try again.
    pub(crate) async fn release(self: &Arc<Self>, releases: u64, bytes: u64) -> bool {
        if !self.is_full.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the object store is full; records are refused until topics are deleted or it gets more space"
            );
            tokio::spawn(Self::refill(Arc::downgrade(self)));
        }
        let mut wanted = self.wanted.lock().await;
        if self.releases() != releases {
            return true;
        }
        let Some(pieces) = self.pieces().await else { return false };
        *wanted = (pieces.len() as u64).clamp(*wanted, PIECES_MAX);
        let kept = if bytes < LARGE_PUT_BYTES_MIN { 0 } else { wanted.div_ceil(2) };
        let is_freed = match pieces.last().filter(|_| pieces.len() as u64 > kept) {
            Some(piece) => self.delete(piece).await.is_some(),
            None => false,
        };
        self.releases.fetch_add(is_freed.into(), Ordering::Relaxed);
        is_freed
    }

    /// Ends the pressure once the reserve and one more piece fit. That margin keeps the server from being full again with the next batch.
    async fn refill(reserve: std::sync::Weak<Self>) {
        loop {
            sleep(REFILL_INTERVAL).await;
            let Some(reserve) = reserve.upgrade() else { return };
            let wanted = reserve.wanted.lock().await;
            if reserve.fill(*wanted + 1).await.is_some()
                && reserve.delete(&reserve.piece(*wanted)).await.is_some()
            {
                reserve.is_full.store(false, Ordering::Relaxed);
                return tracing::info!("the object store has room again");
            }
        }
    }

    fn piece(&self, number: u64) -> Path {
        self.folder.clone().join(format!("{number:02}"))
    }

    async fn pieces(&self) -> Option<Vec<Path>> {
        let listed =
            timeout(CALL_TIMEOUT, self.store.list_with_delimiter(Some(&self.folder))).await.ok()?.ok()?;
        Some(listed.objects.into_iter().map(|object| object.location).collect())
    }

    async fn delete(&self, piece: &Path) -> Option<()> {
        timeout(CALL_TIMEOUT, self.store.delete(piece)).await.ok()?.ok()
    }

    /// Puts those of the first `count` pieces that are missing.
    async fn fill(&self, count: u64) -> Option<()> {
        let present = self.pieces().await?;
        for piece in (0..count).map(|number| self.piece(number)).filter(|piece| !present.contains(piece)) {
            // Random bytes keep their size on a server that compresses.
            let mut bytes = vec![0; PIECE_BYTES as usize];
            OsEntropy.fill(&mut bytes);
            timeout(CALL_TIMEOUT, self.store.put(&piece, Bytes::from(bytes).into())).await.ok()?.ok()?;
        }
        Some(())
    }
}
