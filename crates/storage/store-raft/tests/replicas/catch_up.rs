//! Tests of a replica that has received many entries at once.

use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use klamm_store::{Entry, Name, PutError, Written, flatten, value_bytes};

use crate::{
    TestCluster,
    early_ack::{SHARD, records},
    retried,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_does_not_read_the_whole_batch_for_each_entry() {
    let mut cluster = TestCluster::new().await;
    let entries = Vec::from_iter((0..100).map(|slot| records(1, slot, 0)));
    let name = |entry: &Entry| Name::Entry(entry.header.key);
    let writer = cluster.backend(0).driver(SHARD);
    let put = async |entry: &Entry| match writer.put(name(entry), entry.encode(), Written::ignore()).await {
        Ok(()) | Err(PutError::Exists) => Ok(()),
        Err(error) => Err(format!("{error:?}")),
    };
    retried(|| put(&entries[0])).await;
    cluster.stop(2).await;
    join_all(entries.iter().map(|entry| retried(|| put(entry)))).await;
    cluster.restart(2).await;

    let (reader, mut bytes) = (cluster.backend(2).driver(SHARD), 0);
    for entry in &entries {
        assert_eq!(retried(|| reader.get(name(entry))).await.map(flatten), Some(flatten(entry.encode())));
        bytes += value_bytes(&entry.encode());
    }
    let bytes_read = cluster.bytes_read[2].load(Ordering::Relaxed) as usize;
    assert!(bytes_read < 10 * bytes, "{bytes_read} bytes for entries of {bytes}");
}
