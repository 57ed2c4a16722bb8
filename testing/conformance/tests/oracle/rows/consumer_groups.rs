//! Groups of the consumer protocol (KIP-848). A member repeats the epoch and the partitions that it was last given, so no
//! row depends on which partitions an assignor chooses.

mod classic;
mod commits;

use serde_json::{Value, json};

use super::UNKNOWN_ID;
use crate::run::Run;

const HEARTBEAT: &str = "ConsumerGroupHeartbeat";
const DESCRIBE: &str = "ConsumerGroupDescribe";
const LEAVE_EPOCH: i64 = -1;
/// With it a static member leaves and keeps its partitions.
const STATIC_LEAVE_EPOCH: i64 = -2;

/// Runs all rows of this module.
pub(crate) fn rows(run: &mut Run) {
    run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": ["any"]}));
    let (one, two) = (run.topic("one-partition", 1), run.topic("two-partitions", 2));
    // Kafka's coordinator hears of a topic after its partitions serve, and before those of the next topic do.
    run.topic("barrier", 1);
    invalid(run, &two);
    unknown(run, &two);
    joining(run, &one, &two);
    reconciling(run, &two);
    epochs(run, &one, &two);
    subscriptions(run, &one, &two);
    patterns(run, &one);
    statics(run, &two);
    administering(run, &one, &two);
    commits::rows(run, &one, &two);
    classic::rows(run, &one, &two);
}

/// `request` with `more` fields.
fn with(mut request: Value, more: Value) -> Value {
    request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    request
}

/// A member's first heartbeat.
fn join(group: &str, id: &str, topic: &str) -> Value {
    json!({
        "groupId": group, "memberId": id, "memberEpoch": 0, "rebalanceTimeoutMs": 60000,
        "subscribedTopicNames": [topic], "topicPartitions": [],
    })
}

/// A heartbeat that changes nothing.
fn heartbeat(group: &str, id: &str, epoch: i64) -> Value {
    json!({"groupId": group, "memberId": id, "memberEpoch": epoch})
}

fn describe(run: &mut Run, row: &str, group: &str) {
    run.call(row, DESCRIBE, .., json!({"groupIds": [group]}));
}

/// Lists only `group`: other tests have groups in the same Kafka.
fn list(run: &mut Run, row: &str, group: &str, filters: Value) {
    let mut response = run.prepare("ListGroups", 5, filters.clone());
    if let Some(groups) = response["groups"].as_array_mut() {
        groups.retain(|each| each["groupId"] == group);
    }
    run.keep(format!("ListGroups v5: {row}"), filters, "ListGroups", response);
}

/// The state that a client keeps between heartbeats.
struct Member {
    group: Value,
    id: Value,
    instance: Value,
    epoch: i64,
    owned: Value,
}

impl Member {
    /// A row that joins with `request`.
    fn join(run: &mut Run, row: &str, request: Value) -> Member {
        let mut member = Member {
            group: request["groupId"].clone(),
            id: request["memberId"].clone(),
            instance: request["instanceId"].clone(),
            epoch: 0,
            owned: json!([]),
        };
        member.send(run, row, request);
        member
    }

    /// A row with the member's next heartbeat, which has `more` fields. An error leaves the member as it is.
    fn send(&mut self, run: &mut Run, row: &str, more: Value) {
        let request = json!({
            "groupId": self.group, "memberId": self.id, "instanceId": self.instance, "memberEpoch": self.epoch,
        });
        let response = run.call(row, HEARTBEAT, 1, with(request, more));
        if response["errorCode"] == "NONE" {
            self.epoch = response["memberEpoch"].as_i64().expect("an epoch");
            if !response["assignment"].is_null() {
                self.owned = response["assignment"]["topicPartitions"].clone();
            }
        }
    }

    /// A heartbeat that does not say what the member owns.
    fn beat(&mut self, run: &mut Run, row: &str) {
        self.send(run, row, json!({}));
    }

    /// A heartbeat that says that the member owns just what it was last given.
    fn acknowledge(&mut self, run: &mut Run, row: &str) {
        let owned = json!({"topicPartitions": self.owned});
        self.send(run, row, owned);
    }

    fn leave(&mut self, run: &mut Run, row: &str) {
        self.send(run, row, json!({"memberEpoch": LEAVE_EPOCH}));
    }
}

fn invalid(run: &mut Run, topic: &str) {
    let group = run.name("invalid");
    let owned = json!([{"topicId": run.id(topic), "partitions": [0]}]);
    for (row, more) in [
        ("an empty group id", json!({"groupId": ""})),
        ("a blank group id", json!({"groupId": " "})),
        ("an empty instance id", json!({"instanceId": ""})),
        ("an empty rack", json!({"rackId": ""})),
        ("a join without a rebalance timeout", json!({"rebalanceTimeoutMs": -1})),
        ("a join with null partitions", json!({"topicPartitions": null})),
        ("a join that owns partitions", json!({"topicPartitions": owned})),
        ("a join without a subscription", json!({"subscribedTopicNames": null})),
        ("an empty member id with an epoch", json!({"memberId": "", "memberEpoch": 1})),
        ("an empty member id that leaves", json!({"memberId": "", "memberEpoch": LEAVE_EPOCH})),
        ("a static leave without an instance id", json!({"memberEpoch": STATIC_LEAVE_EPOCH})),
        ("an epoch of -3", json!({"memberEpoch": -3})),
        ("an unsupported assignor", json!({"serverAssignor": "nonsense"})),
        ("an empty assignor", json!({"serverAssignor": ""})),
        ("an assignor in capitals", json!({"serverAssignor": "Range"})),
        ("an unsupported assignor and an empty rack", json!({"serverAssignor": "nonsense", "rackId": ""})),
    ] {
        run.call(row, HEARTBEAT, .., with(join(&group, "a", topic), more));
    }
    run.call("a join without a member id", HEARTBEAT, 1, join(&group, "", topic));
    run.call("neither a member id nor a group id", HEARTBEAT, .., join("", "", topic));
    for pattern in ["[", "(a", "*", "(?=a)", "(a)\\1"] {
        let request = with(join(&group, "a", topic), json!({"subscribedTopicRegex": pattern}));
        run.call(&format!("the invalid pattern {pattern}"), HEARTBEAT, 1, request);
    }
    describe(run, "no invalid request made a group", &group);
}

fn unknown(run: &mut Run, topic: &str) {
    let (group, absent) = (run.name("known"), run.name("absent"));
    Member::join(run, "the only known member", join(&group, "a", topic));
    for (row, group) in [("an unknown group", &absent), ("an unknown member", &group)] {
        run.call(row, HEARTBEAT, .., heartbeat(group, "b", 1));
        run.call(&format!("{row}, leaving"), HEARTBEAT, .., heartbeat(group, "b", LEAVE_EPOCH));
        for epoch in [1, LEAVE_EPOCH, STATIC_LEAVE_EPOCH] {
            let request = with(heartbeat(group, "b", epoch), json!({"instanceId": "i"}));
            run.call(&format!("{row}, static, epoch {epoch}"), HEARTBEAT, .., request);
        }
    }
    describe(run, "an unknown group", &absent);
    describe(run, "an empty group id", "");
    run.call("no groups", DESCRIBE, .., json!({"groupIds": []}));
    run.call("a group twice", DESCRIBE, 1, json!({"groupIds": [group, group]}));
    for (row, group) in [("its operations", &group), ("operations of an unknown group", &absent)] {
        run.call(row, DESCRIBE, .., json!({"groupIds": [group], "includeAuthorizedOperations": true}));
    }
}

fn joining(run: &mut Run, one: &str, two: &str) {
    let group = run.name("generated");
    run.call("the coordinator makes the member id", HEARTBEAT, 0, join(&group, "", one));
    describe(run, "a member id of the coordinator", &group);
    run.call("a member id of the client", HEARTBEAT, 0, join(&run.name("own-id"), "a", one));

    let group = run.name("alone");
    let first = with(join(&group, "a", two), json!({"rackId": "r", "serverAssignor": "range"}));
    let mut a = Member::join(run, "the first member", first.clone());
    a.beat(run, "nothing has changed");
    a.acknowledge(run, "it owns its partitions");
    a.send(run, "it owns nothing", json!({"topicPartitions": []}));
    let unknown = json!([{"topicId": UNKNOWN_ID, "partitions": [0]}]);
    a.send(run, "it owns a partition of an unknown topic", json!({"topicPartitions": unknown}));
    let full =
        json!({"rebalanceTimeoutMs": 60000, "subscribedTopicNames": [two], "topicPartitions": a.owned});
    a.send(run, "a full heartbeat gets the assignment", full);
    describe(run, "stable", &group);
    a.send(run, "another rack", json!({"rackId": "s"}));
    a.send(run, "a member asks for an unsupported assignor", json!({"serverAssignor": "nonsense"}));
    describe(run, "another rack", &group);
    a.send(run, "it joins again", first.clone());
    let epoch = a.epoch;
    a.leave(run, "it leaves");
    a.leave(run, "it has left");
    a.send(run, "a heartbeat after leaving", json!({"memberEpoch": epoch}));
    describe(run, "empty", &group);
    a.send(run, "it joins the empty group", first);
    a.send(run, "another assignor", json!({"serverAssignor": "uniform"}));
}

/// A partition is revoked before another member gets it.
fn reconciling(run: &mut Run, topic: &str) {
    let group = run.name("reconciling");
    let mut a = Member::join(run, "a gets both partitions", join(&group, "a", topic));
    let both = a.owned.clone();
    let mut b = Member::join(run, "b gets nothing yet", join(&group, "b", topic));
    describe(run, "a does not know of b", &group);
    list(run, "reconciling", &group, json!({"statesFilter": ["Reconciling"]}));
    a.acknowledge(run, "a must revoke one");
    describe(run, "a revokes", &group);
    b.acknowledge(run, "b waits");
    a.beat(run, "a does not say what it owns");
    a.send(run, "a still owns both", json!({"topicPartitions": both}));
    b.beat(run, "b still waits");
    a.acknowledge(run, "a has revoked one");
    describe(run, "the partition has no owner", &group);
    b.beat(run, "b gets it");
    describe(run, "two members", &group);

    let mut c = Member::join(run, "c subscribes to an unknown topic", join(&group, "c", &run.name("absent")));
    c.leave(run, "c leaves");
    a.leave(run, "a leaves");
    describe(run, "b does not know that a left", &group);
    b.acknowledge(run, "b gets both partitions");
    describe(run, "b alone", &group);
}

fn epochs(run: &mut Run, one: &str, two: &str) {
    let group = run.name("epochs");
    let mut a = Member::join(run, "the first epoch", join(&group, "a", one));
    let older = a.epoch;
    a.send(run, "the second epoch", json!({"subscribedTopicNames": [one, run.name("absent")]}));
    let (previous, owned_then) = (a.epoch, a.owned.clone());
    a.send(run, "the third epoch", json!({"subscribedTopicNames": [one, two]}));
    let foreign = json!([{"topicId": run.id(one), "partitions": [0, 1]}]);
    for (row, epoch, owned) in [
        ("a higher epoch", a.epoch + 1, a.owned.clone()),
        ("an older epoch", older, owned_then.clone()),
        ("the previous epoch without partitions", previous, Value::Null),
        ("the previous epoch with a partition that is not its own", previous, foreign),
        ("the previous epoch after a lost response", previous, owned_then),
    ] {
        run.call(row, HEARTBEAT, .., with(heartbeat(&group, "a", epoch), json!({"topicPartitions": owned})));
    }
    a.beat(run, "a wrong epoch does not remove the member");
    describe(run, "after wrong epochs", &group);
}

fn subscriptions(run: &mut Run, one: &str, two: &str) {
    let (group, absent) = (run.name("subscriptions"), run.name("absent"));
    let nothing = with(join(&group, "a", one), json!({"subscribedTopicNames": []}));
    let mut a = Member::join(run, "a join with no topics", nothing);
    describe(run, "a join with no topics", &group);
    for (row, topics) in [
        ("an unknown topic", json!([absent])),
        ("an invalid topic name", json!(["a/b"])),
        ("a topic twice", json!([one, one])),
        ("two topics", json!([one, two])),
        ("two topics in another order", json!([two, one])),
        ("one topic less", json!([two])),
        ("no topics", json!([])),
    ] {
        a.send(run, row, json!({"subscribedTopicNames": topics}));
        a.acknowledge(run, &format!("{row}, acknowledged"));
        describe(run, row, &group);
    }
}

/// Kafka resolves a pattern after its response, so the epochs on the way are not compared.
fn patterns(run: &mut Run, topic: &str) {
    let group = run.name("patterns");
    // The second alternative is only a part of the other topic's name.
    let pattern = format!("{}|two-partitions", topic.replace("one-partition", "o.e-[a-z]+"));
    let request = with(
        join(&group, "a", topic),
        json!({"subscribedTopicNames": null, "subscribedTopicRegex": pattern}),
    );
    run.until(HEARTBEAT, 1, request.clone(), |response| {
        !response["assignment"]["topicPartitions"][0].is_null()
    });
    let mut member =
        run.prepare(DESCRIBE, 1, json!({"groupIds": [group]}))["groups"][0]["members"][0].clone();
    let epoch = member["memberEpoch"].take().as_i64().expect("an epoch");
    run.keep(format!("{DESCRIBE} v1: a member with a pattern"), request, DESCRIBE, member);
    let changed = with(heartbeat(&group, "a", epoch), json!({"subscribedTopicRegex": "["}));
    run.call("a member changes to an invalid pattern", HEARTBEAT, 1, changed);

    let request = with(join(&run.name("empty-pattern"), "a", topic), json!({"subscribedTopicRegex": ""}));
    run.call("an empty pattern is none", HEARTBEAT, 1, request);
}

fn statics(run: &mut Run, topic: &str) {
    let group = run.name("static");
    let instance = json!({"instanceId": "i"});
    let as_instance = |id: &str| with(join(&group, id, topic), instance.clone());
    let mut a = Member::join(run, "a static member", as_instance("a"));
    let epoch = a.epoch;
    a.acknowledge(run, "with its instance id");
    a.send(run, "without its instance id", json!({"instanceId": null}));
    a.send(run, "with another instance id", json!({"instanceId": "j"}));
    run.call("the instance id is not released", HEARTBEAT, .., as_instance("b"));
    a.send(run, "the same member joins again", as_instance("a"));
    for epoch in [epoch, LEAVE_EPOCH, STATIC_LEAVE_EPOCH] {
        let request = with(heartbeat(&group, "b", epoch), instance.clone());
        let row = format!("another member id with the instance id, {}", kind_of_heartbeat(epoch));
        run.call(&row, HEARTBEAT, .., request);
    }
    a.send(run, "it leaves for a while", json!({"memberEpoch": STATIC_LEAVE_EPOCH}));
    a.send(run, "it leaves for a while again", json!({"memberEpoch": STATIC_LEAVE_EPOCH}));
    describe(run, "a static member is away", &group);
    list(run, "a static member is away", &group, json!({}));
    let mut b = Member::join(run, "its replacement", as_instance("b"));
    describe(run, "a static member is replaced", &group);
    a.send(run, "the replaced member is fenced", json!({"memberEpoch": epoch}));
    a.send(
        run,
        "the replaced member without its instance id",
        json!({"memberEpoch": epoch, "instanceId": null}),
    );

    b.send(run, "the replacement leaves for a while", json!({"memberEpoch": STATIC_LEAVE_EPOCH}));
    let mut c = Member::join(run, "a dynamic member joins meanwhile", join(&group, "c", topic));
    c.beat(run, "the absent member still owns both partitions");
    let mut d = Member::join(run, "a replacement in a changed group", as_instance("d"));
    d.acknowledge(run, "the replacement acknowledges");
    c.beat(run, "the dynamic member gets its partition");
    d.leave(run, "a static member leaves for good");
    c.acknowledge(run, "the dynamic member gets both");
    describe(run, "the static member is gone", &group);
}

fn kind_of_heartbeat(epoch: i64) -> &'static str {
    match epoch {
        LEAVE_EPOCH => "leaving",
        STATIC_LEAVE_EPOCH => "leaving for a while",
        _ => "staying",
    }
}

/// The APIs that are older than the protocol.
fn administering(run: &mut Run, read: &str, unread: &str) {
    let group = run.name("administered");
    for topic in [read, unread] {
        run.prepare("OffsetCommit", 9, commits::commit(&group, topic, "", -1));
    }
    describe(run, "a group that has only offsets", &group);
    let mut a = Member::join(run, "a group that has only offsets", join(&group, "a", read));
    run.call("the offsets stay", "OffsetFetch", 9, commits::fetch(&group, read, Value::Null, -1));
    run.call("a consumer group", "DescribeGroups", .., json!({"groups": [group]}));
    list(run, "a consumer group", &group, json!({}));
    for kind in ["consumer", "Consumer", "classic"] {
        list(run, &format!("type {kind}"), &group, json!({"typesFilter": [kind]}));
    }
    for state in ["Stable", "stable", "Empty", "Assigning", "Reconciling"] {
        list(run, &format!("state {state}"), &group, json!({"statesFilter": [state]}));
    }
    let delete = |topic: &str| json!({"groupId": group, "topics": [{"name": topic, "partitions": [{"partitionIndex": 0}]}]});
    run.call("a subscribed topic", "OffsetDelete", 0, delete(read));
    run.call("a topic that is not subscribed", "OffsetDelete", 0, delete(unread));
    run.call("a consumer group with a member", "DeleteGroups", .., json!({"groupsNames": [group]}));

    a.leave(run, "the last member leaves");
    list(run, "an empty consumer group", &group, json!({}));
    run.call("an empty consumer group", "DescribeGroups", .., json!({"groups": [group]}));
    run.call("an empty consumer group", "OffsetDelete", 0, delete(read));
    run.call("an empty consumer group", "DeleteGroups", 2, json!({"groupsNames": [group]}));
    describe(run, "a deleted group", &group);
    Member::join(run, "a deleted group begins again", join(&group, "a", read));
}
