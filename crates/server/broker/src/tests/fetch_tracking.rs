//! A fetch looks up only the partitions that changed, and responds as if it had looked up all of them.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use klamm_protocol::{
    FetchRequest, FetchResponse,
    fetch::{FetchPartition, FetchTopic, ForgottenTopic},
};

use super::*;
use crate::{
    Principal,
    auth::authorizer::{Operation, Resource},
};

const VERSION: i16 = 12;
const PARTITIONS: i32 = 200;

/// Counts the checks for reading, of which each lookup of a partition makes one.
#[derive(Default)]
struct CountingAuthorizer {
    reads: AtomicUsize,
    denies: AtomicBool,
}

impl Authorizer for CountingAuthorizer {
    fn allows(&self, _: &Principal, _: IpAddr, operation: Operation, _: Resource<'_>) -> bool {
        self.reads.fetch_add(usize::from(operation == Operation::Read), Relaxed);
        !self.denies.load(Relaxed)
    }
}

struct Consumer {
    broker: Arc<Broker>,
    authorizer: Arc<CountingAuthorizer>,
    connection: Session,
}

impl Consumer {
    async fn start() -> Self {
        let (shards, authorizer) = (Stores::default().start().await, Arc::<CountingAuthorizer>::default());
        shards.cluster().unwrap().submit_one(new_topic(StorageClass::Disk, PARTITIONS)).await.unwrap();
        let broker = broker_in_rack(shards, authorizer.clone(), Some("a")).await;
        let address = SocketAddr::from(([127, 0, 0, 1], 9092));
        let connection = Session::open(Arc::clone(&broker), Arc::default(), address, address);
        Self { broker, authorizer, connection }
    }

    async fn fetch(&mut self, request: &FetchRequest<'_>) -> FetchResponse<'static> {
        self.authorizer.reads.store(0, Relaxed);
        let ResponseAction::Frame(segments) = self.connection.call(frame(VERSION, request)).1.await else {
            panic!("no response");
        };
        read::<FetchRequest<'_>>(VERSION, segments.concat().leak())
    }

    /// Returns the shard that has all partitions.
    fn shard(&self) -> (ShardId, PartitionShard) {
        let id =
            self.broker.metadata.topic("secret", klamm_protocol::Uuid::ZERO).unwrap().partitions[0].shard;
        (id, self.broker.local_shards.shard(id).unwrap())
    }

    fn lookups(&self) -> usize {
        self.authorizer.reads.load(Relaxed)
    }

    /// Fetches all partitions from offset 0 until they are idle.
    async fn become_idle(&mut self) -> FetchRequest<'static> {
        let all = request((0..PARTITIONS).map(|index| (index, 0)));
        for _ in 0..3 {
            self.fetch(&all).await;
        }
        assert_eq!(self.lookups(), 0);
        all
    }
}

/// Builds a fetch without a session or a wait, from pairs of a partition and its offset.
fn request(offsets: impl IntoIterator<Item = (i32, i64)>) -> FetchRequest<'static> {
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let partitions = offsets.into_iter().map(partition).collect();
    let topic = FetchTopic { topic: "secret".into(), partitions, ..Default::default() };
    FetchRequest { min_bytes: 1, session_epoch: -1, topics: vec![topic], ..Default::default() }
}

async fn append_to(broker: &Arc<Broker>, index: i32) {
    let mut request = two_records(-1, None);
    request.topic_data[0].partition_data[0].index = index;
    let response = send_request(broker, 9, &request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
}

fn high_watermarks(response: &FetchResponse<'_>) -> Vec<(i32, i64)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition_index, partition.high_watermark)).collect()
}

fn assert_all_fail(response: &FetchResponse<'_>, error: ErrorCode) {
    let errors: Vec<_> =
        response.responses[0].partitions.iter().map(|partition| partition.error_code).collect();
    assert_eq!(errors, [error; PARTITIONS as usize]);
}

#[tokio::test]
async fn repeated_full_fetch_looks_up_only_the_changed_partition() {
    let mut consumer = Consumer::start().await;
    consumer.become_idle().await;
    // librdkafka starts each request with another partition.
    let rotated = (50..PARTITIONS).chain(0..50);
    let waiting = FetchRequest { max_wait_ms: i32::MAX, ..request(rotated.clone().map(|index| (index, 0))) };
    let broker = Arc::clone(&consumer.broker);
    let (response, ()) = tokio::join!(consumer.fetch(&waiting), append_to(&broker, 7));
    let expected: Vec<_> = rotated.map(|index| (index, if index == 7 { 2 } else { 0 })).collect();
    assert_eq!(high_watermarks(&response), expected);
    assert_eq!(consumer.lookups(), 2);
}

#[tokio::test]
async fn consumer_with_a_rack_looks_up_only_the_changed_partition() {
    // No broker is in the rack "b". In the rack "a", the partitions come from the leader or from a read replica.
    for (rack, from_replica) in [("b", false), ("a", false), ("a", true)] {
        let mut consumer = Consumer::start().await;
        let broker = Arc::clone(&consumer.broker);
        let (id, shard) = consumer.shard();
        broker.replicas.read_replicas.insert(id, shard.clone());
        let all = FetchRequest { rack_id: rack.into(), ..request((0..PARTITIONS).map(|index| (index, 0))) };
        let set_leader = |is_leader: bool| broker.local_shards.set_shard(id, is_leader.then_some(&shard));
        // Lookups are repeated at fixed times, so one attempt of two is free of them.
        let mut lookups = Vec::new();
        for _ in 0..2 {
            set_leader(true);
            append_to(&broker, 7).await;
            set_leader(!from_replica);
            for _ in 0..2 {
                let response = consumer.fetch(&all).await;
                assert!(
                    response.responses[0].partitions.iter().all(|partition| partition.error_code.is_ok())
                );
                assert_eq!(high_watermarks(&response)[7], (7, 2 * lookups.len() as i64 + 2));
            }
            lookups.push(consumer.lookups());
        }
        assert_eq!(lookups.iter().min(), Some(&2), "rack {rack}");
    }
}

#[tokio::test]
async fn idle_partitions_leave_a_read_replica_that_stops_serving() {
    let stops: [fn(&Broker, ShardId); 2] = [
        |broker, id| broker.replicas.read_replicas.fail(id),
        |broker, _| broker.local_shards.set_cut_off(true),
    ];
    for stop in stops {
        let mut consumer = Consumer::start().await;
        let (id, shard) = consumer.shard();
        consumer.broker.replicas.read_replicas.insert(id, shard);
        consumer.broker.local_shards.set_shard(id, None);
        let all = FetchRequest { rack_id: "a".into(), ..request((0..PARTITIONS).map(|index| (index, 0))) };
        assert_all_fail(&consumer.fetch(&all).await, ErrorCode::NONE);
        stop(&consumer.broker, id);
        assert_all_fail(&consumer.fetch(&all).await, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
}

#[tokio::test]
async fn session_waits_for_min_bytes_across_partitions_and_reports_a_partition_that_returns() {
    let mut consumer = Consumer::start().await;
    let all = consumer.become_idle().await;
    let session_id = consumer.fetch(&FetchRequest { session_epoch: 0, ..all }).await.session_id;
    let next = |session_epoch, offsets: &[(i32, i64)]| FetchRequest {
        session_id,
        session_epoch,
        ..request(offsets.iter().copied())
    };

    // A batch has 85 bytes.
    let waiting = FetchRequest { min_bytes: 100, max_wait_ms: i32::MAX, ..next(1, &[]) };
    let broker = Arc::clone(&consumer.broker);
    let (response, ()) = tokio::join!(consumer.fetch(&waiting), async {
        append_to(&broker, 9).await;
        append_to(&broker, 3).await;
    });
    assert_eq!((high_watermarks(&response), consumer.lookups()), (vec![(3, 2), (9, 2)], 4));

    let forgotten = ForgottenTopic { topic: "secret".into(), partitions: vec![4, 5], ..Default::default() };
    append_to(&broker, 4).await;
    let forgetting = FetchRequest { forgotten_topics_data: vec![forgotten], ..next(2, &[(3, 2), (9, 2)]) };
    assert_eq!(high_watermarks(&consumer.fetch(&forgetting).await), []);
    assert_eq!(high_watermarks(&consumer.fetch(&next(3, &[(5, 0), (4, 0)])).await), [(5, 0), (4, 2)]);
}

#[tokio::test]
async fn cached_fetches_equal_those_of_new_connections() {
    let (mut consumer, mut ends) = (Consumer::start().await, [0; PARTITIONS as usize + 1]);
    let mut seed = 1_u64;
    let mut random = |below: i32| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as i32 % below
    };
    for _ in 0..400 {
        // The lists rotate and shrink, repeat partitions, and include an unknown partition and offsets that are behind or out of range.
        let (first, count) =
            (random(4), [0, 3, 10, 10, PARTITIONS, PARTITIONS, PARTITIONS + 9][random(7) as usize]);
        let indexes = (first..first + count).map(|index| index % (PARTITIONS + 1));
        let offset = |index| (index, ends[index as usize] + [-2, 1].get(random(40) as usize).unwrap_or(&0));
        let request = request(indexes.map(offset));
        let request = FetchRequest { isolation_level: i8::from(random(20) == 0), ..request };
        let index = random(15);
        append_to(&consumer.broker, index).await;
        ends[index as usize] += 2;
        let expected = send_request(&consumer.broker, VERSION, &request).await.unwrap();
        assert_eq!(consumer.fetch(&request).await, expected);
    }
}

#[tokio::test]
async fn idle_partitions_are_authorized_again_when_the_metadata_changes() {
    let mut consumer = Consumer::start().await;
    let all = consumer.become_idle().await;
    consumer.authorizer.denies.store(true, Relaxed);
    let image = &consumer.broker.local_shards.image;
    image.publish(Arc::new(Cluster::clone(&image.load())));
    assert_all_fail(&consumer.fetch(&all).await, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn idle_partitions_report_a_shard_that_stopped_or_left() {
    for has_left in [false, true] {
        let mut consumer = Consumer::start().await;
        let all = consumer.become_idle().await;
        for (id, served) in consumer.broker.local_shards.shards().iter() {
            match has_left {
                true => consumer.broker.local_shards.set_shard(*id, None),
                false => served.shard.stop().await,
            }
        }
        assert_all_fail(&consumer.fetch(&all).await, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
}

#[tokio::test]
async fn caches_stay_within_their_memory_limit_and_end_with_their_connections() {
    let mut consumer = Consumer::start().await;
    let (all, pool) = (consumer.become_idle().await, Arc::clone(&consumer.broker.fetch.fetch_cache_memory));
    let mut others = pool.lease();
    others.set(pool.limit());
    assert_eq!(high_watermarks(&consumer.fetch(&all).await).len(), PARTITIONS as usize);
    assert_eq!(pool.used(), pool.limit());
    drop(others);
    consumer.fetch(&all).await;
    assert!(pool.used() > 0);
    drop(consumer);
    assert_eq!(pool.used(), 0);
}
