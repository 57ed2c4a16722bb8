//! Validates the keys and values of a batch against the schema registry, according to its topic's [`SchemaRule`]s. Null keys and values
//! pass.
//!
//! Contract: a record is refused for an unregistered schema only if this broker's image has caught up with the registry since the request
//! arrived. An image that may lag gives [`BatchRejection::registry_lagging`] instead. Each schema is looked up once per batch,
//! not once per record.

use std::{sync::Arc, time::Duration};

use klamm_env::Clock;
use klamm_protocol::ErrorCode;
use klamm_records::Record;
use klamm_registry::Registry;
use klamm_registry_api::{LoadError, SchemaCache, may_read_references, subject_has_schema};
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::{
    LogConfig, SchemaRule, SchemaValidation, SubjectStrategy,
    produce::{inflate_budget::DecompressionBudget, refusal::BatchRejection},
};

/// The check of a batch stops after this many invalid records.
const BAD_RECORDS_MAX: usize = 1000;
/// A record's error message is truncated to this many characters.
const RECORD_ERROR_CHARS_MAX: usize = 500;
/// The maximum number of schemas that are cached for one batch's keys, and separately for its values.
const CACHED_SCHEMAS_MAX: usize = 32;
/// The deadline for a request's schema checks, from its arrival. With some schemas a few bytes take milliseconds to validate, and a request
/// can have millions of bytes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The deadline is checked once per this many examined records, to avoid reading the clock for each.
const RECORDS_PER_CLOCK_READ: usize = 32;
/// A larger key or value can take seconds, so the deadline is checked before each.
const CHEAP_RECORD_BYTES_MAX: usize = 1 << 10;

/// This broker's view of the schema registry, with the request's context for validating against it.
#[derive(Clone, Copy)]
pub(crate) struct RegistryView<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) cache: &'a SchemaCache,
    /// True if `registry` has all schemas that were registered before the request arrived.
    pub(crate) is_current: bool,
    pub(crate) clock: &'a dyn Clock,
    /// When the request arrived, by the monotonic clock.
    pub(crate) arrived: Duration,
    /// Returns true if the producer may read the given subject.
    pub(crate) may_read: &'a dyn Fn(&str) -> bool,
}

impl RegistryView<'_> {
    fn is_timed_out(&self) -> bool {
        self.clock.monotonic() > self.arrived + CHECK_TIMEOUT
    }

    /// Returns true if a registration that this view has not seen yet could make the record valid.
    fn may_lag_behind(&self, violation: &SchemaViolation) -> bool {
        !self.is_current
            && match violation {
                SchemaViolation::Unframed(_) => false,
                SchemaViolation::Unregistered(_) => true,
                // The same id may name another schema in another context.
                _ => self.registry.contexts().any(|context| !context.is_empty()),
            }
    }
}

/// The reason why a record's key or value fails schema validation.
enum SchemaViolation {
    /// The payload has no valid schema id, either in its prefix or in a header.
    Unframed(Mismatch),
    /// The payload's schema is not registered under the expected subject.
    Unregistered(SchemaId),
    /// The payload does not match its schema.
    Nonconforming(SchemaId, Mismatch),
    /// The payload does not match a schema that the producer may not read, so the details are withheld.
    NonconformingRedacted(SchemaId),
    /// The stored schema can't be parsed.
    Unreadable(SchemaId, LoadError),
}

/// A schema that is confirmed to be registered under the expected subject.
struct RegisteredSchema<'a> {
    /// The subject's context, which is empty for the default context.
    context: &'a str,
    id: SchemaId,
    /// The parsed schema; None if validation needs only the id.
    schema: Option<Arc<Schema>>,
    /// The Protobuf message type that the subject was derived from. A record of another message type has a different subject.
    message: Option<String>,
    /// True if the producer may read the schema, and so may be told why a record does not match it.
    is_visible: bool,
}

/// The state of the schema validation for either the keys or the values of a batch.
struct KeyOrValueCheck<'a> {
    view: RegistryView<'a>,
    topic: &'a str,
    side: Side,
    rule: SchemaRule,
    /// The magic byte 0 and the last valid schema id. A payload with this prefix passes at once. Set only if the id is all that is checked.
    valid_prefix: Option<[u8; 5]>,
    registered: Vec<RegisteredSchema<'a>>,
}

/// The schema validation of one batch.
pub(crate) struct BatchSchemaCheck<'a> {
    keys: Option<KeyOrValueCheck<'a>>,
    values: Option<KeyOrValueCheck<'a>>,
    /// The index and the error message of each invalid record.
    record_errors: Vec<(i32, String)>,
    may_lag: bool,
    view: RegistryView<'a>,
    examined: usize,
    is_timed_out: bool,
}

impl<'a> BatchSchemaCheck<'a> {
    pub(crate) fn new(view: RegistryView<'a>, topic: &'a str, log: &LogConfig) -> Self {
        let side_check = |side, rule: SchemaRule| {
            let check =
                KeyOrValueCheck { view, topic, side, rule, valid_prefix: None, registered: Vec::new() };
            (rule.validation != SchemaValidation::Off).then_some(check)
        };
        let (keys, values) =
            (side_check(Side::Key, log.key_schema), side_check(Side::Value, log.value_schema));
        Self {
            keys,
            values,
            record_errors: Vec::new(),
            may_lag: false,
            view,
            examined: 0,
            is_timed_out: false,
        }
    }

    /// Validates the next record. In a batch from a client, a record's offset delta is its index.
    #[inline]
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        let passes = |check: &Option<KeyOrValueCheck<'_>>, payload: Option<&[u8]>| match (check, payload) {
            (Some(check), Some(payload)) => check.has_validated_schema_prefix(record, payload),
            _ => true,
        };
        if !(passes(&self.keys, record.key) && passes(&self.values, record.value)) {
            self.examine(record);
        }
    }

    #[inline(never)]
    fn examine(&mut self, record: &Record<'_>) {
        if self.may_lag || self.is_timed_out || self.record_errors.len() == BAD_RECORDS_MAX {
            return;
        }
        let is_large = [record.key, record.value]
            .into_iter()
            .flatten()
            .any(|payload| payload.len() > CHEAP_RECORD_BYTES_MAX);
        if is_large || self.examined.is_multiple_of(RECORDS_PER_CLOCK_READ) {
            self.is_timed_out = self.view.is_timed_out();
        }
        self.examined += 1;
        if self.is_timed_out {
            return;
        }
        for (check, payload) in [(&mut self.keys, record.key), (&mut self.values, record.value)] {
            let (Some(check), Some(payload)) = (check, payload) else { continue };
            if let Err(violation) = check.examine(check.header(record), payload) {
                // The search of the contexts stops at the deadline, so the record may be valid after all.
                self.is_timed_out = self.view.is_timed_out();
                if self.is_timed_out {
                    return;
                }
                self.may_lag = self.view.may_lag_behind(&violation);
                self.record_errors.push((
                    record.offset_delta,
                    format!("{:.RECORD_ERROR_CHARS_MAX$}", check.reason(&violation)),
                ));
                return;
            }
        }
    }

    /// Returns true if a record with this key and value, and without headers, passes validation.
    pub(crate) fn accepts(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> bool {
        [(&mut self.keys, key), (&mut self.values, value)].into_iter().all(|side| match side {
            (Some(check), Some(payload)) => check.examine(None, payload).is_ok(),
            _ => true,
        })
    }

    /// Returns an error if any record was invalid, if the registry may lag, or if the deadline has passed.
    pub(crate) fn finish(mut self, budget: &mut DecompressionBudget) -> Result<(), BatchRejection> {
        if self.may_lag {
            return Err(BatchRejection::registry_lagging());
        }
        if self.is_timed_out && self.record_errors.is_empty() {
            let message = format!(
                "the records were not checked against their schemas within {} s; retry, or send smaller batches",
                CHECK_TIMEOUT.as_secs()
            );
            return Err(BatchRejection::new(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        let Some((index, first)) = self.record_errors.first() else { return Ok(()) };
        let message = match self.record_errors.len() {
            1 => format!("record {index}: {first}"),
            BAD_RECORDS_MAX => {
                format!("record {index}: {first} (at least {BAD_RECORDS_MAX} records are bad)")
            }
            count => format!("record {index}: {first} ({count} records are bad)"),
        };
        self.record_errors.retain(|_| budget.take_record_error());
        Err(BatchRejection {
            records: self.record_errors,
            ..BatchRejection::new(ErrorCode::INVALID_RECORD, message)
        })
    }
}

impl<'a> KeyOrValueCheck<'a> {
    #[inline]
    fn has_validated_schema_prefix(&self, record: &Record<'_>, payload: &[u8]) -> bool {
        self.valid_prefix.as_ref().is_some_and(|good| payload.first_chunk() == Some(good))
            && (record.headers.len() == 0 || self.header(record).is_none())
    }

    /// Returns the value of the record header that carries the schema id in place of the payload's prefix, if there is one.
    fn header<'r>(&self, record: &Record<'r>) -> Option<&'r [u8]> {
        let name = self.side.header().as_bytes();
        record.headers.filter(|(key, _)| *key == name).last()?.1
    }

    fn examine(&mut self, header: Option<&[u8]>, payload: &[u8]) -> Result<(), SchemaViolation> {
        let framed = FramedPayload::parse(payload, header).map_err(SchemaViolation::Unframed)?;
        let is_valid = |known: &RegisteredSchema<'_>| {
            known.matches_payload(&framed) && self.check_payload(known, &framed).is_ok()
        };
        let at = match self.registered.iter().position(is_valid) {
            Some(at) => at,
            None => {
                let found = self.search_contexts(&framed)?;
                self.registered.truncate(CACHED_SCHEMAS_MAX - 1);
                self.registered.push(found);
                self.registered.len() - 1
            }
        };
        if let RegisteredSchema { id: SchemaId::Id(id), message: None, .. } = self.registered[at]
            && self.rule.validation == SchemaValidation::Id
        {
            let [a, b, c, d] = id.to_be_bytes();
            self.valid_prefix = Some([0, a, b, c, d]);
        }
        Ok(())
    }

    /// Finds a registered schema that the payload is valid for. A record does not name its context, and each context has its own ids, so
    /// all contexts are tried, the default one first. The error is that of the first schema that the id names.
    fn search_contexts(&self, framed: &FramedPayload<'_>) -> Result<RegisteredSchema<'a>, SchemaViolation> {
        let mut first_violation = None;
        for context in self.view.registry.contexts() {
            match self
                .look_up_schema(context, framed)
                .and_then(|found| self.check_payload(&found, framed).map(|()| found))
            {
                Ok(found) => return Ok(found),
                Err(SchemaViolation::Unregistered(_)) => {}
                Err(violation) => drop(first_violation.get_or_insert(violation)),
            }
            if self.view.is_timed_out() {
                break;
            }
        }
        Err(first_violation.unwrap_or(SchemaViolation::Unregistered(framed.id)))
    }

    fn check_payload(
        &self,
        registered: &RegisteredSchema<'_>,
        framed: &FramedPayload<'_>,
    ) -> Result<(), SchemaViolation> {
        let (Some(schema), SchemaValidation::Payload) = (&registered.schema, self.rule.validation) else {
            return Ok(());
        };
        let RegistryView { registry, may_read, .. } = self.view;
        let to_violation = |mismatch| match registered.is_visible
            && may_read_references(registry, registered.context, framed.id, may_read)
        {
            true => SchemaViolation::Nonconforming(framed.id, mismatch),
            false => SchemaViolation::NonconformingRedacted(framed.id),
        };
        framed.check_header(schema.kind() == SchemaType::Protobuf).map_err(to_violation)?;
        schema.validate(&framed.body()).map_err(to_violation)
    }

    fn look_up_schema(
        &self,
        context: &'a str,
        framed: &FramedPayload<'_>,
    ) -> Result<RegisteredSchema<'a>, SchemaViolation> {
        let (RegistryView { registry, cache, .. }, id) = (self.view, framed.id);
        let by_topic = format!("{context}{}", self.side.subject(self.topic));
        if self.rule.strategy == SubjectStrategy::Topic {
            if !subject_has_schema(registry, &by_topic, id) {
                return Err(SchemaViolation::Unregistered(id));
            }
            let is_needed = self.rule.validation == SchemaValidation::Payload;
            let schema = is_needed.then(|| cache.get(registry, &by_topic, id)).transpose();
            let schema = schema.map_err(|error| SchemaViolation::Unreadable(id, error))?;
            // Permission to write to a topic includes permission to read the topic's own subjects.
            return Ok(RegisteredSchema { context, id, schema, message: None, is_visible: true });
        }
        // The topic's subject is passed only to select the context for the id.
        let schema = cache.get(registry, &by_topic, id).map_err(|_| SchemaViolation::Unregistered(id))?;
        // The schema may belong to another user, so the error must not reveal whether its type has a name.
        let name = schema.record_name(&framed.body()).ok_or(SchemaViolation::Unregistered(id))?;
        let subject = match self.rule.strategy {
            SubjectStrategy::TopicRecord => format!("{context}{}-{name}", self.topic),
            _ => format!("{context}{name}"),
        };
        if !subject_has_schema(registry, &subject, id) {
            return Err(SchemaViolation::Unregistered(id));
        }
        let message = (schema.kind() == SchemaType::Protobuf).then_some(name);
        Ok(RegisteredSchema {
            context,
            id,
            schema: Some(schema),
            message,
            is_visible: (self.view.may_read)(&subject),
        })
    }

    /// Formats a record's error message. It omits the record type of an unregistered schema, which the producer may not be allowed to read.
    fn reason(&self, violation: &SchemaViolation) -> String {
        let (side, topic) = (self.side.name(), self.topic);
        match violation {
            SchemaViolation::Unframed(mismatch) => {
                format!("the {side} needs a registered schema, but {mismatch}")
            }
            SchemaViolation::Unregistered(id) => {
                let subject = match self.rule.strategy {
                    SubjectStrategy::Topic => self.side.subject(topic),
                    SubjectStrategy::Record => "named after its record type".to_owned(),
                    SubjectStrategy::TopicRecord => format!("named after {topic} and its record type"),
                };
                format!("the {side} has schema {id}, which is not registered under the subject {subject}")
            }
            SchemaViolation::Nonconforming(id, mismatch) => {
                format!("the {side} does not fit schema {id}: {mismatch}")
            }
            SchemaViolation::NonconformingRedacted(id) => {
                format!(
                    "the {side} does not fit schema {id}; the reason needs the right to read it and its references"
                )
            }
            SchemaViolation::Unreadable(id, error) => {
                format!("the {side} has schema {id}, which can't be parsed: {error}")
            }
        }
    }
}

impl RegisteredSchema<'_> {
    /// Returns true if the payload has this schema id and, for Protobuf, the message type that this subject was derived from.
    fn matches_payload(&self, framed: &FramedPayload<'_>) -> bool {
        let name = || self.schema.as_ref().and_then(|schema| schema.record_name(&framed.body()));
        self.id == framed.id && (self.message.is_none() || name() == self.message)
    }
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression, Limits, RecordIter, single, validate};

    use super::*;
    use crate::produce::inflate_budget::OutOfFrameMemory;

    struct FixedClock(Duration);

    impl Clock for FixedClock {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            self.0
        }
    }

    #[test]
    fn timed_out_check_returns_a_retriable_error() {
        let mut builder = BatchBuilder::new(Compression::default());
        builder.push(1, None, Some(b"no id"), &[]);
        let plain =
            validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap().payload();
        let value_schema = SchemaRule { validation: SchemaValidation::Payload, ..SchemaRule::default() };
        let log = LogConfig { value_schema, ..LogConfig::default() };
        let (registry, cache) = (&Registry::default(), &SchemaCache::default());
        let codes = [CHECK_TIMEOUT, CHECK_TIMEOUT * 2].map(|now| {
            let clock = &FixedClock(now);
            let view = RegistryView {
                registry,
                cache,
                is_current: true,
                clock,
                arrived: Duration::ZERO,
                may_read: &|_| true,
            };
            let mut check = BatchSchemaCheck::new(view, "t", &log);
            RecordIter::new(&plain, 1).for_each(|record| check.add(&record.unwrap()));
            let refused = check.finish(&mut OutOfFrameMemory::default().budget(0)).unwrap_err();
            assert!(!refused.registry_may_lag, "catching up with the registry would not help");
            refused.code
        });
        assert_eq!(codes, [ErrorCode::INVALID_RECORD, ErrorCode::REQUEST_TIMED_OUT]);
    }

    #[test]
    fn an_unknown_schema_asks_for_a_catch_up_unless_the_registry_is_current() {
        let mut builder = BatchBuilder::new(Compression::default());
        builder.push(1, None, Some(&[0, 0, 0, 0, 7, 1]), &[]);
        let plain =
            validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap().payload();
        let value_schema = SchemaRule { validation: SchemaValidation::Id, ..SchemaRule::default() };
        let log = LogConfig { value_schema, ..LogConfig::default() };
        let (registry, cache) = (&Registry::default(), &SchemaCache::default());
        let (clock, arrived) = (&FixedClock(Duration::ZERO), Duration::ZERO);
        let refusals = [false, true].map(|is_current| {
            let view = RegistryView { registry, cache, is_current, clock, arrived, may_read: &|_| true };
            let mut check = BatchSchemaCheck::new(view, "t", &log);
            RecordIter::new(&plain, 1).for_each(|record| check.add(&record.unwrap()));
            let refused = check.finish(&mut OutOfFrameMemory::default().budget(0)).unwrap_err();
            (refused.code, refused.registry_may_lag)
        });
        assert_eq!(refusals, [(ErrorCode::REQUEST_TIMED_OUT, true), (ErrorCode::INVALID_RECORD, false)]);
    }
}
