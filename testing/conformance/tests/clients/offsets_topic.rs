//! `__consumer_offsets` as lag monitors read it. Of `klamm` only: its topic has one partition, and is there from the start.

use klamm_conformance::{Client, Record, Server, Tool};
use klamm_testing::wait_until;
use serde_json::{Value, json};

const OFFSETS: &str = "__consumer_offsets";
/// OffsetCommitKey of the group `billing` for partition 0 of `orders`.
const KEY: &[u8] = b"\0\x01\0\x07billing\0\x06orders\0\0\0\0";

/// Joins a group, and waits until the member has read a record.
fn join(client: &mut Client, group: &str, topic: &str, protocol: &str) {
    client.call(json!({"do": "join", "member": group, "group": group, "topic": topic, "protocol": protocol}));
    wait_until(&format!("{group} reads a record of {topic}"), || {
        !client.call(json!({"do": "state", "member": group}))["records"][0].is_null()
    });
}

fn commit(client: &mut Client, group: &str, offset: i64) {
    client.call(json!({"do": "commit", "member": group, "offsets": [[0, offset, ""]]}));
}

/// A broker whose group `billing` has a member, and has committed offset 1 of `orders`.
fn start() -> (Server, Client) {
    let server = Server::start_like_oracle(&[]);
    let mut client = Client::start(Tool::Confluent, server.addr());
    client.produce("orders", &Record::text(3, "order"), json!({}));
    join(&mut client, "billing", "orders", "classic");
    commit(&mut client, "billing", 1);
    (server, client)
}

/// Returns the commits of `billing` in `count` records from the offset `from` on; None for a tombstone.
fn commits(client: &mut Client, from: i64, count: usize) -> Vec<Option<i64>> {
    let read = client.consume(OFFSETS, from, count).into_iter();
    let of_key = read.filter(|read| read.record.key.as_deref() == Some(KEY));
    let offset = |value: Vec<u8>| i64::from_be_bytes(value[2..10].try_into().unwrap());
    of_key.map(|read| read.record.value.map(offset)).collect()
}

#[test]
#[ignore = "needs clients: ./test main"]
fn librdkafka_follows_commits_across_a_restart() {
    let (mut server, mut client) = start();
    assert_eq!(commits(&mut client, 0, 2), [Some(1)], "and the group's metadata");
    let end = client.offset_at(OFFSETS, "latest");
    commit(&mut client, "billing", 2);
    commit(&mut client, "billing", 3);
    assert_eq!(commits(&mut client, end, 2), [Some(2), Some(3)]);
    client.call(json!({"do": "leave", "member": "billing"}));

    let end = client.offset_at(OFFSETS, "latest");
    server.kill9();
    server.restart();
    assert_eq!(commits(&mut client, end, 2), [Some(3)]);

    let end = client.offset_at(OFFSETS, "latest");
    client.call(json!({"do": "delete", "topic": "orders"}));
    assert_eq!(commits(&mut client, end, 1), [None]);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn groups_of_both_protocols_subscribe_and_commit() {
    let (_server, mut client) = start();
    for protocol in ["classic", "consumer"] {
        join(&mut client, protocol, OFFSETS, protocol);
        let end = client.offset_at(OFFSETS, "latest");
        commit(&mut client, protocol, end);
        let committed = client.call(json!({"do": "committed", "group": protocol, "topic": OFFSETS}));
        assert_eq!(committed["offsets"][0][1], end, "{protocol}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn kafkas_formatters_decode_the_records() {
    let (server, _client) = start();
    let formatted = |formatter: &str| -> Value {
        let arguments = format!(
            "--bootstrap-server {} --topic {OFFSETS} --partition 0 --offset earliest --max-messages 2 \
             --formatter org.apache.kafka.tools.consumer.{formatter}",
            server.addr()
        );
        let output = Tool::ConsoleConsumer.run(&arguments.split(' ').collect::<Vec<_>>(), vec![]);
        serde_json::from_slice(&output).expect("one record in JSON")
    };
    let committed = formatted("OffsetsMessageFormatter");
    assert_eq!(committed["key"]["data"], json!({"group": "billing", "topic": "orders", "partition": 0}));
    assert_eq!(committed["value"]["data"]["offset"], 1);
    let group = formatted("GroupMetadataMessageFormatter");
    assert_eq!(group["key"]["data"]["group"], "billing");
    let value = &group["value"]["data"];
    assert_eq!(value["protocol"], "range");
    assert_eq!(value["members"][0]["memberId"], value["leader"]);
    assert_eq!(value["members"][0]["sessionTimeout"], 6000);
}
