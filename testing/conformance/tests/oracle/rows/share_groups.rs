//! Share groups (KIP-932): heartbeats, descriptions and offsets. Requests to which Kafka responds with UNKNOWN_SERVER_ERROR are left
//! out. So is the start offset after an acknowledgement: Kafka reports the one from before its last write.

mod acquiring;
mod sessions;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::run::Run;

const HEARTBEAT: &str = "ShareGroupHeartbeat";
const DESCRIBE: &str = "ShareGroupDescribe";
const DESCRIBE_OFFSETS: &str = "DescribeShareGroupOffsets";
const ALTER_OFFSETS: &str = "AlterShareGroupOffsets";
const DELETE_OFFSETS: &str = "DeleteShareGroupOffsets";
const LEAVE_EPOCH: i64 = -1;

/// Runs all rows of this module.
pub(crate) fn rows(run: &mut Run) {
    run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": ["any"]}));
    let topic = run.topic("shared", 2);
    for _ in 0..2 {
        run.append(&topic, 0, &["a", "b", "c", "d", "e"]);
    }
    // Kafka creates the topic for the state of share groups when the first group needs it.
    ready_group(run, "first", &topic, &[]);
    invalid(run, &topic);
    members(run, &topic);
    offsets(run, &topic);
    other_types(run, &topic);
    sessions::rows(run, &topic);
    acquiring::rows(run);
}

/// `request` with `more` fields.
fn with(mut request: Value, more: Value) -> Value {
    request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    request
}

/// Configures a group that starts at the earliest offset and assigns at once, with `more` configurations. Gives its name.
fn configured_group(run: &mut Run, name: &str, more: &[(&str, &str)]) -> String {
    let group = run.name(&format!("share-{name}"));
    let mut configs =
        BTreeMap::from([("share.auto.offset.reset", "earliest"), ("share.assignment.interval.ms", "0")]);
    configs.extend(more.iter().copied());
    let configs: Vec<Value> = configs
        .into_iter()
        .map(|(name, value)| json!({"name": name, "configOperation": 0, "value": value}))
        .collect();
    let resource = json!({"resourceType": 32, "resourceName": group, "configs": configs});
    let response = run.prepare("IncrementalAlterConfigs", 1, json!({"resources": [resource]}));
    assert_eq!(response["responses"][0]["errorCode"], "NONE", "{response}");
    // Kafka's broker has applied the change once a later topic serves.
    run.topic(&format!("share-barrier-{name}"), 1);
    group
}

/// [`configured_group`] whose member `a` has the partitions of `topic`.
fn ready_group(run: &mut Run, name: &str, topic: &str, more: &[(&str, &str)]) -> String {
    let group = configured_group(run, name, more);
    run.until(HEARTBEAT, 1, join(&group, "a", topic), |response| {
        !response["assignment"]["topicPartitions"][0].is_null()
    });
    group
}

pub(crate) fn join(group: &str, id: &str, topic: &str) -> Value {
    json!({"groupId": group, "memberId": id, "memberEpoch": 0, "subscribedTopicNames": [topic]})
}

pub(crate) fn heartbeat(group: &str, id: &str, epoch: i64) -> Value {
    json!({"groupId": group, "memberId": id, "memberEpoch": epoch})
}

/// A row with a heartbeat. Gives the member's epoch.
fn beat(run: &mut Run, row: &str, request: Value) -> i64 {
    run.call(row, HEARTBEAT, 1, request)["memberEpoch"].as_i64().expect("an epoch")
}

fn describe(run: &mut Run, row: &str, group: &str) {
    run.call(row, DESCRIBE, 1, json!({"groupIds": [group], "includeAuthorizedOperations": true}));
}

/// Requests `topics`, or with null for all.
fn describe_offsets(run: &mut Run, row: &str, group: &str, topics: Value) {
    run.call(row, DESCRIBE_OFFSETS, .., json!({"groups": [{"groupId": group, "topics": topics}]}));
}

/// Each of `starts` is a partition and its start offset.
pub(crate) fn alter(group: &str, topic: &str, starts: &[(i32, i64)]) -> Value {
    let partitions: Vec<Value> = starts
        .iter()
        .map(|&(index, offset)| json!({"partitionIndex": index, "startOffset": offset}))
        .collect();
    json!({"groupId": group, "topics": [{"topicName": topic, "partitions": partitions}]})
}

pub(crate) fn delete(group: &str, topic: &str) -> Value {
    json!({"groupId": group, "topics": [{"topicName": topic}]})
}

fn invalid(run: &mut Run, topic: &str) {
    let group = run.name("share-invalid");
    for (row, more) in [
        ("an empty group id", json!({"groupId": ""})),
        ("a blank group id", json!({"groupId": " "})),
        ("an empty member id", json!({"memberId": ""})),
        ("an empty rack", json!({"rackId": ""})),
        ("a join with null topics", json!({"subscribedTopicNames": null})),
        ("a join with no topics", json!({"subscribedTopicNames": []})),
        ("an epoch of -2", json!({"memberEpoch": -2})),
        ("an unknown group", json!({"memberEpoch": 1})),
        ("an unknown group, leaving", json!({"memberEpoch": LEAVE_EPOCH})),
    ] {
        run.call(row, HEARTBEAT, 1, with(join(&group, "a", topic), more));
    }
    describe(run, "no invalid request made a group", &group);
    describe(run, "an empty group id", "");
    run.call("no groups", DESCRIBE, 1, json!({"groupIds": []}));
    describe_offsets(run, "an unknown group", &group, json!([{"topicName": topic, "partitions": [0]}]));
    describe_offsets(run, "all topics of an unknown group", &group, Value::Null);
    run.call("an empty group id", ALTER_OFFSETS, 0, alter("", topic, &[(0, 0)]));
    run.call("an empty group id", DELETE_OFFSETS, 0, delete("", topic));
    run.call("an unknown group", DELETE_OFFSETS, 0, delete(&group, topic));
}

fn members(run: &mut Run, topic: &str) {
    let group = configured_group(run, "members", &[]);
    // Kafka assigns only partitions that have a state. Without one, the epochs depend on how soon it is written.
    run.prepare(ALTER_OFFSETS, 0, alter(&group, topic, &[(0, 0), (1, 0)]));
    let first = beat(run, "the first member", with(join(&group, "a", topic), json!({"rackId": "r"})));
    beat(run, "nothing has changed", heartbeat(&group, "a", first));
    beat(run, "a full heartbeat", with(join(&group, "a", topic), json!({"memberEpoch": first})));
    beat(run, "it joins again", join(&group, "a", topic));
    beat(run, "a later epoch", heartbeat(&group, "a", first + 1));
    beat(run, "an unknown member", heartbeat(&group, "z", first));
    beat(run, "an unknown member, leaving", heartbeat(&group, "z", LEAVE_EPOCH));
    describe(run, "one member", &group);

    let second = beat(run, "b gets a partition at once", join(&group, "b", topic));
    beat(run, "a keeps the other", heartbeat(&group, "a", first));
    describe(run, "two members", &group);
    beat(
        run,
        "b subscribes to nothing",
        with(heartbeat(&group, "b", second), json!({"subscribedTopicNames": []})),
    );
    let third = beat(run, "a gets both", heartbeat(&group, "a", second));
    beat(run, "an epoch before the previous one", heartbeat(&group, "a", first));
    beat(run, "b leaves", heartbeat(&group, "b", LEAVE_EPOCH));

    run.call("a group with members", ALTER_OFFSETS, 0, alter(&group, topic, &[(0, 1)]));
    run.call("a group with members", DELETE_OFFSETS, 0, delete(&group, topic));
    run.call("a share group with members", "DeleteGroups", 2, json!({"groupsNames": [group]}));
    beat(run, "a leaves", heartbeat(&group, "a", LEAVE_EPOCH));
    beat(run, "a heartbeat after leaving", heartbeat(&group, "a", third));
    describe(run, "empty", &group);
    run.call("an empty share group", "DeleteGroups", 2, json!({"groupsNames": [group]}));
    describe(run, "deleted", &group);
    describe_offsets(run, "a deleted group", &group, Value::Null);
}

fn offsets(run: &mut Run, topic: &str) {
    let (group, absent) = (run.name("share-offsets"), run.name("absent"));
    // Kafka once refused this for an unknown group (KAFKA-19662).
    run.call("it creates the group", ALTER_OFFSETS, 0, alter(&group, topic, &[(0, 3)]));
    describe(run, "created by its offsets", &group);
    describe_offsets(run, "all topics", &group, Value::Null);
    // Kafka never responds about an unknown partition of this topic.
    for (row, name, index) in [
        ("an altered offset", topic, 0),
        ("a partition without an offset", topic, 1),
        ("an unknown topic", absent.as_str(), 0),
    ] {
        describe_offsets(run, row, &group, json!([{"topicName": name, "partitions": [index]}]));
    }
    run.call("an unknown topic", ALTER_OFFSETS, 0, alter(&group, &absent, &[(0, 0)]));
    run.call("an unknown partition", ALTER_OFFSETS, 0, alter(&group, topic, &[(9, 0)]));
    run.call("the end of the log", ALTER_OFFSETS, 0, alter(&group, topic, &[(0, 10)]));
    describe_offsets(run, "at the end of the log", &group, Value::Null);
    run.call("an unknown topic", DELETE_OFFSETS, 0, delete(&group, &absent));
    run.call("no topics", DELETE_OFFSETS, 0, json!({"groupId": group, "topics": []}));
    run.call("a topic with offsets", DELETE_OFFSETS, 0, delete(&group, topic));
    run.call("a topic without offsets", DELETE_OFFSETS, 0, delete(&group, topic));
    describe_offsets(run, "deleted offsets", &group, Value::Null);
}

/// A group id belongs to one type of group.
fn other_types(run: &mut Run, topic: &str) {
    let commit = |group: &str| {
        let partitions = json!([{"partitionIndex": 0, "committedOffset": 1}]);
        json!({"groupId": group, "generationIdOrMemberEpoch": -1, "topics": [{"name": topic, "partitions": partitions}]})
    };
    let consumer_join = |group: &str| {
        with(join(group, "c", topic), json!({"rebalanceTimeoutMs": 60000, "topicPartitions": []}))
    };
    let (classic, consumer) = (run.name("share-classic"), run.name("share-consumer"));
    run.prepare("OffsetCommit", 9, commit(&classic));
    run.prepare("ConsumerGroupHeartbeat", 1, consumer_join(&consumer));
    for (row, group) in [("a classic group", classic.as_str()), ("a consumer group", consumer.as_str())] {
        beat(run, row, join(group, "a", topic));
        describe(run, row, group);
        describe_offsets(run, row, group, json!([{"topicName": topic, "partitions": [0]}]));
        run.call(row, ALTER_OFFSETS, 0, alter(group, topic, &[(0, 0)]));
        run.call(row, DELETE_OFFSETS, 0, delete(group, topic));
    }

    let (row, group) = ("a share group", ready_group(run, "typed", topic, &[]));
    let classic_join = json!({
        "groupId": group, "sessionTimeoutMs": 30000, "rebalanceTimeoutMs": 5000, "memberId": "", "protocolType": "consumer",
        "protocols": [{"name": "range", "metadata": "m"}],
    });
    run.call(row, "JoinGroup", 9, classic_join);
    run.call(row, "ConsumerGroupHeartbeat", 1, consumer_join(&group));
    run.call(row, "ConsumerGroupDescribe", 1, json!({"groupIds": [group]}));
    run.call(row, "DescribeGroups", 5..=6, json!({"groups": [group]}));
    run.call(row, "OffsetCommit", 9, commit(&group));
    run.call(row, "OffsetFetch", 9, json!({"groups": [{"groupId": group, "topics": null}]}));
    run.call(row, "OffsetDelete", 0, json!({"groupId": group, "topics": []}));
    for kind in ["share", "consumer"] {
        let request = json!({"typesFilter": [kind]});
        let mut response = run.prepare("ListGroups", 5, request.clone());
        // Other tests have groups in the same Kafka.
        response["groups"].as_array_mut().expect("groups").retain(|each| each["groupId"] == group.as_str());
        run.keep(format!("ListGroups v5: {row} among those of type {kind}"), request, "ListGroups", response);
    }
}
