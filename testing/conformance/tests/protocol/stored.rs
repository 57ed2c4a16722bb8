//! Reading what is in the broker's memory no more. Of `klamm` only.

use klamm_conformance::{Raw, Server, batch, records, unique};
use klamm_protocol::{
    FetchRequest,
    fetch::{FetchPartition, FetchTopic},
};

/// The most stored bytes in one response. Bytes in memory are limited only by the request.
const STORED_BYTES_MAX: usize = 4 << 20;

#[test]
fn stored_bytes_per_response_are_bounded() {
    let server = Server::start(&["-c", "klamm.tail.bytes=1MiB"]);
    let mut raw = Raw::connect(server.addr());
    let topic = unique("stored");
    raw.create(&topic, 3, &[]);
    let value = "x".repeat(700_000);
    for partition in 0..3 {
        for _ in 0..4 {
            raw.append(&topic, partition, batch(&[&value]));
        }
    }
    let mut counts = |offsets: [i64; 3]| {
        let of = |(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 10 << 20,
            ..Default::default()
        };
        let partitions = (0..3).zip(offsets).map(of).collect();
        let topics = vec![FetchTopic { topic: topic.clone().into(), partitions, ..Default::default() }];
        let request = FetchRequest { min_bytes: 1, max_bytes: 50 << 20, topics, ..Default::default() };
        let response = raw.call(11, &request);
        response.responses[0].partitions.iter().map(|p| records(p).len()).collect::<Vec<_>>()
    };
    assert!(5 * value.len() < STORED_BYTES_MAX && STORED_BYTES_MAX < 6 * value.len());
    assert_eq!(
        counts([0, 0, 0]),
        [3, 1, 1],
        "a batch for each partition, and the rest in the order of the file"
    );
    assert_eq!(counts([3, 1, 1]), [1, 3, 1]);
    assert_eq!(counts([4, 4, 2]), [0, 0, 2]);
    assert_eq!(counts([0, 0, 3]), [4, 1, 1], "what is in memory has room of its own");
}
