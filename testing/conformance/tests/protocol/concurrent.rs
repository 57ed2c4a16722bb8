//! Administration by several clients at the same moment: one change must not undo or double another. Each request is sent
//! on a connection of its own before any response is read.

use klamm_conformance::{Broker, Raw, unique};
use klamm_protocol::{
    CreatePartitionsRequest, CreateTopicsRequest, ErrorCode, IncrementalAlterConfigsRequest, Request,
    create_partitions::CreatePartitionsTopic,
    create_topics::CreatableTopic,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};
use klamm_testing::wait_until;

use crate::{
    configs::{APPEND, SUBTRACT, TOPIC, value},
    pair,
};

const THROTTLED: &str = "leader.replication.throttled.replicas";

/// Sends each request on a connection of its own, all before the first response.
fn call_concurrently<R: Request>(broker: &Broker, version: i16, requests: &[R]) -> Vec<R::Response<'static>> {
    let mut connections: Vec<Raw> = requests.iter().map(|_| Raw::connect(broker.addr())).collect();
    let sent: Vec<_> =
        connections.iter_mut().zip(requests).map(|(raw, request)| raw.send(version, request)).collect();
    connections.iter_mut().zip(sent).map(|(raw, sent)| raw.receive::<R>(sent)).collect()
}

#[test]
fn topics_whose_names_collide_are_not_both_created() {
    let (broker, _raw) = pair();
    for _ in 0..5 {
        let name = unique("a.b");
        let create = |name: String| CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let requests = [create(name.clone()), create(name.replace('.', "_"))];
        let mut codes: Vec<_> = call_concurrently(&broker, 7, &requests)
            .into_iter()
            .map(|response| response.topics[0].error_code)
            .collect();
        codes.sort_by_key(|code| code.0);
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::INVALID_TOPIC_EXCEPTION]);
    }
}

#[test]
fn items_that_clients_append_to_a_list_at_once_all_stay() {
    let (broker, mut raw) = pair();
    let name = unique("lists");
    raw.create(&name, 1, &[]);
    let change = |operation: i8, item: String| IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: name.clone().into(),
            configs: vec![AlterableConfig {
                name: THROTTLED.into(),
                config_operation: operation,
                value: Some(item.into()),
            }],
        }],
        validate_only: false,
    };
    let all: Vec<String> = (0..8).map(|partition| format!("{partition}:1")).collect();
    let mut expected = all.clone();
    for (operation, items) in [(APPEND, &all[..]), (SUBTRACT, &all[2..])] {
        let requests: Vec<_> = items.iter().map(|item| change(operation, item.clone())).collect();
        for response in call_concurrently(&broker, 1, &requests) {
            assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
        }
        if operation == SUBTRACT {
            expected.truncate(2);
        }
        wait_until("the broker shows the change", || {
            let reported = value(&mut raw, &name, THROTTLED);
            let mut reported: Vec<_> = reported.split(',').collect();
            reported.sort_unstable();
            reported == expected
        });
    }
}

#[test]
fn of_equal_increases_of_partitions_one_succeeds() {
    let (broker, mut raw) = pair();
    let name = unique("growing");
    raw.create(&name, 1, &[]);
    let grow = || CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: name.clone().into(), count: 3, assignments: None }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let responses = call_concurrently(&broker, 3, &[grow(), grow(), grow()]);
    let reported: Vec<_> = responses.iter().map(|response| &response.results[0]).collect();
    assert_eq!(reported.iter().filter(|result| result.error_code.is_ok()).count(), 1, "{reported:?}");
    for refused in reported.iter().filter(|result| !result.error_code.is_ok()) {
        assert_eq!(refused.error_code, ErrorCode::INVALID_PARTITIONS);
        assert_eq!(refused.error_message.as_deref(), Some("Topic already has 3 partition(s)."));
    }
}
