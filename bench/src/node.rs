//! A broker over memory carriers, without sockets: frames go into its session, answers come out.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_broker::{
    BareProcess, Broker, BrokerConfig, GroupShard, Listeners, LocalShards, LogConfig, LoginConfig,
    NoAclAuthorizer, PartitionShard, ResponseAction, Session, Tunables,
};
use klamm_cluster::{Cluster, Command, ShardRole};
use klamm_env::Env;
use klamm_model::{Epoch, ShardId, StorageClass};
use klamm_shard::{Image, Partitions, Shard, ShardConfig};
use klamm_store::{ShardStore, memory::MemoryStore};

use crate::request;

/// The tail's budget in bytes; also what the readers of a bench are served from.
pub const TAIL_BYTES: usize = 64 << 20;

/// A shard's settings over memory.
pub fn shard_config(shard: ShardId) -> ShardConfig {
    ShardConfig {
        shard,
        broker: 1,
        file_bytes: 64 << 20,
        epoch_above: Epoch(0),
        only_at: None,
        exits_when_replaced: false,
        recent_writes: klamm_shard::RecentWrites::default(),
        permit: klamm_shard::TakeoverPermit::default(),
        evidence: Default::default(),
        sweep_grace: Default::default(),
    }
}

fn broker_config() -> BrokerConfig {
    BrokerConfig {
        id: 1,
        rack: None,
        listeners: Listeners::default(),
        logins: LoginConfig::default(),
        storage_class: StorageClass::Memory,
        request_bytes_max: 100 << 20,
        response_memory_bytes: usize::MAX,
        fetch_sessions_max: 16,
        slow_request: Duration::from_secs(1),
        log_dirs: Vec::new(),
        replica_dir: None,
        check_change: |_, _| Ok(()),
    }
}

/// A partition shard over memory, serving.
pub async fn partition_shard(env: &Env, id: ShardId, store: &ShardStore) -> PartitionShard {
    let (view, filler) = Partitions::new(Arc::clone(&store.segments), TAIL_BYTES);
    let shard = Shard::start(env.clone(), store.clone(), shard_config(id), filler);
    shard.ready().await.expect("memory serves");
    PartitionShard { shard, view, replication: None }
}

async fn group_shard(env: &Env, id: ShardId, parts: &LocalShards) -> GroupShard {
    let (image, view) = Image::new();
    let shard = Shard::start(env.clone(), MemoryStore::open(id), shard_config(id), view);
    shard.ready().await.expect("memory serves");
    GroupShard::start(env.clone(), shard, image, klamm_group::GroupConfig::default(), parts)
}

/// A broker and the stores of its shards that hold partitions.
pub struct Node {
    broker: Arc<Broker>,
    /// The stores, by shard.
    pub stores: BTreeMap<ShardId, ShardStore>,
}

impl Node {
    /// A new connection.
    pub fn session(&self) -> Session {
        let end = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Session::open(Arc::clone(&self.broker), Arc::default(), end(9092), end(50_000))
    }
}

/// A session with a broker that has one topic, `bench`, of the memory class.
pub async fn session(partitions: i32) -> Session {
    node(partitions).await.session()
}

/// A broker that has one topic, `bench`, of the memory class.
pub async fn node(partitions: i32) -> Node {
    let env = Env::os();
    let (image, view) = Image::<Cluster>::new();
    let cluster =
        Shard::start(env.clone(), MemoryStore::open(ShardId::CLUSTER), shard_config(ShardId::CLUSTER), view);
    cluster.ready().await.expect("memory serves");
    cluster
        .submit_one(Command::Initialize {
            id: [1; 16],
            classes: vec![StorageClass::Disk, StorageClass::Memory],
            groups: 1,
        })
        .await
        .expect("the cluster begins");
    let (parts, mut stores) = (LocalShards::new(Arc::clone(&image)), BTreeMap::new());
    parts.set_metadata_shard(Some(cluster));
    for (id, known) in image.load().shards() {
        match known.role {
            ShardRole::Partitions(_) => {
                let store = MemoryStore::open(id);
                parts.set_shard(id, Some(&partition_shard(&env, id, &store).await));
                stores.insert(id, store);
            }
            ShardRole::Groups => parts.set_group_shard(id, Some(&group_shard(&env, id, &parts).await)),
        }
    }
    let tunables = Tunables {
        log: LogConfig { message_bytes_max: 2 << 20, ..LogConfig::default() },
        fetch_bytes_max: 64 << 20,
        ..Tunables::default()
    };
    let broker =
        Broker::new(broker_config(), tunables, env, Arc::new(NoAclAuthorizer), parts, Arc::new(BareProcess));
    broker.controller.start_controller_tasks().await;
    let node = Node { broker: Arc::new(broker), stores };
    call(&mut node.session(), request::body(request::create("bench", partitions, "memory"))).await;
    node
}

/// Broker 1, which knows this state of a cluster and serves no shard.
pub fn observer(cluster: Arc<Cluster>) -> Node {
    let (image, _) = Image::<Cluster>::new();
    image.publish(cluster);
    let broker = Broker::new(
        broker_config(),
        Tunables::default(),
        Env::os(),
        Arc::new(NoAclAuthorizer),
        LocalShards::new(image),
        Arc::new(BareProcess),
    );
    Node { broker: Arc::new(broker), stores: BTreeMap::new() }
}

/// Sends a frame and gives the answer's segments.
///
/// # Panics
/// If the broker answers nothing, or closes.
pub async fn call(session: &mut Session, frame: Bytes) -> Vec<Bytes> {
    match session.call(frame).1.await {
        ResponseAction::Frame(segments) => segments,
        other => panic!("no answer: {other:?}"),
    }
}
