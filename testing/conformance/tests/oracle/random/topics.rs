//! Creates, grows and deletes topics.

use serde_json::{Value, json};

use super::session::Session;
use super::state::Topic;
use super::steps::{PARTITIONS, Step};

impl Topic {
    pub(super) fn absent(name: String) -> Self {
        Self { name, id: Value::Null, partition_count: 0, has_retention: false, is_changed: false }
    }
}

impl Session {
    pub(super) fn create_topic(&mut self, step: Step) {
        if self.topics[step.topic].partition_count == 0 {
            self.end_transactions_with_topic(step.topic);
        }
        // Kafka's retention deletes whole segments. With so small an index, each batch gets its own.
        let configs = json!([{"name": "segment.index.bytes", "value": "12"}]);
        let (name, count) = (&self.topics[step.topic].name, PARTITIONS - 1);
        let topic = json!({"name": name, "numPartitions": count, "replicationFactor": 1, "configs": configs});
        if let Some(created) = self.change_topic("CreateTopics", 7, "topics", topic) {
            self.topics[step.topic].id = created["topicId"].clone();
            self.set_partition_count(step.topic, count);
        }
    }

    pub(super) fn add_partition(&mut self, step: Step) {
        let (name, count) = (&self.topics[step.topic].name, self.topics[step.topic].partition_count + 1);
        let topic = json!({"name": name, "count": count, "assignments": null});
        if self.change_topic("CreatePartitions", 3, "results", topic).is_some() {
            self.set_partition_count(step.topic, count);
        }
    }

    pub(super) fn delete_topic(&mut self, step: Step) {
        let name = self.topics[step.topic].name.clone();
        if self.change_topic("DeleteTopics", 6, "responses", json!({"name": name})).is_some() {
            self.topics[step.topic] = Topic::absent(name);
            self.share_consumers.forget_topic(step.topic);
            self.set_partition_count(step.topic, 0);
        }
    }

    /// Sends a request for one topic, and returns its entry of the field `results` if it succeeds.
    fn change_topic(
        &mut self,
        api: &'static str,
        version: i16,
        results: &str,
        topic: Value,
    ) -> Option<Value> {
        let response = self.run.prepare(api, version, json!({"topics": [topic], "timeoutMs": 10000}));
        let result = &response[results][0];
        self.keep(api, result["errorCode"].clone());
        (result["errorCode"] == "NONE").then(|| result.clone())
    }

    fn set_partition_count(&mut self, topic: usize, count: usize) {
        self.topics[topic].partition_count = count;
        self.await_metadata();
        self.rejoin_classic_members();
    }
}
