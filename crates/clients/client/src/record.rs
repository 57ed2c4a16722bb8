//! A record as programs see it: owned, with its place.

use std::borrow::Cow;

use bytes::Bytes;

/// A topic and a partition of it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
}

impl TopicPartition {
    /// Of a topic by its name.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}[{}]", self.topic, self.partition)
    }
}

/// Where a producer's user has a record from; named when the record fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Origin {
    /// The number of the input, such as a file.
    pub input: usize,
    /// The number of the record in it.
    pub line: u64,
}

/// A header's key and value.
pub type Header = (String, Option<Bytes>);

/// A record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its offset; what a producer sets does not matter.
    pub offset: i64,
    /// Milliseconds since 1970. -1 for none; a producer makes it now.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone where topics are compacted.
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
    /// A record with this value.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self { value: Some(value.into()), ..Self::default() }
    }

    /// The same, with this key.
    pub fn key(self, key: impl Into<Bytes>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// The same, at this time if it has none.
    pub(crate) fn with_time(&self, now_ms: i64) -> Cow<'_, Self> {
        match self.timestamp_ms {
            -1 => Cow::Owned(Self { timestamp_ms: now_ms, ..self.clone() }),
            _ => Cow::Borrowed(self),
        }
    }

    /// The same, with one header more.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// About how many bytes it takes in a batch, at most.
    pub fn bytes_max(&self) -> usize {
        let field = |bytes: Option<usize>| 5 + bytes.unwrap_or_default();
        let headers = self.headers.iter();
        let headers: usize =
            headers.map(|(key, value)| 5 + key.len() + field(value.as_ref().map(Bytes::len))).sum();
        26 + field(self.key.as_ref().map(Bytes::len)) + field(self.value.as_ref().map(Bytes::len)) + headers
    }
}
