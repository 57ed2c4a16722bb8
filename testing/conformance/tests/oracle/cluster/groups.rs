//! The APIs of classic, consumer, share and streams groups, at their coordinator and at the other brokers.
//!
//! Each group is deleted after its rows, because ListGroups would show it at an arbitrary broker after a failover.

use serde_json::{Value, json};

use super::survey::{Role, Survey};
use crate::rows::share_groups;

/// FindCoordinator's key type for groups.
pub(crate) const KEY_TYPE: i8 = 0;

pub(crate) fn rows(survey: &mut Survey) {
    let topic = survey.topic("groups", &survey.roles());
    survey.at(Role::Leader).append(&topic, 0, &["a", "b"]);
    classic_group(survey, &topic);
    consumer_group(survey, &topic);
    share_group(survey, &topic);
    streams_group(survey, &topic);
}

/// Returns a new group that `role` coordinates, once that broker has loaded it.
fn group_at(survey: &mut Survey, role: Role, name: &str) -> String {
    let group = survey.coordinated_by(role, KEY_TYPE, name);
    survey.at(role).prepare("OffsetFetch", 8, json!({"groups": [{"groupId": group, "topics": null}]}));
    group
}

/// Commits an offset for a new group that `role` coordinates. Returns the group.
pub(crate) fn commit_at(survey: &mut Survey, role: Role, topic: &str) -> String {
    let group = group_at(survey, role, "committed");
    let response = survey.at(role).prepare("OffsetCommit", 9, commit(&group, topic, ""));
    assert_eq!(response["topics"][0]["partitions"][0]["errorCode"], "NONE", "{response}");
    group
}

pub(crate) fn after_failover(survey: &mut Survey, group: &str, topic: &str) {
    let (what, (id, _)) = ("a group that failed over", survey.select(topic));
    survey.at(Role::Leader).prepare("OffsetFetch", 8, fetch_offsets(group, topic, &id));
    survey.describe(what, "FindCoordinator", find_coordinator(KEY_TYPE, group));
    survey.describe(what, "OffsetFetch", fetch_offsets(group, topic, &id));
    describe_and_list(survey, what, group);
    delete(survey, what, group);
}

pub(crate) fn find_coordinator(key_type: i8, key: &str) -> Value {
    json!({"keyType": key_type, "key": key, "coordinatorKeys": [key]})
}

pub(crate) fn commit(group: &str, topic: &str, id: &str) -> Value {
    let mut topic = json!({"name": topic, "partitions": [{"partitionIndex": 0, "committedOffset": 1}]});
    if !id.is_empty() {
        topic["topicId"] = json!(id);
    }
    json!({"groupId": group, "topics": [topic]})
}

pub(crate) fn fetch_offsets(group: &str, topic: &str, id: &str) -> Value {
    let topics = json!([{"name": topic, "topicId": id, "partitionIndexes": [0]}]);
    json!({"groupId": group, "topics": [{"name": topic, "partitionIndexes": [0]}], "groups": [{"groupId": group, "topics": topics}]})
}

fn describe_and_list(survey: &mut Survey, what: &str, group: &str) {
    survey.describe(what, "DescribeGroups", json!({"groups": [group]}));
    survey.describe(what, "ConsumerGroupDescribe", json!({"groupIds": [group]}));
    survey.describe(what, "ShareGroupDescribe", json!({"groupIds": [group]}));
    survey.describe(what, "StreamsGroupDescribe", json!({"groupIds": [group]}));
    survey.describe(what, "ListGroups", json!({}));
}

pub(crate) fn delete(survey: &mut Survey, what: &str, group: &str) {
    survey.call_all(what, "DeleteGroups", json!({"groupsNames": [group]}));
}

fn classic_group(survey: &mut Survey, topic: &str) {
    let (what, group, (id, _)) =
        ("a classic group", group_at(survey, Role::Leader, "classic"), survey.select(topic));
    survey.describe(what, "FindCoordinator", find_coordinator(KEY_TYPE, &group));
    for version in [2, 10] {
        survey.call_all_in(version, what, "OffsetCommit", commit(&group, topic, &id));
    }
    survey.describe(what, "OffsetFetch", fetch_offsets(&group, topic, &id));
    let topics = json!([{"name": topic, "partitions": [{"partitionIndex": 0}]}]);
    survey.call_all(what, "OffsetDelete", json!({"groupId": group, "topics": topics}));
    let join = json!({"groupId": group, "sessionTimeoutMs": 120_000, "rebalanceTimeoutMs": 120_000, "groupInstanceId": "static",
        "protocolType": "test", "protocols": [{"name": "any", "metadata": "subscription"}]});
    let joined = survey.call_all(what, "JoinGroup", join);
    let (member, generation) = (&joined["memberId"], &joined["generationId"]);
    let heartbeat = json!({"groupId": group, "generationId": generation, "memberId": member});
    let sync = json!({"groupId": group, "generationId": generation, "memberId": member, "protocolType": "test",
        "protocolName": "any", "assignments": [{"memberId": member, "assignment": "all"}]});
    survey.call_all(what, "SyncGroup", sync);
    survey.describe(what, "Heartbeat", heartbeat);
    describe_and_list(survey, what, &group);
    delete(survey, "a group with a member", &group);
    survey.call_all(what, "LeaveGroup", json!({"groupId": group, "members": [{"memberId": member}]}));
    delete(survey, what, &group);
}

fn consumer_group(survey: &mut Survey, topic: &str) {
    let (what, group) = ("a consumer group", group_at(survey, Role::Leader, "consumer"));
    let join = json!({"groupId": group, "memberId": "member", "memberEpoch": 0, "rebalanceTimeoutMs": 120_000,
        "subscribedTopicNames": [topic], "topicPartitions": []});
    survey.call_all(what, "ConsumerGroupHeartbeat", join);
    describe_and_list(survey, what, &group);
    let leave = json!({"groupId": group, "memberId": "member", "memberEpoch": -1});
    survey.call_all("a member leaves", "ConsumerGroupHeartbeat", leave);
    delete(survey, what, &group);
}

fn share_group(survey: &mut Survey, topic: &str) {
    let (what, group, (id, _)) =
        ("a share group", group_at(survey, Role::Leader, "share"), survey.select(topic));
    // Kafka creates the topic for the state of share groups when the first group needs it.
    let start = share_groups::alter(&group, topic, &[(0, 0)]);
    survey.at(Role::Leader).until("AlterShareGroupOffsets", 0, start.clone(), |response| {
        response["responses"][0]["partitions"][0]["errorCode"] == "NONE"
    });
    survey.call_all(what, "AlterShareGroupOffsets", start);
    let topics = json!([{"topicName": topic, "partitions": [0]}]);
    survey.describe(
        what,
        "DescribeShareGroupOffsets",
        json!({"groups": [{"groupId": group, "topics": topics}]}),
    );
    survey.call_all(what, "ShareGroupHeartbeat", share_groups::join(&group, "member", topic));
    describe_and_list(survey, what, &group);
    let fetch = json!({"groupId": group, "memberId": "member", "shareSessionEpoch": 0, "maxWaitMs": 10000, "minBytes": 1,
        "maxRecords": 10, "batchSize": 10, "topics": [{"topicId": id, "partitions": [{"partitionIndex": 0}]}]});
    survey.call_all(what, "ShareFetch", fetch);
    let accepted = json!([{"firstOffset": 0, "lastOffset": 1, "acknowledgeTypes": [1]}]);
    let topics =
        json!([{"topicId": id, "partitions": [{"partitionIndex": 0, "acknowledgementBatches": accepted}]}]);
    let acknowledge =
        json!({"groupId": group, "memberId": "member", "shareSessionEpoch": -1, "topics": topics});
    survey.call_all(what, "ShareAcknowledge", acknowledge);
    survey.call_all("a member leaves", "ShareGroupHeartbeat", share_groups::heartbeat(&group, "member", -1));
    survey.call_all(what, "DeleteShareGroupOffsets", share_groups::delete(&group, topic));
    delete(survey, what, &group);
}

fn streams_group(survey: &mut Survey, topic: &str) {
    let (what, group) = ("a streams group", group_at(survey, Role::Leader, "streams"));
    let join = json!({"groupId": group, "memberId": "member", "memberEpoch": 0, "rebalanceTimeoutMs": 120_000, "processId": "process",
        "topology": {"subtopologies": [{"subtopologyId": "0", "sourceTopics": [topic]}]},
        "activeTasks": [], "standbyTasks": [], "warmupTasks": []});
    survey.call_all(what, "StreamsGroupHeartbeat", join);
    let description = json!({"groupId": group, "memberId": "member", "topologyDescription": {}});
    survey.call_all(what, "StreamsGroupTopologyDescriptionUpdate", description);
    describe_and_list(survey, what, &group);
    let leave = json!({"groupId": group, "memberId": "member", "memberEpoch": -1});
    survey.call_all("a member leaves", "StreamsGroupHeartbeat", leave);
    delete(survey, what, &group);
}
