//! Where a partition goes on, and what to append of a response. Pure.
//!
//! Invariant: nothing is appended until the source has shown that it still has the last batch that was copied, or no longer has its offsets.

use std::collections::BTreeSet;

use klamm_broker::mirror::Tail;
use klamm_model::{Offset, ProducerId};
use klamm_partition::MirrorStep;
use klamm_records::{BatchError, ErrorClass, ValidBatch};

use crate::{
    compare::is_same,
    fetch::{Decided, Read},
};

/// Why a partition does not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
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

impl Fault {
    /// Whether it may have been damaged on its way, or on one replica.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Batch(_, error) if error.class() == ErrorClass::Corrupt)
    }
}

/// What to do with a partition here.
#[derive(Debug, Default)]
pub(crate) struct Write {
    pub(crate) steps: Vec<MirrorStep>,

    /// The bytes of the batches.
    pub(crate) bytes: usize,
    /// Whether the source deleted records before they were copied.
    pub(crate) has_lost: bool,
}

/// A partition here, once all writes so far are done.
#[derive(Debug)]
pub(crate) struct Cursor {
    start: Offset,
    end: Offset,
    /// The source has nothing before this offset.
    floor: Offset,
    /// The last batch, until it was compared with the source's.
    unconfirmed: Option<ValidBatch>,
    aborting: BTreeSet<ProducerId>,
}

impl Cursor {
    pub(crate) fn at(tail: Tail) -> Self {
        let Tail { offsets, last, aborting } = tail;
        Self {
            start: offsets.start,
            end: offsets.end,
            floor: 0,
            unconfirmed: last,
            aborting: aborting.into_iter().collect(),
        }
    }

    /// The offset to fetch.
    pub(crate) fn offset(&self) -> Offset {
        (self.end - i64::from(self.unconfirmed.is_some())).max(self.floor)
    }

    /// The offset after the last batch.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// Whether the source has shown that it is the log which was copied.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_none()
    }

    /// Whether the marker of an aborted transaction has not come, although all of a source with this end has.
    pub(crate) fn lacks_marker(&self, source_end: Offset) -> bool {
        !self.aborting.is_empty() && self.end >= source_end
    }

    /// The memory that it holds until its next response.
    pub(crate) fn held_bytes(&self) -> usize {
        self.unconfirmed.as_ref().map_or(0, |batch| batch.bytes().len())
    }

    /// Takes in the source's offsets, as ListOffsets reports them.
    pub(crate) fn source_has(&mut self, start: Offset, source_end: Offset) -> Result<(), Fault> {
        if source_end < self.end {
            return Err(Fault::Truncated { source_end, end: self.end });
        }
        self.floor = start;
        self.unconfirmed.take_if(|_| start >= self.end);
        Ok(())
    }

    /// Takes in a response to a fetch at [`Self::offset`].
    pub(crate) fn advance(&mut self, read: &Read) -> Result<Write, Fault> {
        let batches = read.batches().map_err(|error| Fault::Batch(self.end, error))?;
        let (mut write, source_start) = (Write::default(), read.start.max(self.floor));
        // A log may start within its first batch.
        let first = batches.first().map(|first| first.batch.header().base_offset.min(source_start));
        let first = first.or((source_start == read.end).then_some(source_start));
        if let Some(to) = first.filter(|to| *to > self.end) {
            write.steps.push(MirrorStep::Skip { after: self.end, to });
            write.has_lost = self.end > 0;
            (self.start, self.end, self.unconfirmed) = (to, to, None);
            self.aborting.clear();
        }
        for decided in batches {
            let header = *decided.batch.header();
            if header.next_offset() < self.end {
                continue;
            }
            let last = self.unconfirmed.take();
            if header.base_offset < self.end {
                if header.next_offset() > self.end || last.is_some_and(|last| !is_same(&last, &decided.batch))
                {
                    return Err(Fault::Diverged(header.base_offset));
                }
                continue;
            }
            let is_aborted = self.is_of_aborted(&decided)?;
            write.bytes += decided.batch.bytes().len();
            write.steps.push(MirrorStep::Append { after: self.end, batch: decided.batch, is_aborted });
            self.end = header.next_offset();
        }
        // An unconfirmed partition may be another log than the source's.
        let to = source_start.min(self.end);
        if to > self.start && self.is_confirmed() {
            write.steps.push(MirrorStep::Start { after: self.end, to });
            self.start = to;
        }
        Ok(write)
    }

    /// Whether a batch opens, continues or ends an aborted transaction here.
    fn is_of_aborted(&mut self, Decided { batch, is_aborted, marker }: &Decided) -> Result<bool, Fault> {
        let header = batch.header();
        if *is_aborted {
            self.aborting.insert(header.producer_id);
            return Ok(true);
        }
        if marker.is_some_and(|marker| !marker.commit) {
            return Ok(self.aborting.remove(&header.producer_id));
        }
        // Readers would take it for a part of the aborted one.
        let is_committed = header.attributes.is_transactional() && header.record_count > 0;
        match is_committed && self.aborting.contains(&header.producer_id) {
            true => Err(Fault::LostMarker(header.base_offset)),
            false => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests;
