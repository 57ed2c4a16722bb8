//! The APIs that address a partition, at its leader and at the other brokers.

use serde_json::{Value, json};

use super::survey::{Role, Survey, metadata_request};

/// The replica id with which a tool may request a follower's offsets.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// Sends all rows about partition 0 of `topic`. Each row's description begins with `subject`.
pub(crate) fn rows(survey: &mut Survey, subject: &str, topic: &str) {
    let (id, epoch) = survey.select(topic);
    let with = |what: &str| format!("{subject}, {what}");
    survey.describe(subject, "Metadata", metadata_request(topic));
    survey.describe(subject, "DescribeTopicPartitions", json!({"topics": [{"name": topic}]}));
    for version in [3, 13] {
        survey.call_all_in(version, subject, "Produce", produce(topic, &id, -1));
    }
    survey.describe(subject, "Fetch", fetch(topic, &id, -1));
    for (what, timestamp) in [("its end", -1), ("its start", -2), ("a time", 0)] {
        survey.describe(&with(what), "ListOffsets", list_offsets(topic, -1, timestamp));
    }
    survey.call_all(&with("for a debugger"), "ListOffsets", list_offsets(topic, DEBUGGING_REPLICA_ID, -1));
    survey.describe(subject, "OffsetForLeaderEpoch", end_of_epoch(topic, epoch.max(0), -1));
    let newer = with("a newer epoch");
    survey.call_all(&newer, "OffsetForLeaderEpoch", end_of_epoch(topic, epoch.max(0), epoch + 100));
    survey.call_all(&newer, "Fetch", fetch(topic, &id, epoch + 100));
    survey.describe(subject, "DescribeProducers", describe_producers(topic));
    survey.describe(subject, "DescribeLogDirs", describe_log_dirs(topic));
    for role in survey.live_roles() {
        let own =
            survey.at(role).prepare("DescribeLogDirs", 4, json!({"topics": []}))["results"][0]["logDir"]
                .clone();
        let dirs = json!([{"path": own, "topics": [{"name": topic, "partitions": [0]}]}]);
        survey.call(role, subject, "AlterReplicaLogDirs", json!({"dirs": dirs}));
    }
    for (what, election_type) in [("preferred", 0), ("unclean", 1)] {
        let request =
            json!({"electionType": election_type, "topicPartitions": [{"topic": topic, "partitions": [0]}]});
        survey.call_all(&with(what), "ElectLeaders", request);
    }
    let partitions = json!([{"partitionIndex": 0, "offset": 1}]);
    let delete = json!({"topics": [{"name": topic, "partitions": partitions}], "timeoutMs": 15000});
    survey.call_all(subject, "DeleteRecords", delete);
    survey.call(Role::Leader, &with("its new start"), "ListOffsets", list_offsets(topic, -1, -2));
}

pub(crate) fn produce(topic: &str, id: &str, acks: i16) -> Value {
    let partition = json!({"index": 0, "records": klamm_conformance::batch(&["a", "b"]).to_vec()});
    json!({"acks": acks, "timeoutMs": 10000, "topicData": [{"name": topic, "topicId": id, "partitionData": [partition]}]})
}

pub(crate) fn fetch(topic: &str, id: &str, current_epoch: i64) -> Value {
    let partition = json!({"partition": 0, "currentLeaderEpoch": current_epoch, "fetchOffset": 0, "partitionMaxBytes": 1});
    json!({"maxWaitMs": 0, "minBytes": 1, "topics": [{"topic": topic, "topicId": id, "partitions": [partition]}]})
}

pub(crate) fn list_offsets(topic: &str, replica_id: i32, timestamp: i64) -> Value {
    let partitions = json!([{"partitionIndex": 0, "timestamp": timestamp}]);
    json!({"replicaId": replica_id, "timeoutMs": 10000, "topics": [{"name": topic, "partitions": partitions}]})
}

pub(crate) fn end_of_epoch(topic: &str, epoch: i64, current_epoch: i64) -> Value {
    let partitions = json!([{"partition": 0, "currentLeaderEpoch": current_epoch, "leaderEpoch": epoch}]);
    json!({"replicaId": -1, "topics": [{"topic": topic, "partitions": partitions}]})
}

pub(crate) fn describe_producers(topic: &str) -> Value {
    json!({"topics": [{"name": topic, "partitionIndexes": [0]}]})
}

pub(crate) fn describe_log_dirs(topic: &str) -> Value {
    json!({"topics": [{"topic": topic, "partitions": [0]}]})
}
