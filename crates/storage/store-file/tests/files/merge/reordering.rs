//! Tests reordering under a crash and on a full disk, and the read-ahead in reordered segments.

use std::{sync::atomic::Ordering, time::Duration};

use klamm_env::Env;
use klamm_model::Slot;
use klamm_store::{MergeKind, Segments, StorageError, index::block_bytes};
use klamm_store_file::{FileStore, Options, SpaceMonitor};

use super::{check_retained_batches, journal_file_names, merge, open, write_three_segments};
use crate::temp::{Temp, small_files};

/// Reorders all segments that the store offers, and deletes the inputs. Returns their number.
async fn reorder_all(store: &FileStore) -> Result<usize, StorageError> {
    let mut count = 0;
    while let Some(info) = store.next_unsorted(Slot(0)..Slot(u64::MAX)).await? {
        let id = info.id;
        store.merge(&merge(&[info]), MergeKind::Reorder).await?;
        Segments::delete(store, id).await?;
        count += 1;
    }
    Ok(count)
}

#[tokio::test]
async fn each_segment_is_reordered_once_despite_a_crash_after_any_step() {
    for changes in 0.. {
        let temp = Temp::fast();
        write_three_segments(&temp).await;
        let (opened, _) = open(&temp, changes).await;
        let result = reorder_all(&opened.files).await;
        opened.files.close().await;
        drop(opened);
        let opened = temp.open().await;
        check_retained_batches(&opened.files).await;
        assert_eq!(reorder_all(&opened.files).await, Ok(3 - opened.report.merged), "after {changes} changes");
        check_retained_batches(&opened.files).await;
        let names = journal_file_names(&temp);
        assert!(names.len() == 4 && names[..3].iter().all(|name| name.ends_with("-1.seg")), "{names:?}");
        opened.files.close().await;
        if result.is_ok() {
            return;
        }
    }
}

#[tokio::test]
async fn full_disk_is_not_reordered() {
    let temp = Temp::new();
    let infos = write_three_segments(&temp).await;
    let before = journal_file_names(&temp);

    // No disk has this much free space.
    let monitor = SpaceMonitor::start(&Env::os(), temp.path(), Some(1 << 60), 64 << 10).await;
    let opened = temp.try_open(Options { space: Some(monitor.space()), ..small_files() }).await.unwrap();
    assert_eq!(reorder_all(&opened.files).await, Ok(0));
    let refused = opened.files.merge(&merge(&infos[..1]), MergeKind::Reorder).await;
    assert!(matches!(refused, Err(StorageError::Full(_))), "{refused:?}");
    opened.files.close().await;
    drop(opened);

    // The disk fills up without a warning from the monitor.
    let (opened, state) = open(&temp, u64::MAX).await;
    state.full.store(true, Ordering::Relaxed);
    assert!(reorder_all(&opened.files).await.is_err());
    assert_eq!(journal_file_names(&temp), before);
    state.full.store(false, Ordering::Relaxed);
    assert_eq!(reorder_all(&opened.files).await, Ok(3));
    check_retained_batches(&opened.files).await;
    opened.files.close().await;
}

#[tokio::test]
async fn read_ahead_loads_each_later_extent_with_its_index_in_one_read() {
    let temp = Temp::fast();
    write_three_segments(&temp).await;
    let (opened, state) = open(&temp, u64::MAX).await;
    let store = &*opened.files;
    assert_eq!(reorder_all(store).await, Ok(3));
    let infos = Segments::list(store).await.unwrap();
    let extents: Vec<_> = infos.iter().map(|info| (info.id, info.extents[0])).collect();
    let batches = store.index(extents[0].0, &extents[0].1).await.unwrap();
    state.reads.lock().clear();
    for batch in &batches {
        store.read_ahead(batch, &extents, 1 << 20);
    }
    let loaded = async {
        while state.reads.lock().len() < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), loaded).await.expect("both extents are read ahead");
    let mut expected = Vec::new();
    for (id, extent) in &extents[1..] {
        assert_eq!(store.index(*id, extent).await.unwrap().len(), 5);
        expected.push((0, extent.bytes + block_bytes(extent)));
    }
    let mut reads = state.reads.lock().clone();
    reads.sort_unstable();
    assert_eq!(reads, expected);
    opened.files.close().await;
}
