//! Tests that an idle broker sends no requests to its remote stores, which bill each request.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{PartitionId, ShardId, StorageClass};
use klamm_protocol::{
    OffsetCommitRequest,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};
use klamm_store::{
    BlobInfo, Blobs, Driver, Listing, Name, Pace, PutError, ShardStore, StorageError, Value, Written,
    memory::{MemoryBlobs, MemoryStore},
};
use klamm_store_blobs::BlockCache;
use tokio::time::sleep;

use super::{Stores, TOPIC, append, broker, new_topic, send_request};
use crate::{NoAclAuthorizer, Retention};

/// A wrapper around a remote store that counts its requests.
struct CountingStore<T>(T, Arc<AtomicU64>);

impl<T> CountingStore<T> {
    fn count_request(&self) -> &T {
        self.1.fetch_add(1, Relaxed);
        &self.0
    }
}

#[async_trait]
impl Driver for CountingStore<MemoryStore> {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.count_request().put(name, value, written).await
    }
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.count_request().get(name).await
    }
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        Driver::list(self.count_request(), listing).await
    }
    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        Driver::delete(self.count_request(), names).await
    }
}

#[async_trait]
impl Blobs for CountingStore<MemoryBlobs> {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.count_request().put(name, value).await
    }
    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.count_request().get(name).await
    }
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.count_request().get_range(name, range).await
    }
    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        self.count_request().list(folder).await
    }
    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        self.count_request().delete(names).await
    }
}

fn remote(shard: ShardId, requests: &Arc<AtomicU64>) -> ShardStore {
    let journal = Arc::new(CountingStore(MemoryStore::default(), Arc::clone(requests)));
    let blobs: Arc<dyn Blobs> = Arc::new(CountingStore(MemoryBlobs::default(), Arc::clone(requests)));
    let cache = BlockCache::new(1 << 20);
    klamm_store_blobs::open(shard, journal, Arc::clone(&blobs), blobs, cache, Pace::OBJECT)
}

#[tokio::test(start_paused = true)]
async fn idle_broker_sends_no_store_requests() {
    let (requests, mut stores) = (Arc::<AtomicU64>::default(), Stores::default());
    stores.0.extend((0..4).map(ShardId).map(|id| (id, remote(id, &requests))));
    let parts = stores.start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let _retention = Retention::start(Arc::clone(&broker.maintenance), Duration::from_secs(300));
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 3)).await.unwrap();
    assert!(append(&broker, -1, None).await.is_ok());
    let partition = OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() };
    let topic =
        OffsetCommitRequestTopic { name: "secret".into(), partitions: vec![partition], ..Default::default() };
    let commit = OffsetCommitRequest {
        group_id: "group".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let committed = send_request(&broker, 8, &commit).await.unwrap();
    assert!(committed.topics[0].partitions[0].error_code.is_ok());

    // The records are old: retention deletes them, and the shards seal what was written.
    sleep(Duration::from_secs(1200)).await;
    let id = PartitionId { topic: TOPIC, index: 0 };
    let view = parts.shards().values().find_map(|shard| shard.view.get(id)).expect("it is there");
    assert_eq!(view.watermarks().log_start, 2);
    for id in (0..2).map(ShardId) {
        assert!(stores.of(id).journal.head().await.unwrap().is_some(), "shard {id} made a checkpoint");
    }
    let before = requests.load(Relaxed);
    sleep(Duration::from_secs(24 * 3600)).await;
    assert_eq!(requests.load(Relaxed) - before, 0, "requests in a day");
}
