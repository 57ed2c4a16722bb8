//! The orders of events between writers that tests with real brokers meet only by chance.

use klamm_env::Env;
use klamm_iceberg_format::{Mapping, Partitioning, system_columns::KafkaRecord};
use klamm_store::Blobs as _;
use klamm_testing::TempDir;

use crate::{
    Warehouse,
    batch::Batch,
    error::Error,
    export::{Export, Progress, new_metadata},
    memory::Memory,
    table::{LiveFile, Table},
    warehouse::{DATA, MANIFESTS},
};

fn memory() -> Memory {
    Memory::new(32 << 20, 32 << 20)
}

/// Opens an export whose two tables both have the columns of an error table.
async fn open(directory: &TempDir) -> Export {
    let warehouse = Warehouse::folder(&Env::os(), directory.path().into());
    let folder = warehouse.table_folder("t").await.unwrap();
    let mut new = new_metadata(&folder, &Mapping::for_errors(), Partitioning::Day);
    Progress::default().store(&mut new);
    let (version, metadata) = folder.metadata().await.unwrap().unwrap_or((0, new));
    let table = Table::take_over(folder, version, metadata, None).await.unwrap();
    Export::recover(table, warehouse.table_folder("t/errors").await.unwrap()).await.unwrap()
}

async fn write_row(table: &Table) -> Vec<LiveFile> {
    let mut batch = Batch::new(table, Mapping::for_errors().layout(), memory().limits);
    batch.append(None, |columns| KafkaRecord::default().append_rejected("a test", columns));
    batch.finish().await.unwrap()
}

async fn commit_rows(export: &mut Export, count: usize) {
    for _ in 0..count {
        export.commit(write_row(&export.table).await, Vec::new()).await.unwrap();
    }
}

async fn stored_files(table: &Table, folder: &str) -> usize {
    table.folder.blobs.list(folder).await.unwrap().len()
}

#[tokio::test]
async fn old_writer_is_fenced_also_after_its_next_version_was_deleted() {
    for commits in [0, 25] {
        let directory = TempDir::new();
        let (mut old, mut new) = (open(&directory).await, open(&directory).await);
        commit_rows(&mut new, commits).await;
        assert!(matches!(old.commit(write_row(&old.table).await, Vec::new()).await, Err(Error::Fenced)));
        assert_eq!(open(&directory).await.table.rows(), commits as u64);
    }
}

#[tokio::test]
async fn sweep_deletes_files_of_old_writers_but_not_of_new_ones() {
    let directory = TempDir::new();
    let mut old = open(&directory).await;
    commit_rows(&mut old, 1).await;
    write_row(&old.table).await;
    let mut new = open(&directory).await;
    let pending = write_row(&new.table).await;
    old.table.sweep().await.unwrap();
    new.table.sweep().await.unwrap();
    assert_eq!(stored_files(&new.table, DATA).await, 2);
    new.table.folder.get(&pending[0].file.path).await.unwrap();
}

#[tokio::test]
async fn table_without_its_metadata_is_not_taken_for_a_new_one() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    commit_rows(&mut export, 2).await;
    let folder = &export.table.folder;
    assert!(folder.metadata_for_takeover().await.unwrap().is_some());
    let versions = folder.blobs.list(crate::warehouse::METADATA).await.unwrap();
    folder.blobs.delete(&Vec::from_iter(versions.into_iter().map(|blob| blob.name))).await.unwrap();
    assert!(matches!(folder.metadata_for_takeover().await, Err(Error::Missing(_))));
}

#[tokio::test]
async fn compacted_files_stay_until_their_snapshots_expire() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    commit_rows(&mut export, 8).await;
    let table = &mut export.table;
    assert!(table.compact(None, &memory(), 0, &[]).await.unwrap());
    table.metadata.snapshots.drain(..7);
    table.commit().await.unwrap();
    table.sweep().await.unwrap();
    assert_eq!((table.rows(), table.files.len(), stored_files(table, DATA).await), (8, 1, 9));
    table.snapshot_retention_ms = -60_000;
    table.commit().await.unwrap();
    table.sweep().await.unwrap();
    assert_eq!((stored_files(table, DATA).await, stored_files(table, MANIFESTS).await), (1, 2));
}

#[tokio::test]
async fn takeover_completes_the_commit_to_the_error_table_once() {
    let directory = TempDir::new();
    let mut export = open(&directory).await;
    // The error table's next version exists, so only the first of the two commits succeeds.
    export.errors.version -= 1;
    assert!(export.commit(Vec::new(), write_row(&export.errors).await).await.is_err());
    export.errors.discard_uncommitted().await;
    for _ in 0..2 {
        let mut errors = open(&directory).await.errors;
        errors.sweep().await.unwrap();
        assert_eq!((errors.rows(), errors.metadata.sequence(), stored_files(&errors, DATA).await), (1, 1, 1));
    }
}
