//! A topic's schema requirements for its record keys or values.

/// How strictly records are validated (`klamm.key.schema.validation`, `klamm.value.schema.validation`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaValidation {
    /// No validation: any bytes are accepted.
    #[default]
    Off,
    /// A record must carry the id of a schema that is registered under its subject.
    Id,
    /// Like `Id`, and the record's payload must also conform to that schema.
    Payload,
}

/// How a record's subject is named, by one of Confluent's three strategies (`klamm.key.subject.strategy`, `klamm.value.subject.strategy`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    #[default]
    Topic,
    /// The full name of the record's type.
    Record,
    /// The topic name, a hyphen, and the full name of the record's type.
    TopicRecord,
}

/// The schema validation rule for a topic's keys or values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SchemaRule {
    /// How strictly records are validated.
    pub validation: SchemaValidation,
    /// How the subject of a record is determined.
    pub strategy: SubjectStrategy,
}

impl SchemaValidation {
    pub(super) fn parse(value: &str) -> Option<Self> {
        match value {
            "off" => Some(Self::Off),
            "id" => Some(Self::Id),
            "payload" => Some(Self::Payload),
            _ => None,
        }
    }
}

impl SubjectStrategy {
    pub(super) fn parse(value: &str) -> Option<Self> {
        match value {
            "topic" => Some(Self::Topic),
            "record" => Some(Self::Record),
            "topic-record" => Some(Self::TopicRecord),
            _ => None,
        }
    }
}
