//! Reads a partition's batches from the store to find damage. Like a fetch, it has the store heal what it can.

use std::ops::Range;

use klamm_model::Offset;
use klamm_store::{BatchAt, SegmentError};

use super::{
    PartitionView, Partitions, ReadError,
    read::{TRIES_MAX, fitting},
};

/// One step reads about so many bytes.
const STEP_BYTES: usize = 4 << 20;
/// One step reads at most so many batches of the journal.
const STEP_BATCHES: usize = 4096;
/// A partition remembers at most so many damaged ranges.
const DAMAGED_RANGES_MAX: usize = 16;

/// The result of one step of a check.
#[derive(Debug, Default)]
pub struct CheckStep {
    /// Where the next step begins. At the end of the log it does not advance.
    pub next: Offset,
    /// The bytes that were read.
    pub bytes: u64,
    /// Offsets whose segment is missing.
    pub lost: Option<Range<Offset>>,
    /// Offsets whose batches or index do not match their checksums.
    pub damaged: Vec<Range<Offset>>,
}

impl Partitions {
    /// Checks some batches from `from` on. It reads from the store even what the tail has.
    #[klamm_env::boxed]
    pub async fn check(&self, view: &PartitionView, from: Offset) -> Result<CheckStep, ReadError> {
        let (mut tries, mut may_heal) = (0, true);
        let step = loop {
            if view.state.lock().dropped {
                return Err(ReadError::Dropped);
            }
            tries += 1;
            match self.try_check(view, from.max(view.watermarks().log_start), &mut may_heal).await {
                Ok(Some(step)) => break step,
                // The segment was healed or merged.
                Ok(None) => {}
                Err(SegmentError::Gone(_)) if tries < TRIES_MAX => {}
                Err(error) => return Err(ReadError::Storage(error.to_string())),
            }
        };
        let known = &mut view.state.lock().damaged;
        known.retain(|offsets| offsets.end <= from || offsets.start >= step.next);
        known.extend(step.damaged.iter().take(DAMAGED_RANGES_MAX - known.len()).cloned());
        Ok(step)
    }

    /// None after a repair, which is tried once.
    async fn try_check(
        &self,
        view: &PartitionView,
        from: Offset,
        may_heal: &mut bool,
    ) -> Result<Option<CheckStep>, SegmentError> {
        let (sealed, mut batches, end) = {
            let state = view.state.lock();
            let open = state.open.range(state.open_from(from)..).take(STEP_BATCHES);
            (state.extents.iter_from_offset(from).next(), Vec::from_iter(open.copied()), state.high_watermark)
        };
        let first =
            sealed.map(|(_, extent)| extent.base_offset).or(batches.first().map(|batch| batch.base_offset));
        if let Some(lost) = view.lost_offsets(from).filter(|lost| lost.start < first.unwrap_or(end)) {
            return Ok(Some(CheckStep { next: lost.end, lost: Some(lost), ..CheckStep::default() }));
        }
        let mut step = CheckStep { next: end.max(from), ..CheckStep::default() };
        if let Some((id, extent)) = sealed {
            step.next = extent.last_offset + 1;
            batches = match self.index(id, &extent).await {
                Err(error) if error.is_damage(&*self.segments) => {
                    if std::mem::take(may_heal) && self.heal(id, None).await == Ok(true) {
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
        batches.truncate(fitting(&batches, STEP_BYTES).max(1));
        step.next = batches[batches.len() - 1].last_offset + 1;
        step.bytes = batches.iter().map(|batch| u64::from(batch.bytes)).sum();
        match self.bytes_of(&batches).await {
            Err(error) if error.is_damage(&*self.segments) => {
                if let Some(id) = batches[0].segment()
                    && std::mem::take(may_heal)
                    && self.heal(id, Some(batches[0])).await == Ok(true)
                {
                    return Ok(None);
                }
                step.damaged = self.find_damaged(&batches).await?;
            }
            fetched => drop(fetched?),
        }
        Ok(Some(step))
    }

    /// Reads each batch alone. Damaged neighbours are one range.
    async fn find_damaged(&self, batches: &[BatchAt]) -> Result<Vec<Range<Offset>>, SegmentError> {
        let mut damaged = Vec::<Range<Offset>>::new();
        for batch in batches {
            match self.bytes_of(std::slice::from_ref(batch)).await {
                Err(error) if error.is_damage(&*self.segments) => match damaged.last_mut() {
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
    /// Some offsets that a check found damaged, and that have not been deleted since.
    pub fn damaged_offsets(&self) -> Option<Range<Offset>> {
        let state = self.state.lock();
        state.damaged.iter().find(|offsets| offsets.end > state.log_start).cloned()
    }
}
