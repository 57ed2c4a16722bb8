//! Tests of the Raft log and state machine, including `openraft`'s own storage test suite.

mod storage;

use std::{path::Path, pin::pin, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use klamm_env::Env;
use klamm_model::Slot;
use klamm_store::{AppendError, Head, Item, Journal, ShardStore, StorageError, Tail, Written};
use klamm_store_file::{FileStore, OpenedStore, Options};
use klamm_testing::TempDir;
use openraft::{
    EntryPayload, RaftLogReader as _,
    storage::{IOFlushed, RaftLogStorage as _},
    testing::log::{StoreBuilder, Suite},
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    SHARED_LOG_SHARD_ID,
    command::{Command, ValueName},
    files::ValueFiles,
    group_log::{GroupIndex, GroupLog, split_group_id},
    log::{LogError, SharedLog, claim},
    machine::{GroupStateMachine, ValueStorage},
    state::State,
    types::{Entry, LogId, SnapshotMeta, Types, Vote},
};

const FILE_BYTES: u64 = 1 << 20;

async fn log(folder: &Path) -> OpenedStore {
    let fatal = Arc::new(|reason| panic!("{reason}"));
    let options = Options { file_bytes: FILE_BYTES, ..Options::default() };
    let opened =
        FileStore::open(Env::os().disk, &folder.join("log"), SHARED_LOG_SHARD_ID, options, fatal).await;
    opened.expect("the log opens")
}

struct Builder;

impl StoreBuilder<Types, GroupLog, GroupStateMachine, (TempDir, Arc<FileStore>)> for Builder {
    async fn build(
        &self,
    ) -> Result<((TempDir, Arc<FileStore>), GroupLog, GroupStateMachine), openraft::StorageError<Types>> {
        let folder = TempDir::fast();
        let opened = log(folder.path()).await;
        let claim = claim(SHARED_LOG_SHARD_ID, 1, [1; 16], 0);
        let shared = SharedLog::open(opened.store, claim, FILE_BYTES, |_, _| Ok(())).await;
        let shared = Arc::new(shared.expect("it opens"));
        let files = ValueFiles::open(&Env::os(), &folder.path().join("values")).await.expect("it opens");
        let group = GroupLog {
            group: 1,
            disk: 1,
            log: Arc::clone(&shared),
            index: Arc::default(),
            saving: Arc::default(),
        };
        let disk = ValueStorage {
            log: shared,
            files,
            tables: Arc::default(),
            relocation: Arc::default(),
            deletion_lock: Arc::default(),
        };
        let machine = GroupStateMachine::new(group.clone(), disk);
        Ok(((folder, opened.files), group, machine))
    }
}

/// Opens a group's log in `folder`, and replays its existing records. `wrap` may wrap the underlying journal.
async fn group(
    folder: &Path,
    start: u8,
    wrap: impl FnOnce(Arc<dyn Journal>) -> Arc<dyn Journal>,
) -> (Arc<FileStore>, GroupLog) {
    let (OpenedStore { store, files, .. }, index) =
        (log(folder).await, Arc::new(Mutex::new(GroupIndex::default())));
    let store = ShardStore { journal: wrap(Arc::clone(&store.journal)), ..store };
    let replay =
        |slot, record| split_group_id(record).and_then(|(_, record)| index.lock().replay(slot, record));
    let log = SharedLog::open(store, claim(SHARED_LOG_SHARD_ID, 1, [start; 16], 0), FILE_BYTES, replay).await;
    let log = Arc::new(log.expect("it opens"));
    (files, GroupLog { group: 1, disk: 1, log, index, saving: Arc::default() })
}

fn log_id(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new_term_index(term, index))
}

#[tokio::test]
async fn an_older_snapshot_does_not_replace_a_newer_one() {
    let (folder, state) = (TempDir::fast(), Arc::new(State::default()));
    let saved_log_id = |group: &GroupLog| {
        group.index.lock().saved_snapshot.as_ref().and_then(|saved| saved.meta.last_log_id)
    };
    let (files, log) = group(folder.path(), 1, |journal| journal).await;
    for last_log_id in [log_id(3, 195), log_id(1, 129)] {
        let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
        log.save(meta, Arc::clone(&state)).await.expect("it is written");
        assert_eq!(saved_log_id(&log), log_id(3, 195));
    }
    drop(log);
    files.close().await;
    let (_files, log) = group(folder.path(), 2, |journal| journal).await;
    assert_eq!(saved_log_id(&log), log_id(3, 195));
}

/// `openraft` holds all entries that it applies at once, which after a restart is the whole log.
#[tokio::test]
async fn entries_are_applied_without_their_values() {
    let (folder, sizes) = (TempDir::fast(), [100, 100_000]);
    let put = |(index, bytes): (u64, usize)| Entry {
        log_id: LogId::new_term_index(1, index),
        payload: EntryPayload::Normal(Command::Put {
            name: ValueName::Blob("a".into()),
            value: vec![vec![7; bytes].into()],
        }),
    };
    let (files, mut log) = group(folder.path(), 1, |journal| journal).await;
    log.append((0..).zip(sizes).map(put), IOFlushed::noop()).await.unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap();
    drop(log);
    files.close().await;
    let (_files, mut log) = group(folder.path(), 2, |journal| journal).await;
    let held_and_declared = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(command) => (command.value().concat().len(), command.value_bytes()),
        _ => panic!("it is a put"),
    };
    let applied: Vec<_> = log.entries_stream(0..2).await.try_collect().await.unwrap();
    assert!(applied.iter().map(held_and_declared).eq(sizes.map(|bytes| (0, bytes))));
    assert_eq!(log.try_get_log_entries(0..2).await.unwrap(), applied);
    let replicated = log.limited_get_log_entries(0, 2).await.unwrap();
    assert!(replicated.iter().map(held_and_declared).eq(sizes.map(|bytes| (bytes, bytes))));
}

/// The advice to replace the disk is given only for errors that count as damage.
#[test]
fn damage_is_recognized_by_the_type_of_the_error() {
    let damaged = StorageError::Damaged(Item::Slot(Slot(1)), "a bad checksum".to_owned());
    assert!(LogError::Acquire(damaged.clone().into()).is_damage());
    assert!(LogError::Storage(damaged).is_damage());
    assert!(!LogError::Storage(StorageError::TooNew(Item::Slot(Slot(1)), String::new())).is_damage());
    assert!(!LogError::Storage(StorageError::no_response("the cable is damaged")).is_damage());
}

#[tokio::test]
async fn truncated_entries_stay_gone_after_a_restart() {
    let folder = TempDir::fast();
    let (files, mut log) = group(folder.path(), 1, |journal| journal).await;
    let entry = |index| Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank };
    log.append((0..5).map(entry), IOFlushed::noop()).await.expect("it is written");
    log.truncate_after(log_id(1, 2)).await.expect("it is written");
    log.save_vote(&Vote::new(2, 1)).await.expect("it is written, and so is all before");
    drop(log);
    files.close().await;
    let (_files, mut log) = group(folder.path(), 2, |journal| journal).await;
    assert_eq!(log.get_log_state().await.expect("it is known").last_log_id, log_id(1, 2));
}

/// A deleted replica keeps its vote. It stays blank, and so must not vote, until it has received entries again.
#[tokio::test]
async fn deleted_replica_stays_blank_until_it_gets_entries() {
    let folder = TempDir::fast();
    let (files, mut log) = group(folder.path(), 1, |journal| journal).await;
    let entry = |index| Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank };
    log.append((0..5).map(entry), IOFlushed::noop()).await.expect("it is written");
    assert!(!log.index.lock().is_blank);
    log.delete_replica().await.expect("it is written");
    log.save_vote(&Vote::new(2, 1)).await.expect("it is written");
    let late = SnapshotMeta { last_log_id: Some(entry(2).log_id), ..SnapshotMeta::default() };
    log.save(late, Arc::default()).await.expect("it is dropped");
    assert!(log.index.lock().is_blank, "a snapshot from before does not bring it back");
    // Simulate a restart of the replica.
    log.saving = Arc::default();
    let (slot, empty) = (log.index.lock().first_needed_slot(), Arc::default());
    log.save(SnapshotMeta::default(), empty).await.expect("it is written");
    assert!(log.index.lock().first_needed_slot() > slot, "the shared log can be trimmed");
    assert!(log.index.lock().is_blank, "a snapshot of nothing gives it nothing");
    drop(log);
    files.close().await;
    let (files, mut log) = group(folder.path(), 2, |journal| journal).await;
    assert!(log.index.lock().is_blank, "after a start, too");
    log.append([entry(5)], IOFlushed::noop()).await.expect("it is written");
    log.save_vote(&Vote::new(3, 1)).await.expect("it is written, and so is all before");
    assert!(!log.index.lock().is_blank);
    assert_eq!(log.index.lock().last_log_id_before_deletion, Some(entry(4).log_id));
    drop(log);
    files.close().await;
    let (_files, log) = group(folder.path(), 3, |journal| journal).await;
    assert!(!log.index.lock().is_blank);
}

/// A journal that writes one entry for each permit of its semaphore.
struct GatedJournal(Arc<dyn Journal>, Arc<Semaphore>);

#[async_trait]
impl Journal for GatedJournal {
    async fn append(&self, entry: klamm_store::Entry, written: Written) -> Result<(), AppendError> {
        self.1.acquire().await.expect("it is open").forget();
        self.0.append(entry, written).await
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<klamm_store::Entry>, StorageError> {
        self.0.read(from, bytes_max).await
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        self.0.tail().await
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.0.head().await
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        self.0.trim(head).await
    }
}

/// A replica that lost its vote in a crash could vote again in the same term.
#[tokio::test]
async fn a_vote_is_durable_before_it_is_given() {
    // The initial permit is for the entry that takes the log over.
    let (folder, write_permits) = (TempDir::fast(), Arc::new(Semaphore::new(1)));
    let wrap = |journal| Arc::new(GatedJournal(journal, Arc::clone(&write_permits))) as _;
    let (_files, mut log) = group(folder.path(), 1, wrap).await;
    let vote = Vote::new(1, 1);
    let mut saved = pin!(log.save_vote(&vote));
    assert!(timeout(Duration::from_millis(50), &mut saved).await.is_err(), "it is on its way to the disk");
    write_permits.add_permits(1);
    saved.await.expect("it is written");
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_openraft_storage_suite() {
    Suite::test_all(Builder).await.expect("it passes");
}
