//! Chooses the partition of each record that `klamm produce` writes.

use klamm_client::Record;
use klamm_copy::{CopyError, Guard, Partitioner, Refusal};

use crate::cli::lines::Place;

pub(super) struct Placer {
    /// The value of `-p`.
    flag: Option<i32>,
    keeps_partitions: bool,
    /// The rules that fit the partitions which records of another topic have brought so far.
    fitting: Vec<Partitioner>,
}

impl Placer {
    pub(super) fn new(flag: Option<i32>, keeps_partitions: bool) -> Self {
        Self { flag, keeps_partitions, fitting: Partitioner::ALL.to_vec() }
    }

    /// Returns the partition of a record whose line names this place. None leaves it to the producer.
    pub(super) async fn partition(
        &mut self,
        guard: &mut Guard,
        record: &Record,
        place: &Place,
    ) -> Result<Option<i32>, CopyError> {
        let count = guard.partitions();
        let is_foreign = place.offset.is_some_and(|offset| offset >= 0) && !self.keeps_partitions;
        Ok(match (self.flag, place.partition, &record.key) {
            (Some(partition @ 0..), ..) => Some(partition),
            (None, Some(own), _) if !is_foreign => Some(own),
            (None, Some(own), Some(key)) if count > 1 => Some(match guard.partitioner().await? {
                Some(rule) => rule.partition(key, count),
                None => {
                    self.fitting.retain(|rule| key.is_empty() || rule.partition(key, count) == own);
                    if self.fitting.is_empty() {
                        return Err(Refusal::UnclearPartitioner { topic: guard.topic() }.into());
                    }
                    own % count as i32
                }
            }),
            (None, Some(own), _) => Some(own % count as i32),
            (.., Some(key)) => Some(guard.partition_of(key).await?),
            (.., None) => None,
        })
    }
}
