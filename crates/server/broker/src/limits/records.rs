//! Admits produced batches. Their shard makes the refusal, because only it can tell a new batch from the retry of a stored one.

use std::sync::atomic::Ordering::Relaxed;

use klamm_env::StateKind;
use klamm_model::{PartitionId, StorageClass};
use klamm_partition::{Admits, ProduceError};
use klamm_records::ValidBatch;
use klamm_shard::PRODUCER_BYTES;

use super::error::LimitError;
use crate::Broker;

/// A partition with fewer producers may use the room for growth, so that a flood of producers elsewhere does not lock its own out.
const FEW_PRODUCERS: usize = 32;

impl Broker {
    /// Returns what the limits leave room for, and counts the batch for its teams.
    pub(crate) fn admit_batch(&self, partition: PartitionId, batch: &ValidBatch) -> Admits {
        let (image, memory) = (self.local_shards.image.load(), &self.local_shards.ledger().memory);
        let capped = (!image.caps().is_empty()).then(|| image.topic(partition.topic)).flatten();
        if capped.is_some_and(|topic| {
            self.admit_stored_bytes(topic.name.as_str(), batch.bytes().len() as u64).is_err()
        }) {
            Admits::OnlyRetries
        } else if memory.require(StateKind::Producers, PRODUCER_BYTES).is_ok() {
            Admits::All
        } else if memory.require_growth(StateKind::Producers, PRODUCER_BYTES).is_ok() {
            Admits::ProducersUpTo(FEW_PRODUCERS)
        } else {
            Admits::ProducersUpTo(0)
        }
    }

    /// Returns the limit for which a shard has refused a batch, if a limit is the reason.
    pub(crate) fn limit_behind(&self, partition: PartitionId, error: ProduceError) -> Option<LimitError> {
        let (image, ledger) = (self.local_shards.image.load(), self.local_shards.ledger());
        match error {
            ProduceError::TooManyProducers => {
                Some(ledger.memory.refusal(StateKind::Producers, PRODUCER_BYTES).into())
            }
            ProduceError::Full
                if image.class_of(image.partition(partition)?.shard) == Some(StorageClass::Memory) =>
            {
                Some(ledger.memory.refusal(StateKind::MemoryRecords, 1).into())
            }
            ProduceError::OverCap => {
                let (topic, teams) = (image.topic(partition.topic)?, ledger.capped_teams(&image)?);
                let owners = teams.iter().filter(|team| team.owns_topic(topic.name.as_str()));
                let (team, used, cap) = owners
                    .filter_map(|team| {
                        Some((team, ledger.meter(team).stored_bytes.load(Relaxed), team.caps.stored_bytes?))
                    })
                    .min_by_key(|(_, used, cap)| cap.saturating_sub(*used))?;
                let is_final = self.env.clock.monotonic() >= *ledger.meter(team).uncertain_until.lock();
                Some(LimitError::Records { team: team.name.clone(), used, cap, is_final })
            }
            _ => None,
        }
    }
}
