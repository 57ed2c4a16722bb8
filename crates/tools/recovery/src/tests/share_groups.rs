//! Share groups agree with the other shards after a repair, and with the later entries of their own.

use std::{collections::BTreeSet, sync::Arc};

use klamm_broker::{Coordinators, Either};
use klamm_group::{
    Coordinator, Event, GroupConfig, GroupRecord, Output, ShareGroup, ShareHeartbeat, ShareOperation, Token,
    TopicLookup, Topics,
};
use klamm_model::{Offset, TopicId, TopicName};
use klamm_partition::Partitions;
use klamm_transaction::TransactionRecord;

use super::{
    GROUPS, ORDERS, OWNER, begun, created, metadata, orders, produce,
    reconciled::{billing_at, committed, reconciled},
    tell,
};
use crate::{
    replay::{Commits, Lenient as _},
    shards::{ShardState, Shards},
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

/// Carries out an operation of the share group `billing`, and returns its record.
fn operate(
    state: &mut ShardState<Coordinators>,
    operation: ShareOperation,
) -> Either<GroupRecord, TransactionRecord> {
    let (mut coordinator, _) =
        Coordinator::load(OWNER.epoch, GroupConfig::default(), &state.machine.groups, 0);
    coordinator.set_topics(Topics::new(OnlyOrders));
    let outputs = coordinator.step(Event::Share(Token(1), "billing".into(), operation), 0);
    let [Output::Submit(_, command)] = &outputs[..] else { panic!("{outputs:?}") };
    tell(state, Either::Group(command.clone()))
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

fn after(operations: Vec<ShareOperation>) -> ShardState<Coordinators> {
    let mut state = ShardState::new(Coordinators::default());
    for operation in operations {
        operate(&mut state, operation);
    }
    state
}

fn with_records(count: usize) -> ShardState<Partitions> {
    let mut state = created();
    for _ in 0..count {
        tell(&mut state, produce("a", None));
    }
    state
}

fn billing(shards: &Shards) -> &ShareGroup {
    shards.groups[&GROUPS].machine.groups.share_group("billing").expect("the group is there")
}

/// The start offset, and the ranges that are done.
fn position(shards: &Shards) -> (Offset, Vec<(Offset, Offset)>) {
    let window = billing(shards).window(ORDERS).expect("it has a start offset");
    (window.start(), window.done().map(|done| (done.start, done.end)).collect())
}

#[test]
fn offsets_that_are_assigned_again_are_new() {
    let groups = after(vec![set_offsets(1, &[(2, 3), (4, 7), (8, 9)])]);
    let (shards, report) = reconciled(metadata(), with_records(5), groups.clone());
    assert_eq!(position(&shards), (1, vec![(2, 3), (4, 5)]));
    assert_eq!(report.lost, ["orders-0: offsets 5 to 8, which share group billing has taken"]);

    let (shards, _) = reconciled(metadata(), created(), groups.clone());
    assert_eq!(position(&shards), (0, Vec::new()));

    let (shards, report) = reconciled(metadata(), with_records(9), groups);
    assert_eq!(position(&shards), (1, vec![(2, 3), (4, 7), (8, 9)]));
    assert!(report.lost.is_empty(), "{report}");
}

#[test]
fn members_join_again_and_the_offsets_stay() {
    let (shards, report) = reconciled(metadata(), with_records(3), after(vec![set_offsets(2, &[]), join()]));
    assert_eq!((billing(&shards).members().len(), position(&shards).0), (0, 2));
    assert!(report.changes.contains(&"the members of group billing join again".to_owned()), "{report}");
    assert!(
        report.at_risk.iter().any(|line| line.starts_with("share group billing: acknowledgements ")),
        "{report}"
    );
}

#[test]
fn a_topic_that_is_gone_is_forgotten() {
    let (shards, _) =
        reconciled(begun(), ShardState::new(Partitions::default()), after(vec![set_offsets(2, &[])]));
    assert_eq!(billing(&shards).topics().count(), 0);
}

#[test]
fn an_adopted_topic_gets_the_name_that_a_member_subscribes_to() {
    let (shards, _) = reconciled(begun(), with_records(3), after(vec![set_offsets(2, &[]), join()]));
    assert_eq!(shards.metadata.machine.topic_named("orders").map(|topic| topic.id), Some(ORDERS.topic));
    assert_eq!(position(&shards).0, 2);
}

#[test]
fn a_name_has_one_type_after_a_lost_deletion() {
    let shared = operate(&mut ShardState::new(Coordinators::default()), set_offsets(2, &[]));
    let offsets = vec![(orders(), 0, committed(1))];
    let classic = Either::Group(GroupRecord::Committed { group: "billing".into(), offsets });
    let mut state = billing_at(0);
    for (record, is_shared) in [(shared, true), (classic, false)] {
        assert!(state.machine.replay_leniently(&record, OWNER.at(), &mut state.trace, &mut Commits::new()));
        let groups = &state.machine.groups;
        assert_eq!((groups.share_group("billing").is_some(), groups.count()), (is_shared, 1));
    }
}
