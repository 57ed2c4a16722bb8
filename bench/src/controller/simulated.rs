//! Drives the cluster machine and the balancer as `crates/server/member/src/controller.rs` does, on a clock of its own.

use std::{collections::BTreeMap, time::Duration};

use klamm_cluster::{
    BrokerStatus, Cluster, Command, NewTopic, Registration, Reply,
    balancing::{Balancer, CounterReading, Policy},
    version_with_levels,
};
use klamm_machine::{DecideContext, Machine as _, PayloadWriter, Record as _, ReplayContext};
use klamm_model::{BrokerId, Epoch, FormatLevel, Replica, ShardId, Slot, StorageClass, TopicId, TopicName};

use super::Size;

/// Broker 1 is the [`observer`](crate::node::observer). This one's shards are busier than the others.
const FIRST_BROKER: BrokerId = 2;
const INCARNATION: [u8; 16] = [0; 16];
/// Between two heartbeats of a broker.
const ROUND: Duration = Duration::from_millis(500);
/// The bytes written in one round to a normal shard, and to a busy one.
const ROUND_BYTES: u64 = 1 << 20;
const BUSY_ROUND_BYTES: u64 = 4 << 20;

/// The state of shard 0, and what its owner remembers.
pub struct Controller {
    size: Size,
    class: StorageClass,
    cluster: Cluster,
    /// The state that readers have. While it is shared, a change copies what it touches.
    published: Cluster,
    balancer: Balancer,
    now: Duration,
    journal_bytes: usize,
    /// By shard: the bytes written to it in each round, and in all.
    counters: BTreeMap<ShardId, (u64, u64)>,
    last_broker: BrokerId,
}

pub(super) fn topic_name(number: u32) -> String {
    format!("topic-{number}")
}

impl Controller {
    /// A cluster without topics, whose shards are all served.
    pub(super) fn new(size: Size) -> Self {
        let class = if size.replicated { StorageClass::Replicated } else { StorageClass::Object };
        let mut controller = Self {
            size,
            class,
            cluster: Cluster::default(),
            published: Cluster::default(),
            balancer: Balancer::default(),
            now: Duration::ZERO,
            journal_bytes: 0,
            counters: BTreeMap::new(),
            last_broker: FIRST_BROKER - 1,
        };
        controller.apply(Command::RaiseFormatLevel(FormatLevel::NEWEST));
        controller.apply(Command::Initialize {
            id: [1; 16],
            classes: vec![class, StorageClass::Memory],
            groups: 4,
        });
        (0..size.brokers).for_each(|_| controller.register());
        controller.settle();
        controller
    }

    /// The state of shard 0.
    pub fn published(&self) -> &Cluster {
        &self.published
    }

    /// The bytes of all records so far.
    pub(super) fn journal_bytes(&self) -> usize {
        self.journal_bytes
    }

    /// Creates a topic, and confirms its effects.
    pub(super) fn create_topic(&mut self, number: u32) {
        let reply = self.apply(Command::CreateTopic(NewTopic {
            name: TopicName::parse(&topic_name(number)).expect("it is a name"),
            id: TopicId((u128::from(number) + 1).to_le_bytes()),
            partitions: self.size.partitions,
            class: self.class,
            configs: BTreeMap::new(),
        }));
        assert_eq!(reply, Reply::Created(Ok(())));
        let effects: Vec<u64> = self.cluster.outbox().map(|(sequence, _)| sequence).collect();
        for sequence in effects {
            self.apply(Command::EffectDone { sequence });
        }
    }

    /// All brokers report the load of their shards, and the controller looks at the cluster. Returns how many shards moved.
    pub(super) fn heartbeat_round(&mut self) -> usize {
        self.now += ROUND;
        for shard in self.cluster.unhomed_shards(self.class) {
            let Some((owner, epoch)) = self.cluster.owner(shard) else { continue };
            let rate = if owner == FIRST_BROKER { BUSY_ROUND_BYTES } else { ROUND_BYTES };
            let (rate, bytes) = self.counters.entry(shard).or_insert((rate, 0));
            *bytes += *rate;
            self.balancer.report(
                &self.cluster,
                owner,
                shard,
                CounterReading { epoch, bytes: *bytes, at: self.now },
            );
        }
        self.look()
    }

    /// Fences the newest broker. Returns how many shards moved.
    pub(super) fn fence_last(&mut self) -> usize {
        let (id, status) = (self.last_broker, BrokerStatus::Fenced);
        self.apply(Command::SetBrokerStatus { id, incarnation: INCARNATION, status });
        self.settle()
    }

    /// Adds a broker. Returns how many shards moved.
    pub(super) fn add_broker(&mut self) -> usize {
        self.register();
        self.settle()
    }

    fn register(&mut self) {
        self.last_broker += 1;
        let id = self.last_broker;
        let reply = self.apply(Command::Register(Registration {
            id,
            incarnation: INCARNATION,
            host: format!("broker-{id}"),
            port: 9092,
            peer: format!("broker-{id}:9093"),
            rack: Some(format!("zone-{}", id % 3)),
            version: version_with_levels(
                env!("CARGO_PKG_VERSION"),
                FormatLevel::OLDEST_SERVED..=FormatLevel::NEWEST,
            ),
            listeners: Vec::new(),
        }));
        assert_eq!(reply, Reply::Registered(Ok(id)));
    }

    /// Looks until nothing moves any more. Returns how many shards did.
    fn settle(&mut self) -> usize {
        std::iter::repeat_with(|| self.look()).take_while(|moves| *moves > 0).sum()
    }

    /// Adds the missing shards, and hands over those that the balancer chooses. Returns how many those are.
    fn look(&mut self) -> usize {
        self.add_shards(self.class, self.size.shards_per_broker as usize);
        self.add_shards(StorageClass::Memory, 1);
        let policy = Policy::default();
        let mut changes = self.balancer.plan_assignments(&self.cluster, &policy, self.now);
        if changes.is_empty() {
            changes = self.balancer.plan_load_moves(&self.cluster, &policy, self.now);
        }
        if !changes.is_empty() {
            self.apply(Command::Assign(changes.clone()));
        }
        for &(shard, owner) in &changes {
            let handovers = self.cluster.shard(shard).expect("it was assigned").handovers;
            self.apply(Command::Serving { shard, owner, epoch: Epoch(handovers), handovers });
        }
        changes.len()
    }

    fn add_shards(&mut self, class: StorageClass, per_broker: usize) {
        let wanted = self.cluster.shards_needed(class) * per_broker;
        for _ in self.cluster.unhomed_shards(class).count()..wanted {
            self.apply(Command::EnsureShards(class, wanted));
        }
        if class == StorageClass::Replicated {
            self.place_replicas();
        }
    }

    /// Gives each new shard replicas on three neighbouring brokers. They stay there.
    fn place_replicas(&mut self) {
        let mut placed = Vec::new();
        for (number, shard) in self.cluster.unhomed_shards(self.class).enumerate() {
            if self.cluster.replicas(shard).is_empty() {
                let first = FIRST_BROKER + (number % self.size.brokers as usize) as BrokerId;
                let brokers = self.cluster.live_brokers_from(first).take(3);
                let replicas: Vec<_> = brokers.map(|broker| Replica { broker, is_in_sync: true }).collect();
                placed.push((shard, replicas));
            }
        }
        self.apply(Command::SetReplicas(placed));
    }

    /// Decides, encodes, replays and publishes, as a shard does with an entry of one record.
    fn apply(&mut self, command: Command) -> Reply {
        let decision = self.cluster.decide(command, DecideContext { epoch: Epoch(1), wall_ms: 0 });
        if let Some(record) = decision.record {
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            self.journal_bytes += out.len();
            self.cluster.replay(&record, ReplayContext { slot: Slot(0), epoch: Epoch(1), time_ms: 0 });
            self.published = self.cluster.clone();
        }
        decision.reply
    }
}
