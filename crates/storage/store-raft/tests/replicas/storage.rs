//! Tests of what replicas write to their disks and retain there.

use std::time::Duration;

use bytes::Bytes;
use klamm_env::{Env, OpenMode};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Driver, Key, Name, Written, flatten};
use tokio::time::{sleep, timeout};

use super::{DEADLINE, TestCluster, retried};

const BLOB_BYTES: usize = 256 << 10;

impl TestCluster {
    /// Returns the size of a broker's value files, which hold the bytes that it rewrote or copied for a snapshot.
    async fn value_file_bytes(&self, number: usize) -> u64 {
        let (disk, folder) = (Env::os().disk, self.folders[number].path().join("values"));
        let mut bytes = 0;
        for name in disk.list(&folder).await.expect("the folder is there") {
            // The file may have been renamed or deleted since the listing.
            if let Ok(file) = disk.open(&folder.join(name), OpenMode::Read).await {
                bytes += file.size().await.expect("it has a size");
            }
        }
        bytes
    }

    /// Waits until a broker's shared log has been trimmed past its first file. All of its groups then have a snapshot.
    async fn wait_for_trim(&self, number: usize) {
        let log = &self.brokers[number].as_ref().expect("it runs").log;
        let trimmed = async {
            while !matches!(log.head().await, Ok(Some(head)) if head.slot > Slot(0)) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(DEADLINE, trimmed).await.expect("the log is trimmed");
    }

    /// Puts a blob, and waits until all running brokers have it, so that their logs grow at the same rate.
    async fn put_everywhere(&self, number: u8) {
        let (name, value) = (format!("shard-0001/{number}"), Bytes::from(vec![number; BLOB_BYTES]));
        let blobs = self.backend(0).blobs();
        retried(|| blobs.put(&name, vec![value.clone()])).await;
        for broker in self.brokers.iter().flatten() {
            let blobs = broker.backend.blobs();
            assert!(retried(|| blobs.get(&name)).await == Some(value.clone()));
        }
    }
}

/// Puts a journal entry, and returns the buffer that the driver remembers for it. The first put moves the group's leadership to this
/// broker. A put that coincides with a leader change is proposed again and may find its own entry, which is then read back.
async fn put_entry(driver: &dyn Driver, name: Name, entry: Bytes) -> Result<Bytes, String> {
    let Err(error) = driver.put(name, vec![entry.clone()], Written::ignore()).await else { return Ok(entry) };
    let found = driver.get(name).await.map_err(|reason| reason.to_string())?;
    let found = flatten(found.ok_or_else(|| error.to_string())?);
    assert!(found == entry, "{name:?} has other bytes");
    Ok(found)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_briefly_away_catches_up_from_the_log() {
    let mut cluster = TestCluster::new().await;
    for number in 0..14 {
        cluster.put_everywhere(number).await;
    }
    cluster.stop(2).await;
    for number in 14..24 {
        cluster.put_everywhere(number).await;
    }
    cluster.wait_for_trim(0).await;
    cluster.wait_for_trim(1).await;
    cluster.restart(2).await;
    cluster.put_everywhere(24).await;
    let blobs = cluster.backend(2).blobs();
    let missed = retried(|| blobs.get("shard-0001/14")).await;
    assert!(missed == Some(Bytes::from(vec![14; BLOB_BYTES])));
    assert!(cluster.value_file_bytes(2).await < BLOB_BYTES as u64, "no value was copied for a snapshot");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_segment_is_not_written_again_and_survives_a_restart() {
    const SEGMENT: &str = "shard-0001/segments/a";
    const BATCH_BYTES: usize = 12_000;
    const BATCHES_PER_ENTRY: usize = 10;
    let mut cluster = TestCluster::new().await;
    let driver = cluster.backend(0).driver(ShardId(1));
    let (mut names, mut entries) = (Vec::new(), Vec::new());
    for slot in 0..12_u64 {
        let name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) });
        let entry: Bytes =
            (0..BATCHES_PER_ENTRY * BATCH_BYTES).map(|at| (at % 251) as u8 ^ slot as u8).collect();
        entries.push(retried(|| put_entry(&*driver, name, entry.clone())).await);
        names.push(name);
    }
    // Each entry has one batch of each partition.
    let mut batches = Vec::new();
    for at in (0..BATCHES_PER_ENTRY).map(|partition| partition * BATCH_BYTES) {
        batches.extend(entries.iter().map(|entry| entry.slice(at..at + BATCH_BYTES)));
    }
    let expected = flatten(batches.clone());
    let blobs = cluster.backend(0).blobs();
    retried(|| blobs.put(SEGMENT, batches.clone())).await;
    retried(|| driver.delete(&names)).await;
    drop((blobs, driver));
    for number in 0..24 {
        cluster.put_everywhere(number).await;
    }
    // The segment has left the log once it has a piece table or has been copied.
    let has_left = async {
        while cluster.value_file_bytes(0).await < 1000 {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(DEADLINE, has_left).await.expect("it leaves the log");
    cluster.wait_for_trim(0).await;

    cluster.restart(0).await;
    let blobs = cluster.backend(0).blobs();
    assert!(retried(|| blobs.get(SEGMENT)).await == Some(expected.clone()));
    let read = blobs.read_local(SEGMENT, &[5..30_000, 700_000..700_001]).await.expect("this disk has it");
    let read: Vec<Bytes> = read.into_iter().map(flatten).collect();
    assert!(read == [expected.slice(5..30_000), expected.slice(700_000..700_001)]);
    let written = cluster.value_file_bytes(0).await;
    assert!(written < expected.len() as u64 / 100, "{written} bytes were written again, or healed");
}
