//! Tests the repair of streams groups.

use std::sync::Arc;

use klamm_coordinators::GroupOrTransaction;
use klamm_group::{Coordinator, Event, GroupConfig, Output, RequestToken, StreamsConfig, StreamsHeartbeat};
use klamm_machine::Machine as _;

use super::{
    GROUPS, OWNER, empty_orders_shard, metadata,
    reconciled::{billing_at, offset_of, reconciled},
};

fn first_heartbeat() -> StreamsHeartbeat {
    StreamsHeartbeat {
        group: "billing".into(),
        member: "a".into(),
        epoch: 0,
        instance: None,
        rack: None,
        client_id: "a".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: Some(1000),
        topology: Some(Arc::default()),
        owned: None,
        process: Some("first".into()),
        endpoint: None,
        tags: None,
        offsets: None,
        end_offsets: None,
        requests_shutdown: false,
        config: StreamsConfig {
            session_timeout_ms: 1000,
            heartbeat_interval_ms: 100,
            members_max: 1,
            standby_replicas: 0,
            initial_rebalance_delay_ms: 0,
            assignment_interval_ms: 0,
            task_offset_interval_ms: 1000,
            acceptable_recovery_lag: 0,
            rack_aware_tags: Vec::new(),
        },
    }
}

#[test]
fn members_of_streams_groups_join_again_and_keep_their_offsets() {
    let mut groups = billing_at(0);
    let (mut coordinator, _) =
        Coordinator::load(OWNER.epoch, GroupConfig::default(), &groups.machine.groups, 0);
    let outputs = coordinator.step(Event::StreamsHeartbeat(RequestToken(1), Box::new(first_heartbeat())), 0);
    let [Output::Submit(_, join)] = &outputs[..] else { panic!("{outputs:?}") };
    let record = groups.machine.groups.decide(join.clone(), OWNER.decide_context()).record.unwrap();
    groups.apply_repair_record(&GroupOrTransaction::Group(record), &OWNER);

    let (shards, report) = reconciled(metadata(), empty_orders_shard(), groups);
    let group = shards.groups[&GROUPS].machine.groups.get("billing").unwrap();
    assert_eq!(group.streams().unwrap().member_count(), 0);
    assert_eq!(offset_of(&shards, "billing"), Some(0));
    assert!(report.changes.contains(&"the members of group billing join again".to_owned()));
}
