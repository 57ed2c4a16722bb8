//! Tests merges that store each topic in a part of its own.

use klamm_store::{Lifetime, Lifetimes, MergeKind};

use super::*;

fn separate_topics(opened: &OpenedStore) {
    let lifetimes = Lifetimes::new(0);
    lifetimes.set_lookup(|_| Some(Lifetime::new(None, None, false)));
    opened.files.set_lifetimes(Arc::new(lifetimes));
}

/// Merges all segments, and deletes them. Partition 1 is kept from offset 3 on.
async fn merge_all(opened: &OpenedStore, second_from: i64) -> Result<(), StorageError> {
    let mut merge = merge(&Segments::list(&*opened.files).await?);
    merge.keep.insert(partition(2), std::iter::once(second_from..i64::MAX).collect());
    opened.files.merge(&merge, MergeKind::Copy).await?;
    for id in opened.files.replaced() {
        Segments::delete(&*opened.files, id).await?;
    }
    Ok(())
}

fn part_names(temp: &Temp) -> Vec<String> {
    let names = journal_file_names(temp).into_iter().filter(|name| name.ends_with(".part"));
    names.map(|name| name.trim_start_matches('0').to_owned()).collect()
}

#[tokio::test]
async fn an_unchanged_part_stays_until_its_last_segment_is_deleted() {
    let temp = Temp::fast();
    write_three_segments(&temp).await;
    let opened = temp.open().await;
    separate_topics(&opened);
    merge_all(&opened, 6).await.unwrap();
    assert_eq!(part_names(&temp), ["-1-0.part", "-1-1.part"]);
    merge_all(&opened, 12).await.unwrap();
    assert_eq!(part_names(&temp), ["-1-0.part", "-2-0.part"]);
    check_retained_batches(&opened.files).await;

    let [info] = &Segments::list(&*opened.files).await.unwrap()[..] else { panic!() };
    let mut files = journal_file_names(&temp);
    files.retain(|name| Path::new(name).extension().is_some_and(|extension| extension != "log"));
    let size = |name: &String| std::fs::metadata(temp.path().join("journal").join(name)).unwrap().len();
    assert_eq!(info.bytes, files.iter().map(size).sum::<u64>());
    Segments::delete(&*opened.files, info.id).await.unwrap();
    assert_eq!(journal_file_names(&temp).len(), 1, "only the active file is left");
    opened.files.close().await;
}

#[tokio::test]
async fn merges_into_parts_survive_a_crash_after_any_step() {
    for changes in 0.. {
        let temp = Temp::fast();
        write_three_segments(&temp).await;
        let (opened, _) = open(&temp, changes).await;
        separate_topics(&opened);
        let is_done = merge_all(&opened, 6).await.is_ok() && merge_all(&opened, 12).await.is_ok();
        opened.files.close().await;
        drop(opened);
        let opened = temp.open().await;
        check_retained_batches(&opened.files).await;
        assert_eq!(part_names(&temp).len(), 2 * opened.report.merged, "after {changes} changes");
        separate_topics(&opened);
        merge_all(&opened, 12).await.unwrap();
        check_retained_batches(&opened.files).await;
        assert_eq!(journal_file_names(&temp).len(), 4, "after {changes} changes");
        opened.files.close().await;
        if is_done {
            return assert!(changes > 20);
        }
    }
}
