//! Tests that a read replica serves the same data as the owner, across checkpoints, merges and takeovers.

use klamm_store::{Blobs as _, Pace, memory::MemoryBlobs};
use klamm_store_blobs::BlockCache;

use super::*;
use crate::{PartitionRead, ReadError, ReadReplica, ShardState, Waiter, read_partitions};

#[derive(Default)]
struct RemoteStores {
    journal: Arc<MemoryStore>,
    blobs: Arc<MemoryBlobs>,
}

impl RemoteStores {
    fn open(&self) -> ShardStore {
        let (log, index) = (Arc::clone(&self.blobs) as _, Arc::clone(&self.blobs) as _);
        let cache = BlockCache::new(1 << 20);
        klamm_store_blobs::open(SHARD, Arc::clone(&self.journal) as _, log, index, cache, Pace::LOCAL)
    }

    /// Loads a replica without an in-memory tail, so that it reads everything from the store.
    async fn replica(&self) -> ReadReplica {
        ReadReplica::load(self.open(), 0).await.unwrap()
    }
}

pub(super) fn reader(replica: &ReadReplica) -> RunningShard {
    let ShardState::Serving(epoch) = replica.handle().state() else { panic!("it does not serve") };
    RunningShard { shard: replica.handle(), partitions: replica.partitions(), epoch }
}

/// Makes a checkpoint, and holds the owner's trim back until the replica has replayed it.
pub(super) async fn checkpoint(
    owner: &RunningShard,
    journal: &journal::GatedJournal,
    replica: &mut ReadReplica,
) {
    let requested = || journal.trims_requested.load(std::sync::atomic::Ordering::Relaxed);
    let before = requested();
    let follow = async {
        eventually(async || requested() > before).await;
        replica.advance_to(owner.shard.durable()).await.unwrap();
        journal.trims.add_permits(1);
    };
    let (is_made, ()) = tokio::join!(owner.shard.checkpoint(), follow);
    assert!(is_made);
}

#[tokio::test(start_paused = true)]
async fn follows_checkpoints_and_merges() {
    let remote = RemoteStores::default();
    let store = remote.open();
    let trims = tokio::sync::Semaphore::new(0);
    let journal = Arc::new(journal::GatedJournal { trims, ..journal::GatedJournal::over(&store.journal) });
    let owner = serve(&ShardStore { journal: Arc::clone(&journal) as _, ..store.clone() }, 1 << 20, 0).await;
    owner.create(2).await;
    let mut replica = remote.replica().await;
    let follower = reader(&replica);
    for round in 0..40 {
        owner.write(round % 2, &format!("sealed {round}")).await;
        checkpoint(&owner, &journal, &mut replica).await;
        owner.write(0, &format!("open {round}")).await;
        if round == 20 {
            owner
                .shard
                .submit_one(Command::MoveLogStart { partition: partition(0), to: Some(25) })
                .await
                .unwrap();
        }
        replica.advance_to(owner.shard.durable()).await.unwrap();
        for index in 0..2 {
            let marks = owner.view(index).watermarks();
            assert_eq!(follower.view(index).watermarks(), marks);
            assert_eq!(
                follower.values(index, marks.log_start).await,
                owner.values(index, marks.log_start).await
            );
        }
    }
    assert!(
        store.segments.list().await.unwrap().iter().any(|info| info.id.generation > 0),
        "none was merged"
    );
    assert_eq!(follower.values(1, 0).await.len(), 20);
    let below_start = follower.partitions.read(&follower.view(0), 24, 1000, true).await;
    assert_eq!(below_start.unwrap_err(), ReadError::OutOfRange);
}

#[tokio::test(start_paused = true)]
async fn follows_takeovers_and_takes_no_commands() {
    let remote = RemoteStores::default();
    let first = serve(&remote.open(), 1 << 20, 0).await;
    first.create(1).await;
    let mut replica = remote.replica().await;
    first.write(0, "first").await;
    first.shard.stop().await;
    let second = serve(&remote.open(), 1 << 20, 0).await;
    second.write(0, "second").await;
    replica.advance_to(second.shard.durable()).await.unwrap();
    let follower = reader(&replica);
    assert_eq!(follower.epoch, second.epoch);
    assert_eq!(follower.values(0, 0).await, ["first", "second"]);
    assert_eq!(follower.send(0, batch("third", 0, None)).await.unwrap_err(), ShardError::NotServing);
}

#[tokio::test(start_paused = true)]
async fn fails_when_a_trim_overtakes_it() {
    let remote = RemoteStores::default();
    let owner = serve(&remote.open(), 1 << 20, 0).await;
    owner.create(1).await;
    let mut replica = remote.replica().await;
    owner.write(0, "trimmed").await;
    assert!(owner.shard.checkpoint().await);
    owner.write(0, "open").await;
    assert!(replica.advance_to(owner.shard.durable()).await.unwrap_err().fault.is_transient());
    assert_eq!(reader(&replica).view(0).watermarks().high_watermark, 0);
    let names = async || remote.blobs.list("shard-0001").await.unwrap();
    let before = (names().await, remote.open().journal.tail().await.unwrap());
    let reloaded = remote.replica().await;
    assert_eq!(reader(&reloaded).values(0, 0).await, ["trimmed", "open"]);
    assert_eq!((names().await, remote.open().journal.tail().await.unwrap()), before, "it changes nothing");
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_the_owner_deleted_is_not_damage() {
    let remote = RemoteStores::default();
    let owner = serve(&remote.open(), 1 << 20, 0).await;
    owner.create(2).await;
    owner.write(0, "deleted").await;
    assert!(owner.shard.checkpoint().await);
    owner.write(1, "open").await;
    let replica = remote.replica().await;
    let has_segments = async || !remote.blobs.list("shard-0001/segments").await.unwrap().is_empty();
    assert!(has_segments().await);
    owner.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(1) }).await.unwrap();
    eventually(async || !has_segments().await).await;

    let follower = reader(&replica);
    let views = [follower.view(0), follower.view(1)];
    let reads = views.each_ref().map(|view| PartitionRead {
        partitions: &follower.partitions,
        view,
        offset: 0,
        end: i64::MAX,
        bytes_max: 1000,
    });
    let results = read_partitions(&reads, 1000, 1000, true).await;
    let gone = ReadError::Storage("the file went away while it was read".to_owned());
    assert_eq!(results[0].as_ref().unwrap_err(), &gone);
    assert_eq!(results[1].as_ref().unwrap().end, 1, "the other partition is served");
}

#[tokio::test(start_paused = true)]
async fn wakes_fetches_on_new_records_and_when_dropped() {
    let remote = RemoteStores::default();
    let owner = serve(&remote.open(), 1 << 20, 0).await;
    owner.create(1).await;
    let mut replica = remote.replica().await;
    let (follower, mut waiter) = (reader(&replica), Waiter::default());
    waiter.watch(follower.view(0));
    let is_woken =
        async || tokio::time::timeout(std::time::Duration::from_secs(1), waiter.changed()).await.is_ok();
    let next = replica.next();
    tokio::join!(owner.shard.wait_until_durable_beyond(next), owner.write(0, "news"));
    assert!(!is_woken().await);
    replica.advance_to(owner.shard.durable()).await.unwrap();
    assert!(is_woken().await);
    drop(replica);
    assert!(is_woken().await);
    assert_eq!(follower.shard.state(), ShardState::Stopped);
    assert!(follower.partitions.get(partition(0)).is_none());
}
