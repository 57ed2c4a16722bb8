//! Writes, reads and deletes records, and compares the offsets of the logs.
//!
//! If DeleteRecords cuts a batch during a transaction, Kafka's last stable offset is that batch's base offset, below the log start. Such an
//! offset counts as the log start.

use klamm_records::{BatchBuilder, Codec, Compression};
use serde_json::{Value, json};

use super::session::{Session, integer, items};
use super::steps::{PARTITIONS, Step, TOPICS};

pub(super) const HOUR_MS: i64 = 3_600_000;
pub(super) const RECORDS_PER_BATCH: i32 = 3;
/// The ages of records. They are even, and the limits of retention are odd, so no record expires during a seed.
const AGES_HOURS: [i64; 4] = [0, 2, 4, 6];
pub(super) const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

pub(super) fn batch_builder() -> BatchBuilder {
    BatchBuilder::new(Compression::of(Codec::None))
}

impl Session {
    pub(super) fn timestamp(&self, step: Step) -> i64 {
        self.start_ms - step.choose(0, &AGES_HOURS) * HOUR_MS
    }

    /// Completes a batch and produces it. Returns the partition's response.
    pub(super) fn send_batch(
        &self,
        (topic, partition): (&str, usize),
        mut batch: BatchBuilder,
        timestamp: i64,
        version: i16,
        transactional_id: Option<&str>,
    ) -> Value {
        for _ in 0..RECORDS_PER_BATCH {
            batch.push(timestamp, None, Some(b"value"), &[]);
        }
        let partitions = json!([{"index": partition, "records": batch.build().expect("a batch").to_vec()}]);
        let topics = json!([{"name": topic, "partitionData": partitions}]);
        let request =
            json!({"transactionalId": transactional_id, "acks": -1, "timeoutMs": 10000, "topicData": topics});
        // A quota may mute the connection after the response, so each batch has its own.
        self.connect().prepare("Produce", version, request)["responses"][0]["partitionResponses"][0].clone()
    }

    /// Produces a batch outside of a transaction, and returns its base offset.
    pub(super) fn append(&mut self, topic: usize, partition: usize, timestamp: i64) -> i64 {
        let response =
            self.send_batch((&self.topics[topic].name, partition), batch_builder(), timestamp, 9, None);
        self.keep("Produce", json!([response["errorCode"], response["baseOffset"]]));
        self.topics[topic].is_changed = true;
        integer(&response["baseOffset"])
    }

    pub(super) fn produce(&mut self, step: Step) {
        self.append(step.topic, step.partition, self.timestamp(step));
    }

    pub(super) fn delete_records(&mut self, step: Step) {
        let topics =
            self.partition_of(step, json!({"partitionIndex": step.partition, "offset": step.offset}));
        self.run.call("records", "DeleteRecords", 2, json!({"topics": topics, "timeoutMs": 10000}));
        self.topics[step.topic].is_changed = true;
    }

    /// Fetches one batch at the group's committed offset, or at the step's offset if there is none.
    pub(super) fn consume(&mut self, step: Step) {
        let offset = self.committed_offset(step).unwrap_or(step.offset as i64);
        let partitions =
            json!([{"partition": step.partition, "fetchOffset": offset, "partitionMaxBytes": 1}]);
        let request = json!({
            "replicaId": -1, "maxBytes": 1, "isolationLevel": step.choose(0, &[READ_UNCOMMITTED, READ_COMMITTED]),
            "topics": [{"topic": self.topics[step.topic].name, "partitions": partitions}],
        });
        let response = self.run.prepare("Fetch", 12, request);
        let found = &response["responses"][0]["partitions"][0];
        let batch = &found["records"][0];
        let is_aborted = items(&found["abortedTransactions"]).any(|aborted| {
            aborted["producerId"] == batch["producerId"]
                && aborted["firstOffset"].as_i64() <= batch["baseOffset"].as_i64()
        });
        let stable = found["lastStableOffset"].as_i64().max(found["logStartOffset"].as_i64());
        let outcome = json!({
            "error": found["errorCode"], "start": found["logStartOffset"], "stable": stable,
            "end": found["highWatermark"], "baseOffset": batch["baseOffset"], "attributes": batch["attributes"], "aborted": is_aborted,
        });
        self.keep(&format!("the fetch at offset {offset}"), outcome);
    }

    /// Returns the offsets of a topic's first partitions, or their error codes.
    fn list_offsets(&mut self, topic: usize, timestamp: i64, isolation: i8) -> Vec<Result<i64, String>> {
        let partitions: Vec<_> =
            (0..PARTITIONS).map(|index| json!({"partitionIndex": index, "timestamp": timestamp})).collect();
        let topics = json!([{"name": self.topics[topic].name, "partitions": partitions}]);
        let request = json!({"replicaId": -1, "isolationLevel": isolation, "topics": topics});
        let response = self.run.prepare("ListOffsets", 9, request);
        let mut found: Vec<_> = items(&response["topics"][0]["partitions"]).collect();
        found.sort_by_key(|partition| partition["partitionIndex"].as_i64());
        let offset = |partition: &Value| match &partition["errorCode"] {
            error if error == "NONE" => Ok(integer(&partition["offset"])),
            error => Err(error.to_string()),
        };
        found.into_iter().map(offset).collect()
    }

    /// Keeps the offsets of the topics that the step has changed.
    pub(super) fn observe_logs(&mut self, step: Step) {
        for topic in 0..TOPICS {
            if !std::mem::take(&mut self.topics[topic].is_changed) {
                continue;
            }
            let starts = self.list_offsets(topic, EARLIEST, READ_UNCOMMITTED);
            let stable = self.list_offsets(topic, LATEST, READ_COMMITTED);
            let stable: Vec<_> =
                stable.iter().zip(&starts).map(|(stable, start)| stable.max(start)).collect();
            let outcome = json!({
                "start": starts, "stable": stable, "end": self.list_offsets(topic, LATEST, READ_UNCOMMITTED),
                "byTime": self.list_offsets(topic, self.timestamp(step), READ_UNCOMMITTED),
                "stableByTime": self.list_offsets(topic, self.timestamp(step), READ_COMMITTED),
            });
            self.keep(&format!("the offsets of topic {topic}"), outcome);
        }
    }
}
