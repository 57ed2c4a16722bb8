//! The client's owned record type, and the types that identify a record's partition and origin.

use std::borrow::Cow;

use bytes::Bytes;

/// Identifies a partition by topic name and index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates the identifier from a topic name and a partition index.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}[{}]", self.topic, self.partition)
    }
}

/// The position of a record in the caller's input. Delivery reports include it, so that the caller can identify a failed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Origin {
    /// The index of the input, such as a file.
    pub input: usize,
    /// The record's number within that input.
    pub line: u64,
}

/// A header's key and value.
pub type Header = (String, Option<Bytes>);

/// A Kafka record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset. A producer ignores this field.
    pub offset: i64,
    /// The timestamp, in milliseconds since 1970. -1 means none, and a producer replaces it with the current time.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<Header>,
}

impl Default for Record {
    fn default() -> Self {
        Self { offset: -1, timestamp_ms: -1, key: None, value: None, headers: Vec::new() }
    }
}

impl Record {
    /// Creates a record with this value.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self { value: Some(value.into()), ..Self::default() }
    }

    /// Sets the record's key.
    pub fn key(self, key: impl Into<Bytes>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Returns the record with `now_ms` as its timestamp if it has none, and otherwise unchanged.
    pub(crate) fn with_time(&self, now_ms: i64) -> Cow<'_, Self> {
        match self.timestamp_ms {
            -1 => Cow::Owned(Self { timestamp_ms: now_ms, ..self.clone() }),
            _ => Cow::Borrowed(self),
        }
    }

    /// Appends a header to the record.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// Returns an upper estimate of the record's size in a batch.
    pub fn bytes_max(&self) -> usize {
        let field = |bytes: Option<usize>| 5 + bytes.unwrap_or_default();
        let headers = self.headers.iter();
        let headers: usize =
            headers.map(|(key, value)| 5 + key.len() + field(value.as_ref().map(Bytes::len))).sum();
        26 + field(self.key.as_ref().map(Bytes::len)) + field(self.value.as_ref().map(Bytes::len)) + headers
    }
}
