//! Checks the keys and values of a batch against the schema registry, as its topic's [`SchemaRule`]s say. Null keys and values pass.
//!
//! Contract: a record is refused for a schema that its subject lacks only by an image that has caught up since the request arrived. An
//! image that may lag gives [`Refused::lagging`] instead. The registry is asked once for each schema of a batch, and not for each record.

use std::{sync::Arc, time::Duration};

use klamm_env::Clock;
use klamm_protocol::ErrorCode;
use klamm_records::Record;
use klamm_registry::Registry;
use klamm_registry_api::{LoadError, SchemaCache, has_schema, may_read_references};
use klamm_schema::{Framed, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::{
    LogConfig, SchemaRule, SchemaValidation, SubjectStrategy,
    produce::{inflate_budget::InflateBudget, refusal::Refused},
};

/// The check of a batch ends after so many bad records.
const BAD_RECORDS_MAX: usize = 1000;
/// The characters of a record's error.
const REASON_CHARS_MAX: usize = 500;
/// The schemas that are remembered of one batch's keys, and of its values.
const REMEMBERED_MAX: usize = 32;
/// The checks of a request end so long after its arrival. A schema may make a few bytes cost milliseconds, and a request has millions.
const CHECK_MAX: Duration = Duration::from_secs(30);
/// The clock is read once for so many records that are examined.
const RECORDS_PER_CLOCK_READ: usize = 32;

/// The registry, as this broker knows it.
#[derive(Clone, Copy)]
pub(crate) struct RegistryView<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) cache: &'a SchemaCache,
    /// Whether it has all schemas that were registered before the request arrived.
    pub(crate) is_current: bool,
    pub(crate) clock: &'a dyn Clock,
    /// When the request arrived, by the monotonic clock.
    pub(crate) arrived: Duration,
    /// Whether the producer may read a subject.
    pub(crate) may_read: &'a dyn Fn(&str) -> bool,
}

/// Why a key or value is refused.
enum Fault {
    /// It names no schema.
    Unframed(Mismatch),
    /// Its subject lacks the schema that it names.
    Unregistered(SchemaId),
    /// It does not fit the schema.
    Misfit(SchemaId, Mismatch),
    /// It does not fit a schema that the producer may not read.
    HiddenMisfit(SchemaId),
    /// The stored schema can't be parsed.
    Unreadable(SchemaId, LoadError),
}

/// A schema that was found under its subject.
struct Registered {
    id: SchemaId,
    /// None if no record needs more than the id.
    schema: Option<Arc<Schema>>,
    /// The Protobuf message that named the subject. A record with another message has another subject.
    message: Option<String>,
    /// Whether the producer may read the schema, and so learn why a record does not fit it.
    is_visible: bool,
}

/// The check of a batch's keys, or of its values.
struct SideCheck<'a> {
    view: RegistryView<'a>,
    topic: &'a str,
    side: Side,
    rule: SchemaRule,
    /// The byte 0 and the last good id, if those are all that a record needs.
    good_prefix: Option<[u8; 5]>,
    registered: Vec<Registered>,
}

/// The check of one batch.
pub(crate) struct SchemaCheck<'a> {
    keys: Option<SideCheck<'a>>,
    values: Option<SideCheck<'a>>,
    /// The index of each bad record, and the reason.
    bad: Vec<(i32, String)>,
    may_lag: bool,
    view: RegistryView<'a>,
    examined: usize,
    is_late: bool,
}

impl<'a> SchemaCheck<'a> {
    pub(crate) fn new(view: RegistryView<'a>, topic: &'a str, log: &LogConfig) -> Self {
        let of = |side, rule: SchemaRule| {
            let check = SideCheck { view, topic, side, rule, good_prefix: None, registered: Vec::new() };
            (rule.validation != SchemaValidation::Off).then_some(check)
        };
        let (keys, values) = (of(Side::Key, log.key_schema), of(Side::Value, log.value_schema));
        Self { keys, values, bad: Vec::new(), may_lag: false, view, examined: 0, is_late: false }
    }

    /// Takes the next record of a client's batch, whose offset deltas are the indexes.
    #[inline]
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        let passes = |check: &Option<SideCheck<'_>>, payload: Option<&[u8]>| match (check, payload) {
            (Some(check), Some(payload)) => check.has_good_prefix(record, payload),
            _ => true,
        };
        if !(passes(&self.keys, record.key) && passes(&self.values, record.value)) {
            self.examine(record);
        }
    }

    #[inline(never)]
    fn examine(&mut self, record: &Record<'_>) {
        if self.may_lag || self.is_late || self.bad.len() == BAD_RECORDS_MAX {
            return;
        }
        if self.examined.is_multiple_of(RECORDS_PER_CLOCK_READ) {
            self.is_late = self.view.clock.monotonic() > self.view.arrived + CHECK_MAX;
        }
        self.examined += 1;
        if self.is_late {
            return;
        }
        for (check, payload) in [(&mut self.keys, record.key), (&mut self.values, record.value)] {
            let (Some(check), Some(payload)) = (check, payload) else { continue };
            if let Err(fault) = check.examine(check.header(record), payload) {
                self.may_lag = matches!(fault, Fault::Unregistered(_)) && !check.view.is_current;
                self.bad.push((record.offset_delta, format!("{:.REASON_CHARS_MAX$}", check.reason(&fault))));
                return;
            }
        }
    }

    /// Whether a record without headers passes.
    pub(crate) fn accepts(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> bool {
        [(&mut self.keys, key), (&mut self.values, value)].into_iter().all(|side| match side {
            (Some(check), Some(payload)) => check.examine(None, payload).is_ok(),
            _ => true,
        })
    }

    /// Refuses the batch if a record is bad.
    pub(crate) fn finish(mut self, budget: &mut InflateBudget) -> Result<(), Refused> {
        if self.may_lag {
            return Err(Refused::lagging());
        }
        if self.is_late && self.bad.is_empty() {
            let why = format!(
                "the records were not checked against their schemas within {} s; retry, or send smaller batches",
                CHECK_MAX.as_secs()
            );
            return Err(Refused::new(ErrorCode::REQUEST_TIMED_OUT, why));
        }
        let Some((index, first)) = self.bad.first() else { return Ok(()) };
        let why = match self.bad.len() {
            1 => format!("record {index}: {first}"),
            BAD_RECORDS_MAX => {
                format!("record {index}: {first} (at least {BAD_RECORDS_MAX} records are bad)")
            }
            count => format!("record {index}: {first} ({count} records are bad)"),
        };
        self.bad.retain(|_| budget.reports());
        Err(Refused { records: self.bad, ..Refused::new(ErrorCode::INVALID_RECORD, why) })
    }
}

impl SideCheck<'_> {
    #[inline]
    fn has_good_prefix(&self, record: &Record<'_>, payload: &[u8]) -> bool {
        self.good_prefix.as_ref().is_some_and(|good| payload.first_chunk() == Some(good))
            && (record.headers.len() == 0 || self.header(record).is_none())
    }

    /// The header that names the schema in place of the payload's first bytes.
    fn header<'r>(&self, record: &Record<'r>) -> Option<&'r [u8]> {
        let name = self.side.header().as_bytes();
        record.headers.filter(|(key, _)| *key == name).last()?.1
    }

    fn examine(&mut self, header: Option<&[u8]>, payload: &[u8]) -> Result<(), Fault> {
        let framed = Framed::parse(payload, header).map_err(Fault::Unframed)?;
        let known = self.registered.iter().position(|known| known.covers(&framed));
        let at = match known {
            Some(at) => at,
            None => {
                let found = self.look_up(&framed)?;
                self.registered.truncate(REMEMBERED_MAX - 1);
                self.registered.push(found);
                self.registered.len() - 1
            }
        };
        match (&self.registered[at], self.rule.validation) {
            (Registered { schema: Some(schema), is_visible, .. }, SchemaValidation::Payload) => {
                let RegistryView { registry, may_read, .. } = self.view;
                let misfit =
                    |mismatch| match *is_visible && may_read_references(registry, framed.id, may_read) {
                        true => Fault::Misfit(framed.id, mismatch),
                        false => Fault::HiddenMisfit(framed.id),
                    };
                framed.check_header(schema.kind() == SchemaType::Protobuf).map_err(misfit)?;
                schema.validate(&framed.body()).map_err(misfit)?;
            }
            (Registered { id: SchemaId::Id(id), message: None, .. }, _) => {
                let [a, b, c, d] = id.to_be_bytes();
                self.good_prefix = Some([0, a, b, c, d]);
            }
            _ => {}
        }
        Ok(())
    }

    fn look_up(&self, framed: &Framed<'_>) -> Result<Registered, Fault> {
        let (RegistryView { registry, cache, .. }, id) = (self.view, framed.id);
        let by_topic = self.side.subject(self.topic);
        if self.rule.strategy == SubjectStrategy::Topic {
            if !has_schema(registry, &by_topic, id) {
                return Err(Fault::Unregistered(id));
            }
            let is_needed = self.rule.validation == SchemaValidation::Payload;
            let schema = is_needed.then(|| cache.get(registry, &by_topic, id)).transpose();
            let schema = schema.map_err(|why| Fault::Unreadable(id, why))?;
            // The right to write a topic includes the right to read its own subjects.
            return Ok(Registered { id, schema, message: None, is_visible: true });
        }
        // The subject only says that the id is one of the default context.
        let schema = cache.get(registry, &by_topic, id).map_err(|_| Fault::Unregistered(id))?;
        // The id may be anyone's, so the error must not say whether its type has a name.
        let name = schema.record_name(&framed.body()).ok_or(Fault::Unregistered(id))?;
        let subject = match self.rule.strategy {
            SubjectStrategy::TopicRecord => format!("{}-{name}", self.topic),
            _ => name.clone(),
        };
        if !has_schema(registry, &subject, id) {
            return Err(Fault::Unregistered(id));
        }
        let message = (schema.kind() == SchemaType::Protobuf).then_some(name);
        Ok(Registered { id, schema: Some(schema), message, is_visible: (self.view.may_read)(&subject) })
    }

    /// It does not name the type of an unregistered schema: the producer may have no right to read that.
    fn reason(&self, fault: &Fault) -> String {
        let (side, topic) = (self.side.name(), self.topic);
        match fault {
            Fault::Unframed(mismatch) => format!("the {side} needs a registered schema, but {mismatch}"),
            Fault::Unregistered(id) => {
                let subject = match self.rule.strategy {
                    SubjectStrategy::Topic => self.side.subject(topic),
                    SubjectStrategy::Record => "named after its record type".to_owned(),
                    SubjectStrategy::TopicRecord => format!("named after {topic} and its record type"),
                };
                format!("the {side} has schema {id}, which is not registered under the subject {subject}")
            }
            Fault::Misfit(id, mismatch) => format!("the {side} does not fit schema {id}: {mismatch}"),
            Fault::HiddenMisfit(id) => {
                format!(
                    "the {side} does not fit schema {id}; the reason needs the right to read it and its references"
                )
            }
            Fault::Unreadable(id, why) => format!("the {side} has schema {id}, which can't be parsed: {why}"),
        }
    }
}

impl Registered {
    /// Whether a record has this schema and this subject.
    fn covers(&self, framed: &Framed<'_>) -> bool {
        let name = || self.schema.as_ref().and_then(|schema| schema.record_name(&framed.body()));
        self.id == framed.id && (self.message.is_none() || name() == self.message)
    }
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression, Limits, RecordIter, single, validate};

    use super::*;
    use crate::produce::inflate_budget::ExtraMemory;

    struct Stopped(Duration);

    impl Clock for Stopped {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            self.0
        }
    }

    #[test]
    fn a_check_that_is_late_refuses_retriably() {
        let mut builder = BatchBuilder::new(Compression::default());
        builder.push(1, None, Some(b"no id"), &[]);
        let plain =
            validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap().payload();
        let value_schema = SchemaRule { validation: SchemaValidation::Payload, ..SchemaRule::default() };
        let log = LogConfig { value_schema, ..LogConfig::default() };
        let (registry, cache) = (&Registry::default(), &SchemaCache::default());
        let codes = [CHECK_MAX, CHECK_MAX * 2].map(|now| {
            let clock = &Stopped(now);
            let view = RegistryView {
                registry,
                cache,
                is_current: true,
                clock,
                arrived: Duration::ZERO,
                may_read: &|_| true,
            };
            let mut check = SchemaCheck::new(view, "t", &log);
            RecordIter::new(&plain, 1).for_each(|record| check.add(&record.unwrap()));
            let refused = check.finish(&mut ExtraMemory::default().budget(0)).unwrap_err();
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
        let (clock, arrived) = (&Stopped(Duration::ZERO), Duration::ZERO);
        let refusals = [false, true].map(|is_current| {
            let view = RegistryView { registry, cache, is_current, clock, arrived, may_read: &|_| true };
            let mut check = SchemaCheck::new(view, "t", &log);
            RecordIter::new(&plain, 1).for_each(|record| check.add(&record.unwrap()));
            let refused = check.finish(&mut ExtraMemory::default().budget(0)).unwrap_err();
            (refused.code, refused.registry_may_lag)
        });
        assert_eq!(refusals, [(ErrorCode::REQUEST_TIMED_OUT, true), (ErrorCode::INVALID_RECORD, false)]);
    }
}
