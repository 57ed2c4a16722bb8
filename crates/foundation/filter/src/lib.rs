//! Which records a reader wants, as an SQL condition: `header.region = 'eu' and key like 'order-%'`. Pure.
//!
//! Contract: conditions mean what they mean in SQL, with NULL for a header, key or value that is not there. If a record has several
//! headers of a name, it is enough that one of them fits. A batch of which nothing is wanted is mostly recognised without a look at its records:
//! in an uncompressed payload, the bytes that a wanted record must have are searched for.
//!
//! Code map: `token` splits the text, `parse` builds a `condition`, which decides; `predicate` compares a `field` with text, `like` with a pattern.
//! `records` reads a batch, and `steps` filters it in steps.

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

pub use crate::steps::Picking;
use crate::{condition::Condition, records::Candidates};

/// The longest text of a condition, in bytes.
pub const TEXT_BYTES_MAX: usize = 4096;

/// A condition on records.
#[derive(Debug, Clone)]
pub struct Filter {
    text: String,
    condition: Condition,
}

/// Why a text is no condition.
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

/// What a batch has for a reader.
#[derive(Debug, PartialEq, Eq)]
pub enum Picked {
    /// All of its records are wanted.
    All,
    /// None of them.
    Nothing,
    /// Some: a batch with these, at the same offsets.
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
    /// Whether a record is wanted.
    pub fn wants(&self, record: &Record<'_>) -> bool {
        self.condition.holds(record) == Some(true)
    }

    /// How many bytes of records this filter gets through in about a millisecond at worst. A task should not filter more between two
    /// yields on a thread that does I/O.
    pub fn inline_bytes_max(&self) -> usize {
        // Each comparison reads a record once at most.
        (256 << 10) / self.condition.comparisons().max(1)
    }

    /// Picks the wanted records of a batch, at this offset and after it. `plain` is what follows its head, uncompressed.
    ///
    /// # Errors
    /// If the batch is damaged.
    pub fn pick(&self, header: &BatchHeader, plain: &[u8], from: i64) -> Result<Picked, BatchError> {
        records::keep(header, plain, self.wanted(header, plain, from).collect::<Result<_, _>>()?)
    }

    /// [`Self::pick`] in short steps, for batches that may take long. With `whole_batches`, one wanted record gives [`Picked::All`].
    pub fn pick_in_steps<'a>(
        &'a self,
        header: &'a BatchHeader,
        plain: &'a [u8],
        from: i64,
        whole_batches: bool,
    ) -> Picking<'a> {
        Picking::new(&self.condition, (header, plain), from, whole_batches, steps::STEP_BYTES)
    }

    /// Whether a batch has a wanted record.
    ///
    /// # Errors
    /// As [`Self::pick`].
    pub fn is_in(&self, header: &BatchHeader, plain: &[u8], from: i64) -> Result<bool, BatchError> {
        let mut wanted = self.wanted(header, plain, from);
        wanted.find(|wanted| *wanted != Ok(false)).unwrap_or(Ok(false))
    }

    /// Of each record whether it is wanted; nothing if none can be.
    fn wanted<'a>(
        &'a self,
        header: &BatchHeader,
        plain: &'a [u8],
        from: i64,
    ) -> impl Iterator<Item = Result<bool, BatchError>> + 'a {
        let header = *header;
        Candidates::new(&self.condition, &header, plain).map(move |candidate| {
            candidate.map(|(record, _)| record.offset(&header) >= from && self.wants(&record))
        })
    }
}

#[cfg(test)]
mod tests;
