//! Commits, fetches and deletes the group's offsets.
//!
//! Two documented differences are left out: the deletion of a pending offset (`docs/reference/differences.md`), and the stable fetch of one
//! that a later commit has superseded (`transactions/superseded-offset` in `testing/conformance/differences.md`).

use serde_json::{Value, json};

use super::session::Session;
use super::steps::{PARTITIONS, Step, TOPICS};

impl Session {
    /// Returns the id and the epoch of a member, or those of an administrator if it has not joined.
    pub(super) fn committer(&self, member: usize) -> (Value, Value) {
        let member = self.members[member].as_ref();
        member.map_or((json!(""), json!(-1)), |member| (member.id.clone(), member.epoch.clone()))
    }

    pub(super) fn commit(&mut self, step: Step) {
        let (id, epoch) = self.committer(step.client);
        let topics = self
            .partition_of(step, json!({"partitionIndex": step.partition, "committedOffset": step.offset}));
        let request = json!({"groupId": self.group, "memberId": id, "generationIdOrMemberEpoch": epoch, "topics": topics});
        let response = self.run.call("an offset", "OffsetCommit", 9, request);
        if response["topics"][0]["partitions"][0]["errorCode"] == "NONE" {
            self.supersede_pending_offsets((step.topic, step.partition));
        }
    }

    pub(super) fn delete_offset(&mut self, step: Step) {
        if self.producers.iter().flatten().any(|producer| producer.has_offset((step.topic, step.partition))) {
            return;
        }
        let topics = self.partition_of(step, json!({"partitionIndex": step.partition}));
        self.run.call("an offset", "OffsetDelete", 0, json!({"groupId": self.group, "topics": topics}));
    }

    pub(super) fn committed_offset(&mut self, step: Step) -> Option<i64> {
        let topics = json!([{"name": self.topics[step.topic].name, "partitionIndexes": [step.partition]}]);
        let response = self.run.prepare("OffsetFetch", 7, json!({"groupId": self.group, "topics": topics}));
        response["topics"][0]["partitions"][0]["committedOffset"].as_i64().filter(|offset| *offset >= 0)
    }

    /// Keeps all committed offsets, and the stable ones (KIP-447).
    pub(super) fn observe_offsets(&mut self) {
        self.run.call(
            "all offsets",
            "OffsetFetch",
            9,
            json!({"groups": [{"groupId": self.group, "topics": null}]}),
        );
        let topic = |topic: usize| {
            let is_superseded = |partition| {
                self.producers.iter().flatten().any(|producer| producer.is_superseded((topic, partition)))
            };
            let partitions: Vec<_> = (0..PARTITIONS).filter(|&partition| !is_superseded(partition)).collect();
            json!({"name": self.topics[topic].name, "partitionIndexes": partitions})
        };
        let topics: Vec<_> = (0..TOPICS).map(topic).collect();
        let request = json!({"groups": [{"groupId": self.group, "topics": topics}], "requireStable": true});
        self.run.call("the stable offsets", "OffsetFetch", 9, request);
    }
}
