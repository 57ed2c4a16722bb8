//! Tests that a salvage that is interrupted after any of its writes is finished by the next run.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{Disk, Env, File, FolderLock, OpenMode, OsDisk};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{EntryHash, EntryKind, Key};
use klamm_store_file::offline::encode_journal;
use klamm_testing::TempDir;

use super::{CLASSES, GROUPS, OWNER, RECORDS, empty_orders_shard, execute, metadata, produce};
use crate::{Layout, chain::EntryChain, folder::shard_directory_name, interrupted_command, salvage::salvage};

const JOURNAL: &str = "journal/00000000000000000000.log";

/// A disk that fails all modifications once `changes_left` of them have succeeded.
struct FailingDisk {
    disk: OsDisk,
    changes_left: AtomicI64,
}

impl FailingDisk {
    fn change(&self) -> io::Result<()> {
        if self.changes_left.fetch_sub(1, Ordering::Relaxed) > 0 {
            Ok(())
        } else {
            Err(io::Error::other("interrupted"))
        }
    }
}

#[async_trait]
impl Disk for FailingDisk {
    async fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.disk.create_folder(path).await
    }

    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        self.disk.list(folder).await
    }

    async fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path).await
    }

    async fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.change()?;
        self.disk.replace(path, bytes).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change()?;
        self.disk.rename(from, to).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.change()?;
        self.disk.remove(path).await
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        self.disk.open(path, mode).await
    }

    async fn lock(&self, folder: &Path) -> io::Result<Box<dyn FolderLock>> {
        self.disk.lock(folder).await
    }
}

/// Encodes a journal file with one entry for each record.
fn journal(shard: ShardId, records: &[Bytes]) -> Vec<u8> {
    let mut chain =
        EntryChain::take_over(shard, OWNER, Key { epoch: Epoch(0), slot: Slot(0) }, EntryHash::default());
    records.iter().for_each(|record| chain.push(EntryKind::Records, vec![record.clone()]));
    encode_journal(shard, Slot(0), &chain.entries)
}

/// Writes a data directory in which the second of three records is damaged. Returns the contents of the damaged file.
async fn write_damaged(disk: &dyn Disk, data: &Path) -> Vec<u8> {
    let mut partitions = empty_orders_shard();
    for value in ["first", "second", "third"] {
        execute(&mut partitions, produce(value, None));
    }
    let mut damaged = journal(RECORDS, &partitions.amendments);
    let at = damaged.windows(6).position(|window| window == b"second").unwrap();
    damaged[at] ^= 1;
    let zero = journal(ShardId::CLUSTER, &metadata().amendments);
    for (shard, bytes) in [(ShardId::CLUSTER, &zero), (RECORDS, &damaged), (GROUPS, &journal(GROUPS, &[]))] {
        let file = data.join(shard_directory_name(shard)).join(JOURNAL);
        disk.create_folder(file.parent().unwrap()).await.unwrap();
        disk.replace(&file, bytes).await.unwrap();
    }
    disk.replace(&data.join("format"), b"klamm data format 2\n").await.unwrap();
    damaged
}

#[tokio::test]
async fn an_interrupted_salvage_is_finished_by_the_next_run() {
    let (env, mut resumed) = (Env::os(), 0);
    for changes in 0..100 {
        let temp = TempDir::fast();
        let data = temp.path();
        let damaged = write_damaged(&*env.disk, data).await;
        let layout = Layout { meta: data.to_owned(), logs: vec![data.to_owned()], classes: CLASSES.to_vec() };
        let disk = Arc::new(FailingDisk { disk: OsDisk::default(), changes_left: AtomicI64::new(changes) });
        let failing = Env { disk, ..env.clone() };
        let repair = Box::pin(salvage(&failing, &layout)).await.unwrap().expect("it is damaged");
        assert_eq!(repair.report().lost, ["orders-0: offsets 1 to 1"]);
        let is_done = repair.apply().await.is_ok();

        let is_marked = interrupted_command(&env.disk.list(data).await.unwrap()).is_some();
        if !is_done {
            let is_unchanged = env
                .disk
                .read(&data.join("shard-0001").join(JOURNAL))
                .await
                .is_ok_and(|bytes| bytes == damaged);
            assert!(
                is_marked || is_unchanged,
                "a broker would use a half-changed folder after {changes} changes"
            );
            resumed += usize::from(is_marked);
            Box::pin(salvage(&env, &layout))
                .await
                .unwrap()
                .expect("it is not finished")
                .apply()
                .await
                .unwrap();
        }
        assert!(Box::pin(salvage(&env, &layout)).await.unwrap().is_none(), "after {changes} changes");
        assert_eq!(env.disk.read(&data.join("salvage-1/shard-0001").join(JOURNAL)).await.unwrap(), damaged);
        let report = env.disk.read(&data.join("salvage-1/report.txt")).await.unwrap();
        assert!(String::from_utf8(report).unwrap().contains("orders-0: offsets 1 to 1"));
        if is_done {
            assert!(!is_marked && resumed > 3, "{resumed} runs were resumed");
            return;
        }
    }
    panic!("the salvage never finished");
}
