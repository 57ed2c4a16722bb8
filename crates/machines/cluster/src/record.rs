//! The persisted records of the cluster machine, and their codec. A record's tag also identifies the version of its layout.

use std::collections::BTreeMap;

use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter, Record, codec};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
};
use klamm_registry::RegistryFormat;

use crate::{
    BrokerStatus, ConfigOwner, MirrorChange, Registration, SecurityChange, ShardRole, Topic, TopicPartition,
    codec::{ClusterFormat, Sentinel, WithoutListeners},
};

/// A change of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterRecord {
    /// The cluster was initialized.
    Initialized {
        /// The cluster's id.
        id: [u8; 16],
        /// The initial shards, other than shard 0.
        shards: Vec<(ShardId, ShardRole)>,
    },
    /// The cluster's format level was raised to this level.
    FormatLevelRaised(FormatLevel),
    /// A shard was added.
    ShardAdded(ShardId, ShardRole),
    /// A shard with a single replica was removed, together with its pending effects.
    ShardRemoved {
        /// The shard.
        shard: ShardId,
        /// The new shard that recreates the removed shard's partitions. None if it had no partitions.
        successor: Option<ShardId>,
    },
    /// A broker registered.
    Registered(Registration),
    /// A broker took over shard 0, and became the controller.
    ControllerSet {
        /// The id of the new controller.
        controller: BrokerId,
        /// The cluster's secret, which only its brokers know.
        secret: [u8; 32],
    },
    /// A broker became live, leaving or fenced.
    BrokerStatusSet(BrokerId, BrokerStatus),
    /// A broker was unregistered.
    Unregistered(BrokerId),
    /// Shards were assigned to these brokers.
    Assigned(Vec<(ShardId, BrokerId)>),
    /// A shard's owner started to serve it, in this epoch.
    Serving(ShardId, Epoch),
    /// The replicas of these shards are now on these brokers.
    ReplicasSet(Vec<(ShardId, Vec<Replica>)>),
    /// ACLs, credentials, delegation tokens, quotas, roles or sessions changed.
    SecurityChanged(Vec<SecurityChange>),
    /// The schema registry changed.
    Registry(klamm_registry::Change),
    /// The mirror with this name changed.
    Mirror(String, MirrorChange),
    /// Shows that the controller is alive. It changes no state.
    ControllerHeartbeat,
    /// A topic was created. Its shards get effects that create its partitions.
    TopicCreated(Topic),
    /// A topic was deleted. Its shards get effects that remove its partitions and its committed offsets.
    TopicDeleted(TopicId),
    /// Partitions were added to a topic. Their shards get effects that create them.
    PartitionsAdded {
        /// The topic.
        topic: TopicId,
        /// The new partitions, which follow the existing ones.
        partitions: Vec<TopicPartition>,
    },
    /// A topic was created as a fork of another one. Its shards get effects that create its partitions.
    TopicForked {
        /// The new topic.
        topic: Topic,
        /// The topic that was forked.
        source: TopicId,
        /// For each partition, the end of the inherited records, which is the first offset that the fork writes itself.
        end_offsets: Vec<Offset>,
    },
    /// Partitions of a topic were assigned to shards. Each starts to move, or stays if it is in that shard already. Earlier moves of these
    /// partitions are canceled.
    PartitionsPlaced {
        /// The topic.
        topic: TopicId,
        /// The index and the target shard of each partition.
        placements: Vec<(i32, ShardId)>,
    },
    /// Shards were pinned to these brokers; None removes a pin.
    Pinned(Vec<(ShardId, Option<BrokerId>)>),
    /// A reassignment listed the replicas of these partitions in this order.
    ReplicasOrdered(Vec<(PartitionId, Vec<BrokerId>)>),
    /// A new attempt to move a partition started. The move gets a new number.
    MoveAttemptStarted(PartitionId),
    /// A partition's move is complete.
    Moved {
        /// The partition.
        partition: PartitionId,
        /// See [`TopicPartition::reserved_end`].
        reserved_end: Offset,
        /// The partition's leader epoch in the new shard.
        leader_epoch: Epoch,
    },
    /// A topic's configuration overrides were replaced.
    ConfigsSet {
        /// The topic.
        topic: TopicId,
        /// The topic's new storage class, if it changed.
        class: Option<StorageClass>,
        /// All of the topic's configuration overrides.
        configs: BTreeMap<String, String>,
    },
    /// The dynamic configuration of a resource other than a topic was replaced.
    Configured {
        /// The resource whose configuration was replaced.
        owner: ConfigOwner,
        /// All of the resource's configurations.
        configs: BTreeMap<String, String>,
    },
    /// All producer ids below this one have been reserved.
    ProducerIdsReserved(ProducerId),
    /// Offsets were reserved for an in-memory partition.
    OffsetsReserved {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the reservation.
        end: Offset,
    },
    /// A shard has applied an effect, which is removed from the outbox.
    EffectDone {
        /// The effect's sequence number.
        sequence: u64,
    },
}

/// The adapter of an option whose presence the record's tag implies.
enum Present {}

codec! {
    in ClusterFormat;
    enum ClusterRecord {
        1 => Initialized { id, shards },
        2 => TopicCreated(topic),
        3 => TopicDeleted(id),
        4 => ProducerIdsReserved(end),
        5 => OffsetsReserved { partition, end },
        6 => EffectDone { sequence },
        7 => PartitionsAdded { topic, partitions },
        8 => ConfigsSet { topic, configs; class = None } if class.is_none(),
        9 => ShardAdded(id, role),
        10 => ConfigsSet { topic, class as Present, configs },
        11 => TopicForked { topic, source, end_offsets },
        12 => PartitionsPlaced { topic, placements },
        13 => Moved { partition, reserved_end, leader_epoch },
        14 => Registered(registration as WithoutListeners) if registration.listeners.is_empty(),
        15 => ControllerSet { controller, secret },
        16 => BrokerStatusSet(id, status),
        17 => Assigned(owners),
        18 => Serving(shard, epoch),
        19 => ControllerHeartbeat,
        20 => Unregistered(id),
        21 => MoveAttemptStarted(partition),
        22 => ReplicasSet(shards),
        23 => SecurityChanged(changes),
        24 => Registered(registration),
        25 => Configured { owner, configs },
        26 => FormatLevelRaised(level),
        27 => Pinned(pins as Sentinel),
        28 => ReplicasOrdered(orders),
        29 => ShardRemoved { shard, successor as Sentinel },
        30 => Registry(change as RegistryFormat),
        31 => Mirror(name, change),
    } else Corrupt::Unknown("an unknown kind of cluster record");
    convert Option<StorageClass> as Present => StorageClass {
        put: |class| class.expect("a record without a class has another tag"),
        get: |class| Ok(Some(class)),
    }
}

impl Record for ClusterRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        ClusterFormat::put(out, self);
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        ClusterFormat::get(input)
    }
}
