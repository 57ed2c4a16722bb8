//! The orders of events between writers that tests with real brokers meet only by chance.

use std::{collections::BTreeMap, path::Path};

use klamm_env::Env;
use klamm_iceberg_format::{
    Columns, Mapping, Mode, Partitioning,
    metadata::TableMetadata,
    system_columns::{KafkaRecord, places},
};
use klamm_store::Blobs as _;
use klamm_testing::TempDir;

use crate::{
    Warehouse,
    batch::Batch,
    error::Error,
    export::{Export, new_metadata},
    file_name::RowId,
    folder::{DATA, MANIFESTS, METADATA, metadata_name},
    memory::{Limits, Memory},
    progress::Progress,
    snapshot::Change,
    table::Table,
};

fn memory() -> Memory {
    Memory::new(32 << 20, 32 << 20)
}

/// Opens an export whose two tables both have the columns of an error table.
async fn open(directory: &TempDir) -> Export {
    let warehouse = Warehouse::folder(&Env::os(), directory.path().into());
    let folder = warehouse.table_folder("t").await.unwrap();
    let mut new = new_metadata(&folder, &Mapping::for_errors(), None);
    Progress::default().store(&mut new);
    let (version, metadata) = folder.metadata().await.unwrap().unwrap_or((0, new));
    let table = Table::take_over(folder.clone(), folder, version, metadata, None, true).await.unwrap();
    Export::recover(table, warehouse.table_folder("t/errors").await.unwrap(), |folder, _| Ok(folder.clone()))
        .await
        .unwrap()
}

async fn write_row(table: &mut Table) -> Change {
    let mut batch = Batch::new(table, &Mapping::for_errors().layout(), None, memory().limits, Path::new(""));
    KafkaRecord::default().append_rejected("a test", &mut batch.buffer);
    batch.place_last_row();
    let added = batch.finish().await.unwrap();
    table.store_files().await.unwrap();
    Change { added, ..Change::default() }
}

async fn commit_rows(export: &mut Export, count: usize) {
    for _ in 0..count {
        let change = write_row(&mut export.table).await;
        export.commit(change, Change::default()).await.unwrap();
    }
}

async fn stored_files(table: &Table, folder: &str) -> usize {
    table.folder.list_files(folder).await.unwrap().len()
}

#[tokio::test]
async fn old_writer_is_fenced_also_after_its_next_version_was_deleted() {
    for commits in [0, 25] {
        let directory = TempDir::new();
        let (mut old, mut new) = (open(&directory).await, open(&directory).await);
        new.table.snapshot_retention_ms = -60_000;
        commit_rows(&mut new, commits).await;
        let change = write_row(&mut old.table).await;
        assert!(matches!(old.commit(change, Change::default()).await, Err(Error::Fenced)));
        assert_eq!(open(&directory).await.table.rows(), commits as u64);
    }
}

#[tokio::test]
async fn metadata_log_names_the_last_files_that_stay() {
    for (has_log, retention_ms, length) in [(true, 3_600_000, 100), (true, -60_000, 9), (false, 3_600_000, 0)]
    {
        let directory = TempDir::new();
        let mut export = open(&directory).await;
        (export.table.has_metadata_log, export.table.snapshot_retention_ms) = (has_log, retention_ms);
        commit_rows(&mut export, 110).await;
        let folder = &export.table.folder;
        let (version, metadata) = folder.metadata().await.unwrap().unwrap();
        assert_eq!(metadata.metadata_log.len(), length);
        for (earlier, version) in metadata.metadata_log.iter().zip(version - length as u64..) {
            assert_eq!(earlier.metadata_file, folder.path(&metadata_name(version)));
            let file = TableMetadata::decode(&folder.get(&earlier.metadata_file).await.unwrap()).unwrap();
            assert_eq!(earlier.timestamp_ms, file.last_updated_ms);
        }
        assert_eq!(open(&directory).await.table.rows(), 110);
    }
}

#[tokio::test]
async fn sweep_deletes_files_of_old_writers_but_not_of_new_ones() {
    let directory = TempDir::new();
    let mut old = open(&directory).await;
    commit_rows(&mut old, 1).await;
    write_row(&mut old.table).await;
    let mut new = open(&directory).await;
    let pending = write_row(&mut new.table).await;
    old.table.sweep(&[]).await.unwrap();
    new.table.sweep(&[]).await.unwrap();
    assert_eq!(stored_files(&new.table, DATA).await, 2);
    new.table.folder.get(&pending.added[0].file.path).await.unwrap();
}

#[tokio::test]
async fn table_without_its_metadata_is_not_taken_for_a_new_one() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    commit_rows(&mut export, 2).await;
    let folder = &export.table.folder;
    assert!(folder.metadata_for_takeover().await.unwrap().is_some());
    folder.blobs().await.unwrap().delete(&folder.list_files(METADATA).await.unwrap()).await.unwrap();
    assert!(matches!(folder.metadata_for_takeover().await, Err(Error::Missing(_))));
}

#[tokio::test]
async fn compacted_files_stay_until_their_snapshots_expire() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    commit_rows(&mut export, 8).await;
    let table = &mut export.table;
    assert!(table.compact(None, &memory(), (Mode::Append, 0), &[]).await.unwrap());
    table.metadata.snapshots.remove_oldest(7);
    table.commit().await.unwrap();
    table.sweep(&[]).await.unwrap();
    assert_eq!((table.rows(), table.files.len(), stored_files(table, DATA).await), (8, 1, 9));
    table.snapshot_retention_ms = -60_000;
    table.commit().await.unwrap();
    table.sweep(&[]).await.unwrap();
    assert_eq!((stored_files(table, DATA).await, stored_files(table, MANIFESTS).await), (1, 2));
}

#[tokio::test]
async fn takeover_completes_the_commit_to_the_error_table_once() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    // The error table's next version exists, so only the first of the two commits succeeds.
    export.errors.version -= 1;
    let errors = write_row(&mut export.errors).await;
    assert!(export.commit(Change::default(), errors).await.is_err());
    export.errors.discard_uncommitted().await;
    for _ in 0..2 {
        let mut errors = open(&directory).await.errors;
        errors.sweep(&[]).await.unwrap();
        assert_eq!((errors.rows(), errors.metadata.sequence(), stored_files(&errors, DATA).await), (1, 1, 1));
    }
}

#[tokio::test]
async fn rows_in_any_order_give_one_file_for_each_partition() {
    const DAYS: i64 = 300;
    let directory = TempDir::new();
    let (mut table, mapping) = (open(&directory).await.table, Mapping::for_errors());
    let (rule, layout) = (mapping.partition_rule(Partitioning::Day, None).unwrap(), mapping.layout());
    let limits = Limits { file_bytes: 8 << 20, buffer_bytes: 16 << 10 };
    let (mut batch, mut expected) =
        (Batch::new(&table, &layout, rule, limits, directory.path()), BTreeMap::new());
    for offset in 0..20_000 {
        // One day has enough rows for several row groups.
        let timestamp_ms = if offset % 3 == 0 { 0 } else { offset * 7 % DAYS * 86_400_000 };
        KafkaRecord { offset, timestamp_ms, ..KafkaRecord::default() }
            .append_rejected("a test", &mut batch.buffer);
        expected.insert(batch.place_last_row(), (0, offset, timestamp_ms));
        batch.free_memory().await.unwrap();
    }
    let files = batch.finish().await.unwrap();
    assert_eq!(files.len() as i64, DAYS / 3 * 2 + 1);
    table.files.extend(files.into_iter().map(|live| (live.name.id, live)));
    let (ids, mut found) = (Vec::from_iter(table.files.keys().copied()), BTreeMap::new());
    let mut collect = |first: RowId, columns: &Columns| {
        found.extend((first.position..).map(|position| RowId { position, ..first }).zip(places(columns)));
        Ok(())
    };
    table.scan(&ids, &layout, &mut collect).await.unwrap();
    assert!(found == expected);
}
