//! AlterReplicaLogDirs: it succeeds only for the directory in which DescribeLogDirs finds the partition.

use klamm_conformance::{Raw, Server};
use klamm_protocol::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use klamm_protocol::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest, ErrorCode};

/// Checks the responses that all versions give for a topic of one partition.
pub(crate) fn every_version(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let own = dir_of(raw, topic);
    let cases = [
        (own.as_str(), topic, 0, ErrorCode::NONE),
        (own.as_str(), topic, 7, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (own.as_str(), "not-there", 0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ("/not-there", topic, 0, ErrorCode::LOG_DIR_NOT_FOUND),
    ];
    for (dir, topic, index, expected) in cases {
        assert_eq!(alter(raw, version, dir, topic, index), expected, "{what}: {topic}-{index} to {dir}");
    }
}

#[test]
fn refuses_a_move_to_another_directory() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("on-disk", 1, &[]);
    raw.create("in-memory", 1, &[("klamm.storage.class", "memory")]);
    let (disk, memory) = (dir_of(&mut raw, "on-disk"), dir_of(&mut raw, "in-memory"));
    assert_eq!(alter(&mut raw, 2, &memory, "on-disk", 0), ErrorCode::POLICY_VIOLATION);
    assert_eq!(alter(&mut raw, 2, &disk, "in-memory", 0), ErrorCode::POLICY_VIOLATION);
    assert_eq!(alter(&mut raw, 2, &memory, "in-memory", 0), ErrorCode::NONE);
    assert_eq!(dir_of(&mut raw, "on-disk"), disk);
}

fn dir_of(raw: &mut Raw, topic: &str) -> String {
    let described = raw.call(5, &DescribeLogDirsRequest { topics: None });
    let dir = described.results.iter().find(|dir| dir.topics.iter().any(|each| each.name == topic));
    dir.expect("a directory has the topic").log_dir.to_string()
}

fn alter(raw: &mut Raw, version: i16, dir: &str, topic: &str, index: i32) -> ErrorCode {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![index] }];
    let dirs = vec![AlterReplicaLogDir { path: dir.into(), topics }];
    raw.call(version, &AlterReplicaLogDirsRequest { dirs }).results[0].partitions[0].error_code
}
