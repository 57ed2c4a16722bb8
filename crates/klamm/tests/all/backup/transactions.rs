//! A backup that is taken under transactional load contains each transaction completely or not at all.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use klamm::client::{Client, GroupMetadata, Origin, Producer, ProducerOptions, Record, TopicPartition};
use klamm_testing::wait_until;

use super::{BackupFixture, client, in_memory};

const PARTITIONS: i32 = 6;
const WRITERS: usize = 3;

#[derive(Default)]
struct Load {
    stops: AtomicBool,
    /// The last number that each writer has committed.
    committed: [AtomicI64; WRITERS],
}

fn is_aborted(number: i64) -> bool {
    number % 4 == 3
}

/// Runs transactions until the load stops. Each writes its number to all partitions, and commits it as the offset of the writer's group.
async fn write(client: Client, writer: usize, load: Arc<Load>) {
    let name = format!("writer{writer}");
    let options = ProducerOptions { transactional_id: Some(name.clone()), ..ProducerOptions::default() };
    let mut producer = Producer::start(client, options, |_| {}).await.unwrap();
    let mut number = 0;
    while !load.stops.load(Ordering::Relaxed) {
        number += 1;
        let record = Record::new(format!("{name} {number}"));
        for partition in 0..PARTITIONS {
            producer.send("ledger", Some(partition), &record, Origin::default()).await.unwrap();
        }
        producer.flush().await.unwrap();
        let offsets = BTreeMap::from([(TopicPartition::new("ledger", 0), number)]);
        producer.send_offsets(GroupMetadata::of(name.clone()), offsets).await.unwrap();
        if is_aborted(number) {
            producer.abort().await.unwrap();
        } else {
            producer.commit().await.unwrap();
            load.committed[writer].store(number, Ordering::Relaxed);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transaction_is_torn() {
    let (fixture, load) = (BackupFixture::new(), Arc::new(Load::default()));
    let sources = fixture.three_brokers();
    sources[0].run(&format!("klamm topic create ledger -p {PARTITIONS}"));
    let start = |writer: usize| tokio::spawn(write(client(&sources[writer]), writer, Arc::clone(&load)));
    let writers: Vec<_> = (0..WRITERS).map(start).collect();
    let committed = || load.committed.each_ref().map(|number| number.load(Ordering::Relaxed));
    let (mut backups, mut last) = (Vec::new(), [0; WRITERS]);
    for source in sources.iter().cycle().take(4) {
        wait_until("more commits", || committed().into_iter().zip(last).all(|(now, then)| now > then + 2));
        last = committed();
        backups.push((fixture.back_up(source)["id"].as_str().unwrap().to_owned(), last));
    }
    load.stops.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    drop(sources);

    for (id, before) in backups {
        let target = in_memory();
        fixture.restore(&target, &format!("--backup {id}"));
        let read = target.run("klamm consume ledger -e -f '%p %s\\n' 2> /dev/null");
        for (writer, acknowledged) in before.into_iter().enumerate() {
            let offsets = client(&target).committed(&format!("writer{writer}"), None).await.unwrap();
            let last = offsets[&TopicPartition::new("ledger", 0)];
            assert!(last >= acknowledged, "{id} lacks transaction {acknowledged} of writer {writer}");
            let expected: Vec<_> = (1..=last).filter(|number| !is_aborted(*number)).collect();
            for partition in 0..PARTITIONS {
                let prefix = format!("{partition} writer{writer} ");
                let numbers = read.lines().filter_map(|line| line.strip_prefix(prefix.as_str()));
                let actual: Vec<i64> = numbers.map(|number| number.parse().unwrap()).collect();
                assert_eq!(actual, expected, "{id}: {prefix}");
            }
        }
    }
}
