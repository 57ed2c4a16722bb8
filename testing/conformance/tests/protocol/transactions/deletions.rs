//! Offsets that are pending in a transaction go with their topic or their group, and never undo a deletion.

use klamm_protocol::offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use klamm_protocol::offset_fetch::OffsetFetchRequestTopic;
use klamm_protocol::{DeleteGroupsRequest, DeleteTopicsRequest, OffsetDeleteRequest, OffsetFetchRequest};
use klamm_testing::wait_until;

use super::*;

pub(super) const TOPIC: &str = "source";
const GROUP: &str = "readers";

/// An open transaction with a record and an offset of the topic.
pub(super) fn pending(raw: &mut Raw, committed_offset: i64) -> Transaction {
    let me = begin(raw, TOPIC);
    assert_eq!((me.add(raw), me.add_group(raw, 3, GROUP)), (ErrorCode::NONE, ErrorCode::NONE));
    me.write(raw);
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let request = TxnOffsetCommitRequest {
        transactional_id: me.id.clone().into(),
        group_id: GROUP.into(),
        producer_id: me.producer_id,
        producer_epoch: me.epoch,
        generation_id: -1,
        topics: vec![TxnOffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(raw.call(3, &request).topics[0].partitions[0].error_code, ErrorCode::NONE);
    me
}

/// Commits, and waits until all participants know.
pub(super) fn commit_fully(raw: &mut Raw, me: &Transaction) {
    assert_eq!(me.end(raw, 4, true), ErrorCode::NONE);
    let request = DescribeTransactionsRequest { transactional_ids: vec![me.id.as_str().into()] };
    wait_until("the transaction completes", || {
        raw.call(0, &request).transaction_states[0].transaction_state == "CompleteCommit"
    });
}

pub(super) fn stable_offset(raw: &mut Raw) -> (ErrorCode, i64) {
    let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] }]);
    let request =
        OffsetFetchRequest { group_id: GROUP.into(), topics, require_stable: true, ..Default::default() };
    let found = raw.call(7, &request).topics.remove(0).partitions.remove(0);
    (found.error_code, found.committed_offset)
}

fn start() -> (Server, Raw, Transaction) {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create(TOPIC, 1, &[]);
    raw.wait_for_coordinators();
    let open = pending(&mut raw, 500);
    (server, raw, open)
}

pub(super) fn crash(server: &mut Server) -> Raw {
    server.kill9();
    server.restart();
    let mut raw = Raw::connect(server.addr());
    raw.wait_for_coordinators();
    raw
}

fn recreate_topic(raw: &mut Raw) {
    let delete =
        DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(raw.call(5, &delete).responses[0].error_code, ErrorCode::NONE);
    raw.create(TOPIC, 1, &[]);
}

/// Kafka accepts the batch (`transactions/recreated-topic` in `testing/conformance/differences.md`).
#[test]
fn writing_to_a_recreated_topic_fails_the_transaction() {
    let (_server, mut raw, open) = start();
    recreate_topic(&mut raw);
    assert_eq!(open.try_write(&mut raw, 9, 1).0, ErrorCode::INVALID_TXN_STATE);
    assert_eq!(open.try_write(&mut raw, 11, 1).0, ErrorCode::TRANSACTION_ABORTABLE);
    open.abort(&mut raw);
    assert_eq!(raw.end(TOPIC, 0), 0, "the new topic gets neither a record nor a marker");
}

#[test]
fn a_recreated_topic_inherits_nothing() {
    let (mut server, mut raw, old) = start();
    recreate_topic(&mut raw);
    let new = pending(&mut raw, 1);
    commit_fully(&mut raw, &new);
    let before = stable_offset(&mut raw);
    commit_fully(&mut raw, &old);
    assert_eq!(raw.end(TOPIC, 0), 2, "one record and its marker");
    let offsets = [before, stable_offset(&mut raw), stable_offset(&mut crash(&mut server))];
    assert_eq!(offsets, [(ErrorCode::NONE, 1); 3]);
}

#[test]
fn a_deleted_group_stays_deleted() {
    for crashes in [false, true] {
        let (mut server, mut raw, open) = start();
        if crashes {
            raw = crash(&mut server);
        }
        let deleted = raw.call(2, &DeleteGroupsRequest { groups_names: vec![GROUP.into()] });
        assert_eq!(deleted.results[0].error_code, ErrorCode::NONE);
        commit_fully(&mut raw, &open);
        assert_eq!(stable_offset(&mut raw), (ErrorCode::NONE, -1));
    }
}

#[test]
fn deleting_a_pending_offset_is_refused() {
    let (_server, mut raw, open) = start();
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: TOPIC.into(), partitions }];
    let delete = OffsetDeleteRequest { group_id: GROUP.into(), topics };
    assert_eq!(raw.call(0, &delete).error_code, ErrorCode::NON_EMPTY_GROUP);
    commit_fully(&mut raw, &open);
    assert_eq!(raw.call(0, &delete).error_code, ErrorCode::NONE);
    assert_eq!(stable_offset(&mut raw), (ErrorCode::NONE, -1));
}
