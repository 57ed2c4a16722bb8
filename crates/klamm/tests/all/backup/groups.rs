//! Share, consumer and streams groups and group configurations are restored, and no release drops them silently.

use std::{fs, slice};

use klamm_node::protocol::{
    DescribeConfigsRequest, DescribeShareGroupOffsetsRequest, IncrementalAlterConfigsRequest,
    OffsetCommitRequest,
    describe_configs::DescribeConfigsResource,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};
use klamm_testing::{Broker, wait_until};

use super::{BackupFixture, assert_noted, contents::committed, fails, in_memory, send_request};
use crate::{
    members::{MEMBER, Worker, join_consumer_group},
    streams_member::StreamsMember,
};

/// The resource type of a group in DescribeConfigs and IncrementalAlterConfigs.
const GROUP: i8 = 32;

/// Returns the start offset and the lag of `workers` in each partition of its only topic, from whichever broker coordinates the group.
fn positions(brokers: &[Broker]) -> Vec<(i64, i64)> {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: "workers".into(), topics: None };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
    let mut found: Vec<(i64, i64)> = Vec::new();
    wait_until("a coordinator, and the partitions' leaders", || {
        for response in brokers.iter().filter_map(|broker| send_request(broker, 1, &request)) {
            if let Some(topic) = response.groups[0].topics.first() {
                found = topic.partitions.iter().map(|one| (one.start_offset, one.lag)).collect();
            }
        }
        !found.is_empty() && found.iter().all(|&(start, lag)| start < 0 || lag >= 0)
    });
    found
}

fn configure(broker: &Broker, group: &str, key: &str, value: &str) {
    let configs = vec![AlterableConfig { name: key.into(), config_operation: 0, value: Some(value.into()) }];
    let resources = vec![AlterConfigsResource { resource_type: GROUP, resource_name: group.into(), configs }];
    let response =
        send_request(broker, 1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).unwrap();
    assert!(response.responses[0].error_code.is_ok(), "{response:?}");
}

fn configured(broker: &Broker, group: &str, key: &str) -> String {
    let resource = DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: group.into(),
        configuration_keys: Some(vec![key.into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = send_request(broker, 4, &request).unwrap();
    response.results[0].configs[0].value.as_deref().unwrap().to_owned()
}

/// Returns the format version of the newest manifest. Earlier releases read only version 1.
fn manifest_version(fixture: &BackupFixture) -> u8 {
    fs::read(fixture.files("manifests").last().unwrap()).unwrap()[11]
}

#[test]
fn a_restored_share_group_delivers_only_unfinished_records() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    let _worker = Worker::half_done(&source);
    // The group has not fetched from the new partition, and its `share.auto.offset.reset` is `latest`.
    source.run("klamm topic alter jobs -p 2 && seq 4 | klamm produce jobs -p 1 -q");
    let report = fixture.back_up(&source);
    assert_eq!(report["groups"], 1);
    assert_noted(&report, "the delivery counts of share groups");
    assert_eq!(manifest_version(&fixture), 2);

    let target = in_memory();
    fixture.restore(&target, "");
    let mut worker = Worker::join(&target);
    assert_eq!(worker.take(0), [3, 4, 7, 8, 9]);
    assert_eq!(worker.take(1), [0, 1, 2, 3]);

    let targets = fixture.three_brokers();
    fixture.restore(&targets[1], "");
    assert_eq!(positions(&targets), [(3, 5), (0, 4)]);
}

#[test]
fn a_target_with_a_share_group_is_not_empty() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    let _worker = Worker::half_done(&source);
    fixture.back_up(&source);
    let restore = format!("klamm restore {}", fixture.archive);

    let used = in_memory();
    drop(Worker::half_done(&used));
    used.run("klamm topic delete jobs");
    fails(&used, &restore, &["not empty", "groups"]);
}

#[test]
fn a_consumer_group_keeps_its_offsets_and_its_configuration() {
    let (fixture, key) = (BackupFixture::new(), "consumer.session.timeout.ms");
    let source = fixture.broker("source", "");
    source.run("seq 10 | klamm produce orders -q");
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 7,
        committed_leader_epoch: -1,
        committed_metadata: Some("page 2".into()),
    };
    let topic =
        OffsetCommitRequestTopic { name: "orders".into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "billing".into(),
        generation_id_or_member_epoch: join_consumer_group(&source, "billing", "orders"),
        member_id: MEMBER.into(),
        topics: vec![topic],
        ..Default::default()
    };
    assert!(send_request(&source, 9, &request).unwrap().topics[0].partitions[0].error_code.is_ok());
    fixture.back_up(&source);
    assert_eq!(manifest_version(&fixture), 1);

    configure(&source, "billing", key, "50000");
    configure(&source, "absent", "share.auto.offset.reset", "earliest");
    fixture.back_up(&source);
    assert_eq!(manifest_version(&fixture), 2);

    let target = in_memory();
    fixture.restore(&target, "");
    let groups = target.run("klamm group list -o json");
    assert!(groups.contains("\"consumer\"") && !groups.contains("classic"), "{groups}");
    join_consumer_group(&target, "billing", "orders");
    assert_eq!(committed(slice::from_ref(&target), "billing"), (7, -1, "page 2".to_owned()));
    assert_eq!(configured(&target, "billing", key), "50000");
    assert_eq!(configured(&target, "absent", "share.auto.offset.reset"), "earliest");
}

#[test]
fn a_streams_group_keeps_its_offsets_and_its_configuration() {
    let (fixture, key) = (BackupFixture::new(), "streams.num.standby.replicas");
    let source = fixture.broker("source", "");
    StreamsMember::running(&source);
    configure(&source, "counts", key, "1");
    assert_eq!(fixture.back_up(&source)["groups"], 1);

    let target = in_memory();
    fixture.restore(&target, "");
    StreamsMember::join(&target).wait_for_tasks();
    let group = target.run("klamm group describe counts -o json");
    assert!(group.contains(r#""kind": "streams""#) && group.contains(r#""committed": 7"#), "{group}");
    assert_eq!(configured(&target, "counts", key), "1");
}
