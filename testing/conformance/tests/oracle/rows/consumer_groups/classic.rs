//! Where the two protocols meet. Classic assignments are compared as bytes, so the classic member alone subscribes to the
//! topic with one partition.

use serde_json::{Value, json};

use super::commits::{commit, fetch};
use super::{HEARTBEAT, LEAVE_EPOCH, Member, describe, heartbeat, join, list, with};
use crate::rows::offsets::subscription;
use crate::run::Run;

/// Runs all rows of this module.
pub(super) fn rows(run: &mut Run, one: &str, two: &str) {
    not_convertible(run, one);
    in_a_consumer_group(run, one, two);
    converting(run, one, two);
}

/// A member of the classic protocol.
struct Classic {
    group: String,
    id: String,
    generation: i64,
    /// Fields of its JoinGroup requests.
    protocols: Value,
}

impl Classic {
    /// Two rows: it requests a member id, and joins with it.
    fn enter(run: &mut Run, row: &str, group: &str, protocols: Value) -> Classic {
        let mut member = Classic { group: group.into(), id: String::new(), generation: -1, protocols };
        let refused = run.call(&format!("{row}, without an id"), "JoinGroup", 9, member.joining());
        member.id = refused["memberId"].as_str().expect("a member id").into();
        member.join(run, row);
        member
    }

    fn joining(&self) -> Value {
        let request = json!({
            "groupId": self.group, "memberId": self.id, "sessionTimeoutMs": 60000, "rebalanceTimeoutMs": 60000,
        });
        with(request, self.protocols.clone())
    }

    fn join(&mut self, run: &mut Run, row: &str) {
        let joined = run.call(row, "JoinGroup", 9, self.joining());
        self.generation = joined["generationId"].as_i64().expect("a generation");
    }

    /// A Heartbeat.
    fn beating(&self) -> Value {
        json!({"groupId": self.group, "memberId": self.id, "generationId": self.generation})
    }

    /// A SyncGroup that assigns nothing.
    fn syncing(&self) -> Value {
        with(self.beating(), json!({"protocolType": self.protocols["protocolType"], "protocolName": "range"}))
    }

    /// The leader gives itself `assignment`.
    fn assign(&self, run: &mut Run, row: &str, assignment: Value) {
        let assignments = json!({"assignments": [{"memberId": self.id, "assignment": assignment}]});
        run.call(row, "SyncGroup", 5, with(self.syncing(), assignments));
    }

    fn leave(&self, run: &mut Run, row: &str) {
        run.call(row, "LeaveGroup", 5, json!({"groupId": self.group, "members": [{"memberId": self.id}]}));
    }
}

fn protocols(protocol_type: &str, metadata: Value) -> Value {
    json!({"protocolType": protocol_type, "protocols": [{"name": "range", "metadata": metadata}]})
}

/// Partition 0 of `topic`, in version 0 of the embedded consumer protocol.
fn assignment(topic: &str, user_data: Option<&[u8]>) -> Value {
    let mut bytes: Vec<u8> = vec![0, 0, 0, 0, 0, 1];
    bytes.extend((topic.len() as i16).to_be_bytes());
    bytes.extend(topic.as_bytes());
    bytes.extend(1_i32.to_be_bytes());
    bytes.extend(0_i32.to_be_bytes());
    bytes.extend(user_data.map_or(-1, |data| data.len() as i32).to_be_bytes());
    bytes.extend(user_data.unwrap_or_default());
    json!(bytes)
}

fn not_convertible(run: &mut Run, topic: &str) {
    for (row, protocol_type, metadata, assigned) in [
        ("another protocol type", "connect", subscription(topic), assignment(topic, None)),
        ("a malformed subscription", "consumer", json!("m"), assignment(topic, None)),
        ("a malformed assignment", "consumer", subscription(topic), json!("a")),
    ] {
        let group = run.name(&row.replace(' ', "-"));
        let classic = Classic::enter(run, row, &group, protocols(protocol_type, metadata));
        classic.assign(run, row, assigned);
        run.call(&format!("a classic group with {row}"), HEARTBEAT, 1, join(&group, "b", topic));
        run.call(&format!("{row}: the group is as before"), "Heartbeat", 4, classic.beating());
        classic.leave(run, row);
        run.call(&format!("an empty classic group that had {row}"), HEARTBEAT, 1, join(&group, "b", topic));
    }
    let (row, group) = ("an assignment with user data", run.name("user-data"));
    let classic = Classic::enter(run, row, &group, protocols("consumer", subscription(topic)));
    classic.assign(run, row, assignment(topic, Some(b"data")));
    run.call(&format!("a classic group with {row}"), HEARTBEAT, 1, join(&group, "b", topic));
}

fn in_a_consumer_group(run: &mut Run, one: &str, two: &str) {
    let group = run.name("mixed");
    let mut a = Member::join(run, "the member of the consumer protocol", join(&group, "a", two));
    let row = "a classic member joins a consumer group";
    let mut classic = Classic::enter(run, row, &group, protocols("consumer", subscription(one)));
    run.call("before its sync", "Heartbeat", 4, classic.beating());
    run.call("the coordinator's assignment", "SyncGroup", .., classic.syncing());
    run.call("a classic member", "Heartbeat", .., classic.beating());
    a.acknowledge(run, "beside a classic member");
    describe(run, "members of both protocols", &group);
    for (row, more) in [
        ("a wrong generation", json!({"generationId": classic.generation + 1})),
        ("an unknown member", json!({"memberId": "nobody"})),
        ("an unknown instance id", json!({"groupInstanceId": "i"})),
        ("a member of the consumer protocol", json!({"memberId": "a", "generationId": a.epoch})),
    ] {
        run.call(row, "Heartbeat", 4, with(classic.beating(), more.clone()));
        run.call(row, "SyncGroup", 5, with(classic.syncing(), more));
    }
    run.call("another protocol", "SyncGroup", 5, with(classic.syncing(), json!({"protocolName": "sticky"})));
    run.call("another type", "SyncGroup", 5, with(classic.syncing(), json!({"protocolType": "connect"})));
    let sticky = json!([{"name": "sticky", "metadata": subscription(one)}]);
    for (row, more) in [
        ("another type", json!({"memberId": "", "protocolType": "connect"})),
        ("no protocol in common", json!({"memberId": "", "protocols": sticky})),
        ("no protocols", json!({"memberId": "", "protocols": []})),
        ("a malformed subscription in a consumer group", protocols("consumer", json!("m"))),
    ] {
        run.call(row, "JoinGroup", 9, with(classic.joining(), more));
    }
    for (row, generation) in
        [("a classic member", classic.generation), ("a wrong generation", classic.generation + 1)]
    {
        run.call(row, "OffsetCommit", 8..=9, commit(&group, one, &classic.id, generation));
        run.call(row, "OffsetFetch", 9, fetch(&group, one, json!(classic.id), generation));
    }

    a.send(run, "the group's epoch rises", json!({"subscribedTopicNames": [two, run.name("absent")]}));
    run.call("the classic member must join again", "Heartbeat", 4, classic.beating());
    run.call("the classic member must join again", "SyncGroup", 5, classic.syncing());
    classic.join(run, "the classic member joins again");
    run.call("its assignment in the new epoch", "SyncGroup", 5, classic.syncing());
    let strangers = json!([{"memberId": "nobody"}, {"memberId": "", "groupInstanceId": "i"}]);
    run.call("unknown members", "LeaveGroup", 3..=5, json!({"groupId": group, "members": strangers}));
    classic.leave(run, "the classic member leaves");
    classic.leave(run, "the classic member has left");
    describe(run, "without the classic member", &group);
    let removed = json!({"groupId": group, "members": [{"memberId": "a"}]});
    run.call("a member of the consumer protocol is removed", "LeaveGroup", 5, removed);
    a.beat(run, "it was removed");

    let row = "a classic member joins an empty consumer group";
    Classic::enter(run, row, &group, protocols("consumer", subscription(one)));
    list(run, row, &group, json!({}));
}

/// The first member of the consumer protocol upgrades a classic group, and the last one's leave downgrades it.
fn converting(run: &mut Run, one: &str, two: &str) {
    let group = run.name("converted");
    let mut classic =
        Classic::enter(run, "a classic group", &group, protocols("consumer", subscription(one)));
    classic.assign(run, "a classic group", assignment(one, None));
    describe(run, "a classic group", &group);
    run.call("a classic group, not joining", HEARTBEAT, .., heartbeat(&group, "b", 1));
    run.call("a classic group, leaving", HEARTBEAT, .., heartbeat(&group, "b", LEAVE_EPOCH));

    let mut b = Member::join(run, "the upgrade", join(&group, "b", two));
    describe(run, "upgraded", &group);
    list(run, "upgraded", &group, json!({}));
    run.call("upgraded", "OffsetCommit", 8, commit(&group, one, &classic.id, classic.generation));
    run.call("upgraded", "Heartbeat", 4, classic.beating());
    classic.join(run, "upgraded");
    run.call("upgraded", "SyncGroup", 5, classic.syncing());
    describe(run, "upgraded and stable", &group);

    b.leave(run, "the downgrade");
    describe(run, "downgraded", &group);
    list(run, "downgraded", &group, json!({}));
    run.call("downgraded", "DescribeGroups", 5, json!({"groups": [group]}));
    run.call("downgraded", "Heartbeat", 4, classic.beating());
    classic.join(run, "downgraded");
    classic.assign(run, "downgraded", assignment(one, None));
    run.call("downgraded and stable", "DescribeGroups", 5, json!({"groups": [group]}));
    run.call("the offset stays", "OffsetFetch", 9, fetch(&group, one, Value::Null, -1));
}
