//! What replicas write to their disks, and what they keep there.

use std::time::Duration;

use bytes::Bytes;
use klamm_env::{Env, OpenMode};
use klamm_model::Slot;
use tokio::time::{sleep, timeout};

use super::Three;

const DEADLINE: Duration = Duration::from_secs(120);
const BLOB_BYTES: usize = 256 << 10;

impl Three {
    /// The bytes that a broker wrote a second time, or copied for a snapshot.
    async fn value_file_bytes(&self, number: usize) -> u64 {
        let (disk, folder) = (Env::os().disk, self.folders[number].path().join("values"));
        let mut bytes = 0;
        for name in disk.list(&folder).await.expect("the folder is there") {
            // It may have been renamed or deleted since.
            if let Ok(file) = disk.open(&folder.join(name), OpenMode::Read).await {
                bytes += file.size().await.expect("it has a size");
            }
        }
        bytes
    }

    /// Waits until a broker's shared log has lost its first file. All of its groups have a snapshot then.
    async fn wait_for_trim(&self, number: usize) {
        let log = &self.brokers[number].as_ref().expect("it runs").log;
        let trimmed = async {
            while !matches!(log.head().await, Ok(Some(head)) if head.slot > Slot(0)) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(DEADLINE, trimmed).await.expect("the log is trimmed");
    }

    /// Puts a blob, and waits until it is on the disks of all brokers that run. So their logs grow alike.
    async fn put_everywhere(&self, number: u8) {
        let (name, value) = (format!("shard-0001/{number}"), Bytes::from(vec![number; BLOB_BYTES]));
        self.backend(0).blobs().put(&name, vec![value.clone()]).await.expect("it is written");
        for broker in self.brokers.iter().flatten() {
            assert!(broker.backend.blobs().get(&name).await.expect("it is read") == Some(value.clone()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_briefly_away_catches_up_from_the_log() {
    let mut three = Three::new().await;
    for number in 0..14 {
        three.put_everywhere(number).await;
    }
    three.stop(2).await;
    for number in 14..24 {
        three.put_everywhere(number).await;
    }
    three.wait_for_trim(0).await;
    three.wait_for_trim(1).await;
    three.restart(2).await;
    three.put_everywhere(24).await;
    let missed = three.backend(2).blobs().get("shard-0001/14").await.expect("it is read");
    assert!(missed == Some(Bytes::from(vec![14; BLOB_BYTES])));
    assert!(three.value_file_bytes(2).await < BLOB_BYTES as u64, "no value was copied for a snapshot");
}
