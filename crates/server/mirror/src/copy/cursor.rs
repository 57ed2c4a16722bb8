//! Tracks the offset at which a partition's copy continues, and decides which batches of a fetch response to append. This module does no
//! I/O.
//!
//! Invariant: nothing is appended until the source has shown that it still has the last copied batch, or that it no longer has that batch's
//! offsets.

use std::collections::BTreeSet;

use klamm_broker::mirror::LogEndState;
use klamm_model::{Offset, ProducerId};
use klamm_partition::MirrorStep;
use klamm_records::{BatchError, ErrorClass, ValidBatch};

use crate::{
    compare::is_same_modulo_compaction,
    fetch::{FetchedBatch, PartitionResponse},
};

/// The reason why the copy of a partition can't continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("the source was truncated: it ends at offset {source_end}, and {end} were copied")]
    Truncated { source_end: Offset, end: Offset },
    #[error(
        "the source's batch at offset {0} differs from what was copied: the source was truncated or replaced"
    )]
    Diverged(Offset),
    #[error(
        "the source has compacted the end of an aborted transaction before offset {0} before it was copied"
    )]
    LostMarker(Offset),
    #[error("a batch from offset {0} on can't be copied: {1}")]
    Batch(Offset, BatchError),
}

impl CopyError {
    /// Returns true for a corrupt batch, which may have been damaged only in transit or on one replica, so a retry may succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        matches!(self, Self::Batch(_, error) if error.class() == ErrorClass::Corrupt)
    }
}

/// The steps to apply to a local partition for one fetch response.
#[derive(Debug, Default)]
pub(crate) struct PartitionWrite {
    pub(crate) steps: Vec<MirrorStep>,

    /// The total size of the appended batches.
    pub(crate) bytes: usize,
    /// True if the source deleted records before they were copied.
    pub(crate) has_lost: bool,
}

/// The copy position of a local partition, as it will be once all writes issued so far have completed.
#[derive(Debug)]
pub(crate) struct Cursor {
    start: Offset,
    end: Offset,
    /// The source's log start offset, as ListOffsets last reported it.
    source_log_start: Offset,
    /// The last copied batch, until it has been compared with the source's batch at that offset.
    unconfirmed: Option<ValidBatch>,
    aborting: BTreeSet<ProducerId>,
}

impl Cursor {
    pub(crate) fn at(tail: LogEndState) -> Self {
        let LogEndState { offsets, last, aborting } = tail;
        Self {
            start: offsets.start,
            end: offsets.end,
            source_log_start: 0,
            unconfirmed: last,
            aborting: aborting.into_iter().collect(),
        }
    }

    /// Returns the offset to fetch next. While the last copied batch is unconfirmed, the offset is inside that batch, so that it is fetched
    /// again.
    pub(crate) fn offset(&self) -> Offset {
        (self.end - i64::from(self.unconfirmed.is_some())).max(self.source_log_start)
    }

    /// Returns the offset after the last copied batch.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// Returns true once the source has shown that its log is the one that was copied.
    pub(crate) fn is_source_log_confirmed(&self) -> bool {
        self.unconfirmed.is_none()
    }

    /// Returns true if an aborted transaction still lacks its marker, although everything up to `source_end` was copied.
    pub(crate) fn lacks_abort_marker(&self, source_end: Offset) -> bool {
        !self.aborting.is_empty() && self.end >= source_end
    }

    /// Returns the bytes of memory that the cursor holds until its next fetch response.
    pub(crate) fn held_bytes(&self) -> usize {
        self.unconfirmed.as_ref().map_or(0, |batch| batch.bytes().len())
    }

    /// Updates the cursor with the source's log start and end offsets from ListOffsets. Fails if the source ends before the copied records
    /// do.
    pub(crate) fn update_source_offsets(
        &mut self,
        start: Offset,
        source_end: Offset,
    ) -> Result<(), CopyError> {
        if source_end < self.end {
            return Err(CopyError::Truncated { source_end, end: self.end });
        }
        self.source_log_start = start;
        self.unconfirmed.take_if(|_| start >= self.end);
        Ok(())
    }

    /// Processes the response to a fetch at [`Self::offset`], and returns the steps to apply to the local partition.
    pub(crate) fn advance(&mut self, response: &PartitionResponse) -> Result<PartitionWrite, CopyError> {
        let batches = response.batches().map_err(|error| CopyError::Batch(self.end, error))?;
        let (mut write, source_start) =
            (PartitionWrite::default(), response.start.max(self.source_log_start));
        // The log start offset may lie inside the first batch, so use whichever is lower.
        let first = batches.first().map(|first| first.batch.header().base_offset.min(source_start));
        let first = first.or((source_start == response.end).then_some(source_start));
        if let Some(to) = first.filter(|to| *to > self.end) {
            write.steps.push(MirrorStep::Skip { after: self.end, to });
            write.has_lost = self.end > 0;
            (self.start, self.end, self.unconfirmed) = (to, to, None);
            self.aborting.clear();
        }
        for fetched in batches {
            let header = *fetched.batch.header();
            if header.next_offset() < self.end {
                continue;
            }
            let last = self.unconfirmed.take();
            if header.base_offset < self.end {
                if header.next_offset() > self.end
                    || last.is_some_and(|last| !is_same_modulo_compaction(&fetched, &last))
                {
                    return Err(CopyError::Diverged(header.base_offset));
                }
                continue;
            }
            let is_aborted = self.track_aborted_transaction(&fetched)?;
            write.bytes += fetched.batch.bytes().len();
            write.steps.push(MirrorStep::Append { after: self.end, batch: fetched.batch, is_aborted });
            self.end = header.next_offset();
        }
        // Follow the source's log start offset only once confirmed: until then, the source's log may be a different one.
        let to = source_start.min(self.end);
        if to > self.start && self.is_source_log_confirmed() {
            write.steps.push(MirrorStep::Start { after: self.end, to });
            self.start = to;
        }
        Ok(write)
    }

    /// Returns whether a batch starts, continues or ends an aborted transaction, and tracks the producers that have one open.
    fn track_aborted_transaction(
        &mut self,
        FetchedBatch { batch, is_aborted, marker, .. }: &FetchedBatch,
    ) -> Result<bool, CopyError> {
        let header = batch.header();
        if *is_aborted {
            self.aborting.insert(header.producer_id);
            return Ok(true);
        }
        if marker.is_some_and(|marker| !marker.commit) {
            return Ok(self.aborting.remove(&header.producer_id));
        }
        // If the producer's aborted transaction has no marker yet, consumers would treat this committed batch as part of it.
        let is_committed = header.attributes.is_transactional() && header.record_count > 0;
        match is_committed && self.aborting.contains(&header.producer_id) {
            true => Err(CopyError::LostMarker(header.base_offset)),
            false => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests;
