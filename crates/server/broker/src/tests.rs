//! Tests of behavior that a client cannot observe. They run a broker on in-memory carriers, without sockets.

mod authorization;
mod concurrent;
mod failover;
mod features;
mod fetch_tracking;
mod gathering;
mod group_configs;
mod groups;
mod idle;
mod moving;
mod naming;
mod offsets_topic;
mod outbox;
mod retention;
mod shares;
mod transactions;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_cluster::{Cluster, Command, NewTopic, ShardRole};
use klamm_env::Env;
use klamm_group::GroupConfig;
use klamm_model::{Epoch, ShardId, StorageClass, TopicId, TopicName};
use klamm_protocol::{
    Decode as _, Decoder, ErrorCode, ProduceRequest, Request, decode_response_header, encode_request_frame,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_shard::{Image, Partitions, Shard, ShardConfig};
use klamm_store::{ShardStore, memory::MemoryStore};

use crate::{
    Authorizer, Broker, BrokerConfig, GroupShard, Listeners, LocalShards, LoginConfig, PartitionShard,
    ResponseAction, Session, Tunables,
};

const TOPIC: TopicId = TopicId([7; 16]);

/// The stores of a broker's shards. They survive a simulated restart.
#[derive(Default)]
struct Stores(BTreeMap<ShardId, ShardStore>);

impl Stores {
    fn of(&mut self, id: ShardId) -> ShardStore {
        self.0.entry(id).or_insert_with(|| MemoryStore::open(id)).clone()
    }

    /// Starts all shards. The shards of in-memory topics start empty.
    async fn start(&mut self) -> LocalShards {
        self.start_in(Env::os()).await
    }

    async fn start_in(&mut self, env: Env) -> LocalShards {
        let config = |shard, epoch_above| ShardConfig {
            shard,
            broker: 1,
            file_bytes: 64 << 20,
            epoch_above,
            only_at: None,
            exits_when_replaced: false,
            recent_writes: klamm_shard::RecentWrites::default(),
            permit: klamm_shard::TakeoverPermit::default(),
            evidence: Default::default(),
            sweep_grace: Default::default(),
        };
        let (image, view) = Image::<Cluster>::new();
        let cluster_config = config(ShardId::CLUSTER, Epoch(0));
        let cluster = Shard::start(env.clone(), self.of(ShardId::CLUSTER), cluster_config, view);
        let epoch = cluster.ready().await.unwrap();
        cluster
            .submit_one(Command::Initialize {
                id: [1; 16],
                classes: vec![StorageClass::Disk, StorageClass::Memory],
                groups: 1,
            })
            .await
            .unwrap();
        let parts = LocalShards::new(Arc::clone(&image));
        parts.set_metadata_shard(Some(cluster));
        for (id, info) in image.load().shards() {
            let in_memory = info.role == ShardRole::Partitions(StorageClass::Memory);
            let store = if in_memory { MemoryStore::open(id) } else { self.of(id) };
            let config = config(id, if in_memory { epoch } else { Epoch(0) });
            if let ShardRole::Partitions(_) = info.role {
                let (view, filler) = Partitions::new(Arc::clone(&store.segments), 1 << 20);
                let shard = Shard::start(env.clone(), store, config, filler);
                shard.ready().await.unwrap();
                parts.set_shard(id, Some(&PartitionShard { shard, view, replication: None }));
            } else {
                let (image, view) = Image::new();
                let shard = Shard::start(env.clone(), store, config, view);
                shard.ready().await.unwrap();
                let groups = GroupShard::start(env.clone(), shard, image, GroupConfig::default(), &parts);
                parts.set_group_shard(id, Some(&groups));
            }
        }
        parts
    }
}

async fn broker(parts: LocalShards, authorizer: Arc<dyn Authorizer>) -> Arc<Broker> {
    broker_in_rack(parts, authorizer, None).await
}

async fn broker_in_rack(
    parts: LocalShards,
    authorizer: Arc<dyn Authorizer>,
    rack: Option<&str>,
) -> Arc<Broker> {
    broker_in(Env::os(), parts, authorizer, rack).await
}

async fn broker_in(
    env: Env,
    parts: LocalShards,
    authorizer: Arc<dyn Authorizer>,
    rack: Option<&str>,
) -> Arc<Broker> {
    let config = BrokerConfig {
        id: 1,
        rack: rack.map(str::to_owned),
        listeners: Listeners::default(),
        logins: LoginConfig::default(),
        storage_class: StorageClass::Disk,
        request_bytes_max: 100 << 20,
        response_memory_bytes: usize::MAX,
        fetch_sessions_max: 16,
        slow_request: Duration::from_secs(1),
        log_dirs: Vec::new(),
        replica_dir: None,
        check_change: |_, _| Ok(()),
    };
    let broker = Arc::new(Broker::new(
        config,
        Tunables::default(),
        env,
        authorizer,
        parts,
        Arc::new(crate::BareProcess),
    ));
    broker.controller.start_controller_tasks().await;
    broker
}

fn new_topic(class: StorageClass, partitions: i32) -> Command {
    let name = TopicName::parse("secret").unwrap();
    Command::CreateTopic(NewTopic { name, id: TOPIC, partitions, class, configs: BTreeMap::new() })
}

/// Encodes a request as a frame without the length prefix, as `Session::call` expects it.
fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    Bytes::from(encode_request_frame(version, 1, Some("test"), request).unwrap().concat()).slice(4..)
}

/// Decodes a response frame.
fn read<R: Request>(version: i16, frame: &[u8]) -> R::Response<'_> {
    let mut decoder = Decoder::trusting(&frame[4..]);
    decode_response_header(&mut decoder, R::API, version).unwrap();
    R::Response::decode_all(decoder, version).unwrap()
}

/// Sends a request on a new session. Returns the response, or `None` if the broker closes the connection.
async fn send_request<R: Request>(
    broker: &Arc<Broker>,
    version: i16,
    request: &R,
) -> Option<R::Response<'static>> {
    match call(broker, frame(version, request)).await {
        ResponseAction::Frame(segments) => Some(read::<R>(version, segments.concat().leak())),
        ResponseAction::Close(_) => None,
        ResponseAction::Nothing => panic!("no response"),
    }
}

async fn call(broker: &Arc<Broker>, frame: Bytes) -> ResponseAction {
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    Session::open(Arc::clone(broker), Arc::default(), address(9092), address(50_000)).call(frame).1.await
}

/// Produces [`two_records`] and returns the partition's error code.
async fn append(broker: &Arc<Broker>, acks: i16, producer: Option<(i64, i16, i32)>) -> ErrorCode {
    send_request(broker, 9, &two_records(acks, producer)).await.unwrap().responses[0].partition_responses[0]
        .error_code
}

/// Returns a request that produces two records with timestamps in 1970 to the topic's first partition. `producer` is the id, epoch and
/// sequence of an idempotent producer.
fn two_records(acks: i16, producer: Option<(i64, i16, i32)>) -> ProduceRequest<'static> {
    let mut batch = BatchBuilder::new(Compression::of(Codec::None));
    if let Some((id, epoch, sequence)) = producer {
        batch = batch.producer(id, epoch, sequence);
    }
    (0..2).for_each(|time_ms| batch.push(time_ms, None, Some(b"value"), &[]));
    let partition = PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into()) };
    let topic =
        TopicProduceData { name: "secret".into(), partition_data: vec![partition], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() }
}
