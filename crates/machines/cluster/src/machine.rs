//! The cluster's implementation of `Machine`: it decides commands and replays records.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, DecideContext, Decision, Machine, ReplayContext, SnapshotPair, SpaceError};
use klamm_model::{Offset, PartitionId, ShardId, StorageClass, TopicId};

use crate::{
    AddPartitionsError, Cluster, ClusterRecord, Command, CreateError, Effect, EffectKind, NewTopic, Reply,
    SecurityChange, Shard, ShardRole, Topic, TopicPartition,
    moving::PLACEMENTS_PER_RECORD_MAX,
    replica_order, snapshot,
    topic_config::{CONFIGS_BYTES_MAX, configs_bytes, configs_memory_bytes},
};

/// The number of offsets that are reserved at a time for an in-memory partition. A restart skips the unused ones.
pub const OFFSETS_PER_RESERVATION: Offset = 1_000_000;

type ClusterDecision = Decision<ClusterRecord, Reply>;

impl Cluster {
    fn decide_create_topic(&self, new: NewTopic, chosen: &[Option<ShardId>]) -> ClusterDecision {
        if let Err(error) = self.check_name(&new.name) {
            return Decision::reply(Reply::Created(Err(error)));
        }
        assert!(new.partitions > 0, "the handler refuses topics without partitions");
        if self.shards_in(new.pool()).next().is_none() {
            return Decision::reply(Reply::Created(Err(CreateError::NoStore(new.class))));
        }
        let partitions = self.place_partitions_in_chosen_shards(new.pool(), new.partitions, chosen);
        let topic = Topic { name: new.name, id: new.id, class: new.class, partitions, configs: new.configs };
        Decision::record(ClusterRecord::TopicCreated(topic), Reply::Created(Ok(())))
    }

    /// Returns the first shard of a storage class that is not homed. None if the class has no such shard.
    pub fn first_unhomed_shard(&self, class: StorageClass) -> Option<ShardId> {
        self.unhomed_shards(class).next()
    }

    /// Returns the shards of a storage class, except homed shards.
    pub fn unhomed_shards(&self, class: StorageClass) -> impl Iterator<Item = ShardId> {
        let role = ShardRole::Partitions(class);
        self.shards.iter().filter(move |(id, shard)| shard.role == role && !id.is_homed()).map(|(id, _)| *id)
    }

    /// Returns the shards that hold consumer groups, in order. The hash of a group's id selects its shard.
    pub fn group_shards(&self) -> impl Iterator<Item = ShardId> {
        self.shards.iter().filter(|(_, shard)| shard.role == ShardRole::Groups).map(|(id, _)| *id)
    }

    /// Adds a topic to the state and its indexes. Both replay and the restore of a snapshot use it.
    pub(crate) fn insert_topic(&mut self, topic: Topic) {
        topic.partitions.iter().for_each(|partition| self.increment_partition_count(partition.shard));
        self.register_topic_name(&topic.name, topic.id);
        self.configs_memory_bytes += configs_memory_bytes(&topic.configs);
        let id = topic.id;
        self.topics.insert(id, Arc::new(topic));
        self.update_misplaced(id);
    }

    pub(crate) fn take_sequence_number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    /// Stores an effect on a partition shard in the outbox, from which the controller delivers it.
    pub(crate) fn add_to_outbox(&mut self, effect: Effect) {
        let number = self.take_sequence_number();
        self.outbox.insert(number, Arc::new(effect));
    }

    /// Counts one more partition in a shard.
    pub(crate) fn increment_partition_count(&mut self, shard: ShardId) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.partitions += 1;
        }
    }

    pub(crate) fn decrement_partition_count(&mut self, shard: ShardId) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.partitions -= 1;
        }
    }

    fn enqueue_create_effects(&mut self, topic: TopicId, first: i32, partitions: &[TopicPartition]) {
        let mut by_shard = BTreeMap::<ShardId, Vec<_>>::new();
        for (index, partition) in (first..).zip(partitions) {
            by_shard.entry(partition.shard).or_default().push((index, 0, partition.reserved_end));
        }
        for (shard, partitions) in by_shard {
            self.add_to_outbox(Effect { shard, topic, kind: EffectKind::Create(partitions) });
        }
    }

    /// Checks whether a topic can grow to `total` partitions.
    ///
    /// # Errors
    /// If the topic does not exist, if it has at least `total` partitions already, or if the client assigned replicas to too many or too
    /// few new partitions.
    pub fn check_add_partitions(
        &self,
        id: TopicId,
        total: i32,
        assigned: Option<usize>,
    ) -> Result<(), AddPartitionsError> {
        let topic = self.topics.get(&id).ok_or(AddPartitionsError::UnknownTopic)?;
        let current = topic.partitions.len() as i32;
        if total <= current {
            return Err(AddPartitionsError::AlreadyHas(current));
        }
        let added = total - current;
        match assigned {
            Some(assigned) if assigned != added as usize => {
                Err(AddPartitionsError::AssignmentMismatch { added, assigned })
            }
            _ => Ok(()),
        }
    }

    fn decide_add_partitions(
        &self,
        id: TopicId,
        total: i32,
        assigned: Option<Vec<Option<ShardId>>>,
    ) -> ClusterDecision {
        if let Err(error) = self.check_add_partitions(id, total, assigned.as_ref().map(Vec::len)) {
            return Decision::reply(Reply::PartitionsAdded(Err(error)));
        }
        let topic = &self.topics[&id];
        let added = total - topic.partitions.len() as i32;
        let partitions =
            self.place_partitions_in_chosen_shards(topic.pool(), added, &assigned.unwrap_or_default());
        Decision::record(
            ClusterRecord::PartitionsAdded { topic: id, partitions },
            Reply::PartitionsAdded(Ok(())),
        )
    }

    fn remove_topic(&mut self, id: TopicId) {
        let topic = self.topics.remove(&id).expect("the deleted topic exists");
        self.release_topic_name(&topic.name);
        self.configs_memory_bytes -= configs_memory_bytes(&topic.configs);
        self.misplaced.remove(&id);
        self.remove_replica_orders(id);
        let all = PartitionId { topic: id, index: 0 }..=PartitionId { topic: id, index: i32::MAX };
        let moves: Vec<_> =
            self.moves.range(all.clone()).map(|(partition, pending)| (*partition, pending.to)).collect();
        let with_leads: Vec<_> =
            self.epoch_leads.range(all.clone()).map(|(partition, _)| *partition).collect();
        with_leads.into_iter().for_each(|partition| self.set_epoch_lead(partition, 0));
        for (partition, _) in &moves {
            self.moves.remove(partition);
        }
        let current_shards = topic.partitions.iter().map(|partition| partition.shard);
        let mut shards: Vec<ShardId> = current_shards.chain(moves.into_iter().map(|(_, to)| to)).collect();
        shards.iter().for_each(|shard| self.decrement_partition_count(*shard));
        shards.sort_unstable();
        shards.dedup();
        shards
            .into_iter()
            .for_each(|shard| self.add_to_outbox(Effect { shard, topic: id, kind: EffectKind::DropTopic }));
        let groups = self.shards.iter().filter(|(_, shard)| shard.role == ShardRole::Groups);
        let groups: Vec<ShardId> = groups.map(|(shard, _)| *shard).collect();
        for shard in groups {
            self.add_to_outbox(Effect {
                shard,
                topic: id,
                kind: EffectKind::DeleteOffsets(topic.name.clone()),
            });
        }
    }
}

impl Machine for Cluster {
    const CONTENTS: &'static str = "metadata";

    type Command = Command;
    type Reply = Reply;
    type Record = ClusterRecord;

    fn decide(&self, command: Command, _: DecideContext) -> ClusterDecision {
        match command {
            Command::Initialize { .. } if self.id.is_some() => Decision::reply(Reply::Done),
            Command::Initialize { id, classes, groups } => {
                let groups = std::iter::repeat_n(ShardRole::Groups, groups);
                let roles = classes.into_iter().map(ShardRole::Partitions).chain(groups);
                let shards = (1..).map(ShardId).zip(roles).collect();
                Decision::record(ClusterRecord::Initialized { id, shards }, Reply::Done)
            }
            Command::EnsureShards(class, count) if self.unhomed_shards(class).count() >= count => {
                Decision::reply(Reply::Done)
            }
            Command::EnsureShards(class, _) => self.add_unhomed_shard(class),
            Command::EnsureSecondShard(pool) => self.decide_second_shard(pool),
            Command::EnsureHomedShard(pool, home) => self.decide_homed_shard(pool, home),
            Command::RemoveShard { shard, is_lost } => self.decide_shard_removal(shard, is_lost),
            Command::RaiseFormatLevel(level) => self.decide_raise_format_level(level),
            Command::Register(new) => self.decide_register(new),
            Command::SetController { controller, secret } => {
                let secret = self.secret.unwrap_or(secret);
                Decision::record(ClusterRecord::ControllerSet { controller, secret }, Reply::Done)
            }
            Command::SetBrokerStatus { id, incarnation, status } => match self.broker(id) {
                Some(existing)
                    if existing.registration.incarnation == incarnation && existing.status != status =>
                {
                    Decision::record(ClusterRecord::BrokerStatusSet(id, status), Reply::Done)
                }
                _ => Decision::reply(Reply::Done),
            },
            Command::Unregister(id) => self.decide_unregister(id),
            Command::RecordJournalEnds(ends) => self.decide_journal_ends(&ends),
            Command::Assign(owners) => Decision::record(ClusterRecord::Assigned(owners), Reply::Done),
            Command::Serving { shard, owner, epoch, handovers } => match self.shards.get(&shard) {
                Some(existing)
                    if existing.owner == Some(owner)
                        && existing.handovers == handovers
                        && existing.epoch < epoch =>
                {
                    Decision::record(ClusterRecord::Serving(shard, epoch), Reply::Done)
                }
                _ => Decision::reply(Reply::Done),
            },
            Command::SetReplicas(mut shards) => {
                shards.retain(|(shard, replicas)| self.replicas(*shard) != replicas);
                match shards.is_empty() {
                    true => Decision::reply(Reply::Done),
                    false => Decision::record(ClusterRecord::ReplicasSet(shards), Reply::Done),
                }
            }
            Command::AlterSecurity(changes) => self.decide_security(changes),
            Command::AddFirstUser(_) if self.has_users() => Decision::reply(Reply::Done),
            Command::AddFirstUser(changes) => self.decide_first_users(changes),
            Command::Registry(command) => self.decide_registry(command),
            Command::Mirror(name, change) => self.decide_mirror(name, change),
            Command::ControllerHeartbeat => Decision::record(ClusterRecord::ControllerHeartbeat, Reply::Done),
            Command::CreateTopic(new) => self.decide_create_topic(new, &[]),
            Command::CreateAssigned { new, shards } => self.decide_create_topic(new, &shards),
            Command::ForkTopic { source, new, end_offsets } => self.decide_fork(source, new, end_offsets),
            Command::PlacePartitions(topic) => self.decide_placements(topic),
            Command::Reassign { topic, placements } => self.decide_reassignment(topic, placements),
            Command::PinShards(pins) => self.decide_pins(pins),
            Command::OrderReplicas(orders) => self.decide_replica_orders(orders),
            Command::RemoveLapsedPins => self.decide_remove_lapsed_pins(),
            Command::StartMoveAttempt(id) if self.moves.contains_key(&id) => {
                Decision::record(ClusterRecord::MoveAttemptStarted(id), Reply::Done)
            }
            Command::StartMoveAttempt(_) => Decision::reply(Reply::Done),
            Command::Moved { partition, number, reserved_end, leader_epoch, epoch_lead } => {
                self.decide_moved(partition, number, reserved_end, leader_epoch, epoch_lead)
            }
            Command::DeleteTopic(id) if self.topics.contains_key(&id) => {
                Decision::record(ClusterRecord::TopicDeleted(id), Reply::Deleted(true))
            }
            Command::DeleteTopic(_) => Decision::reply(Reply::Deleted(false)),
            Command::AddPartitions { topic, total, assigned } => {
                self.decide_add_partitions(topic, total, assigned)
            }
            Command::AlterConfigs { topic, change } => self.decide_alter_configs(topic, &change),
            Command::Configure { owner, change } => self.decide_configure(owner, &change),
            Command::ReserveProducerIds { count } => {
                let first = match self.next_producer_id {
                    0 => self.first_producer_id(),
                    next => next,
                };
                Decision::record(ClusterRecord::ProducerIdsReserved(first + count), Reply::ProducerIds(first))
            }
            Command::ReserveOffsets { partition, end } => {
                let existing =
                    self.topic(partition.topic).and_then(|t| t.partitions.get(partition.index as usize));
                match existing {
                    Some(existing) if existing.reserved_end < end => {
                        Decision::record(ClusterRecord::OffsetsReserved { partition, end }, Reply::Done)
                    }
                    _ => Decision::reply(Reply::Done),
                }
            }
            Command::EffectDone { sequence } if self.outbox.contains_key(&sequence) => {
                Decision::record(ClusterRecord::EffectDone { sequence }, Reply::Done)
            }
            Command::EffectDone { .. } => Decision::reply(Reply::Done),
        }
    }

    fn space_bytes(command: &Command) -> Option<u64> {
        match command {
            Command::DeleteTopic(_) | Command::EffectDone { .. } => None,
            Command::StartMoveAttempt(_) | Command::Moved { .. } => None,
            // Brokers must be able to start, register and take shards over even when the disk is full.
            Command::Register(_)
            | Command::RaiseFormatLevel(_)
            | Command::RecordJournalEnds(_)
            | Command::Assign(_)
            | Command::Unregister(_) => None,
            Command::SetBrokerStatus { .. } | Command::SetController { .. } => None,
            Command::SetReplicas(_) | Command::RemoveLapsedPins | Command::RemoveShard { .. } => None,
            Command::PinShards(pins) => Some(64 + 8 * pins.len() as u64),
            Command::OrderReplicas(orders) => Some(replica_order::space_bytes(orders)),
            Command::AlterSecurity(changes) if changes.iter().all(SecurityChange::is_removal) => None,
            Command::AlterSecurity(changes) | Command::AddFirstUser(changes) => {
                Some(64 + changes.iter().map(|change| change.to_bytes().len() as u64).sum::<u64>())
            }
            Command::Registry(command) => command.space_bytes().map(|bytes| bytes.saturating_add(1)),
            Command::Mirror(name, change) => Some(change.space_bytes(name)),
            Command::PlacePartitions(_) => Some(64 + 8 * PLACEMENTS_PER_RECORD_MAX as u64),
            Command::Reassign { placements, .. } => Some(64 + 8 * placements.len() as u64),
            Command::ForkTopic { new, end_offsets, .. } => {
                Some(512 + 20 * end_offsets.len() as u64 + configs_bytes(&new.configs) as u64)
            }
            Command::CreateTopic(new) | Command::CreateAssigned { new, .. } => {
                Some(512 + 12 * new.partitions as u64 + configs_bytes(&new.configs) as u64)
            }
            Command::AddPartitions { total, .. } => Some(64 + 12 * u64::from(total.unsigned_abs())),
            Command::AlterConfigs { .. } | Command::Configure { .. } => Some(64 + CONFIGS_BYTES_MAX as u64),
            Command::Initialize { .. }
            | Command::EnsureShards(..)
            | Command::EnsureHomedShard(..)
            | Command::EnsureSecondShard(_)
            | Command::ControllerHeartbeat
            | Command::Serving { .. }
            | Command::ReserveProducerIds { .. }
            | Command::ReserveOffsets { .. } => Some(64),
        }
    }

    fn refuse(_: Reply, reason: SpaceError) -> Reply {
        match reason {
            SpaceError::Full => Reply::Full,
            SpaceError::TooLarge => Reply::TooLarge,
        }
    }

    fn replay(&mut self, record: &ClusterRecord, _: ReplayContext) {
        match record {
            ClusterRecord::Initialized { id, shards } => {
                assert!(self.id.is_none(), "a cluster is initialized only once");
                self.id = Some(*id);
                let shard = |(id, role): &(ShardId, ShardRole)| (*id, Shard::new(*role));
                self.shards = shards.iter().map(shard).collect();
            }
            ClusterRecord::ShardAdded(id, role) => {
                self.shards.insert(*id, Shard::new(*role));
            }
            ClusterRecord::ShardRemoved { shard, successor } => self.replay_shard_removal(*shard, *successor),
            ClusterRecord::FormatLevelRaised(level) => self.format_level = *level,
            ClusterRecord::Registered(new) => self.replay_registration(new),
            ClusterRecord::ControllerSet { controller, secret } => {
                (self.controller, self.secret) = (Some(*controller), Some(*secret));
            }
            ClusterRecord::BrokerStatusSet(id, status) => self.replay_broker_status(*id, *status),
            ClusterRecord::Unregistered(id) => drop(self.brokers.remove(id)),
            ClusterRecord::Assigned(owners) => self.replay_owners(owners),
            ClusterRecord::Serving(shard, epoch) => {
                if self.class_of(*shard) == Some(StorageClass::Memory) {
                    self.clear_epoch_leads(*shard);
                }
                if let Some(shard) = self.shards.get_mut(shard) {
                    shard.epoch = *epoch;
                }
            }
            ClusterRecord::ReplicasSet(shards) => {
                for (shard, replicas) in shards {
                    self.replicas.insert(*shard, replicas.as_slice().into());
                }
            }
            ClusterRecord::SecurityChanged(changes) => {
                changes.iter().for_each(|change| self.replay_security(change));
            }
            ClusterRecord::Configured { owner, configs } => {
                self.replay_configured(owner.clone(), configs.clone());
            }
            ClusterRecord::Registry(change) => self.registry.replay(change),
            ClusterRecord::Mirror(name, change) => self.replay_mirror(name, change),
            ClusterRecord::ControllerHeartbeat => {}
            ClusterRecord::TopicCreated(topic) => {
                self.enqueue_create_effects(topic.id, 0, &topic.partitions);
                self.insert_topic(topic.clone());
            }
            ClusterRecord::TopicForked { topic, source, end_offsets } => {
                self.replay_fork(topic, *source, end_offsets)
            }
            ClusterRecord::PartitionsPlaced { topic, placements } => {
                self.replay_placements(*topic, placements)
            }
            ClusterRecord::Pinned(pins) => self.replay_pins(pins),
            ClusterRecord::ReplicasOrdered(orders) => self.replay_replica_orders(orders),
            ClusterRecord::MoveAttemptStarted(id) => self.replay_move_attempt(*id),
            ClusterRecord::Moved { partition, reserved_end, leader_epoch } => {
                self.replay_moved(*partition, *reserved_end, *leader_epoch);
            }
            ClusterRecord::TopicDeleted(id) => {
                self.remove_topic(*id);
                self.forgotten_below = self.next_producer_id;
            }
            ClusterRecord::PartitionsAdded { topic, partitions } => {
                let existing = Arc::make_mut(
                    self.topics.get_mut(topic).expect("the topic that gains partitions exists"),
                );
                let first = existing.partitions.len() as i32;
                existing.partitions.extend_from_slice(partitions);
                partitions.iter().for_each(|partition| self.increment_partition_count(partition.shard));
                self.enqueue_create_effects(*topic, first, partitions);
            }
            ClusterRecord::ConfigsSet { topic, class, configs } => {
                let existing = self.topics.get_mut(topic).expect("the configured topic exists");
                let existing = Arc::make_mut(existing);
                let before = existing.pool();
                self.configs_memory_bytes -= configs_memory_bytes(&existing.configs);
                self.configs_memory_bytes += configs_memory_bytes(configs);
                existing.configs.clone_from(configs);
                existing.class = class.unwrap_or(existing.class);
                if class.is_some() || existing.pool() != before {
                    self.update_misplaced(*topic);
                }
            }
            ClusterRecord::ProducerIdsReserved(end) => {
                assert!(*end > self.next_producer_id, "producer ids are reserved only once");
                self.next_producer_id = *end;
            }
            ClusterRecord::OffsetsReserved { partition, end } => {
                let topic = self.topics.get_mut(&partition.topic).map(Arc::make_mut);
                if let Some(existing) = topic.and_then(|t| t.partitions.get_mut(partition.index as usize)) {
                    existing.reserved_end = *end;
                }
            }
            ClusterRecord::EffectDone { sequence } => {
                self.outbox.remove(sequence);
            }
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        snapshot::encode(self)
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        snapshot::restore(self, key, value)
    }
}
