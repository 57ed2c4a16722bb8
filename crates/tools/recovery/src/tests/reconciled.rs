//! Tests that shards whose journals end at different points are consistent after a repair.

use klamm_cluster::{Cluster, Command as ClusterCommand, Reply};
use klamm_coordinators::{Coordinators, GroupOrTransaction};
use klamm_env::Env;
use klamm_group::{
    CommittedOffset, ConsumerHeartbeat, Coordinator, Event, GroupConfig, GroupRecord, Output, RequestToken,
};
use klamm_machine::{DecideContext, Machine as _};
use klamm_model::{Offset, ProducerId, StorageClass, TopicId};
use klamm_partition::{Command, MovePhase, Partition, Partitions, TransactionEnd};
use klamm_transaction::{Participants, Producer, TransactionRecord};

use super::{
    GROUPS, ORDERS, OWNER, RECORDS, empty_cluster, empty_orders_shard, execute, metadata, orders, produce,
};
use crate::{
    Report,
    reconcile::reconcile,
    replay::{CommittedTransactions, LenientReplay as _},
    shards::{RecoveredShards, ShardState},
};

/// Reconciles three shards, each of which may lack its last entries.
pub(super) fn reconciled(
    mut metadata: ShardState<Cluster>,
    mut partitions: ShardState<Partitions>,
    mut groups: ShardState<Coordinators>,
) -> (RecoveredShards, Report) {
    metadata.mark_entries_lost();
    partitions.mark_entries_lost();
    groups.mark_entries_lost();
    let (mut shards, mut report, env) = (RecoveredShards::new(metadata), Report::default(), Env::os());
    shards.add_groups(GROUPS, groups);
    shards.partitions.insert(RECORDS, partitions);
    let owner = shards.next_owner(&env);
    reconcile(&mut shards, StorageClass::Disk, &env, &owner, &mut report);
    (shards, report)
}

fn partition(shards: &RecoveredShards) -> &Partition {
    shards.partitions[&RECORDS].machine.get(ORDERS).expect("the shard has the partition")
}

pub(super) fn committed(offset: Offset) -> CommittedOffset {
    CommittedOffset {
        topic_id: ORDERS.topic,
        offset,
        leader_epoch: 1,
        metadata: "".into(),
        committed_ms: 0,
        expire_ms: None,
    }
}

/// Returns a group shard in which the group `billing` has committed `offset` for `orders`.
pub(super) fn billing_at(offset: Offset) -> ShardState<Coordinators> {
    let mut state = ShardState::new(Coordinators::default());
    let offsets = vec![(orders(), 0, committed(offset))];
    state.apply_repair_record(
        &GroupOrTransaction::Group(GroupRecord::Committed { group: "billing".into(), offsets }),
        &OWNER,
    );
    state
}

pub(super) fn offset_of(shards: &RecoveredShards, group: &str) -> Option<Offset> {
    shards.groups[&GROUPS]
        .machine
        .groups
        .offset(group, "orders", TopicId::ZERO, 0)
        .map(|committed| committed.offset)
}

/// Starts the first transaction of the transactional id `name`, which commits offset 1 for the group of the same name.
fn begin_transaction(state: &mut ShardState<Coordinators>, name: &str, producer: Producer) {
    let participants = Participants { partitions: [ORDERS].into(), groups: [name.into()].into() };
    let offsets = vec![(orders(), 0, committed(1))];
    let records = [
        GroupOrTransaction::Transaction(TransactionRecord::ProducerInitialized {
            id: name.into(),
            producer,
            previous_producer: None,
            timeout_ms: 60_000,
        }),
        GroupOrTransaction::Transaction(TransactionRecord::ParticipantsAdded {
            id: name.into(),
            participants,
        }),
        GroupOrTransaction::Group(GroupRecord::CommittedInTransaction {
            group: name.into(),
            producer: producer.id,
            offsets,
            is_ordered: false,
        }),
    ];
    records.iter().for_each(|record| state.apply_repair_record(record, &OWNER));
}

fn aborted(partition: &Partition) -> Vec<(ProducerId, Offset, Offset)> {
    let all = partition.transactions.aborted(0, Offset::MAX);
    all.iter().map(|one| (one.producer, one.first_offset, one.last_offset)).collect()
}

#[test]
fn open_transactions_end_as_their_coordinator_decided() {
    let (decided, open) = (Producer { id: 10, epoch: 0 }, Producer { id: 11, epoch: 0 });
    let (mut partitions, mut groups) = (empty_orders_shard(), ShardState::new(Coordinators::default()));
    for (name, producer) in [("decided", decided), ("open", open)] {
        begin_transaction(&mut groups, name, producer);
        execute(&mut partitions, produce(name, Some((producer.id, 0, 1))));
    }
    let ending = TransactionRecord::EndDecided {
        id: "decided".into(),
        commit: true,
        producer: decided,
        previous_producer: None,
        marker: decided,
    };
    groups.apply_repair_record(&GroupOrTransaction::Transaction(ending), &OWNER);

    let (shards, report) = reconciled(metadata(), partitions, groups);
    assert_eq!(partition(&shards).transactions.last_stable_offset(4), 4);
    assert_eq!(aborted(partition(&shards)), [(11, 1, 3)]);
    assert_eq!([offset_of(&shards, "decided"), offset_of(&shards, "open")], [Some(1), None]);
    let coordinators = &shards.groups[&GROUPS].machine;
    assert_eq!(
        (coordinators.groups.pending_transactions().count(), coordinators.transactions.iter().count()),
        (0, 0)
    );
    let lost = [
        "orders-0: the transaction of open from offset 1 on is aborted, because no commit of it is recorded",
        "group open: the offsets in the open transaction of open",
    ];
    assert_eq!(report.lost, lost);
}

#[test]
fn a_lost_marker_does_not_merge_two_transactions() {
    let end = |number, commit| Command::End {
        partition: ORDERS,
        ending: TransactionEnd {
            producer_id: 10,
            producer_epoch: 0,
            number: Some(number),
            commit,
            coordinator_epoch: 1,
        },
    };
    let commands =
        [produce("a", Some((10, 0, 1))), end(1, false), produce("b", Some((10, 1, 2))), end(2, true)];
    let mut complete = empty_orders_shard();
    let mut records = Vec::from(commands.map(|command| execute(&mut complete, command)));
    records.remove(1);
    let mut state = empty_orders_shard();
    for record in &records {
        assert!(state.machine.replay_leniently(
            record,
            OWNER.replay_context(),
            &mut state.trace,
            &mut CommittedTransactions::new()
        ));
    }
    let partition = state.machine.get(ORDERS).unwrap();
    assert_eq!((partition.next_offset, aborted(partition)), (4, vec![(10, 0, 1)]));
}

#[test]
fn rewinds_a_committed_offset_beyond_the_log_end() {
    let mut partitions = empty_orders_shard();
    execute(&mut partitions, produce("a", None));
    let (shards, report) = reconciled(metadata(), partitions, billing_at(5));
    assert_eq!(offset_of(&shards, "billing"), Some(1));
    assert_eq!(report.lost, ["orders-0: offsets 1 to 4, which group billing has read"]);
}

#[test]
fn recreates_a_lost_partition_empty() {
    let (shards, report) = reconciled(metadata(), ShardState::new(Partitions::default()), billing_at(0));
    assert_eq!((partition(&shards).phase, partition(&shards).next_offset), (MovePhase::Serving, 0));
    assert_eq!(report.lost, ["orders-0: all records; offsets from 0 on will be assigned again"]);
}

#[test]
fn metadata_that_is_behind_adopts_topics_and_skips_producer_ids() {
    let (mut partitions, producer) = (empty_orders_shard(), 1 << 45);
    execute(&mut partitions, produce("a", Some((producer, 0, 1))));
    let (shards, _) = reconciled(empty_cluster(), partitions, billing_at(0));
    let cluster = &shards.metadata.machine;
    assert_eq!(cluster.topic_named("orders").map(|topic| topic.id), Some(ORDERS.topic));
    assert_eq!(cluster.partition(ORDERS).map(|place| place.shard), Some(RECORDS));
    let reserved =
        cluster.decide(ClusterCommand::ReserveProducerIds { count: 1 }, OWNER.decide_context()).reply;
    assert!(matches!(reserved, Reply::ProducerIds(next) if next > producer), "{reserved:?}");
}

#[test]
fn members_of_consumer_groups_join_again_and_keep_their_offsets() {
    let (mut groups, now) =
        (billing_at(0), DecideContext { epoch: OWNER.replay_context().epoch, wall_ms: 0 });
    let heartbeat = ConsumerHeartbeat {
        group: "billing".into(),
        member: "a".into(),
        epoch: 0,
        instance: None,
        rack: None,
        client_id: "a".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: Some(1000),
        topics: None,
        pattern: None,
        matches: None,
        assignor: None,
        owned: None,
        assignment_interval_ms: 1_000,
        session_timeout_ms: 1000,
    };
    let (mut coordinator, _) =
        Coordinator::load(now.epoch, GroupConfig::default(), &groups.machine.groups, 0);
    let outputs = coordinator.step(Event::ConsumerHeartbeat(RequestToken(1), heartbeat), 0);
    let [Output::Submit(_, join)] = &outputs[..] else { panic!("{outputs:?}") };
    let record = groups.machine.groups.decide(join.clone(), now).record.unwrap();
    groups.apply_repair_record(&GroupOrTransaction::Group(record), &OWNER);

    let (shards, report) = reconciled(metadata(), empty_orders_shard(), groups);
    assert!(!shards.groups[&GROUPS].machine.groups.get("billing").unwrap().has_members());
    assert_eq!(offset_of(&shards, "billing"), Some(0));
    assert!(report.changes.contains(&"the members of group billing join again".to_owned()));
}
