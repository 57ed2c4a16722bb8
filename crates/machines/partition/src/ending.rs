//! Ends transactions in a partition: a marker is appended, as in Kafka also where the partition has no record of the
//! transaction. What comes again, or too late, changes nothing.

use klamm_machine::{Corrupt, DecideContext, Decision, PayloadReader, PayloadWriter};
use klamm_model::{Bug, PartitionId, ProducerEpoch, ProducerId, planted};
use klamm_records::{EndTxnMarker, PatchedHead};

use crate::{Partition, PartitionRecord, Partitions, Phase, ProduceError, Reply, StoredBatch};

/// The end of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ending {
    /// Whose transaction it is.
    pub producer_id: ProducerId,
    /// Writes with a lower epoch come too late.
    pub producer_epoch: ProducerEpoch,
    /// The transaction's number; None for whatever is open, if an administrator ends it.
    pub number: Option<u64>,
    /// Whether it takes effect.
    pub commit: bool,
    /// The epoch of the coordinator.
    pub coordinator_epoch: i32,
}

impl Ending {
    /// Writes what [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.i64(self.producer_id);
        out.i32(self.producer_epoch.into());
        out.u8(self.number.is_some().into());
        out.u64(self.number.unwrap_or(0));
        out.u8(self.commit.into());
        out.i32(self.coordinator_epoch);
    }

    /// Reads an ending.
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (producer_id, epoch) = (input.i64()?, input.i32()?);
        let producer_epoch = epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch"))?;
        let (is_numbered, number) = (input.u8()? == 1, input.u64()?);
        let number = is_numbered.then_some(number);
        let (commit, coordinator_epoch) = (input.u8()? == 1, input.i32()?);
        Ok(Self { producer_id, producer_epoch, number, commit, coordinator_epoch })
    }
}

/// Why a transaction was not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndError {
    /// The shard has no such partition.
    UnknownPartition,
    /// Another shard is about to serve the partition.
    Moving,
    /// A newer instance of the producer has written.
    StaleEpoch,
    /// A newer coordinator has ended a transaction of the producer.
    StaleCoordinator,
    /// The reserved offsets are used up; reserve more and try again.
    Unreserved,
}

impl Partition {
    /// Whether a batch fits the transaction that its producer has here.
    pub(crate) fn transaction_admits(
        &self,
        producer: ProducerId,
        number: Option<u64>,
    ) -> Result<(), ProduceError> {
        let open = self.transactions.open(producer);
        let ended = self.producers.get(&producer).map_or(0, |producer| producer.ended);
        match (number, open) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err(ProduceError::InTransaction),
            (Some(number), _) if number <= ended => Err(ProduceError::TransactionOver),
            (Some(number), Some(open)) if number != open.number => Err(ProduceError::TransactionOver),
            (Some(_), _) => Ok(()),
        }
    }
}

impl Partitions {
    pub(crate) fn end(
        &self,
        id: PartitionId,
        ending: Ending,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        let refuse = |error| Decision::reply(Reply::Ended(Err(error)));
        let Some(partition) = self.get(id) else { return refuse(EndError::UnknownPartition) };
        if partition.phase != Phase::Serving {
            return refuse(EndError::Moving);
        }
        let Ending { producer_id, producer_epoch, number, commit, coordinator_epoch } = ending;
        let known = partition.producers.get(&producer_id);
        let open = partition.transactions.open(producer_id);
        let ended = known.map_or(0, |known| known.ended);
        match number {
            Some(number) if number <= ended && !planted(Bug::EndAgain) => {
                return Decision::reply(Reply::Ended(Ok(())));
            }
            Some(_) => {}
            None if known.is_some_and(|known| known.epoch > producer_epoch) => {
                return Decision::proven(Reply::Ended(Err(EndError::StaleEpoch)));
            }
            None if known.is_some_and(|known| known.coordinator_epoch > coordinator_epoch) => {
                return Decision::proven(Reply::Ended(Err(EndError::StaleCoordinator)));
            }
            None => {}
        }
        let base_offset = partition.next_offset;
        if base_offset >= partition.reserved_end {
            return refuse(EndError::Unreserved);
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
            transaction: Some(number.or(open.map(|open| open.number)).unwrap_or(ended)),
            is_mirrored: false,
        };
        Decision::record(PartitionRecord::Batch(batch), Reply::Ended(Ok(())))
    }
}
