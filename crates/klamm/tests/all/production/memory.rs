//! Buffers and metrics keep to their limits.

use klamm_testing::TempDir;

use super::{Node, produce};
use crate::common::stores::{Broker, eventually};

fn value(broker: &Broker, series: &str) -> u64 {
    let text = broker.get("/metrics");
    let found = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    found.unwrap_or_else(|| panic!("no {series} in\n{text}"))
}

#[test]
fn shards_and_replicas_share_the_budget() {
    let folder = TempDir::new();
    let peer = format!("peer.listen=127.0.0.1:{}", super::free_port());
    let flags =
        format!("--bootstrap-expect 1 -c {peer} -c klamm.memory.bytes=128MiB -c klamm.shards.per.broker=4");
    let broker = Node::new(folder.file("data"), folder.file("log"), &flags).start();
    broker.run("klamm topic create wide -p 8");
    broker.run(&produce("wide").replace("750000", "60000000").replace("timeout 3", ""));
    for component in ["records", "replica_entries"] {
        let [used, limit] =
            ["used", "limit"].map(|kind| format!("klamm_memory_{kind}_bytes{{component=\"{component}\"}}"));
        // Groups that hold little take no share.
        let limit = value(&broker, &limit) + (1 << 20);
        eventually(|| {
            let used = value(&broker, &used);
            (limit / 2..=limit).contains(&used).then_some(()).ok_or(format!("{component}: {used} of {limit}"))
        });
    }
    assert_eq!(broker.count("wide"), 8000);
}

#[test]
fn metrics_leave_out_whole_topics_and_groups_beyond_their_limit() {
    let folder = TempDir::new();
    let broker =
        Node::new(folder.file("data"), folder.file("log"), "-c klamm.metrics.partitions.max=5").start();
    broker.run("for topic in a b c; do klamm topic create $topic -p 2; done");
    broker.run("for group in x y z; do klamm group reset $group --topic a --to earliest --execute; done");
    let omitted =
        ["topic", "group"].map(|kind| value(&broker, &format!("klamm_metrics_omitted{{kind=\"{kind}\"}}")));
    assert_eq!(omitted, [1, 2]);
    assert_eq!(broker.get("/metrics").matches("\nkafka_consumergroup_current_offset{").count(), 2);
}
