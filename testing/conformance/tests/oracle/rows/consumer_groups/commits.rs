//! Offsets of a consumer group: a member's epoch takes the place of the generation.

use serde_json::{Value, json};

use super::{Member, STATIC_LEAVE_EPOCH, join, with};
use crate::run::Run;

/// Runs all rows of this module.
pub(super) fn rows(run: &mut Run, one: &str, two: &str) {
    let group = run.name("committing");
    let mut a =
        Member::join(run, "a member that commits", with(join(&group, "a", one), json!({"instanceId": "i"})));
    let previous = a.epoch;
    a.send(run, "its next epoch", json!({"subscribedTopicNames": [one, run.name("absent")]}));
    let senders = [
        ("its epoch", "a", a.epoch),
        ("its previous epoch", "a", previous),
        ("a higher epoch", "a", a.epoch + 1),
        ("a member without an epoch", "a", -1),
        ("an unknown member", "b", a.epoch),
        ("an epoch without a member", "", a.epoch),
        ("neither member nor epoch", "", -1),
    ];
    for (row, member, epoch) in senders {
        run.call(row, "OffsetCommit", 8..=9, commit(&group, one, member, epoch));
        run.call(row, "OffsetFetch", 8..=9, fetch(&group, one, json!(member), epoch));
    }
    run.call("a null member", "OffsetFetch", 9, fetch(&group, one, Value::Null, -1));
    run.call("a null member with an epoch", "OffsetFetch", 9, fetch(&group, one, Value::Null, a.epoch));
    run.call("a partition that is not its own", "OffsetCommit", 9, commit(&group, two, "a", a.epoch));
    let request = with(commit(&group, one, "a", a.epoch), json!({"groupInstanceId": "j"}));
    run.call("another instance id", "OffsetCommit", 9, request);
    in_transaction(run, &group, one, &senders);

    let epoch = a.epoch;
    a.send(run, "the member is away", json!({"memberEpoch": STATIC_LEAVE_EPOCH}));
    run.call("the member is away", "OffsetCommit", 9, commit(&group, one, "a", epoch));
    a.leave(run, "the member has left");
    run.call("the member has left", "OffsetCommit", 9, commit(&group, one, "a", epoch));
    run.call("the member has left", "OffsetFetch", 9, fetch(&group, one, json!("a"), epoch));
    run.call("by no member, in an empty group", "OffsetCommit", 8..=9, commit(&group, one, "", -1));
}

fn in_transaction(run: &mut Run, group: &str, topic: &str, senders: &[(&str, &str, i64)]) {
    let id = run.name("committer");
    run.prepare("FindCoordinator", 4, json!({"keyType": 1, "coordinatorKeys": [id]}));
    let given =
        run.prepare("InitProducerId", 4, json!({"transactionalId": id, "transactionTimeoutMs": 60000}));
    let producer = json!({"transactionalId": id, "producerId": given["producerId"], "producerEpoch": given["producerEpoch"]});
    let added = run.prepare("AddOffsetsToTxn", 3, with(producer.clone(), json!({"groupId": group})));
    assert_eq!(added["errorCode"], "NONE", "{added}");
    for &(row, member, epoch) in senders {
        let topics = json!([{"name": topic, "topicId": run.id(topic), "partitions": [{"partitionIndex": 0, "committedOffset": 9}]}]);
        let more = json!({"groupId": group, "memberId": member, "generationId": epoch, "topics": topics});
        run.call(row, "TxnOffsetCommit", 3..=6, with(producer.clone(), more));
    }
    run.prepare("EndTxn", 3, with(producer, json!({"committed": false})));
}

/// A commit of partition 0.
pub(super) fn commit(group: &str, topic: &str, member: &str, epoch: i64) -> Value {
    json!({
        "groupId": group, "memberId": member, "generationIdOrMemberEpoch": epoch,
        "topics": [{"name": topic, "partitions": [{"partitionIndex": 0, "committedOffset": 5}]}],
    })
}

/// A look-up of partition 0, from version 8 on.
pub(super) fn fetch(group: &str, topic: &str, member: Value, epoch: i64) -> Value {
    let topics = json!([{"name": topic, "partitionIndexes": [0]}]);
    json!({"groups": [{"groupId": group, "memberId": member, "memberEpoch": epoch, "topics": topics}]})
}
