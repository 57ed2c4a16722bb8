//! Record filters, written as SQL conditions: `header.region = 'eu' and value.total > 100`. The crate does no I/O.
//!
//! Contract: conditions have SQL's semantics, and a missing header, key, value or field is NULL. If a record has several headers with the
//! same name, it is enough that one of them matches. A batch without matches is often recognized without parsing its records, by searching
//! the uncompressed payload for bytes that every matching record must contain.
//!
//! Code map: `options` and `token` split the text, and `parse` builds a `condition`, which evaluates records. `predicate` tests a `field`:
//! `like` with a pattern, and `comparison` with text, a `number` or a `timestamp`. `decoded` gets JSON from a [`PayloadDecoder`], in which
//! `json` finds each `path`. `records` reads a batch, and `steps` filters it incrementally.

mod comparison;
mod condition;
mod decoded;
mod field;
mod json;
mod like;
mod number;
mod options;
mod parse;
mod path;
mod predicate;
mod records;
mod steps;
mod timestamp;
mod token;

use std::{fmt, str::FromStr};

use bytes::Bytes;
use klamm_records::{BatchError, BatchHeader, Record};
use winnow::stream::Offset;

use crate::{
    condition::Condition,
    decoded::{DecodedRecord, NoSchemas, Projection},
    records::CandidateRecords,
};
pub use crate::{
    decoded::{EncodedPayload, NotReady, PayloadDecoder},
    json::compact_json,
    steps::IncrementalFilter,
};

/// The maximum length of a condition's text, in bytes.
pub const TEXT_BYTES_MAX: usize = 4096;

/// A condition on records.
#[derive(Debug, Clone)]
pub struct Filter {
    text: String,
    condition: Condition,
    /// The parts of the decoded key and of the decoded value that the condition reads.
    projections: Box<[Projection; 2]>,
    options: options::Options,
}

/// The reason why a text is not a valid condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; a condition is like header.region = 'eu' and value.total > 100")]
pub struct FilterError {
    cause: String,
    position: Option<usize>,
}

impl FilterError {
    /// An error at the start of `slice`, which must be a subslice of `text`. Characters count from 1.
    pub(crate) fn at(text: &str, slice: &str, cause: &str) -> Self {
        let position = text[..slice.offset_from(&text)].chars().count() + 1;
        Self { cause: format!("{cause} (at character {position})"), position: Some(position) }
    }

    /// An error that concerns the whole condition.
    pub(crate) fn new(cause: String) -> Self {
        Self { cause, position: None }
    }

    /// Returns the number of the character at which the error is, counted from 1, unless the error concerns the whole condition.
    pub fn position(&self) -> Option<usize> {
        self.position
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
        parse::filter(text)
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Filter {
    /// Whether a record matches the filter. No schemas are known here, so only plain JSON has fields: see [`Self::wants_decoded`].
    pub fn wants(&self, record: &Record<'_>) -> bool {
        self.wants_decoded(record, &NoSchemas) == Ok(true)
    }

    /// Whether a record matches the filter. `decoder` decodes its key and value if they have a schema and the condition needs them.
    ///
    /// # Errors
    /// If the decoder fails.
    pub fn wants_decoded(&self, record: &Record<'_>, decoder: &dyn PayloadDecoder) -> Result<bool, NotReady> {
        let mut decoded = DecodedRecord::new(&self.projections, decoder);
        Ok(self.condition.holds(record, &mut decoded, usize::MAX)? == Some(true))
    }

    /// Whether the condition reads the text or the fields of a decoded key or value.
    pub fn decodes(&self) -> bool {
        self.projections.iter().any(|projection| projection.needs_text || projection.needs_fields())
    }

    /// Whether the condition treats all records of a key alike.
    pub fn reads_only_keys(&self) -> bool {
        self.condition.reads_only_keys()
    }

    /// Returns the registry context that the option `[context=NAME]` names, without its dot. It is empty for the default context.
    pub fn schema_context(&self) -> Option<&str> {
        self.options.schema_context.as_deref()
    }

    /// Whether the option `[undecodable=skip]` leaves out the records that can't be decoded.
    pub fn skips_undecodable(&self) -> bool {
        self.options.skips_undecodable
    }

    /// Whether the filter can't judge a payload without its schema. A search with `[decoded]` is content with the stored text.
    pub fn needs_schema_of(&self, payload: &EncodedPayload<'_>) -> bool {
        !self.options.skips_undecodable && (payload.needs_fields || !self.options.likes_decoded_text)
    }

    /// Returns the filter with the option `[context=NAME]`, if it decodes records.
    ///
    /// # Errors
    /// If the filter names another context, or the name can't be written in a condition.
    pub fn in_schema_context(self, context: &str) -> Result<Self, FilterError> {
        if !self.decodes() {
            return Ok(self);
        }
        let name = options::context_name(context).map_err(|cause| FilterError::new(cause.to_owned()))?;
        format!("[context=.{name}]{self}").parse()
    }

    /// Returns the filter with the option `[decoded]`, with which `key like` and `value like` also match the decoded text. Returns `None`
    /// if that would change nothing.
    pub fn with_decoded_like(&self) -> Option<Self> {
        let widened: Self = format!("[decoded]{self}").parse().ok()?;
        (widened.condition.comparison_count() > self.condition.comparison_count()).then_some(widened)
    }

    /// Returns the number of record bytes that this filter processes in about a millisecond in the worst case. A task on an I/O thread
    /// should not filter more between two yields.
    pub fn inline_bytes_max(&self) -> usize {
        // Each comparison reads a record once at most.
        (256 << 10) / self.condition.comparison_count().max(1)
    }

    /// Selects the matching records of a batch whose offsets are at least `from`. `plain` is the batch's uncompressed payload, after its
    /// header. Like [`Self::wants`], it knows no schemas.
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
        self.pick_decoded_in_steps(header, plain, from, whole_batches, &NoSchemas)
    }

    /// Works like [`Self::pick_in_steps`], and decodes keys and values with `decoder`. A step ends whenever the decoder is not ready.
    pub fn pick_decoded_in_steps<'a>(
        &'a self,
        header: &'a BatchHeader,
        plain: &'a [u8],
        from: i64,
        whole_batches: bool,
        decoder: &'a dyn PayloadDecoder,
    ) -> IncrementalFilter<'a> {
        let decoded = DecodedRecord::new(&self.projections, decoder);
        IncrementalFilter::new(
            &self.condition,
            decoded,
            (header, plain),
            from,
            whole_batches,
            steps::STEP_BYTES,
        )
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
        let (header, mut decoded) = (*header, DecodedRecord::new(&self.projections, &NoSchemas));
        CandidateRecords::new(&self.condition, &header, plain).map(move |candidate| {
            let (record, _) = candidate?;
            Ok(record.offset(&header) >= from
                && self.condition.holds(&record, &mut decoded, usize::MAX) == Ok(Some(true)))
        })
    }
}

#[cfg(test)]
mod tests;
