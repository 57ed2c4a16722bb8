//! Tests merging under faults: a crash after any step, a full disk, damage, and files of other releases.

mod parts;
mod reordering;

use std::{
    collections::BTreeMap,
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{Disk, File, FolderLock, OpenMode, OsDisk};
use klamm_model::{PartitionId, Slot, TopicId};
use klamm_store::{
    BatchAt, BatchTime, Item, Merge, MergeKind, Place, SegmentId, SegmentInfo, Segments, StorageError,
    flatten,
};
use klamm_store_file::{FileStore, OpenedStore};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    faults::poll_once,
    temp::{SHARD, Temp, entry, key, no_fatal, put, put_head, small_files},
};

/// The state of a disk that fails every change after `changes_left` of them, which simulates a killed process.
struct CrashState {
    changes_left: AtomicU64,
    full: AtomicBool,
    /// Each rename waits for a permit.
    renames: Semaphore,
    renames_started: AtomicU64,
    /// True while a spare journal file exists and is not in use yet.
    has_spare: AtomicBool,
    /// Files with writes that were not synced.
    unsynced: Mutex<Vec<PathBuf>>,
    /// The position and size of each completed read.
    reads: Mutex<Vec<(u64, u64)>>,
}

impl CrashState {
    fn change(&self) -> io::Result<()> {
        if self.full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let left =
            self.changes_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        left.map(drop).map_err(|_| io::Error::from_raw_os_error(5))
    }
}

fn is_spare(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("next-"))
}

struct CrashingDisk(Arc<CrashState>);
struct CrashingFile(Arc<dyn File>, PathBuf, Arc<CrashState>);

#[async_trait]
impl Disk for CrashingDisk {
    async fn create_folder(&self, path: &Path) -> io::Result<()> {
        OsDisk::default().create_folder(path).await
    }
    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        OsDisk::default().list(folder).await
    }
    async fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        OsDisk::default().read(path).await
    }
    async fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        OsDisk::default().replace(path, bytes).await
    }
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.change()?;
        assert!(!self.0.unsynced.lock().iter().any(|path| path == from), "named before it is durable");
        if is_spare(from) {
            self.0.has_spare.store(false, Ordering::Relaxed);
        }
        self.0.renames_started.fetch_add(1, Ordering::Relaxed);
        self.0.renames.acquire().await.expect("never closed").forget();
        OsDisk::default().rename(from, to).await
    }
    async fn remove(&self, path: &Path) -> io::Result<()> {
        // Removing a file succeeds on a full disk.
        if !self.0.full.load(Ordering::Relaxed) {
            self.0.change()?;
        }
        OsDisk::default().remove(path).await
    }
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode == OpenMode::Create {
            self.0.change()?;
        }
        // Opening it for appending is the last step of creating a spare file.
        if mode == OpenMode::Append && is_spare(path) {
            self.0.has_spare.store(true, Ordering::Relaxed);
        }
        Ok(Arc::new(CrashingFile(
            OsDisk::default().open(path, mode).await?,
            path.to_owned(),
            Arc::clone(&self.0),
        )))
    }
    async fn lock(&self, folder: &Path) -> io::Result<Box<dyn FolderLock>> {
        OsDisk::default().lock(folder).await
    }
}

#[async_trait]
impl File for CrashingFile {
    fn write_at(&self, position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.2.change()?;
        self.2.unsynced.lock().push(self.1.clone());
        self.0.write_at(position, slices)
    }
    async fn read_at(&self, position: u64, bytes: usize) -> io::Result<Bytes> {
        let read = self.0.read_at(position, bytes).await;
        self.2.reads.lock().push((position, bytes as u64));
        read
    }
    async fn sync_data(&self) -> io::Result<()> {
        self.2.change()?;
        self.2.unsynced.lock().retain(|path| *path != self.1);
        self.0.sync_data().await
    }
    async fn size(&self) -> io::Result<u64> {
        self.0.size().await
    }
    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.2.change()?;
        self.0.allocate(bytes).await
    }
    async fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.2.change()?;
        self.0.truncate(bytes).await
    }
}

fn partition(number: u8) -> PartitionId {
    PartitionId { topic: TopicId([number; 16]), index: 0 }
}

fn value(number: u8, offset: i64) -> Vec<u8> {
    format!("[{number} at {offset}]").repeat(20).into_bytes()
}

fn is_intact(batch: &BatchAt, bytes: &Bytes) -> bool {
    [1, 2].iter().any(|number| value(*number, batch.base_offset) == *bytes)
}

/// Writes three sealed and trimmed files of five slots each, and an active file. Each sealed slot has one batch for each of two partitions.
async fn write_three_segments(temp: &Temp) -> Vec<SegmentInfo> {
    let opened = temp.open().await;
    let (store, mut infos) = (&opened.files, Vec::new());
    for file in 0..3 {
        let mut batches = Vec::new();
        for slot in file * 5..file * 5 + 5 {
            let mut payload = Vec::new();
            for number in [2, 1] {
                let (at, bytes, offset) = (payload.len() as u32, value(number, slot as i64), slot as i64);
                payload.extend_from_slice(&bytes);
                let place = Place::Journal { key: key(1, slot), at };
                let bytes = bytes.len() as u32;
                let time = BatchTime::Timestamp(0);
                let batch = BatchAt { base_offset: offset, last_offset: offset, time, place, bytes };
                batches.push((partition(number), batch));
            }
            put(store, &entry(1, slot, &payload)).await.unwrap();
        }
        batches.sort_by_key(|(partition, batch)| (*partition, batch.base_offset));
        store.roll(Slot(file * 5 + 5)).await.unwrap();
        infos.push(store.seal(Slot(file * 5)..Slot(file * 5 + 5), batches).await.unwrap());
    }
    put(store, &entry(1, 15, b"")).await.unwrap();
    put_head(store, 15).await.unwrap();
    opened.files.close().await;
    infos
}

fn merge(infos: &[SegmentInfo]) -> Merge {
    let from = |offset| std::iter::once(offset..i64::MAX).collect();
    let keep = BTreeMap::from([(partition(1), from(3)), (partition(2), from(12))]);
    Merge {
        inputs: infos.iter().map(|info| info.id).collect(),
        keep,
        rewrite: BTreeMap::new(),
        check: is_intact,
    }
}

/// Checks that each retained batch is present exactly once, with the right bytes.
async fn check_retained_batches(store: &FileStore) {
    let list = Segments::list(store).await.unwrap();
    for (number, from) in [(1, 3), (2, 12)] {
        let mut offsets = Vec::new();
        for info in &list {
            for extent in info.extents.iter().filter(|extent| extent.partition == partition(number)) {
                let batches = store.index(info.id, extent).await.unwrap();
                for (batch, bytes) in batches.iter().zip(store.read(&batches).await.unwrap()) {
                    assert_eq!(flatten(bytes), value(number, batch.base_offset));
                    offsets.extend(Some(batch.base_offset).filter(|offset| *offset >= from));
                }
            }
        }
        assert_eq!(offsets, (from..15).collect::<Vec<_>>(), "partition {number}");
    }
}

async fn open(temp: &Temp, changes: u64) -> (OpenedStore, Arc<CrashState>) {
    let state = Arc::new(CrashState {
        changes_left: u64::MAX.into(),
        full: false.into(),
        renames: Semaphore::new(Semaphore::MAX_PERMITS / 2),
        renames_started: 0.into(),
        has_spare: false.into(),
        unsynced: Mutex::default(),
        reads: Mutex::default(),
    });
    let disk = Arc::new(CrashingDisk(Arc::clone(&state)));
    let opened = FileStore::open(disk, temp.path(), SHARD, small_files(), Arc::new(drop)).await.unwrap();
    let spare_created = async {
        while !state.has_spare.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), spare_created)
        .await
        .expect("the next journal file is made");
    state.changes_left.store(changes, Ordering::Relaxed);
    (opened, state)
}

fn journal_file_names(temp: &Temp) -> Vec<String> {
    let journal_file_names = std::fs::read_dir(temp.path().join("journal")).unwrap();
    let mut journal_file_names: Vec<_> =
        journal_file_names.map(|item| item.unwrap().file_name().into_string().unwrap()).collect();
    journal_file_names.retain(|name| !name.starts_with("next-") && name != "deleted-slots.tmp");
    journal_file_names.sort();
    journal_file_names
}

#[tokio::test]
async fn merge_survives_a_crash_after_any_step() {
    let (mut merged, mut replaced) = (0, 0);
    for changes in 0.. {
        let temp = Temp::fast();
        let infos = write_three_segments(&temp).await;
        let (opened, state) = open(&temp, changes).await;
        let result = opened.files.merge(&merge(&infos), MergeKind::Copy).await;
        for id in opened.files.replaced() {
            let _ = Segments::delete(&*opened.files, id).await;
        }
        let done = state.changes_left.load(Ordering::Relaxed) > 0;
        opened.files.close().await;
        drop(opened);
        let opened =
            FileStore::open(Arc::new(OsDisk::default()), temp.path(), SHARD, small_files(), no_fatal())
                .await
                .unwrap();
        check_retained_batches(&opened.files).await;
        let expected = if result.is_ok() { (1, 1) } else { (0, 4) };
        assert_eq!(
            (opened.report.merged, opened.report.files),
            expected,
            "after {changes} changes: {result:?}"
        );
        assert_eq!(journal_file_names(&temp).len(), expected.0 + expected.1, "nothing else is left");
        merged += opened.report.merged;
        replaced += opened.report.replaced;
        // After the restart, a failed merge can be repeated.
        if result.is_err() {
            opened.files.merge(&merge(&infos), MergeKind::Copy).await.unwrap().unwrap();
        }
        check_retained_batches(&opened.files).await;
        opened.files.close().await;
        if done {
            assert!(merged >= 4 && replaced >= 6, "crashes between the steps: {merged}, {replaced}");
            return;
        }
    }
}

#[tokio::test]
async fn merge_on_a_full_disk_fails_without_side_effects() {
    let temp = Temp::new();
    let infos = write_three_segments(&temp).await;
    let (opened, state) = open(&temp, u64::MAX).await;
    let before = journal_file_names(&temp);
    state.full.store(true, Ordering::Relaxed);
    let refused = opened.files.merge(&merge(&infos), MergeKind::Copy).await;
    assert!(
        matches!(&refused, Err(StorageError::Unavailable(what)) if what.contains("merge.tmp")),
        "{refused:?}"
    );
    assert_eq!(journal_file_names(&temp), before);
    state.full.store(false, Ordering::Relaxed);
    // The disk fills up while the merged file is being written.
    let full_later = {
        let state = Arc::clone(&state);
        async move {
            while state.changes_left.load(Ordering::Relaxed) > u64::MAX - 4 {
                tokio::task::yield_now().await;
            }
            state.full.store(true, Ordering::Relaxed);
        }
    };
    let merge = merge(&infos);
    let (refused, ()) = tokio::join!(opened.files.merge(&merge, MergeKind::Copy), full_later);
    assert!(matches!(&refused, Err(StorageError::Unavailable(_))), "{refused:?}");
    assert_eq!(journal_file_names(&temp), before);
    state.full.store(false, Ordering::Relaxed);
    opened.files.merge(&merge, MergeKind::Copy).await.unwrap().unwrap();
    check_retained_batches(&opened.files).await;
    opened.files.close().await;
}

#[tokio::test]
async fn canceled_merge_leaves_a_consistent_store() {
    for polls in 0..60 {
        let temp = Temp::fast();
        let infos = write_three_segments(&temp).await;
        let (opened, _) = open(&temp, u64::MAX).await;
        let request = merge(&infos);
        let mut merging = Box::pin(opened.files.merge(&request, MergeKind::Copy));
        for _ in 0..polls {
            if poll_once(&mut merging).await.is_some() {
                break;
            }
            tokio::time::sleep(Duration::from_micros(200)).await;
        }
        drop(merging);
        opened.files.close().await;
        let current = Segments::list(&*opened.files).await.unwrap();
        drop(opened);
        let opened = temp.open().await;
        check_retained_batches(&opened.files).await;
        assert_eq!(Segments::list(&*opened.files).await.unwrap(), current, "{polls} polls");
        opened.files.close().await;
    }
}

#[tokio::test]
async fn listing_waits_for_a_canceled_merge_to_commit() {
    let temp = Temp::fast();
    let infos = write_three_segments(&temp).await;
    let (opened, state) = open(&temp, u64::MAX).await;
    let permits = state.renames.forget_permits(usize::MAX);
    let request = merge(&infos);
    let mut merging = Box::pin(opened.files.merge(&request, MergeKind::Copy));
    let renames = state.renames_started.load(Ordering::Relaxed);
    while state.renames_started.load(Ordering::Relaxed) == renames {
        assert!(poll_once(&mut merging).await.is_none(), "it waits for its name");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop(merging);
    // A restarting owner lists the segments, and then deletes the replaced ones.
    let mut listing = Box::pin(Segments::list(&*opened.files));
    let early = tokio::time::timeout(Duration::from_millis(50), &mut listing).await.ok();
    state.renames.add_permits(permits);
    let listed = match early {
        Some(listed) => listed,
        None => listing.await,
    }
    .unwrap();
    let replaced = opened.files.replaced();
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(
        journal_file_names(&temp).contains(&"00000000000000000000-1.seg".to_owned()),
        "{:?}",
        journal_file_names(&temp)
    );
    assert_eq!(opened.files.replaced(), replaced);
    assert_eq!(Segments::list(&*opened.files).await.unwrap(), listed);
    assert!(replaced.iter().all(|id| listed.iter().all(|info| info.id != *id)), "what is listed stays");
    opened.files.close().await;
}

#[tokio::test]
async fn damaged_and_foreign_segments_are_refused() {
    let temp = Temp::new();
    let infos = write_three_segments(&temp).await;
    let opened = temp.open().await;
    let info = opened.files.merge(&merge(&infos), MergeKind::Copy).await.unwrap().unwrap();
    opened.files.close().await;
    let path = temp.path().join("journal/00000000000000000000-1.seg");
    let original = std::fs::read(&path).unwrap();
    assert_eq!(original.len() as u64, info.bytes);
    let refused = async |text: &str| {
        let error = temp.try_open(small_files()).await.err().expect("it is refused").to_string();
        assert!(error.contains(text) && error.contains(".seg"), "{error}");
        assert_eq!(journal_file_names(&temp).len(), 5, "nothing is removed for the sake of a bad segment");
    };
    for cut in [0, 10, original.len() - 1] {
        std::fs::write(&path, &original[..cut]).unwrap();
        refused("is damaged").await;
    }
    let mut bytes = original.clone();
    let at = original.len() - 64;
    bytes[at + 4] = 4;
    let crc = klamm_store::entry::crc32c([&bytes[at..at + 60]]);
    bytes[at + 60..].copy_from_slice(&crc.to_be_bytes());
    std::fs::write(&path, &bytes).unwrap();
    refused("the trailer has version 4; this release reads up to 3").await;
    std::fs::write(&path, &original).unwrap();
    let other = path.with_file_name("00000000000000000000-2.seg");
    std::fs::rename(&path, &other).unwrap();
    refused("the segment of another shard or of other slots").await;
    std::fs::rename(&other, &path).unwrap();
    let head = std::fs::read(temp.path().join("head")).unwrap();
    std::fs::remove_file(temp.path().join("head")).unwrap();
    refused("it has slots that were never trimmed").await;
    std::fs::write(temp.path().join("head"), head).unwrap();
    // Damage in batches or index blocks is reported when they are read. Damage in the directory is reported when segments are listed.
    let id = SegmentId { first: Slot(0), generation: 1 };
    let mut bytes = original.clone();
    bytes[info.extents[1].index_at as usize + 9] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let opened = temp.open().await;
    assert_eq!((opened.report.replaced, journal_file_names(&temp).len()), (3, 2));
    let read = opened.files.index(id, &info.extents[1]).await;
    assert!(matches!(&read, Err(StorageError::Damaged(Item::Segment(bad), _)) if *bad == id), "{read:?}");
    opened.files.close().await;
    bytes[at - 10] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let opened = temp.open().await;
    let list = Segments::list(&*opened.files).await;
    assert!(matches!(&list, Err(StorageError::Damaged(Item::Segment(bad), _)) if *bad == id), "{list:?}");
    opened.files.close().await;
}

#[tokio::test]
async fn segment_of_the_highest_generation_is_not_merged() {
    let temp = Temp::new();
    let infos = write_three_segments(&temp).await;
    let opened = temp.open().await;
    opened.files.merge(&merge(&infos), MergeKind::Copy).await.unwrap().unwrap();
    opened.files.close().await;
    drop(opened);
    let path = temp.path().join("journal/00000000000000000000-1.seg");
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.len() - 64;
    bytes[at + 52..at + 56].copy_from_slice(&u32::MAX.to_be_bytes());
    let crc = klamm_store::entry::crc32c([&bytes[at..at + 60]]);
    bytes[at + 60..].copy_from_slice(&crc.to_be_bytes());
    std::fs::remove_file(&path).unwrap();
    std::fs::write(path.with_file_name("00000000000000000000-4294967295.seg"), &bytes).unwrap();
    let opened = temp.open().await;
    let forged = Segments::list(&*opened.files).await.unwrap();
    let id = SegmentId { first: Slot(0), generation: u32::MAX };
    assert_eq!(forged[0].id, id);
    let refused = opened.files.merge(&merge(&forged[..1]), MergeKind::Copy).await;
    assert!(
        matches!(&refused, Err(StorageError::Damaged(Item::Segment(bad), _)) if *bad == id),
        "{refused:?}"
    );
    assert_eq!(Segments::list(&*opened.files).await.unwrap(), forged, "it can be read as before");
    opened.files.close().await;
}
