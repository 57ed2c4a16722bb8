//! Runs the storage test suites against `RemoteShard`, with in-memory stores in place of remote ones.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{PartitionId, ShardId};
use klamm_store::{
    BatchAt, BlobInfo, Blobs, Driver, Item, Name, StorageError, Value, Written, flatten,
    memory::{MemoryBlobs, MemoryStore},
    suite::{self, Harness},
};
use klamm_store_blobs::{BlockCache, RemoteShard};

#[derive(Default)]
struct RemoteHarness {
    journal: Arc<MemoryStore>,
    log: Arc<MemoryBlobs>,
    index: Arc<MemoryBlobs>,
}

#[async_trait]
impl Harness for RemoteHarness {
    type Driver = RemoteShard;
    const KEEPS_WHAT_IT_READ: bool = true;

    async fn fresh() -> Self {
        Self::default()
    }

    /// Creates a new handle on the same stores, as another process would.
    async fn handle(&self) -> Arc<RemoteShard> {
        let (driver, log) = (Arc::clone(&self.journal) as _, Arc::clone(&self.log) as Arc<dyn Blobs>);
        Arc::new(RemoteShard::new(
            suite::SHARD,
            driver,
            log,
            Arc::clone(&self.index) as _,
            BlockCache::new(1 << 20),
        ))
    }

    async fn damage(&self, name: Name) -> bool {
        let mut bytes =
            flatten(Driver::get(&*self.journal, name).await.unwrap().expect("it is there")).to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
        self.forget(name).await
            && Driver::put(&*self.journal, name, vec![bytes.into()], Written::ignore()).await.is_ok()
    }

    async fn forget(&self, name: Name) -> bool {
        Driver::delete(&*self.journal, &[name]).await.is_ok()
    }
}

/// Returns an extent that can't be read without its index.
fn two_batches(partition: PartitionId, first: BatchAt) -> Vec<(PartitionId, BatchAt)> {
    vec![(partition, first), (partition, BatchAt { base_offset: 1, last_offset: 1, ..first })]
}

#[tokio::test]
async fn journal() {
    suite::journal::<RemoteHarness>().await;
}

#[tokio::test]
async fn cached_entries_do_not_survive_a_failover() {
    fn connect(store: Arc<dyn Driver>) -> Arc<dyn Driver> {
        let blobs: Arc<dyn Blobs> = Arc::new(MemoryBlobs::default());
        Arc::new(RemoteShard::new(suite::SHARD, store, Arc::clone(&blobs), blobs, BlockCache::new(1 << 20)))
    }
    suite::all_passed(&suite::failover_outcomes(connect).await);
}

#[tokio::test]
async fn segments() {
    suite::segments::<RemoteHarness>().await;
}

/// A sweep removes the unfinished blobs of earlier epochs, and nothing else.
#[tokio::test]
async fn a_sweep_removes_what_earlier_owners_left() {
    use klamm_model::{Epoch, Slot};
    use klamm_store::Segments as _;
    let remote = RemoteHarness::default();
    let folder = format!("shard-{:04}", ShardId(7).0);
    let name = |epoch: u32| format!("{folder}/segments/{:016x}-{:016x}-{epoch:08x}-{:08x}", 0, 9, 1);
    for epoch in [3, 5, 6] {
        remote.log.put(&name(epoch), vec!["x".into()]).await.unwrap();
    }
    remote.log.put(&format!("{folder}/segments/another"), vec!["x".into()]).await.unwrap();
    let shard = remote.handle().await;
    shard.begin(Epoch(5), Slot(0), Box::pin(futures_util::stream::empty())).await.unwrap();
    shard.sweep().await.unwrap();
    let left: Vec<_> = remote.log.list(&folder).await.unwrap().into_iter().map(|info| info.name).collect();
    assert_eq!(left, [name(5), name(6), format!("{folder}/segments/another")]);
}

/// A replaced owner that can't find a segment gets `Absent`. Only the current owner reports a missing segment as damage.
#[tokio::test]
async fn missing_segment_is_damage_unless_a_successor_took_over() {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_store::{
        BatchTime, Carrier, Claim, Key, Nonce, Place, Segments as _, StorageError, acquire,
        entry::HEADER_BYTES,
    };
    let remote = RemoteHarness::default();
    let claim = |writer| Claim {
        shard: suite::SHARD,
        writer,
        nonce: Nonce([writer as u8; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    };
    let first = remote.handle().await;
    let owner = acquire(&Carrier::new(Arc::clone(&first), suite::SHARD), claim(1)).await.unwrap();
    first.begin(owner.epoch, Slot(0), Box::pin(futures_util::stream::empty())).await.unwrap();
    let batch = BatchAt {
        base_offset: 0,
        last_offset: 0,
        time: BatchTime::Unknown,
        place: Place::Journal { key: Key { epoch: Epoch(9), slot: Slot(0) }, at: 0 },
        bytes: 5,
    };
    let Place::Journal { key, .. } = batch.place else { unreachable!() };
    let entry = vec![vec![0; HEADER_BYTES].into(), "batch".into()];
    Driver::put(&*remote.journal, Name::Entry(key), entry, Written::ignore()).await.unwrap();
    let partition = PartitionId { topic: TopicId([1; 16]), index: 0 };
    let segment = first.seal(Slot(0)..Slot(1), two_batches(partition, batch)).await.unwrap();
    Driver::delete(&*remote.journal, &[Name::Entry(key)]).await.unwrap();
    let all: Vec<_> =
        remote.index.list("shard-0007").await.unwrap().into_iter().map(|info| info.name).collect();
    remote.index.delete(&all).await.unwrap();

    let lost = first.index(segment.id, &segment.extents[0]).await;
    assert!(matches!(lost, Err(StorageError::Damaged(..))), "{lost:?}");
    acquire(&Carrier::new(remote.handle().await, suite::SHARD), claim(2)).await.unwrap();
    let removed = first.index(segment.id, &segment.extents[0]).await;
    assert_eq!(removed, Err(StorageError::Absent(Item::Segment(segment.id))));
}

#[tokio::test]
async fn a_sweep_of_an_implausible_share_stops() {
    use klamm_model::{Epoch, Slot};
    use klamm_store::Segments as _;
    let blobs: Arc<dyn Blobs> = Arc::new(MemoryBlobs::default());
    for first in 0..5 {
        let name = format!("shard-0007/segments/{first:016x}-{:016x}-00000001-00000000", first + 1);
        blobs.put(&name, vec!["x".into()]).await.unwrap();
    }
    for (percent, left) in [(50, 5), (100, 0)] {
        let journal = Arc::new(klamm_store::memory::MemoryStore::default());
        let shard = Arc::new(
            RemoteShard::new(
                ShardId(7),
                journal,
                Arc::clone(&blobs),
                Arc::clone(&blobs),
                BlockCache::new(1 << 20),
            )
            .with_sweep_percent_max(percent),
        );
        shard.begin(Epoch(2), Slot(9), Box::pin(futures_util::stream::empty())).await.unwrap();
        shard.sweep().await.unwrap();
        assert_eq!(blobs.list("shard-0007").await.unwrap().len(), left);
    }
}

struct Undeletable(MemoryBlobs);

#[async_trait]
impl Blobs for Undeletable {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.0.put(name, value).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.0.get(name).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.0.get_range(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        self.0.list(folder).await
    }

    async fn delete(&self, _: &[String]) -> Result<(), StorageError> {
        Err(StorageError::Unavailable("the store is down".to_owned()))
    }
}

#[tokio::test]
async fn a_half_deleted_segment_is_not_damage() {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_store::{BatchTime, Key, Place, Segments as _, StorageError, entry::HEADER_BYTES};
    let (log, index) = (Arc::new(Undeletable(MemoryBlobs::default())), Arc::new(MemoryBlobs::default()));
    let journal = Arc::new(MemoryStore::default());
    let shard = Arc::new(RemoteShard::new(suite::SHARD, journal, log, index, BlockCache::new(1 << 20)));
    let key = Key { epoch: Epoch(1), slot: Slot(0) };
    let entry = vec![vec![0; HEADER_BYTES].into(), "batch".into()];
    shard.put(Name::Entry(key), entry, Written::ignore()).await.unwrap();
    let place = Place::Journal { key, at: 0 };
    let batch = BatchAt { base_offset: 0, last_offset: 0, time: BatchTime::Unknown, place, bytes: 5 };
    let partition = PartitionId { topic: TopicId([1; 16]), index: 0 };
    let segment = shard.seal(Slot(0)..Slot(1), two_batches(partition, batch)).await.unwrap();
    shard.head_moved(Slot(1));

    let error = klamm_store::Segments::delete(&*shard, segment.id).await.unwrap_err();
    assert!(error.to_string().contains("the store is down"), "{error}");
    assert_eq!(
        shard.index(segment.id, &segment.extents[0]).await,
        Err(StorageError::Absent(Item::Segment(segment.id)))
    );
}

#[tokio::test]
async fn index_of_a_later_version_is_not_damage() {
    use klamm_model::{Epoch, Slot, TopicId};
    use klamm_store::{
        BatchTime, Key, Place, Segments as _,
        entry::{HEADER_BYTES, crc32c},
    };
    for is_newer in [true, false] {
        let (remote, key) = (RemoteHarness::default(), Key { epoch: Epoch(1), slot: Slot(0) });
        let shard = remote.handle().await;
        let entry = vec![vec![0; HEADER_BYTES].into(), "batch".into()];
        shard.put(Name::Entry(key), entry, Written::ignore()).await.unwrap();
        let place = Place::Journal { key, at: 0 };
        let batch = BatchAt { base_offset: 0, last_offset: 0, time: BatchTime::Unknown, place, bytes: 5 };
        let partition = PartitionId { topic: TopicId([1; 16]), index: 0 };
        let segment = shard.seal(Slot(0)..Slot(1), two_batches(partition, batch)).await.unwrap();

        let name = remote.index.list("shard-0007").await.unwrap().remove(0).name;
        let mut block = remote.index.get(&name).await.unwrap().unwrap().to_vec();
        let (body, checksum) = block.split_last_chunk_mut::<4>().unwrap();
        body[3] += 1; // The last byte of the magic number is the version.
        if is_newer {
            *checksum = crc32c([&*body]).to_be_bytes();
        }
        remote.index.delete(std::slice::from_ref(&name)).await.unwrap();
        remote.index.put(&name, vec![block.into()]).await.unwrap();

        let error = shard.index(segment.id, &segment.extents[0]).await.unwrap_err();
        assert_eq!(error.fault(), klamm_store::Fault::undecodable(is_newer), "{error}");
    }
}
