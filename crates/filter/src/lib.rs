//! Which records a reader wants, as an SQL condition: `header.region = 'eu' and key like 'order-%'`. Pure.
//!
//! Contract: conditions mean what they mean in SQL, with NULL for a header, key or value that is not there. If a record has several
//! headers of a name, it is enough that one of them fits. A batch of which nothing is wanted is mostly recognised without a look at its records:
//! in an uncompressed payload, the bytes that a wanted record must have are searched for.
//!
//! Code map: `token` splits the text, `parse` builds a `condition`, which decides; `predicate` compares a `field` with text, `like` with a pattern.

mod condition;
mod field;
mod like;
mod parse;
mod predicate;
mod token;

use std::{fmt, str::FromStr};

use bytes::Bytes;
use klamm_records::{BatchError, BatchHeader, Record, RecordFault, RecordIter, without_in};
use winnow::stream::Offset;

use crate::condition::Condition;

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
        let wanted = self.wanted(header, plain, from).collect::<Result<Vec<_>, BatchError>>()?;
        if !wanted.contains(&true) {
            return Ok(Picked::Nothing);
        }
        let mut wanted = wanted.into_iter();
        let some = without_in(header, plain, None, |_, _| wanted.next() == Some(true))?;
        Ok(some.map_or(Picked::All, Picked::Some))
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
        let count = if self.condition.may_hold_in(plain) { header.record_count } else { 0 };
        let records = if count > 0 { plain } else { &[] };
        let (header, mut last) = (*header, -1);
        // Brokers take compressed batches unseen, whatever their records' offsets are.
        (0..).zip(RecordIter::new(records, count)).map(move |(index, record)| {
            let record = record?;
            if record.offset_delta <= last || record.offset_delta > header.last_offset_delta {
                return Err(BatchError::Record { index, fault: RecordFault::OffsetDelta });
            }
            last = record.offset_delta;
            Ok(record.offset(&header) >= from && self.wants(&record))
        })
    }
}

#[cfg(test)]
mod tests;
