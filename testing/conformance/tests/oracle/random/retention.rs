//! Changes the retention of topics, and waits until it has taken effect.

use serde_json::json;

use super::records::{EARLIEST, HOUR_MS, batch_builder};
use super::session::{Session, integer};
use super::steps::Step;

const TOPIC_RESOURCE: i8 = 2;
const SET: i8 = 0;
const DELETE: i8 = 1;

impl Session {
    pub(super) fn set_retention_ms(&mut self, step: Step) {
        let limits = [None, Some(-1), Some(HOUR_MS), Some(3 * HOUR_MS), Some(5 * HOUR_MS)];
        self.set_retention(step, "retention.ms", step.choose(1, &limits));
    }

    /// A batch has 97 bytes, and a transaction marker 78.
    pub(super) fn set_retention_bytes(&mut self, step: Step) {
        let limits = [None, Some(-1), Some(1), Some(97), Some(98), Some(194), Some(400)];
        self.set_retention(step, "retention.bytes", step.choose(1, &limits));
    }

    fn set_retention(&mut self, step: Step, name: &str, limit: Option<i64>) {
        let operation = if limit.is_some() { SET } else { DELETE };
        let config = json!({"name": name, "configOperation": operation, "value": limit.map(|limit| limit.to_string())});
        let topic = &mut self.topics[step.topic];
        (topic.has_retention, topic.is_changed) = (topic.partition_count > 0, true);
        let resource =
            json!({"resourceType": TOPIC_RESOURCE, "resourceName": topic.name, "configs": [config]});
        let response = self.run.prepare("IncrementalAlterConfigs", 1, json!({"resources": [resource]}));
        self.keep(name, response["responses"][0]["errorCode"].clone());
        self.await_metadata();
    }

    /// Waits until a whole run of retention has seen the step's changes.
    ///
    /// The probe topic shows when a run passes it. The first such run may have begun too early, and the second has ended once the third is
    /// seen.
    pub(super) fn await_retention(&mut self) {
        if !self.topics.iter().any(|topic| topic.has_retention && topic.is_changed) {
            return;
        }
        for _ in 0..3 {
            let produced =
                self.send_batch((&self.probe_topic, 0), batch_builder(), self.start_ms - HOUR_MS, 9, None);
            let partitions = json!([{"partitionIndex": 0, "timestamp": EARLIEST}]);
            let request =
                json!({"replicaId": -1, "topics": [{"name": self.probe_topic, "partitions": partitions}]});
            self.run.until("ListOffsets", 9, request, |response| {
                integer(&response["topics"][0]["partitions"][0]["offset"]) > integer(&produced["baseOffset"])
            });
        }
    }
}
