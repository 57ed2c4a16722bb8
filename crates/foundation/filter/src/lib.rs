//! Record filters, written as SQL conditions: `header.region = 'eu' and key like 'order-%'`. The crate does no I/O.
//!
//! Contract: conditions have SQL's semantics, and a missing header, key or value is NULL. If a record has several headers with the same
//! name, it is enough that one of them matches. A batch without matches is usually recognized without parsing its records, by searching the
//! uncompressed payload for bytes that every matching record must contain.
//!
//! Code map: `token` splits the text, and `parse` builds a `condition`, which evaluates records. `predicate` compares a `field` with text,
//! and `like` with a pattern. `records` reads a batch, and `steps` filters it incrementally.

mod condition;
mod field;
mod like;
mod parse;
mod predicate;
mod records;
mod steps;
mod token;

use std::{fmt, str::FromStr};

use bytes::Bytes;
use klamm_records::{BatchError, BatchHeader, Record};
use winnow::stream::Offset;

pub use crate::steps::IncrementalFilter;
use crate::{condition::Condition, records::CandidateRecords};

/// The maximum length of a condition's text, in bytes.
pub const TEXT_BYTES_MAX: usize = 4096;

/// A condition on records.
#[derive(Debug, Clone)]
pub struct Filter {
    text: String,
    condition: Condition,
}

/// The reason why a text is not a valid condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}; a condition is like header.region = 'eu' and key like 'order-%'")]
pub struct FilterError(pub(crate) String);

impl FilterError {
    /// An error at the start of `slice`, which must be a subslice of `text`. Characters count from 1.
    pub(crate) fn at(text: &str, slice: &str, cause: &str) -> Self {
        let position = text[..slice.offset_from(&text)].chars().count() + 1;
        Self(format!("{cause} (at character {position})"))
    }
}

/// The result of filtering a batch.
#[derive(Debug, PartialEq, Eq)]
pub enum Picked {
    /// All records of the batch match.
    All,
    /// No record of the batch matches.
    Nothing,
    /// Some records match. Holds a new batch with only those records, at their original offsets.
    Some(Bytes),
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        Ok(Self { text: text.to_owned(), condition: parse::condition(text)? })
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Filter {
    /// Whether a record matches the filter.
    pub fn wants(&self, record: &Record<'_>) -> bool {
        self.condition.holds(record) == Some(true)
    }

    /// Returns the number of record bytes that this filter processes in about a millisecond in the worst case. A task on an I/O thread
    /// should not filter more between two yields.
    pub fn inline_bytes_max(&self) -> usize {
        // Each comparison reads a record once at most.
        (256 << 10) / self.condition.comparison_count().max(1)
    }

    /// Selects the matching records of a batch whose offsets are at least `from`. `plain` is the batch's uncompressed payload, after its
    /// header.
    ///
    /// # Errors
    /// If the batch is corrupt.
    pub fn pick(&self, header: &BatchHeader, plain: &[u8], from: i64) -> Result<Picked, BatchError> {
        records::retain_matching(
            header,
            plain,
            self.match_each(header, plain, from).collect::<Result<_, _>>()?,
        )
    }

    /// Works like [`Self::pick`], but in short steps, for batches that may take long. With `whole_batches`, a single match yields
    /// [`Picked::All`].
    pub fn pick_in_steps<'a>(
        &'a self,
        header: &'a BatchHeader,
        plain: &'a [u8],
        from: i64,
        whole_batches: bool,
    ) -> IncrementalFilter<'a> {
        IncrementalFilter::new(&self.condition, (header, plain), from, whole_batches, steps::STEP_BYTES)
    }

    /// Whether a batch has a matching record at offset `from` or later.
    ///
    /// # Errors
    /// As [`Self::pick`].
    pub fn is_in(&self, header: &BatchHeader, plain: &[u8], from: i64) -> Result<bool, BatchError> {
        let mut wanted = self.match_each(header, plain, from);
        wanted.find(|wanted| *wanted != Ok(false)).unwrap_or(Ok(false))
    }

    /// Yields for each record whether it matches. Yields nothing if a search of the payload rules out any match.
    fn match_each<'a>(
        &'a self,
        header: &BatchHeader,
        plain: &'a [u8],
        from: i64,
    ) -> impl Iterator<Item = Result<bool, BatchError>> + 'a {
        let header = *header;
        CandidateRecords::new(&self.condition, &header, plain).map(move |candidate| {
            candidate.map(|(record, _)| record.offset(&header) >= from && self.wants(&record))
        })
    }
}

#[cfg(test)]
mod tests;
