//! Reads a partition's batches from the store to detect damage. Like a fetch, it asks the store to repair the damage where possible.

use std::ops::Range;

use klamm_model::Offset;
use klamm_store::{BatchAt, Fault, StorageError};

use super::{
    PartitionView, Partitions, ReadError,
    read::{READ_ATTEMPTS_MAX, count_fitting_batches},
};

/// The approximate number of bytes that one step of a check reads.
const CHECK_STEP_BYTES: usize = 4 << 20;
/// The maximum number of unsealed batches that one step of a check reads.
const CHECK_STEP_BATCHES_MAX: usize = 4096;
/// The maximum number of damaged offset ranges that are stored for a partition.
const DAMAGED_RANGES_MAX: usize = 16;

/// The result of one step of checking a partition for damage.
#[derive(Debug, Default)]
pub struct DamageCheckStep {
    /// The offset at which the next step starts. It does not advance at the end of the log.
    pub next: Offset,
    /// The number of bytes that the step read.
    pub bytes: u64,
    /// Offsets whose segment is missing.
    pub lost: Option<Range<Offset>>,
    /// Offsets whose batches or index do not match their checksums.
    pub damaged: Vec<Range<Offset>>,
}

impl Partitions {
    /// Checks the next batches from offset `from` on. It always reads them from the store, even if they are in the in-memory tail.
    #[klamm_env::boxed]
    pub async fn check(&self, view: &PartitionView, from: Offset) -> Result<DamageCheckStep, ReadError> {
        let (mut tries, mut may_repair) = (0, true);
        let step = loop {
            if view.state.lock().dropped {
                return Err(ReadError::Dropped);
            }
            tries += 1;
            match self
                .try_check_for_damage(view, from.max(view.watermarks().log_start), &mut may_repair)
                .await
            {
                Ok(Some(step)) => break step,
                // The segment was repaired or merged, so retry.
                Ok(None) => {}
                Err(StorageError::Absent(_)) if tries < READ_ATTEMPTS_MAX => {}
                Err(error) => return Err(ReadError::Storage(error.to_string())),
            }
        };
        let damaged_ranges = &mut view.state.lock().damaged;
        damaged_ranges.retain(|offsets| offsets.end <= from || offsets.start >= step.next);
        damaged_ranges.extend(step.damaged.iter().take(DAMAGED_RANGES_MAX - damaged_ranges.len()).cloned());
        Ok(step)
    }

    /// Performs one attempt of `check`. Returns None if it repaired a segment and the caller must retry. `may_repair` allows one repair.
    async fn try_check_for_damage(
        &self,
        view: &PartitionView,
        from: Offset,
        may_repair: &mut bool,
    ) -> Result<Option<DamageCheckStep>, StorageError> {
        let (sealed, mut batches, end) = {
            let state = view.state.lock();
            let open = state.open.range(state.unsealed_index_at(from)..).take(CHECK_STEP_BATCHES_MAX);
            (state.extents.iter_from_offset(from).next(), Vec::from_iter(open.copied()), state.high_watermark)
        };
        let first =
            sealed.map(|(_, extent)| extent.base_offset).or(batches.first().map(|batch| batch.base_offset));
        if let Some(lost) = view.lost_offsets(from).filter(|lost| lost.start < first.unwrap_or(end)) {
            return Ok(Some(DamageCheckStep {
                next: lost.end,
                lost: Some(lost),
                ..DamageCheckStep::default()
            }));
        }
        let mut step = DamageCheckStep { next: end.max(from), ..DamageCheckStep::default() };
        if let Some((id, extent)) = sealed {
            step.next = extent.last_offset + 1;
            batches = match self.read_index(id, &extent).await {
                Err(error) if error.fault() == Fault::Damaged => {
                    if std::mem::take(may_repair) && self.segments.heal(id, None).await == Ok(true) {
                        return Ok(None);
                    }
                    step.damaged.push(extent.base_offset.max(from)..step.next);
                    return Ok(Some(step));
                }
                index => index?,
            };
            batches.retain(|batch| batch.last_offset >= from);
        }
        if batches.is_empty() {
            return Ok(Some(step));
        }
        batches.truncate(self.segments.count_in_first_part(&batches));
        batches.truncate(count_fitting_batches(&batches, CHECK_STEP_BYTES).max(1));
        step.next = batches[batches.len() - 1].last_offset + 1;
        step.bytes = batches.iter().map(|batch| u64::from(batch.bytes)).sum();
        match self.read_verified(view, &batches).await {
            Err(error) if error.fault() == Fault::Damaged => {
                if let Some(id) = batches[0].segment()
                    && std::mem::take(may_repair)
                    && self.segments.heal(id, Some(&batches[0])).await == Ok(true)
                {
                    return Ok(None);
                }
                step.damaged = self.find_damaged_offsets(view, &batches).await?;
            }
            fetched => drop(fetched?),
        }
        Ok(Some(step))
    }

    /// Reads each batch separately to find the damaged ones. Adjacent damaged batches are reported as one range.
    async fn find_damaged_offsets(
        &self,
        view: &PartitionView,
        batches: &[BatchAt],
    ) -> Result<Vec<Range<Offset>>, StorageError> {
        let mut damaged = Vec::<Range<Offset>>::new();
        for batch in batches {
            match self.read_verified(view, std::slice::from_ref(batch)).await {
                Err(error) if error.fault() == Fault::Damaged => match damaged.last_mut() {
                    Some(last) if last.end == batch.base_offset => last.end = batch.last_offset + 1,
                    _ => damaged.push(batch.base_offset..batch.last_offset + 1),
                },
                fetched => drop(fetched?),
            }
        }
        Ok(damaged)
    }
}

impl PartitionView {
    /// Returns a range of offsets that a check found damaged, and that has not been deleted since.
    pub fn damaged_offsets(&self) -> Option<Range<Offset>> {
        let state = self.state.lock();
        state.damaged.iter().find(|offsets| offsets.end > state.log_start).cloned()
    }
}
