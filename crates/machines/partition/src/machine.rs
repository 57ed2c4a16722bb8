//! The `decide` and `replay` steps for all partitions of a shard. A clone shares the partitions (copy on write).

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use klamm_machine::{
    Corrupt, DecideContext, Decision, LazyPair, Machine, PayloadReader, ReplayContext, SnapshotPair,
    SpaceError,
};
use klamm_model::{Bug, Epoch, FormatLevel, Offset, PartitionId, TopicId, planted};
use klamm_records::PatchedHead;

use crate::{
    Admits, Command, MirrorStep, Move, MoveLogStartError, MovePhase, MoveStep, Partition, PartitionRecord,
    Produce, ProduceError, Produced, ProducerCounts, Reply, StoredBatch, epochs,
    producer::{BatchMetadata, Producer, SequenceOutcome},
    snapshot,
};

/// The maximum number of partitions whose idle producers one record expires.
const PARTITIONS_PER_PRODUCER_EXPIRY_MAX: usize = 10_000;

/// The state machine that holds all partitions of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partitions {
    partitions: BTreeMap<PartitionId, Arc<Partition>>,
    pub(crate) producer_counts: ProducerCounts,
}

fn topic_range(topic: TopicId) -> RangeInclusive<PartitionId> {
    PartitionId { topic, index: i32::MIN }..=PartitionId { topic, index: i32::MAX }
}

impl Partitions {
    /// Returns a partition's state, or None if the shard has no such partition.
    pub fn get(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(&id).map(Arc::as_ref)
    }

    /// Iterates over all partitions, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.partitions.iter().map(|(id, partition)| (*id, partition.as_ref()))
    }

    /// Returns the numbers of producers that the partitions have state for.
    pub fn producer_counts(&self) -> &ProducerCounts {
        &self.producer_counts
    }

    /// Replaces or removes a partition, and returns the previous one.
    fn replace(&mut self, id: PartitionId, new: Option<Arc<Partition>>) -> Option<Arc<Partition>> {
        let after = new.as_ref().map_or(0, |new| new.producer_count());
        let old = match new {
            Some(new) => self.partitions.insert(id, new),
            None => self.partitions.remove(&id),
        };
        self.producer_counts.update(id.topic, old.as_ref().map_or(0, |old| old.producer_count()), after);
        old
    }

    pub(crate) fn get_arc(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        self.partitions.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.partitions.get_mut(&id).map(Arc::make_mut)
    }

    /// Adds a partition. Panics if it already exists.
    pub(crate) fn insert(&mut self, id: PartitionId, partition: Partition) {
        let old = self.replace(id, Some(Arc::new(partition)));
        assert!(old.is_none(), "a partition is created only once");
    }

    fn produce(&self, produce: Produce, now: DecideContext) -> Decision<PartitionRecord, Reply> {
        let refuse = |error| Decision::reply(Reply::Produced(Err(error)));
        let Some(partition) = self.get(produce.partition) else {
            return refuse(ProduceError::UnknownPartition);
        };
        if partition.phase != MovePhase::Serving {
            return refuse(ProduceError::Moving);
        }
        let header = produce.batch.header();
        let is_new_producer =
            header.has_producer_id() && partition.producers.get(header.producer_id).is_none();
        let success = |base_offset: Offset, next_offset: Offset, append_time_ms: i64| {
            Reply::Produced(Ok(Produced {
                base_offset,
                next_offset,
                log_start_offset: partition.log_start_offset,
                append_time_ms,
                reserved_end: partition.reserved_end,
                is_new_producer,
            }))
        };
        if header.has_producer_id() && !planted(Bug::ForgetProducerWindow) {
            let producer = partition.producers.get(header.producer_id);
            let expired = |p: &&Producer| {
                let is_idle = now.wall_ms - p.last_time_ms >= produce.producer_expiration_ms;
                is_idle && partition.transactions.open(p.id).is_none()
            };
            let may_be_forgotten = producer.is_some()
                || header.producer_id < partition.forgotten_below
                || produce.foreign_producer;
            match Producer::check_sequence(producer.filter(|p| !expired(p)), may_be_forgotten, header) {
                // A sequence error is fatal for the client, so an owner with stale state must not report it.
                Err(error) => {
                    return Decision::reply_after_ownership_proof(Reply::Produced(Err(
                        ProduceError::Sequence(error),
                    )));
                }
                Ok(SequenceOutcome::Duplicate(first)) => {
                    return Decision::reply(success(
                        first.base_offset,
                        first.last_offset + 1,
                        first.append_time_ms,
                    ));
                }
                Ok(SequenceOutcome::Append) => {}
            }
            if let Err(error) = partition.check_transaction(header.producer_id, produce.transaction) {
                return Decision::reply_after_ownership_proof(Reply::Produced(Err(error)));
            }
        }
        match produce.admits {
            Admits::OnlyRetries => return refuse(ProduceError::OverCap),
            Admits::ProducersUpTo(count) if partition.producer_count() >= count && is_new_producer => {
                return refuse(ProduceError::TooManyProducers);
            }
            Admits::ProducersUpTo(_) | Admits::All => {}
        }
        let base_offset = partition.next_offset;
        let next_offset = base_offset + i64::from(header.last_offset_delta) + 1;
        if next_offset > partition.reserved_end {
            return refuse(ProduceError::Unreserved);
        }
        let epoch = partition.leader_epoch(now.epoch).leader_epoch();
        let (mut head, rest) = PatchedHead::assign_offset(&produce.batch, base_offset, epoch);
        let mut append_time_ms = -1;
        if produce.append_time {
            head = head.with_append_time(now.wall_ms);
            append_time_ms = now.wall_ms;
        }
        let batch = StoredBatch {
            partition: produce.partition,
            head,
            rest,
            producer_expiration_ms: produce.producer_expiration_ms,
            foreign_producer: produce.foreign_producer,
            transaction: produce.transaction,
            is_mirrored: false,
        };
        Decision::record(PartitionRecord::Batch(batch), success(base_offset, next_offset, append_time_ms))
    }

    fn move_log_start(&self, id: PartitionId, to: Option<Offset>) -> Decision<PartitionRecord, Reply> {
        let moved = |result| Reply::Moved(result);
        let Some(partition) = self.get(id) else {
            return Decision::reply(moved(Err(MoveLogStartError::UnknownPartition)));
        };
        if partition.phase != MovePhase::Serving {
            return Decision::reply(moved(Err(MoveLogStartError::Moving)));
        }
        let to = to.unwrap_or(partition.next_offset);
        if to < 0 || to > partition.next_offset {
            return Decision::reply(moved(Err(MoveLogStartError::OutOfRange)));
        }
        if to <= partition.log_start_offset {
            return Decision::reply(moved(Ok(partition.log_start_offset)));
        }
        Decision::record(PartitionRecord::LogStartMoved { partition: id, to }, moved(Ok(to)))
    }

    fn replay_batch(&mut self, batch: &StoredBatch, at: ReplayContext) {
        let header = batch.header();
        let slot = self
            .partitions
            .get_mut(&batch.partition)
            .expect("a batch is only decided for an existing partition");
        let partition = Arc::make_mut(slot);
        // Compaction leaves offset gaps, so a moved or mirrored copy of a log can have them too.
        let fits = match partition.phase == MovePhase::Arriving || batch.is_mirrored {
            true => header.base_offset >= partition.next_offset,
            false => header.base_offset == partition.next_offset,
        };
        assert!(fits, "the batches of a partition are contiguous");
        assert!(header.next_offset() <= partition.reserved_end, "offsets are reserved before they are used");
        epochs::record_batch(
            &mut partition.epochs,
            Epoch(header.partition_leader_epoch as u32),
            header.base_offset,
        );
        partition.next_offset = header.next_offset();
        if batch.is_mirrored {
            partition.mirrored.end = partition.next_offset;
            return partition.transactions.append(batch);
        }
        // A partition that is moving to this shard receives its producer state later, in the `Serve` step.
        if !header.has_producer_id() || partition.phase == MovePhase::Arriving {
            return;
        }
        partition.transactions.append(batch);
        let (topic, before) = (batch.partition.topic, partition.producer_count());
        partition.expire_producers_if_due(at.time_ms, batch.producer_expiration_ms);
        self.producer_counts.update(topic, before, partition.producer_count());
        let append_time = header.attributes.timestamp_type() == klamm_records::TimestampType::LogAppendTime;
        let metadata = BatchMetadata {
            base_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            append_time_ms: if append_time { header.max_timestamp } else { -1 },
        };
        let producer = partition.producers.get_or_insert_with(header.producer_id, || {
            self.producer_counts.update(topic, 0, 1);
            Producer::new(header.producer_id, header.producer_epoch)
        });
        if let Some((marker, number)) = batch.marker().zip(batch.transaction) {
            return producer.record_marker(
                header.producer_epoch,
                number,
                marker.coordinator_epoch,
                at.time_ms,
            );
        }
        let open_transaction = partition.transactions.open(header.producer_id);
        let continues_transaction =
            open_transaction.is_some_and(|open| open.first_offset < header.base_offset);
        if at.time_ms - producer.last_time_ms >= batch.producer_expiration_ms && !continues_transaction {
            *producer = Producer::new(header.producer_id, header.producer_epoch);
        }
        producer.record_append(header.producer_epoch, metadata, at.time_ms);
        producer.foreign = batch.foreign_producer;
    }
}

impl Machine for Partitions {
    const CONTENTS: &'static str = "partitions";
    const STORES_RECORDS: bool = true;

    type Command = Command;
    type Reply = Reply;
    type Record = PartitionRecord;

    fn decide(&self, command: Command, now: DecideContext) -> Decision<PartitionRecord, Reply> {
        match command {
            Command::Produce(produce) => self.produce(produce, now),
            Command::Create { topic, mut partitions, forgotten_below } => {
                partitions.retain(|(index, ..)| self.get(PartitionId { topic, index: *index }).is_none());
                if partitions.is_empty() {
                    return Decision::reply(Reply::Done);
                }
                Decision::record(PartitionRecord::Created { topic, partitions, forgotten_below }, Reply::Done)
            }
            Command::Drop { topic } => match self.partitions.range(topic_range(topic)).next() {
                None => Decision::reply(Reply::Done),
                Some(_) => Decision::record(PartitionRecord::Dropped { topic }, Reply::Done),
            },
            Command::MoveLogStart { partition, to } => self.move_log_start(partition, to),
            Command::Reserve { partition, end } => match self.get(partition) {
                Some(state) if state.reserved_end < end => {
                    Decision::record(PartitionRecord::Reserved { partition, end }, Reply::Done)
                }
                _ => Decision::reply(Reply::Done),
            },
            Command::Fork(fork) => self.fork(fork),
            Command::Move(step) => self.step(step, now),
            Command::Mirror { partition, step } => self.mirror(partition, step, now),
            Command::End { partition, ending } => self.end_transaction(partition, ending, now),
            Command::Compacted { partition, until } => match self.get(partition) {
                Some(state) if state.compacted < until && until <= state.next_offset => {
                    Decision::record(PartitionRecord::Compacted { partition, until }, Reply::Done)
                }
                _ => Decision::reply(Reply::Done),
            },
            Command::ExpireProducers { expiration_ms } => {
                // An arriving partition has no producers yet, and a leaving one must keep them for the destination shard.
                let is_due = |partition: &Partition| {
                    partition.phase == MovePhase::Serving
                        && partition.has_idle_producers(now.wall_ms, expiration_ms)
                };
                let due = self.iter().filter(|(_, partition)| is_due(partition)).map(|(id, _)| id);
                let partitions: Vec<_> = due.take(PARTITIONS_PER_PRODUCER_EXPIRY_MAX).collect();
                if partitions.is_empty() {
                    return Decision::reply(Reply::Done);
                }
                Decision::record(PartitionRecord::ProducersExpired { partitions, expiration_ms }, Reply::Done)
            }
            Command::DescribeProducers { partition } => {
                Decision::reply(Reply::Producers(self.get(partition).map(Partition::producer_summaries)))
            }
        }
    }

    fn is_urgent(command: &Command) -> bool {
        match command {
            Command::Create { .. }
            | Command::Drop { .. }
            | Command::Fork(_)
            | Command::Move(_)
            | Command::DescribeProducers { .. } => true,
            // An administrator's marker has no number.
            Command::End { ending, .. } => ending.number.is_none(),
            _ => false,
        }
    }

    fn space_bytes(command: &Command) -> Option<u64> {
        match command {
            Command::Produce(produce) => Some(produce.batch.bytes().len() as u64 + 64),
            Command::Reserve { .. } => Some(64),
            Command::Move(Move { step: MoveStep::Import(batch), .. }) => {
                Some(batch.bytes().len() as u64 + 64)
            }
            Command::Move(Move { step: MoveStep::Serve { from, .. }, .. }) => {
                Some(snapshot::encode(&from.partition).len() as u64 + 128)
            }
            Command::Mirror { step: MirrorStep::Append { batch, .. }, .. } => {
                Some(batch.bytes().len() as u64 + 64)
            }
            Command::Move(_) | Command::Fork(_) | Command::Mirror { .. } => None,
            // Shard 0 has already committed the creation, so it must succeed here, even if it uses the reserve of a full disk.
            Command::Create { .. } | Command::Drop { .. } | Command::MoveLogStart { .. } => None,
            // Work that has started must be able to finish on a full disk.
            Command::End { .. } | Command::Compacted { .. } | Command::ExpireProducers { .. } => None,
            Command::DescribeProducers { .. } => None,
        }
    }

    fn refuse(reply: Reply, reason: SpaceError) -> Reply {
        match (reply, reason) {
            (Reply::Produced(_), SpaceError::Full) => Reply::Produced(Err(ProduceError::Full)),
            (Reply::Produced(_), SpaceError::TooLarge) => Reply::Produced(Err(ProduceError::TooLarge)),
            (_, SpaceError::Full) => Reply::Full,
            (_, SpaceError::TooLarge) => Reply::TooLarge,
        }
    }

    fn replay(&mut self, record: &PartitionRecord, at: ReplayContext) {
        match record {
            PartitionRecord::Batch(batch) => self.replay_batch(batch, at),
            PartitionRecord::Created { topic, partitions, forgotten_below } => {
                for (index, start, end) in partitions {
                    let id = PartitionId { topic: *topic, index: *index };
                    self.insert(id, Partition::new(*start, *end, *forgotten_below));
                }
            }
            PartitionRecord::Dropped { topic } => {
                let ids: Vec<_> = self.partitions.range(topic_range(*topic)).map(|(id, _)| *id).collect();
                ids.iter().for_each(|id| drop(self.replace(*id, None)));
            }
            PartitionRecord::Forked(fork) => self.replay_fork(fork),
            PartitionRecord::Arriving { partition, number, stored_id, start } => {
                self.insert(*partition, Partition::arriving(*number, *stored_id, *start));
            }
            PartitionRecord::PhaseSet { partition, phase, number } => {
                if let Some(partition) = self.partitions.get_mut(partition).map(Arc::make_mut) {
                    (partition.phase, partition.move_number) = (*phase, *number);
                }
            }
            PartitionRecord::Served { partition, state } => {
                self.replace(*partition, Some(Arc::clone(state)));
            }
            PartitionRecord::Forgotten(partition) => drop(self.replace(*partition, None)),
            PartitionRecord::LogStartMoved { partition: id, to } => {
                if let Some(partition) = self.partitions.get_mut(id).map(Arc::make_mut) {
                    partition.advance_log_start(*id, *to);
                }
            }
            PartitionRecord::Skipped { partition: id, to } => {
                if let Some(partition) = self.get_mut(*id) {
                    partition.replay_skip(*id, *to);
                }
            }
            PartitionRecord::Sealed(id) => {
                if let Some(partition) = self.get_mut(*id) {
                    partition.mirrored.is_sealed = true;
                }
            }
            PartitionRecord::Compacted { partition, until } => {
                if let Some(partition) = self.partitions.get_mut(partition).map(Arc::make_mut) {
                    partition.compacted = *until;
                    partition.transactions.trim(*until);
                }
            }
            PartitionRecord::ProducersExpired { partitions, expiration_ms } => {
                for id in partitions {
                    if let Some(partition) = self.partitions.get_mut(id) {
                        let before = partition.producer_count();
                        Arc::make_mut(partition).expire_producers(at.time_ms, *expiration_ms);
                        self.producer_counts.update(id.topic, before, partition.producer_count());
                    }
                }
            }
            PartitionRecord::Reserved { partition, end } => {
                if let Some(partition) = self.partitions.get_mut(partition) {
                    Arc::make_mut(partition).reserved_end = *end;
                }
            }
        }
    }

    fn snapshot(&self) -> Vec<SnapshotPair> {
        let pair = |(id, partition): (&PartitionId, &Arc<Partition>)| {
            (Bytes::copy_from_slice(&id.to_bytes()), snapshot::encode(partition))
        };
        self.partitions.iter().map(pair).collect()
    }

    fn lazy_snapshot(&self, level: FormatLevel) -> Vec<LazyPair> {
        snapshot::lazy_pairs(&self.partitions, level)
    }

    fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        if let Some(id) = snapshot::partition_of_page(&key) {
            let partition =
                self.get_mut(id).ok_or(Corrupt::MissingReferent("the partition of a page of producers"))?;
            let before = partition.producer_count();
            snapshot::restore_page(partition, value)?;
            let after = partition.producer_count();
            self.producer_counts.update(id.topic, before, after);
            return Ok(());
        }
        let id = PartitionId::from_bytes(PayloadReader::new(key).array()?);
        let mut partition = snapshot::decode(value)?;
        if planted(Bug::ReuseOffset) {
            partition.next_offset = partition.log_start_offset.max(partition.next_offset - 1);
        }
        self.replace(id, Some(Arc::new(partition)));
        Ok(())
    }
}
