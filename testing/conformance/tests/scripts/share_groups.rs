//! Share groups (KIP-932). A member polls and acknowledges only on command, so a script knows who holds which record.

mod cases;
mod steps;
mod workers;

use klamm_conformance::{Raw, Server, Tool, unique};
use klamm_protocol::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use klamm_protocol::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::{DescribeShareGroupOffsetsRequest, IncrementalAlterConfigsRequest};
use serde_json::{Value, json};

use self::steps::Case;
use crate::script::{Script, Supported};

/// Every group starts with these. With them, a member that joins has its partitions within a second.
const GROUP_CONFIGS: [(&str, &str); 3] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.heartbeat.interval.ms", "300"),
    ("share.assignment.interval.ms", "0"),
];

mod acknowledgements {
    with_each_client! { super::acknowledge, [], confluent Confluent franz_go FranzGo java Java }
}

mod logs {
    with_each_client! { super::read_odd_logs, [], confluent Confluent franz_go FranzGo java Java }
}

/// librdkafka has neither KIP-1206 nor KIP-1222.
mod limits_and_renewal {
    with_each_client! { super::limit_and_renew, [], franz_go FranzGo java Java }
}

mod many_members {
    with_each_client! { super::workers::accept_each_once, [], confluent Confluent franz_go FranzGo java Java }
}

fn acknowledge(run: &mut Script) -> Supported {
    use cases::{ACKNOWLEDGING, CLOSING, DEAD_LETTERS, DELIVERY_LIMIT, LOCK_TIMEOUT};
    play(run, &[ACKNOWLEDGING, DELIVERY_LIMIT, CLOSING, LOCK_TIMEOUT, DEAD_LETTERS])
}

fn read_odd_logs(run: &mut Script) -> Supported {
    play(run, &[cases::READ_COMMITTED, cases::READ_UNCOMMITTED, cases::TRIMMED, cases::COMPACTED])
}

fn limit_and_renew(run: &mut Script) -> Supported {
    play(run, &[cases::RECORD_LIMIT, cases::RENEWAL])
}

fn play(run: &mut Script, cases: &[&[&str]]) -> Supported {
    for steps in cases {
        Case::new().play(run, steps);
    }
    Ok(())
}

/// Klamm alone: acknowledgements and delivery counts survive `kill -9`.
#[test]
#[ignore = "needs clients: ./test main"]
fn broker_restarts() {
    let mut server = Server::start_like_oracle(&[]);
    let run = &mut Script::new(Tool::Confluent, server.addr());
    let ([before, after], mut case) = (cases::RESTART, Case::new());
    case.play(run, before);
    server.kill9();
    server.restart();
    case.play(run, after);
}

/// Sets configurations of `group`, and waits until they are in effect.
fn configure(raw: &mut Raw, group: &str, configs: &[(&str, &str)]) {
    const GROUP: i8 = 32;
    const SET: i8 = 0;
    let configs = configs
        .iter()
        .map(|&(name, value)| AlterableConfig {
            name: name.into(),
            config_operation: SET,
            value: Some(value.into()),
        })
        .collect();
    let resource = AlterConfigsResource { resource_type: GROUP, resource_name: group.into(), configs };
    let response =
        raw.call(1, &IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false });
    assert!(response.responses[0].error_code.is_ok(), "{response:?}");
    // Kafka's broker applies changes after the response, in their order.
    raw.create(&unique("barrier"), 1, &[]);
}

/// The lag of each partition that `group` knows; -1 if it is unknown.
fn lags(raw: &mut Raw, group: &str) -> Vec<i64> {
    let request = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
    let response = raw.call(1, &DescribeShareGroupOffsetsRequest { groups: vec![request] });
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    topics.flat_map(|topic| &topic.partitions).map(|partition| partition.lag).collect()
}

/// A record as a member got it.
#[derive(Debug, Clone, Copy)]
struct Delivery {
    partition: i64,
    offset: i64,
    count: i64,
}

/// Returns the deliveries of one poll of `member`, which may be none.
fn poll(run: &mut Script, member: &str) -> Vec<Delivery> {
    let response = run.client.call(json!({"do": "share_poll", "member": member}));
    let delivery = |record: &Value| {
        let [partition, offset, count] = [0_usize, 1, 2].map(|at| record[at].as_i64().expect("a number"));
        Delivery { partition, offset, count }
    };
    response["records"].as_array().expect("records").iter().map(delivery).collect()
}

/// The command that sends `acknowledgements`: each is [partition, offset, type].
fn acknowledging(member: &str, acknowledgements: Vec<Value>) -> Value {
    json!({"do": "share_acknowledge", "member": member, "acknowledgements": acknowledgements})
}
