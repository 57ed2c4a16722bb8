//! Tests of journals over bundles, with several brokers on one in-memory store and a paused clock.

mod contract;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt as _, future::join_all};
use klamm_env::Clock;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    Admission, AppendError, Backend, Blobs, Bundled, Carrier, Claim, ConnectError, Driver, Entry, EntryKind,
    Head, Header, Item, Journal as _, Key, LARGE_PUT_BYTES, LISTING_AGE_MAX, Listing, Name, Nonce, Ownership,
    Staging as _, StorageError, WriteGate, Written, acquire,
    entry::crc32c,
    memory::{MemoryBlobs, MemoryStore},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{BundlingBackend, PutIntervals, WriterId, format::SEAL};

const INTERVAL: Duration = Duration::from_millis(250);
const LOG_LIFETIME: Duration = Duration::from_secs(120);

struct Store {
    journals: Mutex<BTreeMap<ShardId, Arc<dyn Driver>>>,
    blobs: Arc<MemoryBlobs>,
    started: Instant,
}

#[async_trait]
impl Backend for Store {
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::clone(self.journals.lock().entry(shard).or_insert_with(|| Arc::new(MemoryStore::default())))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::clone(&self.blobs) as _
    }
}

impl Clock for Store {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Store {
    fn new() -> Arc<Self> {
        let started = sleep(Duration::ZERO).deadline();
        Arc::new(Self { journals: Mutex::default(), blobs: Arc::default(), started })
    }

    fn broker(self: &Arc<Self>, id: u128) -> BundlingBackend {
        let broker = BundlingBackend::wrap(&(Arc::clone(self) as _), Arc::clone(self) as _).unwrap();
        broker.set_intervals(PutIntervals { usual: INTERVAL, shortest: INTERVAL });
        broker.start(WriterId(id), LOG_LIFETIME, klamm_env::watch::channel(Default::default()).1);
        broker
    }

    async fn bundles(&self) -> Vec<String> {
        let blobs = self.blobs.list("bundles").await.unwrap();
        blobs.into_iter().filter(|blob| blob.bytes != SEAL.len() as u64).map(|blob| blob.name).collect()
    }

    /// Returns the payload sizes of a journal's records, as a new broker reads them.
    async fn scan(self: &Arc<Self>, shard: u32) -> Result<Vec<u32>, StorageError> {
        let journal = journal(&self.broker(99), ShardId(shard));
        let head = journal.tail().await?.head.map_or(Slot(0), |head| head.slot);
        let headers = journal.read(head, usize::MAX).await?.into_iter().map(|entry| entry.header);
        Ok(headers
            .filter(|header| header.kind == EntryKind::Records)
            .map(|header| header.payload_bytes)
            .collect())
    }
}

fn journal(broker: &BundlingBackend, shard: ShardId) -> Carrier<dyn Driver> {
    Carrier::new(broker.driver(shard), shard)
}

async fn pass(gate: &dyn WriteGate, bytes: usize) {
    while gate.request(bytes) == Admission::Waiting || !gate.begin() {
        gate.changed().await;
    }
}

struct Owner {
    shard: ShardId,
    journal: Carrier<dyn Driver>,
    at: Ownership,
}

impl Owner {
    async fn new(broker: &BundlingBackend, shard: u32) -> Self {
        let (shard, nonce) = (ShardId(shard), Nonce([0; 16]));
        let claim = Claim { shard, writer: 1, nonce, time_ms: 0, epoch_above: Epoch(0), only_at: None };
        let journal = journal(broker, shard);
        Self { shard, at: acquire(&journal, claim).await.unwrap(), journal }
    }

    async fn write(&mut self, bytes: usize) -> Result<(), AppendError> {
        let (payload, gate) = (Bytes::from(vec![7; bytes]), self.journal.gate().unwrap());
        let header = Header {
            kind: EntryKind::Records,
            shard: self.shard,
            key: self.at.next,
            epoch: self.at.epoch,
            writer: 1,
            nonce: self.at.nonce,
            previous: self.at.hash,
            durable: self.at.next.slot,
            time_ms: 0,
            payload_bytes: bytes as u32,
            payload_crc: crc32c([&payload[..]]),
        };
        (self.at.next.slot, self.at.hash) = (header.key.slot.next(), header.hash());
        pass(&*gate, bytes).await;
        let mut append = self.journal.append(Entry { header, payload: vec![payload] }, Written::ignore());
        let first_poll = (&mut append).now_or_never();
        gate.end();
        match first_poll {
            Some(result) => result,
            None => append.await,
        }
    }

    async fn write_all(&mut self, sizes: &[usize]) {
        for bytes in sizes {
            self.write(*bytes).await.unwrap();
        }
    }

    async fn trim_to_last_entry(&self) {
        let (slot, key_epoch, hash) = (Slot(self.at.next.slot.0 - 1), self.at.epoch, self.at.hash);
        self.journal.trim(Head { slot, key_epoch, hash, checkpoint: Bytes::new() }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn shards_share_the_budget_without_waiting_for_each_other() {
    let store = Store::new();
    let broker = store.broker(1);
    join_all((1..=20).map(async |shard| Owner::new(&broker, shard).await.write_all(&[10; 101]).await)).await;
    assert!((100..=102).contains(&store.bundles().await.len()));
    assert!((40 * INTERVAL..43 * INTERVAL).contains(&store.monotonic()), "{:?}", store.monotonic());
    assert_eq!(store.scan(13).await.unwrap(), [10; 101]);

    let (mut owner, before) = (Owner::new(&broker, 21).await, store.monotonic());
    owner.write_all(&[LARGE_PUT_BYTES; 2]).await;
    assert_eq!(store.monotonic(), before);
}

#[tokio::test(start_paused = true)]
async fn scan_finds_entries_in_both_places_and_across_logs() {
    let store = Store::new();
    let broker = store.broker(1);
    let mut owner = Owner::new(&broker, 1).await;
    owner.write_all(&[1, 2, 3]).await;
    owner.trim_to_last_entry().await;
    owner.write_all(&[LARGE_PUT_BYTES, 100_000]).await;
    sleep(2 * LOG_LIFETIME).await;
    owner.write_all(&[4, 5]).await;
    broker.set_intervals(PutIntervals::default());
    owner.write_all(&[6]).await;
    assert_eq!(store.scan(1).await.unwrap(), [3, 4 << 20, 100_000, 4, 5, 6]);
    assert_eq!(store.bundles().await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn takeover_fences_only_its_own_shard() {
    let store = Store::new();
    let (old, new) = (store.broker(1), store.broker(2));
    let (mut moved, mut kept) = (Owner::new(&old, 1).await, Owner::new(&old, 2).await);
    tokio::join!(moved.write_all(&[1, 2]), kept.write_all(&[1, 2]));
    let mut successor = Owner::new(&new, 1).await;
    assert_eq!(tokio::join!(moved.write(9), kept.write(3)), (Err(AppendError::Occupied(Slot(3))), Ok(())));
    tokio::join!(successor.write_all(&[3, 4, 5]), kept.write_all(&[4, 5]));
    for shard in [1, 2] {
        assert_eq!(store.scan(shard).await.unwrap(), [1, 2, 3, 4, 5]);
    }
}

#[tokio::test(start_paused = true)]
async fn entry_between_scan_and_takeover_is_kept() {
    let store = Store::new();
    let (old, new, shard) = (store.broker(1), store.broker(2), ShardId(1));
    let mut owner = Owner::new(&old, 1).await;
    owner.write_all(&[1, 2]).await;
    let owner = &Mutex::new(Some(owner));
    let write_once = || {
        let owner = owner.lock().take();
        async move { drop(join_all(owner.map(async |mut owner| owner.write_all(&[3]).await)).await) }
    };
    let claim =
        Claim { shard, writer: 2, nonce: Nonce([1; 16]), time_ms: 0, epoch_above: Epoch(0), only_at: None };
    let check = |_| futures_util::FutureExt::map(write_once(), Ok::<(), klamm_store::AcquireError>);
    let taken = klamm_store::acquire_checked(&journal(&new, shard), claim, check).await.unwrap();
    assert_eq!((taken.takeover, store.scan(1).await.unwrap()), (Slot(4), vec![1, 2, 3]));
}

#[tokio::test(start_paused = true)]
async fn lost_bundle_is_reported_for_its_shards_only() {
    let store = Store::new();
    let broker = store.broker(1);
    Owner::new(&broker, 1).await.write_all(&[1, 2, 3]).await;
    Owner::new(&broker, 2).await.write_all(&[1, 2, 3]).await;
    store.blobs.delete(&store.bundles().await[..1]).await.unwrap();
    assert!(matches!(store.scan(1).await, Err(StorageError::Damaged(Item::Slot(Slot(2)), _))));
    assert_eq!(store.scan(2).await.unwrap(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn missing_bundle_is_a_loss_unless_its_log_is_being_deleted() {
    for is_trimmed in [false, true] {
        let store = Store::new();
        let broker = store.broker(1);
        for shard in [1, 2] {
            let mut owner = Owner::new(&broker, shard).await;
            owner.write_all(&[1, 2, 3]).await;
            if is_trimmed {
                owner.write_all(&[LARGE_PUT_BYTES]).await;
                owner.trim_to_last_entry().await;
            }
        }
        store.blobs.delete(&store.bundles().await[1..2]).await.unwrap();
        assert_eq!(store.scan(1).await.is_ok(), is_trimmed);
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_bundle_is_not_taken_for_the_end_of_a_journal() {
    let store = Store::new();
    let broker = store.broker(1);
    Owner::new(&broker, 1).await.write_all(&[1, 2, 3]).await;
    Owner::new(&broker, 2).await.write_all(&[1, 2, 3]).await;
    store.blobs.put(&store.bundles().await[1], vec!["not a bundle".into()]).await.unwrap();
    assert!(matches!(store.scan(1).await, Err(StorageError::Damaged(Item::Slot(Slot(3)), _))));
    assert_eq!(store.scan(2).await.unwrap(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn log_is_deleted_after_its_last_shard_is_trimmed() {
    for writer_crashes in [false, true] {
        let store = Store::new();
        let (old, new) = (store.broker(1), store.broker(2));
        let mut owners = [Owner::new(&old, 1).await, Owner::new(&old, 2).await];
        let first = owners[0].at.next;
        join_all(owners.iter_mut().map(|owner| owner.write_all(&[1, 2, 3]))).await;
        if writer_crashes {
            old.close().await;
            new.set_live_writers(Some([WriterId(2)].into()));
            owners[0] = Owner::new(&new, 1).await;
        } else {
            sleep(2 * LOG_LIFETIME).await;
            assert_eq!(owners[0].journal.gate().unwrap().bundled_from(first), Bundled::InClosedLog);
        }
        owners[1] = Owner::new(&new, 2).await;
        for owner in &mut owners {
            sleep(5 * LOG_LIFETIME).await;
            assert_eq!(store.scan(owner.shard.0).await.unwrap(), [1, 2, 3]);
            owner.write_all(&[4]).await;
            owner.trim_to_last_entry().await;
        }
        sleep(5 * LOG_LIFETIME).await;
        assert_eq!(store.bundles().await, Vec::<String>::new());
        assert_eq!(store.scan(2).await.unwrap(), [4]);
    }
}

#[tokio::test(start_paused = true)]
async fn staged_bytes_stay_until_their_reference_is_dropped() {
    let store = Store::new();
    let (proxy, owner) = (store.broker(1), store.broker(2));
    for bytes in [100, LARGE_PUT_BYTES] {
        let (writer, value) = (proxy.writer(), Bytes::from(vec![7; bytes]));
        pass(&*writer, bytes).await;
        let staged = writer.stage(vec![value.clone()]);
        writer.end();
        let staged = staged.await.unwrap();
        sleep(2 * LOG_LIFETIME).await;
        assert!(owner.read(&staged.location).await == Ok(Some(value)));
        drop(staged.pin);
        sleep(Duration::from_secs(5)).await;
        assert!(owner.read(&staged.location).await == Ok(None));
    }
}

async fn stage(proxy: &BundlingBackend) {
    let writer = proxy.writer();
    pass(&*writer, 1).await;
    let staged = writer.stage(vec!["x".into()]);
    writer.end();
    staged.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn proxy_stages_just_before_the_owners_bundle() {
    let store = Store::new();
    let (proxy, broker) = (store.broker(1), store.broker(2));
    let mut owner = Owner::new(&broker, 1).await;
    for round in 0..200 {
        stage(&proxy).await;
        let staged_at = store.monotonic();
        owner.write_all(&[1]).await;
        assert!(round < 70 || store.monotonic() - staged_at < INTERVAL / 5, "round {round}");
        proxy.align_next_bundle(broker.time_until_next_bundle());
    }
    assert!(store.monotonic() < 142 * INTERVAL, "no round misses a bundle");
}

#[tokio::test(start_paused = true)]
async fn alignment_does_not_lift_the_budget() {
    let store = Store::new();
    let proxy = store.broker(1);
    for _ in 0..200 {
        proxy.align_next_bundle(INTERVAL / 5);
        stage(&proxy).await;
    }
    assert!(store.monotonic() >= 134 * INTERVAL, "{:?}", store.monotonic());
}

#[tokio::test(start_paused = true)]
async fn late_puts_are_deleted_after_a_minute_or_by_the_last_trim() {
    let store = Store::new();
    let (broker, direct) = (store.broker(1), store.driver(ShardId(1)));
    let mut owner = Owner::new(&broker, 1).await;
    owner.write(1).await.unwrap();
    let late = Name::Entry(Key { epoch: owner.at.epoch, slot: Slot(1) });
    let value = direct.get(late).await.unwrap().unwrap();
    let mut trim_and_count_entries = async |last_bytes| {
        owner.write_all(&[LARGE_PUT_BYTES, last_bytes]).await;
        owner.trim_to_last_entry().await;
        assert_eq!(direct.list(Listing::Heads).await.unwrap().len(), 1);
        direct.list(Listing::EntriesBelow(Slot(u64::MAX))).await.unwrap().len()
    };
    assert_eq!(trim_and_count_entries(1).await, 1, "only the Takeover stays");
    for (pause, last_bytes) in [(LISTING_AGE_MAX, 1), (Duration::ZERO, 0)] {
        direct.put(late, value.clone(), Written::ignore()).await.unwrap();
        assert_eq!(trim_and_count_entries(1).await, 2);
        sleep(pause).await;
        assert_eq!(trim_and_count_entries(last_bytes).await, 1);
    }
}
