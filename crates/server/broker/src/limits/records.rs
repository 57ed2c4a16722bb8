//! Admits produced batches. Their shard makes the refusal, because only it can tell a new batch from the retry of a stored one.

use std::{
    convert::Infallible,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_cluster::Team;
use klamm_env::StateKind;
use klamm_model::{PartitionId, StorageClass};
use klamm_partition::{Admits, ProduceError};
use klamm_records::ValidBatch;
use klamm_shard::PRODUCER_BYTES;

use super::error::LimitError;
use crate::LimitService;

/// A partition with fewer producers may use the room for growth, so that a flood of producers elsewhere does not lock its own out.
const FEW_PRODUCERS: usize = 32;

impl LimitService {
    /// Returns what the limits leave room for, and counts the batch for its teams.
    pub(crate) fn admit_batch(&self, partition: PartitionId, batch: &ValidBatch) -> Admits {
        let (image, memory) = (self.local_shards.image.load(), &self.local_shards.ledger().memory);
        let capped = (!image.caps().is_empty()).then(|| image.topic(partition.topic)).flatten();
        if capped.is_some_and(|topic| {
            self.admit_stored_bytes(topic.name.as_str(), batch.bytes().len() as u64).is_err()
        }) {
            Admits::OnlyRetries
        } else if capped.is_some() && self.admit_producer(partition).is_err() {
            Admits::ProducersUpTo(0)
        } else if memory.require(StateKind::Producers, PRODUCER_BYTES).is_ok() {
            Admits::All
        } else if memory.require_growth(StateKind::Producers, PRODUCER_BYTES).is_ok() {
            Admits::ProducersUpTo(FEW_PRODUCERS)
        } else {
            Admits::ProducersUpTo(0)
        }
    }

    /// Checks that the teams of a partition may have one more producer.
    fn admit_producer(&self, partition: PartitionId) -> Result<(), LimitError> {
        self.try_for_each_producer_meter(partition, |team, count| {
            match (count.load(Relaxed), team.caps.producers) {
                (used, Some(cap)) if used >= cap => {
                    Err(LimitError::Producers { team: team.name.clone(), used, cap })
                }
                _ => Ok(()),
            }
        })
    }

    /// Counts a producer whose first batch a partition has stored.
    pub(crate) fn count_new_producer(&self, partition: PartitionId) {
        let Ok(()) = self.try_for_each_producer_meter(partition, |_, count| {
            count.fetch_add(1, Relaxed);
            Ok::<_, Infallible>(())
        });
    }

    fn try_for_each_producer_meter<E>(
        &self,
        partition: PartitionId,
        visit: impl Fn(&Team, &AtomicU64) -> Result<(), E>,
    ) -> Result<(), E> {
        let (image, ledger) = (self.local_shards.image.load(), self.local_shards.ledger());
        let Some((teams, topic)) = ledger.capped_teams(&image).zip(image.topic(partition.topic)) else {
            return Ok(());
        };
        let mut owners =
            teams.iter().filter(|team| team.caps.producers.is_some() && team.owns_topic(topic.name.as_str()));
        owners.try_for_each(|team| visit(team, &ledger.meter(team).producers))
    }

    /// Returns the limit for which a shard has refused a batch, if a limit is the reason.
    pub(crate) fn limit_behind(&self, partition: PartitionId, error: ProduceError) -> Option<LimitError> {
        let (image, ledger) = (self.local_shards.image.load(), self.local_shards.ledger());
        match error {
            ProduceError::TooManyProducers => {
                let of_memory =
                    || ledger.memory.require(StateKind::Producers, PRODUCER_BYTES).err().map(Into::into);
                self.admit_producer(partition).err().or_else(of_memory)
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
