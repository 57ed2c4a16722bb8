//! Commits or aborts a transaction in a partition by appending a marker. As in Kafka, the marker is appended even if the partition has no
//! record of the transaction. A repeated or stale command changes nothing.

use klamm_machine::{DecideContext, Decision};
use klamm_model::{Bug, PartitionId, ProducerEpoch, ProducerId, planted};
use klamm_records::{EndTxnMarker, PatchedHead};

use crate::{MovePhase, Partition, PartitionRecord, Partitions, ProduceError, Reply, StoredBatch};

/// A request to commit or abort a producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionEnd {
    /// The producer that owns the transaction.
    pub producer_id: ProducerId,
    /// The producer epoch of the marker. Later writes with a lower epoch are fenced.
    pub producer_epoch: ProducerEpoch,
    /// The transaction's number. None if an administrator ends whichever transaction the producer has open.
    pub number: Option<u64>,
    /// True to commit, false to abort.
    pub commit: bool,
    /// The epoch of the transaction coordinator.
    pub coordinator_epoch: i32,
}

/// The reason that a transaction marker was not appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndTransactionError {
    /// The shard has no such partition.
    UnknownPartition,
    /// The partition is being moved to another shard.
    Moving,
    /// The producer has already written with a higher epoch.
    StaleEpoch,
    /// A coordinator with a higher epoch has already ended a transaction of this producer.
    StaleCoordinator,
    /// The reserved offsets are used up. The caller must reserve more and retry.
    Unreserved,
}

impl Partition {
    /// Checks a batch's transaction number (None if it is not transactional) against its producer's open and ended transactions.
    pub(crate) fn check_transaction(
        &self,
        producer: ProducerId,
        number: Option<u64>,
    ) -> Result<(), ProduceError> {
        let open = self.transactions.open(producer);
        let last_ended = self.producers.get(producer).map_or(0, |producer| producer.last_ended_transaction);
        match (number, open) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err(ProduceError::InTransaction),
            (Some(number), _) if number <= last_ended => Err(ProduceError::TransactionOver),
            (Some(number), Some(open)) if number != open.number => Err(ProduceError::TransactionOver),
            (Some(_), _) => Ok(()),
        }
    }
}

impl Partitions {
    pub(crate) fn end_transaction(
        &self,
        id: PartitionId,
        ending: TransactionEnd,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        let refuse = |error| Decision::reply(Reply::Ended(Err(error)));
        let Some(partition) = self.get(id) else { return refuse(EndTransactionError::UnknownPartition) };
        if partition.phase != MovePhase::Serving {
            return refuse(EndTransactionError::Moving);
        }
        let TransactionEnd { producer_id, producer_epoch, number, commit, coordinator_epoch } = ending;
        let producer_state = partition.producers.get(producer_id);
        let open = partition.transactions.open(producer_id);
        let last_ended = producer_state.map_or(0, |producer_state| producer_state.last_ended_transaction);
        match number {
            Some(number) if number <= last_ended && !planted(Bug::EndAgain) => {
                return Decision::reply(Reply::Ended(Ok(())));
            }
            Some(_) => {}
            None if producer_state.is_some_and(|producer_state| producer_state.epoch > producer_epoch) => {
                return Decision::reply_after_ownership_proof(Reply::Ended(Err(
                    EndTransactionError::StaleEpoch,
                )));
            }
            None if producer_state
                .is_some_and(|producer_state| producer_state.coordinator_epoch > coordinator_epoch) =>
            {
                return Decision::reply_after_ownership_proof(Reply::Ended(Err(
                    EndTransactionError::StaleCoordinator,
                )));
            }
            None => {}
        }
        let base_offset = partition.next_offset;
        if base_offset >= partition.reserved_end {
            return refuse(EndTransactionError::Unreserved);
        }
        let marker = EndTxnMarker { commit, coordinator_epoch };
        let batch = marker.batch(producer_id, producer_epoch, now.wall_ms);
        let batch = batch.expect("a coordinator ends transactions of producers");
        let epoch = partition.leader_epoch(now.epoch).leader_epoch();
        let (head, rest) = PatchedHead::assign_offset(&batch, base_offset, epoch);
        let batch = StoredBatch {
            partition: id,
            head,
            rest,
            producer_expiration_ms: i64::MAX,
            foreign_producer: false,
            transaction: Some(number.or(open.map(|open| open.number)).unwrap_or(last_ended)),
            is_mirrored: false,
        };
        Decision::record(PartitionRecord::Batch(batch), Reply::Ended(Ok(())))
    }
}
