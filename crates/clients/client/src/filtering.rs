//! The client's part of a record filter. The client checks fetched records once more, so that the result is the same with a broker that
//! does not filter. It has no schemas, so it leaves records with a schema to the broker.

use std::borrow::Cow;

use klamm_filter::{EncodedPayload, Filter, NotReady, PayloadDecoder};
use klamm_protocol::ErrorCode;
use klamm_records::{BatchBuilder, BatchError, Compression, HEAD_BYTES, HeaderRef, RecordIter};

use crate::{Error, Record, Result};

/// The code with which a broker reports that a filter can't get a record's schema.
pub(crate) const REGISTRY_UNAVAILABLE: ErrorCode = ErrorCode::REPLICA_NOT_AVAILABLE;

/// A decoder that fails for every payload, so that a filter reports when it needs a schema.
pub(crate) struct WithoutRegistry;

impl PayloadDecoder for WithoutRegistry {
    fn decode<'a>(&self, _: &EncodedPayload<'a>) -> std::result::Result<Cow<'a, [u8]>, NotReady> {
        Err(NotReady)
    }
}

/// A decoder that takes its results from a record that is already decoded.
struct AlreadyDecoded<'a>(&'a Record);

impl PayloadDecoder for AlreadyDecoded<'_> {
    fn decode<'a>(&self, payload: &EncodedPayload<'a>) -> std::result::Result<Cow<'a, [u8]>, NotReady> {
        let json = if payload.is_key { &self.0.key } else { &self.0.value };
        Ok(json.as_ref().map_or(Cow::Borrowed(payload.bytes), |json| Cow::Owned(json.to_vec())))
    }
}

impl Record {
    /// Whether this stored record matches a filter. `decoded` is the same record with JSON in place of each key or value that has a schema.
    ///
    /// # Errors
    /// If the record is too large for a batch.
    pub fn matches(&self, filter: &Filter, decoded: &Self) -> Result<bool> {
        let invalid = |error: BatchError| Error::Other(format!("a record can't be filtered: {error}"));
        let headers: Vec<HeaderRef<'_>> =
            self.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
        // A filter reads records in their stored encoding.
        let mut batch = BatchBuilder::new(Compression::default());
        batch.push(0, self.key.as_deref(), self.value.as_deref(), &headers);
        let batch = batch.build().map_err(invalid)?;
        let record = RecordIter::new(&batch[HEAD_BYTES..], 1).next().transpose().map_err(invalid)?;
        Ok(record.is_some_and(|record| filter.wants_decoded(&record, &AlreadyDecoded(decoded)) == Ok(true)))
    }
}

/// Explains the error code of a filtered fetch. A Fetch response has no field for a message.
pub(crate) fn error_hint(filter: &Filter, code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::INVALID_REQUEST => Some("the broker can't read the condition, and its log says why"),
        REGISTRY_UNAVAILABLE if filter.decodes() => Some(
            "the condition needs a record's schema, and the schema registry lacks it or can't be reached; the broker's log says which. \
             [undecodable=skip] before the condition leaves out records with unknown schemas",
        ),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED if filter.decodes() => Some(
            "this needs the right to read the topic, and a condition on fields needs the right to read the records' schemas",
        ),
        _ => None,
    }
}
