//! Tests that after a repair, share groups are consistent with the other shards, and with their own shard's later entries.

use std::{collections::BTreeSet, sync::Arc};

use klamm_coordinators::{Coordinators, GroupOrTransaction};
use klamm_group::{
    Coordinator, Event, GroupConfig, GroupRecord, Output, RequestToken, ShareGroup, ShareHeartbeat,
    ShareOperation, TopicLookup, Topics,
};
use klamm_model::{Offset, TopicId, TopicName};
use klamm_partition::Partitions;
use klamm_transaction::TransactionRecord;

use super::{
    GROUPS, ORDERS, OWNER, empty_cluster, empty_orders_shard, execute, metadata, orders, produce,
    reconciled::{billing_at, committed, reconciled},
};
use crate::{
    replay::{CommittedTransactions, LenientReplay as _},
    shards::{RecoveredShards, ShardState},
};

struct OnlyOrders;

impl TopicLookup for OnlyOrders {
    fn by_name(&self, name: &str) -> Option<(TopicId, i32)> {
        (name == "orders").then_some((ORDERS.topic, 1))
    }

    fn name_of(&self, id: TopicId) -> Option<TopicName> {
        (id == ORDERS.topic).then(orders)
    }
}

/// Executes an operation of the share group `billing`, and returns its record.
fn operate(
    state: &mut ShardState<Coordinators>,
    operation: ShareOperation,
) -> GroupOrTransaction<GroupRecord, TransactionRecord> {
    let (mut coordinator, _) =
        Coordinator::load(OWNER.epoch, GroupConfig::default(), &state.machine.groups, 0);
    coordinator.set_topics(Topics::new(OnlyOrders));
    let outputs = coordinator.step(Event::Share(RequestToken(1), "billing".into(), operation), 0);
    let [Output::Submit(_, command)] = &outputs[..] else { panic!("{outputs:?}") };
    execute(state, GroupOrTransaction::Group(command.clone()))
}

fn set_offsets(start: Offset, done: &[(Offset, Offset)]) -> ShareOperation {
    ShareOperation::SetOffsets(vec![(ORDERS, start, done.iter().map(|&(first, end)| first..end).collect())])
}

fn join() -> ShareOperation {
    ShareOperation::Heartbeat(ShareHeartbeat {
        member: "a".into(),
        epoch: 0,
        rack: None,
        client_id: "a".into(),
        client_host: "/127.0.0.1".into(),
        topics: Some(Arc::new(BTreeSet::from([Arc::<str>::from("orders")]))),
        session_timeout_ms: 1000,
        members_max: 1,
    })
}

fn state_after(operations: Vec<ShareOperation>) -> ShardState<Coordinators> {
    let mut state = ShardState::new(Coordinators::default());
    for operation in operations {
        operate(&mut state, operation);
    }
    state
}

fn with_records(count: usize) -> ShardState<Partitions> {
    let mut state = empty_orders_shard();
    for _ in 0..count {
        execute(&mut state, produce("a", None));
    }
    state
}

fn billing(shards: &RecoveredShards) -> &ShareGroup {
    shards.groups[&GROUPS].machine.groups.share_group("billing").expect("the group is there")
}

/// Returns the share group's start offset for `orders`, and the offset ranges that are done.
fn position(shards: &RecoveredShards) -> (Offset, Vec<(Offset, Offset)>) {
    let window = billing(shards).window(ORDERS).expect("it has a start offset");
    (window.start(), window.done().map(|done| (done.start, done.end)).collect())
}

#[test]
fn reused_offsets_are_not_marked_as_done() {
    let groups = state_after(vec![set_offsets(1, &[(2, 3), (4, 7), (8, 9)])]);
    let (shards, report) = reconciled(metadata(), with_records(5), groups.clone());
    assert_eq!(position(&shards), (1, vec![(2, 3), (4, 5)]));
    assert_eq!(report.lost, ["orders-0: offsets 5 to 8, which share group billing has taken"]);

    let (shards, _) = reconciled(metadata(), empty_orders_shard(), groups.clone());
    assert_eq!(position(&shards), (0, Vec::new()));

    let (shards, report) = reconciled(metadata(), with_records(9), groups);
    assert_eq!(position(&shards), (1, vec![(2, 3), (4, 7), (8, 9)]));
    assert!(report.lost.is_empty(), "{report}");
}

#[test]
fn members_join_again_and_the_offsets_stay() {
    let (shards, report) =
        reconciled(metadata(), with_records(3), state_after(vec![set_offsets(2, &[]), join()]));
    assert_eq!((billing(&shards).members().len(), position(&shards).0), (0, 2));
    assert!(report.changes.contains(&"the members of group billing join again".to_owned()), "{report}");
    assert!(
        report.at_risk.iter().any(|line| line.starts_with("share group billing: acknowledgements ")),
        "{report}"
    );
}

#[test]
fn drops_the_state_of_a_deleted_topic() {
    let (shards, _) = reconciled(
        empty_cluster(),
        ShardState::new(Partitions::default()),
        state_after(vec![set_offsets(2, &[])]),
    );
    assert_eq!(billing(&shards).topics().count(), 0);
}

#[test]
fn an_adopted_topic_gets_the_name_that_a_member_subscribes_to() {
    let (shards, _) =
        reconciled(empty_cluster(), with_records(3), state_after(vec![set_offsets(2, &[]), join()]));
    assert_eq!(shards.metadata.machine.topic_named("orders").map(|topic| topic.id), Some(ORDERS.topic));
    assert_eq!(position(&shards).0, 2);
}

#[test]
fn a_group_has_one_type_after_its_deletion_is_lost() {
    let shared = operate(&mut ShardState::new(Coordinators::default()), set_offsets(2, &[]));
    let offsets = vec![(orders(), 0, committed(1))];
    let classic = GroupOrTransaction::Group(GroupRecord::Committed { group: "billing".into(), offsets });
    let mut state = billing_at(0);
    for (record, is_shared) in [(shared, true), (classic, false)] {
        assert!(state.machine.replay_leniently(
            &record,
            OWNER.replay_context(),
            &mut state.trace,
            &mut CommittedTransactions::new()
        ));
        let groups = &state.machine.groups;
        assert_eq!((groups.share_group("billing").is_some(), groups.count()), (is_shared, 1));
    }
}
