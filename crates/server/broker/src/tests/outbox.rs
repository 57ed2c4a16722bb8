//! Tests that the outbox delivers effects to other shards, whether or not a client still waits for them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use klamm_cluster::{Command as ClusterCommand, NewTopic, Reply as ClusterReply};
use klamm_model::{PartitionId, ShardId, Slot, StorageClass, TopicId, TopicName};
use klamm_protocol::{
    CreateTopicsRequest, DescribeTopicPartitionsRequest, ErrorCode, MetadataRequest,
    create_topics::CreatableTopic,
};
use klamm_shard::ShardError;
use klamm_store::{
    AppendError, Entry, EntryKind, Head, Journal, ShardStore, StorageError, Tail, Written,
    memory::MemoryStore,
};
use tokio::sync::Semaphore;

use super::{Stores, TOPIC, append, broker, new_topic, send_request};
use crate::NoAclAuthorizer;
use crate::cluster::outbox::TopicChangeError;

const PARTITION: PartitionId = PartitionId { topic: TOPIC, index: 0 };

/// A journal for fault injection. An append completes only while a permit is available, and appends can be made to fail.
pub(super) struct GatedJournal {
    inner: Arc<dyn Journal>,
    pub(super) permits: Semaphore,
    /// The number of upcoming entries with records that fail without being written.
    refused: AtomicU32,
    /// The number of upcoming entries with records that are written, but whose append reports an unknown outcome.
    unacknowledged: AtomicU32,
    /// The number of entries with records that were written.
    pub(super) entries: AtomicU32,
}

impl GatedJournal {
    /// Wraps a new in-memory journal, and installs it in `stores` as the journal of `shard`.
    pub(super) fn of(stores: &mut Stores, shard: ShardId) -> Arc<Self> {
        let store = MemoryStore::open(shard);
        let inner = Arc::clone(&store.journal);
        let (refused, unacknowledged, entries) = Default::default();
        let gate = Arc::new(Self { inner, permits: Semaphore::new(1), refused, unacknowledged, entries });
        stores.0.insert(shard, ShardStore { journal: Arc::clone(&gate) as Arc<dyn Journal>, ..store });
        gate
    }
}

fn take(count: &AtomicU32) -> bool {
    count.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
}

#[async_trait]
impl Journal for GatedJournal {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        let (slot, has_records) = (entry.header.key.slot, entry.header.kind == EntryKind::Records);
        if has_records && take(&self.refused) {
            return Err(AppendError::Io(slot, "not now".to_owned()));
        }
        self.inner.append(entry, written).await?;
        self.entries.fetch_add(u32::from(has_records), Ordering::Relaxed);
        if has_records && take(&self.unacknowledged) {
            return Err(AppendError::Unknown(slot, "no answer".to_owned()));
        }
        drop(self.permits.acquire().await.expect("never closed"));
        Ok(())
    }
    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        self.inner.read(from, bytes_max).await
    }
    async fn tail(&self) -> Result<Tail, StorageError> {
        self.inner.tail().await
    }
    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.inner.head().await
    }
    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        self.inner.trim(head).await
    }
}

async fn eventually(mut done: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the condition never became true");
}

#[tokio::test]
async fn partitions_are_created_after_the_caller_gives_up() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId::CLUSTER);
    let parts = stores.start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let closed = gate.permits.acquire().await.unwrap();
    let create = broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1));
    tokio::time::timeout(Duration::from_millis(30), create).await.expect_err("it is not durable");
    drop(closed);
    eventually(|| parts.shards().values().any(|shard| shard.view.get(PARTITION).is_some())).await;
    eventually(|| parts.image.load().outbox().next().is_none()).await;
}

/// The caller gets an error, although its change was written to the metadata.
#[tokio::test]
async fn change_with_unknown_outcome_still_has_its_effects() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId::CLUSTER);
    let parts = stores.start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    gate.unacknowledged.store(1, Ordering::Relaxed);
    let changed = broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await;
    assert_eq!(changed, Err(TopicChangeError::Shard(ShardError::NotServing)));
    eventually(|| parts.shards().values().any(|shard| shard.view.get(PARTITION).is_some())).await;
    eventually(|| parts.image.load().outbox().next().is_none()).await;
}

#[tokio::test]
async fn failed_effect_is_retried() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId(1));
    let parts = stores.start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    gate.refused.store(1, Ordering::Relaxed);
    let topic = CreatableTopic {
        name: "late".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    let response = send_request(&broker, 7, &create).await.unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::REQUEST_TIMED_OUT, "made, and not seen in time");
    let id = parts.image.load().topic_named("late").expect("it is made").id;
    let partition = PartitionId { topic: id, index: 0 };
    eventually(|| parts.shards().values().any(|shard| shard.view.get(partition).is_some())).await;
    eventually(|| parts.image.load().outbox().next().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn creation_waits_for_a_shard_that_stalls_as_long_as_a_failover() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId(1));
    let broker = broker(stores.start().await, Arc::new(NoAclAuthorizer)).await;
    let closed = gate.permits.acquire().await.unwrap();
    let stall = async move {
        tokio::time::sleep(Duration::from_secs(11)).await;
        drop(closed);
    };
    let (created, ()) =
        tokio::join!(broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)), stall);
    assert_eq!(created, Ok(ClusterReply::Created(Ok(()))));
}

#[tokio::test(start_paused = true)]
async fn stuck_shard_does_not_delay_other_shards() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId(1));
    let parts = stores.start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let closed = gate.permits.acquire().await.unwrap();
    let stuck = broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await;
    assert_eq!(stuck, Err(TopicChangeError::Shard(ShardError::NotServing)));
    let id = TopicId([8; 16]);
    let (name, configs) = (TopicName::parse("other").unwrap(), Default::default());
    let other = NewTopic { name, id, partitions: 1, class: StorageClass::Memory, configs };
    let created = broker.controller.change_topic(id, ClusterCommand::CreateTopic(other)).await;
    assert_eq!(created, Ok(ClusterReply::Created(Ok(()))));
    drop(closed);
    eventually(|| parts.image.load().outbox().next().is_none()).await;
    assert!(parts.shards().values().any(|shard| shard.view.get(PARTITION).is_some()));
}

/// A delivered effect is delivered again if a crash lost the record of its delivery. The topic may have been deleted by then.
#[tokio::test]
async fn redelivered_effect_does_not_recreate_a_deleted_topic() {
    let mut stores = Stores::default();
    let parts = stores.start().await;
    parts.cluster().unwrap().submit_one(new_topic(StorageClass::Disk, 1)).await.unwrap();
    parts.cluster().unwrap().submit_one(ClusterCommand::DeleteTopic(TOPIC)).await.unwrap();
    assert!(parts.image.load().outbox().count() > 1, "made and deleted, and nothing was delivered");
    let _broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    eventually(|| parts.image.load().outbox().next().is_none()).await;
    assert!(parts.shards().values().all(|shard| shard.view.get(PARTITION).is_none()));
}

/// An in-memory topic never reuses offsets that an earlier process may have used.
#[tokio::test]
async fn in_memory_topics_restart_at_unused_offsets() {
    let mut stores = Stores::default();
    let parts = stores.start().await;
    parts.cluster().unwrap().submit_one(new_topic(StorageClass::Memory, 1)).await.unwrap();
    let reserved = parts.image.load().partition(PARTITION).unwrap().reserved_end;
    assert!(reserved > 0);
    // The effect that creates the partition at offset 0 is still in the outbox.
    let parts = stores.start().await;
    let _broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let shard = &parts.shards()[&parts.image.load().partition(PARTITION).unwrap().shard];
    assert_eq!(shard.view.get(PARTITION).unwrap().watermarks().log_start, reserved);
    assert!(parts.image.load().partition(PARTITION).unwrap().reserved_end > reserved);
}

/// A client that learned of a leader too early would produce to it, and with `acks=0` would lose its batch.
#[tokio::test]
async fn a_partition_has_no_leader_until_its_shard_has_it() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let leader = async || {
        let response =
            send_request(&broker, 12, &MetadataRequest { topics: None, ..Default::default() }).await.unwrap();
        let partition = &response.topics[0].partitions[0];
        let seen = (partition.error_code, partition.leader_id);
        let response = send_request(&broker, 0, &DescribeTopicPartitionsRequest::default()).await.unwrap();
        let partition = &response.topics.iter().find(|topic| !topic.is_internal).unwrap().partitions[0];
        assert_eq!((partition.error_code, partition.leader_id), (ErrorCode::NONE, seen.1));
        seen
    };
    // The topic is in the metadata, but its shard has not been notified yet.
    parts.cluster().unwrap().submit_one(new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert_eq!(leader().await, (ErrorCode::LEADER_NOT_AVAILABLE, -1));
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert_eq!(leader().await, (ErrorCode::NONE, 1));
}

/// In in-memory topics, a producer whose id predates a restart may continue with any sequence number. Newer producers must start at 0, even
/// if these topics are restored only after the broker has started to serve clients.
#[tokio::test(start_paused = true)]
async fn producer_created_before_in_memory_topics_are_restored_counts_as_new() {
    let mut stores = Stores::default();
    let gate = GatedJournal::of(&mut stores, ShardId::CLUSTER);
    stores.start().await.cluster().unwrap().submit_one(new_topic(StorageClass::Memory, 1)).await.unwrap();
    let parts = stores.start().await;
    gate.refused.store(1, Ordering::Relaxed);
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let producer = broker.controller.producer_id().await.unwrap();
    let is_back = || parts.shards().values().any(|shard| shard.view.get(PARTITION).is_some());
    assert!(!is_back(), "the first try failed");
    eventually(is_back).await;
    let out_of_order = append(&broker, 1, Some((producer, 0, 5))).await;
    assert_eq!(out_of_order, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(append(&broker, 1, Some((producer, 0, 0))).await, ErrorCode::NONE);
}
