//! What a topic demands of the schemas of its keys, or of its values.

/// `klamm.key.schema.validation`, or the same for values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaValidation {
    /// Any bytes pass.
    #[default]
    Off,
    /// A record names a schema of its subject.
    Id,
    /// It also fits that schema.
    Payload,
}

/// `klamm.key.subject.strategy`, or the same for values: Confluent's three subject name strategies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    #[default]
    Topic,
    /// The full name of the record's type.
    Record,
    /// The topic, a hyphen, and that name.
    TopicRecord,
}

/// The rule for a topic's keys, or for its values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SchemaRule {
    /// How much is checked.
    pub validation: SchemaValidation,
    /// Which subject a record belongs to.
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
