//! Reads the headers with which a dead letter names its origin. No I/O.

use klamm_client::Record;

/// The headers that one kind of writer adds to its dead letters.
struct Convention {
    /// The starts of all of their names.
    prefixes: &'static [&'static str],
    /// The start of those that end with `topic`, `partition` and `offset`.
    origin: &'static str,
    /// Whether the numbers are big-endian bytes instead of text.
    is_binary: bool,
}

const SHARE_GROUP: &str = "__dlq.errors.";
const SPRING: &[&str] =
    &["kafka_dlt-", "kafka_original-", "kafka_exception-", "kafka_key-exception-", "retry_topic-"];
/// Share groups, Kafka Connect, Kafka Streams, Spring's retry topics and Spring's recoverer.
const CONVENTIONS: [Convention; 5] = [
    Convention { prefixes: &[SHARE_GROUP], origin: SHARE_GROUP, is_binary: false },
    Convention { prefixes: &["__connect.errors."], origin: "__connect.errors.", is_binary: false },
    Convention { prefixes: &["__streams.errors."], origin: "__streams.errors.", is_binary: false },
    Convention { prefixes: SPRING, origin: "kafka_original-", is_binary: true },
    Convention { prefixes: SPRING, origin: "kafka_dlt-original-", is_binary: true },
];

/// The place from which a dead letter came.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LetterOrigin {
    pub(crate) topic: String,
    /// Only Klamm's share groups name it.
    pub(crate) topic_id: Option<String>,
    /// The share group that has written the letter.
    pub(crate) group: Option<String>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    /// Whether the letter lacks the record's headers, and perhaps its key and value.
    pub(crate) is_incomplete: bool,
}

impl Convention {
    fn origin_of(&self, letter: &Record) -> Option<LetterOrigin> {
        // Spring appends its headers for each retry topic, so the first ones name the original record.
        let header = |suffix: &str| {
            letter
                .headers
                .iter()
                .find(|(name, _)| name.strip_prefix(self.origin) == Some(suffix))?
                .1
                .as_deref()
        };
        let number = |suffix| match header(suffix)? {
            bytes if !self.is_binary => std::str::from_utf8(bytes).ok()?.parse().ok(),
            &[a, b, c, d] => Some(i64::from(i32::from_be_bytes([a, b, c, d]))),
            bytes => Some(i64::from_be_bytes(bytes.try_into().ok()?)),
        };
        Some(LetterOrigin {
            topic: std::str::from_utf8(header("topic")?).ok()?.to_owned(),
            topic_id: header("klamm.topic.id").map(|id| String::from_utf8_lossy(id).into_owned()),
            group: header("group").map(|name| String::from_utf8_lossy(name).into_owned()),
            partition: number("partition")?.try_into().ok()?,
            offset: number("offset")?,
            is_incomplete: self.origin == SHARE_GROUP,
        })
    }
}

/// Returns a letter's origin, and removes the headers that describe its failure.
pub(crate) fn open(letter: &mut Record) -> Option<LetterOrigin> {
    let (prefixes, origin) =
        CONVENTIONS.iter().find_map(|one| Some((one.prefixes, one.origin_of(letter)?)))?;
    letter.headers.retain(|(name, _)| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
    Some(origin)
}

#[cfg(test)]
#[test]
fn finds_the_origin_in_text_and_in_bytes() {
    let connect = Record::new("x")
        .header("__connect.errors.topic", "orders")
        .header("__connect.errors.partition", "3")
        .header("__connect.errors.offset", "70");
    let spring = Record::new("x")
        .header("kafka_dlt-original-topic", "orders")
        .header("kafka_dlt-original-partition", 3_i32.to_be_bytes().to_vec())
        .header("kafka_dlt-original-offset", 70_i64.to_be_bytes().to_vec())
        .header("kafka_dlt-original-topic", "orders-retry")
        .header("kafka_dlt-exception-message", "no");
    let retried = Record::new("x")
        .header("kafka_original-topic", "orders")
        .header("kafka_original-partition", 3_i32.to_be_bytes().to_vec())
        .header("kafka_original-offset", 70_i64.to_be_bytes().to_vec())
        .header("retry_topic-attempts", 4_i32.to_be_bytes().to_vec());
    for letter in [connect, spring, retried] {
        let mut letter = letter.header("trace", "1");
        let origin = LetterOrigin {
            topic: "orders".into(),
            topic_id: None,
            group: None,
            partition: 3,
            offset: 70,
            is_incomplete: false,
        };
        assert_eq!((open(&mut letter), letter), (Some(origin), Record::new("x").header("trace", "1")));
    }
    assert_eq!(open(&mut Record::new("x").header("__dlq.errors.topic", "orders")), None);
}
