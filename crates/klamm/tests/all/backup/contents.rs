//! A restored cluster has the same contents as the original, on any store.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use klamm_node::{
    client::{At, Origin, Producer, ProducerOptions, Record},
    protocol::{
        OffsetCommitRequest, OffsetFetchRequest,
        offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use klamm_testing::{
    Broker, not_run,
    servers::{Server, environment},
    wait_until,
};

use super::{
    BackupFixture, assert_noted, assert_same, client, delete_records, json, launch, records, send_request,
};

const FILL: &str = "set -e
    klamm topic create orders -p 3 -c retention.ms=-1 -c klamm.storage.class=disk
    seq 600 | sed 's/.*/k&:v&/' | klamm produce orders -K : -H region=eu -z zstd -q --batch-bytes 500
    for topic in trimmed emptied ledger; do seq 100 | klamm produce $topic -q; done
    klamm topic create unused -p 2
    klamm user set alice --password secret
    klamm acl allow alice read topic:orders
    klamm quota set --user alice --requests 50
    klamm config set num.partitions=2";

fn commit(broker: &Broker, group: &str, offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        committed_leader_epoch: 1,
        committed_metadata: Some("page 3".into()),
    }];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name: "trimmed".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    assert!(send_request(broker, 7, &request).unwrap().topics[0].partitions[0].error_code.is_ok());
}

/// Returns a group's only committed offset, with its leader epoch and metadata, from whichever broker coordinates the group.
pub(super) fn committed(brokers: &[Broker], group: &str) -> (i64, i32, String) {
    let request = OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
    let mut found = None;
    wait_until("a coordinator", || {
        let mut responses = brokers.iter().filter_map(|broker| send_request(broker, 5, &request));
        found = responses.find(|response| response.error_code.is_ok()).map(|response| {
            let one = &response.topics[0].partitions[0];
            (one.committed_offset, one.committed_leader_epoch, one.metadata.as_deref().unwrap().to_owned())
        });
        found.is_some()
    });
    found.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restores_a_single_broker_into_three_brokers() {
    let fixture = BackupFixture::new();
    let flags = "-c authorization=acls -c super.users=User:ANONYMOUS -c log.retention.hours=1000";
    let source = fixture.broker("source", flags);
    source.run(FILL);
    delete_records(&source, "trimmed", 40);
    delete_records(&source, "emptied", 100);
    commit(&source, "billing", 70);
    commit(&source, "ahead", 500);
    let options = ProducerOptions {
        transactional_id: Some("teller".to_owned()),
        transaction_timeout: Duration::from_secs(600),
        ..ProducerOptions::default()
    };
    let mut producer = Producer::start(client(&source), options, |_| {}).await.unwrap();
    for value in ["aborted", "committed", "open"] {
        producer.send("ledger", Some(0), &Record::new(value), Origin::default()).await.unwrap();
        producer.flush().await.unwrap();
        match value {
            "aborted" => producer.abort().await.unwrap(),
            "committed" => producer.commit().await.unwrap(),
            _ => {}
        }
    }

    assert_noted(&fixture.back_up(&source), "group ahead has committed 500");
    for file in fixture.files("") {
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0, "{}", file.display());
    }
    let targets = fixture.three_brokers();
    let report = fixture.restore(&targets[1], "");
    assert_noted(&report, "topic orders has storage class replicated");
    assert_noted(&report, "topic trimmed now sets retention.ms=3600000000");
    assert_noted(&report, "the restored ACLs have no effect");

    let target = &targets[2];
    for (topic, count) in
        [("orders", 600), ("trimmed", 60), ("ledger", 101), ("ledger --read-uncommitted", 103)]
    {
        assert_same(&source, target, topic, count);
    }
    let (old, new) = (client(&source), client(target));
    for topic in ["orders", "trimmed", "emptied", "unused"] {
        assert_eq!(old.topic(topic, false).await.unwrap().id, new.topic(topic, false).await.unwrap().id);
        let partitions = old.partitions(topic, None).await.unwrap();
        for at in [At::Earliest, At::Latest] {
            let expected = old.offsets(&partitions, at, true).await.unwrap();
            assert_eq!(new.offsets(&partitions, at, true).await.unwrap(), expected, "{topic}");
        }
    }
    assert_eq!(committed(&targets, "billing"), (70, -1, "page 3".to_owned()));
    assert_eq!(committed(&targets, "ahead").0, 100);
    for line in ["klamm user list", "klamm quota list"] {
        assert!(target.run(line).contains("alice"), "{line}");
        assert_eq!(target.run(line), source.run(line));
    }
    assert!(target.run("klamm topic describe orders").contains("retention.ms=-1"));
    assert!(target.run("klamm topic create later").contains("2 partitions"));

    // The restore aborted the open transaction at offset 105, so it does not block consumers.
    target.run("echo after | klamm produce ledger -q");
    let after: Vec<_> =
        records(target, "ledger").into_iter().filter(|line| line.ends_with("after")).collect();
    assert!(after.len() == 1 && after[0].starts_with("0 106 "), "{after:?}");
    let old_producer = old.transactions().await.unwrap()[0].producer;
    let options =
        ProducerOptions { transactional_id: Some("teller".to_owned()), ..ProducerOptions::default() };
    let mut producer = Producer::start(new.clone(), options, |_| {}).await.unwrap();
    producer.send("ledger", Some(0), &Record::new("anew"), Origin::default()).await.unwrap();
    producer.commit().await.unwrap();
    assert!(new.describe_transaction("teller").await.unwrap().unwrap().producer > old_producer);
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn restores_from_an_s3_archive_into_an_s3_cluster() {
    let s3 = match Server::s3() {
        Ok(s3) => s3,
        Err(reason) => return not_run(&format!("backups in an object store: {reason}")),
    };
    let url = |prefix: &str| s3.url().replacen("klamm?", &format!("klamm/{prefix}?"), 1);
    let variables: String = environment().iter().map(|(name, value)| format!("{name}='{value}' ")).collect();
    let klamm = |command: &str| format!("{variables} klamm {command} '{}'", url("archive"));
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", "");
    source.run("klamm topic create numbers -p 3 && seq 3000 | klamm produce numbers -q --batch-bytes 1000");
    let first = json(&source, &klamm("backup create"));
    source.run("seq 3001 3010 | klamm produce numbers -q");
    let second = json(&source, &klamm("backup create"));
    assert!(second["copied_bytes"].as_u64().unwrap() < first["copied_bytes"].as_u64().unwrap() / 10);
    assert_eq!(json(&source, &klamm("backup list")).as_array().unwrap().len(), 2);
    assert_eq!(json(&source, &klamm("backup verify"))["id"], second["id"]);

    let start = || launch(&format!("--store {}", url("cluster"))).ready();
    let target = start();
    json(&target, &klamm("restore"));
    assert_same(&source, &target, "numbers", 3010);
    drop(target); // Kills the broker.
    assert_same(&source, &start(), "numbers", 3010);
}
