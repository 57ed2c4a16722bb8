//! The calls of the gRPC service.

use super::Class::{Change, Read, Traffic};
use super::{DIRECT, Table, Trail, USER, start};
use crate::interfaces::wire::{OK, field};

const CALLS: Table = &[
    (Read, &["ListTopics", "Register", "GetMetrics"]),
    // Subscribe makes a consumer's first commit, and moves no offset that the group has.
    (Traffic, &["Publish", "PublishStream", "Subscribe", "Consume", "Acknowledge"]),
    (Change("topic created"), &["CreateTopic"]),
    (Change("topic deleted"), &["DeleteTopic"]),
    (Change("committed offsets reset"), &["UpdateOffset"]),
];

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_has_an_event() {
    let proto = include_str!("../../../../../../crates/grpc/proto/klamm/v1/broker.proto");
    let served: Vec<String> = proto
        .lines()
        .filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('('))
        .map(|(method, _)| method.to_owned())
        .collect();
    let broker = start();
    let mut trail = Trail::new(&broker, CALLS, &served, DIRECT);
    let grpc = broker.grpc();
    for (method, request) in [
        ("CreateTopic", field(1, "new")),
        ("UpdateOffset", [field(1, "billing"), field(2, field(1, "orders"))].concat()),
        ("DeleteTopic", field(1, "new")),
    ] {
        assert_eq!(grpc.call(&broker.token(USER), method, &request).status(), OK, "{method}");
        trail.expect(method, "OK");
    }
    trail.finish();
}
