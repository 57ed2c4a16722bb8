//! `klamm restore --topic` restores single topics into a running cluster.

use std::fs;

use klamm::client::{Origin, Producer, ProducerOptions, Record};

use super::{BackupFixture, assert_noted, client, delete_records, fails, in_memory, json, records};

#[test]
fn a_deleted_topic_is_restored_from_the_last_backup_that_has_it() {
    let fixture = BackupFixture::new();
    let brokers = fixture.three_brokers();
    let broker = &brokers[0];
    broker.run("klamm topic create orders -p 4 -c retention.ms=86400000");
    broker.run("seq 400 | sed 's/.*/&:&/' | klamm produce orders -K : -q; seq 5 | klamm produce other -q");
    delete_records(&brokers[usize::try_from(leader(broker)).unwrap() - 1], "orders", 10);
    let (expected, id) = (records(broker, "orders"), fixture.back_up(broker)["id"].clone());
    fails(broker, &format!("klamm restore {} --topic orders", fixture.archive), &["topic orders exists"]);
    broker.run("klamm topic delete orders; seq 5 | klamm produce other -q");
    fixture.back_up(broker);

    let report = fixture.restore(&brokers[1], "--topic orders --topic other=earlier");
    assert_eq!((&report["id"], report["topics"].as_u64()), (&id, Some(2)));
    assert_eq!(records(broker, "orders"), expected);
    assert_eq!(["earlier", "other"].map(|topic| records(broker, topic).len()), [5, 10]);
    assert!(broker.run("klamm topic describe orders").contains("86400000"));
    broker.run("seq 8 | klamm produce orders -q");
    assert_eq!(records(broker, "orders").len(), expected.len() + 8);
    for (flags, message) in [
        ("--topic absent", "no topic absent"),
        ("--topic orders=a --topic other=a", "twice"),
        ("--topic orders=a/b", "a/b"),
    ] {
        fails(broker, &format!("klamm restore {} {flags}", fixture.archive), &[message]);
    }
}

fn leader(broker: &super::Broker) -> u64 {
    json(broker, "klamm topic describe orders")[0]["partitions"][0]["leader"].as_u64().unwrap()
}

#[test]
fn a_partly_restored_topic_blocks_clients_across_a_restart() {
    let fixture = BackupFixture::new();
    let broker = fixture.broker("data", "");
    for _ in 0..2 {
        broker.run("seq 100 | klamm produce orders -q");
        fixture.back_up(&broker);
    }
    let (part, restore) =
        (fixture.files("parts").remove(1), format!("klamm restore {} --topic orders=copy", fixture.archive));
    let bytes = fs::read(&part).unwrap();
    fs::remove_file(&part).unwrap();
    fails(&broker, &restore, &["is missing"]);
    assert!(!broker.run("klamm topic list").contains("copy"), "the backup is verified first");
    fails(&broker, &format!("{restore} --no-verify"), &["is missing"]);
    drop(broker);

    let broker = fixture.broker("data", "");
    broker.run("echo early | { ! timeout 2 klamm produce copy -q; }");
    assert_eq!(broker.run("timeout 1 klamm consume copy -e 2> /dev/null || true"), "");
    broker.run("echo meanwhile | klamm produce other -q");
    assert_noted(&BackupFixture::new().back_up(&broker), "topic copy, whose restore is unfinished");
    fs::write(&part, bytes).unwrap();
    fails(&broker, &format!("{restore} --until 2100-01-01"), &["unfinished restore"]);
    broker.run(&restore);
    assert_eq!(records(&broker, "copy"), records(&broker, "orders"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_limit_cuts_batches_and_aborts_open_transactions() {
    let (fixture, broker) = (BackupFixture::new(), in_memory());
    broker.run("klamm topic create ledger -p 2 -c message.timestamp.after.max.ms=9223372036854775807");
    // Timestamps from 2100-01-01 on are later than all transaction markers, which have the broker's time.
    let record = |value: &str, second: i64| Record {
        timestamp_ms: 4_102_444_800_000 + 1000 * second,
        ..Record::new(value.to_owned())
    };

    let options =
        ProducerOptions { transactional_id: Some("writer".to_owned()), ..ProducerOptions::default() };
    let mut transactional = Producer::start(client(&broker), options, |_| {}).await.unwrap();
    let mut plain = Producer::start(client(&broker), ProducerOptions::default(), |_| {}).await.unwrap();
    for (records, commits) in
        [(&[("kept", 1)][..], true), (&[("aborted", 2)], false), (&[("open", 3), ("late", 9)], true)]
    {
        for (value, second) in records {
            transactional.send("ledger", Some(0), &record(value, *second), Origin::default()).await.unwrap();
            transactional.flush().await.unwrap();
        }
        if commits {
            transactional.commit().await.unwrap()
        } else {
            transactional.abort().await.unwrap()
        };
    }
    for second in 3..8 {
        plain
            .send("ledger", Some(1), &record(&format!("plain{second}"), second), Origin::default())
            .await
            .unwrap();
    }
    plain.flush().await.unwrap();
    fixture.back_up(&broker);

    let report = fixture.restore(&broker, "--topic ledger=then --until 2100-01-01T00:00:05");
    assert_noted(&report, "open in ledger at that time are aborted: 1");
    broker.run("echo new | klamm produce then -p 0 -q");
    let read = broker.run("klamm consume then -e -f '%p %o %s\\n' 2> /dev/null | sort");
    assert_eq!(read, "0 0 kept\n0 6 new\n1 0 plain3\n1 1 plain4\n");
    assert_noted(&fixture.restore(&broker, "--topic ledger=none --until 2000-01-01"), "no record of ledger");
    assert_eq!(records(&broker, "none"), Vec::<String>::new());
}
