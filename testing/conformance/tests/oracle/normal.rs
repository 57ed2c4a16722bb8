//! Normalizes fields that always differ between two brokers. Each rule names its field and says which values it takes
//! for the same; whatever no rule names is compared as it is, messages too.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

/// An hour, in milliseconds: a time that near is a clock's.
const NEAR_MS: i64 = 3_600_000;

/// Arrays whose order Kafka leaves to its hash maps: API, field, and what to sort by.
const UNORDERED: &[(&str, &str)] = &[
    ("CreateTopics", "topics"),
    ("CreatePartitions", "results"),
    ("DeleteTopics", "responses"),
    ("DeleteRecords", "topics"),
    ("DeleteRecords", "partitions"),
    ("DeleteGroups", "results"),
    ("DescribeConfigs", "results"),
    ("DescribeConfigs", "configs"),
    ("AlterConfigs", "responses"),
    ("IncrementalAlterConfigs", "responses"),
    ("AlterReplicaLogDirs", "results"),
    ("AlterReplicaLogDirs", "partitions"),
    ("DescribeLogDirs", "topics"),
    ("DescribeLogDirs", "partitions"),
    ("Fetch", "responses"),
    ("Fetch", "partitions"),
    ("JoinGroup", "members"),
    ("DescribeGroups", "members"),
    ("ConsumerGroupHeartbeat", "topicPartitions"),
    ("ConsumerGroupDescribe", "members"),
    ("ConsumerGroupDescribe", "subscribedTopicNames"),
    ("ConsumerGroupDescribe", "topicPartitions"),
    ("ShareGroupDescribe", "members"),
    ("StreamsGroupDescribe", "members"),
    ("ListGroups", "groups"),
    ("ListConfigResources", "configResources"),
    ("AlterClientQuotas", "entity"),
    ("DescribeClientQuotas", "entries"),
    ("DescribeClientQuotas", "entity"),
    ("DescribeClientQuotas", "values"),
    ("ListOffsets", "topics"),
    ("ListOffsets", "partitions"),
    ("Metadata", "topics"),
    ("Metadata", "partitions"),
    ("OffsetCommit", "topics"),
    ("OffsetCommit", "partitions"),
    ("OffsetFetch", "topics"),
    ("OffsetFetch", "partitions"),
    ("OffsetDelete", "topics"),
    ("OffsetDelete", "partitions"),
    ("OffsetForLeaderEpoch", "topics"),
    ("OffsetForLeaderEpoch", "partitions"),
    ("Produce", "responses"),
    ("Produce", "partitionResponses"),
    ("AddPartitionsToTxn", "resultsByTopicV3AndBelow"),
    ("AddPartitionsToTxn", "resultsByPartition"),
    ("DescribeProducers", "topics"),
    ("DescribeProducers", "partitions"),
    ("Metadata", "brokers"),
    ("Metadata", "isrNodes"),
    ("DescribeTopicPartitions", "isrNodes"),
    ("DescribeCluster", "brokers"),
    ("DescribeQuorum", "currentVoters"),
    ("DescribeQuorum", "nodes"),
    ("Tool", "rows"),
    ("Tool", "brokers"),
    ("Tool", "isrNodes"),
    ("Tool", "currentVoters"),
];

/// The fields that contain broker ids.
const BROKER_IDS: &[&str] = &[
    "nodeId",
    "brokerId",
    "leaderId",
    "replicaId",
    "replicaNodes",
    "isrNodes",
    "offlineReplicas",
    "eligibleLeaderReplicas",
    "lastKnownElr",
    "replicas",
    "addingReplicas",
    "removingReplicas",
];

/// The words in a message that are followed by a broker id.
const BEFORE_BROKER_IDS: &[&str] = &["broker id ", "expected ", "received "];

/// A broker of a cluster. Elections decide which id has which role, so ids and ports are compared by role.
#[derive(Debug, Clone)]
pub(crate) struct KnownBroker {
    pub(crate) id: i64,
    pub(crate) port: u16,
    pub(crate) role: &'static str,
    pub(crate) is_fenced: bool,
}

/// The facts about its broker that a run knows.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// Its port.
    pub(crate) port: u16,
    /// The end of every name that this run made.
    pub(crate) suffix: String,
    /// Ids of topics, and what they are called.
    pub(crate) ids: BTreeMap<String, String>,
    /// The leader epoch of new topics: Kafka counts a partition's leaders, Klamm the owners of a shard.
    pub(crate) epoch: Option<i64>,
    /// All brokers of its cluster. Empty for a single broker.
    pub(crate) brokers: Vec<KnownBroker>,
    /// Names that differ between the clusters, because they were chosen for their coordinator, and their replacements.
    pub(crate) aliases: BTreeMap<String, String>,
}

impl Known {
    /// The response of an API without what differs by nature.
    pub(crate) fn normal(&self, api: &str, field: &str, value: Value) -> Value {
        match value {
            // Where it names no leader, Kafka sends zeros, which is also the epoch of its new topics.
            Value::Object(fields)
                if field == "currentLeader"
                    && api.starts_with("Share")
                    && fields["leaderId"].as_i64() < Some(1) =>
            {
                json!("no leader")
            }
            Value::Object(fields) => {
                let each = |(name, value): (String, Value)| {
                    let value = self.normal(api, &name, value);
                    (name, value)
                };
                fields.into_iter().map(each).collect::<serde_json::Map<_, _>>().into()
            }
            Value::Array(items) if field == "apiKeys" => Self::by_key(&items),
            // Which partitions a member gets is the assignor's choice.
            Value::Array(items)
                if field == "partitions"
                    && (api.starts_with("ConsumerGroup") || api.starts_with("ShareGroup")) =>
            {
                json!(format!("{} of them", items.len()))
            }
            Value::Array(items) => {
                // Configurations that are Klamm's own.
                let own = |item: &Value| item["name"].as_str().is_some_and(|name| name.starts_with("klamm."));
                let items = items.into_iter().filter(|item| !own(item));
                let mut items: Vec<_> = items.map(|item| self.normal(api, field, item)).collect();
                if UNORDERED.contains(&(api, field)) {
                    items.sort_by_cached_key(|item| {
                        (item["name"].to_string(), item["nodeId"].to_string(), item.to_string())
                    });
                }
                items.into()
            }
            Value::Number(number) => match number.as_i64() {
                Some(number) => {
                    self.in_cluster(api, field, number).unwrap_or_else(|| self.number(api, field, number))
                }
                None => number.into(),
            },
            Value::String(text) => self.text(field, &text).into(),
            other => other,
        }
    }

    /// APIs by their number, so that each is compared by itself.
    fn by_key(apis: &[Value]) -> Value {
        let range = |api: &Value| {
            (api["apiKey"].to_string(), json!(format!("{}-{}", api["minVersion"], api["maxVersion"])))
        };
        apis.iter().map(range).collect::<serde_json::Map<_, _>>().into()
    }

    /// Returns the replacement of a number that differs by nature only in a cluster.
    fn in_cluster(&self, api: &str, field: &str, number: i64) -> Option<Value> {
        if self.brokers.is_empty() {
            return None;
        }
        let broker = self.brokers.iter().find(|broker| broker.id == number);
        match field {
            _ if BROKER_IDS.contains(&field) => Some(json!(broker?.role)),
            // Kafka names a random unfenced broker, because clients can't reach its controllers.
            "controllerId" => {
                Some(json!(if broker?.is_fenced { "a fenced broker" } else { "an unfenced broker" }))
            }
            "port" => {
                let broker = self.brokers.iter().find(|broker| i64::from(broker.port) == number)?;
                Some(json!(format!("port of {}", broker.role)))
            }
            "coordinatorEpoch" if number >= 0 => Some(json!("an epoch")),
            "leaderEpoch" if matches!(api, "DescribeQuorum" | "DescribeShareGroupOffsets") => None,
            "leaderEpoch" if (0..self.epoch?).contains(&number) => Some(json!("an earlier epoch")),
            _ => None,
        }
    }

    /// Replaces the broker ids and ports in a text by their roles.
    fn with_roles(&self, field: &str, mut text: String) -> String {
        for KnownBroker { id, port, role, .. } in &self.brokers {
            if field == "resourceName" && text == id.to_string() {
                return (*role).into();
            }
            text = text.replace(&format!(":{port}"), &format!(":port of {role}"));
            for word in BEFORE_BROKER_IDS {
                text = text.replace(&format!("{word}{id}"), &format!("{word}{role}"));
            }
        }
        text
    }

    fn number(&self, api: &str, field: &str, number: i64) -> Value {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
        match field {
            "throttleTimeMs" => json!("any"),
            "highWatermark" | "logEndOffset" if api == "DescribeQuorum" && number > 0 => json!("an offset"),
            "leaderEpoch" if api == "DescribeQuorum" && number > 0 => json!("an epoch"),
            "leaderEpoch" if api == "DescribeQuorum" => json!(number),
            // Kafka sends 0 for every partition that has had one leader, and for unknown ones.
            "leaderEpoch" if api == "DescribeShareGroupOffsets" => json!("any"),
            "port" if number == i64::from(self.port) => json!("its port"),
            "leaderEpoch" | "currentLeaderEpoch" if Some(number) == self.epoch => json!("the epoch"),
            "producerId" if number >= 0 => json!("a producer id"),
            "sessionId" if number > 0 => json!("a session"),
            "totalBytes" | "usableBytes" | "partitionSize" if number > 0 => json!("bytes"),
            _ if (number - now).abs() < NEAR_MS => json!("now"),
            _ => json!(number),
        }
    }

    fn text(&self, field: &str, text: &str) -> String {
        match field {
            "clusterId" => "a cluster".into(),
            "tokenId" | "hmac" if !text.is_empty() => "a token".into(),
            "value" if text.starts_with('/') => "a folder".into(),
            "logDir" if text.starts_with('/') => "a folder".into(),
            "topicId" if text == "AAAAAAAAAAAAAAAAAAAAAA" => "none".into(),
            "memberId" | "leader" if is_base64_uuid(text) => "a generated id".into(),
            // The bounds count from the broker's time.
            "batchIndexErrorMessage" if text.contains(" within [") => {
                text.split('[').next().unwrap_or_default().into()
            }
            "topicId" => {
                self.ids.get(text).map_or("an id".into(), |name| format!("id of {}", self.unmarked(name)))
            }
            _ => {
                let text = self.with_roles(field, self.unmarked(text));
                let mut text = text.replace(&format!(":{}", self.port), ":its port");
                for (id, name) in &self.ids {
                    text = text.replace(id, &format!("id of {}", self.unmarked(name)));
                }
                without_uuids(&text)
            }
        }
    }

    fn unmarked(&self, text: &str) -> String {
        let text = self.aliases.iter().fold(text.to_owned(), |text, (name, alias)| text.replace(name, alias));
        text.replace(&self.suffix, "~")
    }
}

/// A consumer group's coordinator makes member ids of 22 digits of base64url.
fn is_base64_uuid(text: &str) -> bool {
    text.len() == 22 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// `8-4-4-4-12` hex digits are what makes a member id unique.
fn without_uuids(text: &str) -> String {
    let is_uuid = |part: &[u8]| {
        part.iter().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => *byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
    };
    match (0..text.len().saturating_sub(35)).find(|&at| is_uuid(&text.as_bytes()[at..at + 36])) {
        Some(at) => format!("{}UUID{}", &text[..at], without_uuids(&text[at + 36..])),
        None => text.into(),
    }
}
