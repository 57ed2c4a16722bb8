//! Buffers and metrics stay within their limits.

use std::{fs, io::Write as _, net::TcpStream, time::Duration};

use klamm_node::protocol::{
    ProduceRequest, encode_request_frame,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Compression};
use klamm_testing::{Broker, TempDir, eventually, free_address, not_run, servers::Server};

use super::{Node, count_records, produce};

fn value(broker: &Broker, series: &str) -> u64 {
    let text = broker.get("/metrics");
    let found = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    found.unwrap_or_else(|| panic!("no {series} in\n{text}"))
}

#[test]
fn the_shards_and_replicas_of_32_cores_share_the_budget() {
    let folder = TempDir::new();
    let peer = format!("peer.listen={}", free_address());
    let flags = format!("--bootstrap-expect 1 -c {peer} -c klamm.memory.bytes=320MiB");
    let node = Node::new(folder.file("data"), folder.file("log"), &flags);
    let broker = Node { wrapper: &["env", "TOKIO_WORKER_THREADS=32"], ..node }.start();
    broker.run("klamm topic create wide -p 48");
    broker.run(&produce("wide").replace("750000", "60000000").replace("timeout 3", ""));
    for component in ["records", "replica_entries"] {
        let [used, limit] =
            ["used", "limit"].map(|kind| format!("klamm_memory_{kind}_bytes{{component=\"{component}\"}}"));
        // Allow 1 MiB of slack: Raft groups that hold little memory do not count toward the shares.
        let limit = value(&broker, &limit) + (1 << 20);
        eventually(|| {
            let used = value(&broker, &used);
            (limit / 2..=limit).contains(&used).then_some(()).ok_or(format!("{component}: {used} of {limit}"))
        });
    }
    assert_eq!(count_records(&broker, "wide"), 8000);
}

/// Returns the broker's peak resident memory so far.
fn peak_bytes(broker: &Broker) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", broker.process.id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    peak.unwrap().parse::<usize>().unwrap() << 10
}

#[test]
#[ignore = "needs Redis: ./test main"]
fn retries_do_not_pile_up_behind_a_stalled_store() {
    const RETRIES: usize = 400;
    let store = match Server::redis(&[]) {
        Ok(store) => store,
        Err(why) => return not_run(&why),
    };
    let folder = TempDir::new();
    let flags = format!("--store {} -c klamm.memory.bytes=128MiB", store.url());
    let broker = Node::new(folder.file("data"), folder.file("log"), &flags).start();
    broker.run(&produce("orders").replace("timeout 3", ""));
    let mut batch = BatchBuilder::new(Compression::default());
    batch.push(-1, None, Some(&[7; 900_000]), &[]);
    let partition_data =
        vec![PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into()) }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, ..Default::default() };
    let frame = encode_request_frame(9, 1, None, &request).unwrap().concat();

    let before = peak_bytes(&broker);
    store.freeze();
    for _ in 0..RETRIES {
        // The client abandons each attempt, even one that the broker does not read.
        let mut stream = TcpStream::connect(&broker.address).unwrap();
        stream.set_write_timeout(Some(Duration::from_millis(10))).unwrap();
        let _ = stream.write_all(&frame);
    }
    let [used, limit] =
        ["used", "limit"].map(|kind| format!("klamm_memory_{kind}_bytes{{component=\"requests\"}}"));
    eventually(|| {
        (value(&broker, &used) > value(&broker, &limit) / 2)
            .then_some(())
            .ok_or("no request waits".to_owned())
    });
    let grown = peak_bytes(&broker) - before;
    assert!(grown < RETRIES * frame.len() / 2, "the broker grew by {grown} bytes");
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
