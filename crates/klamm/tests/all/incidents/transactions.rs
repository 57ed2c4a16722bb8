//! Tests that a recovery from lagging replicas commits no open transaction, and leaves none open.

use std::collections::BTreeMap;

use klamm::{
    Env,
    client::{Client, GroupMetadata, Origin, Producer, ProducerOptions, Record, TopicPartition},
};
use klamm_store_raft::Operator;
use klamm_testing::wait_until;

use crate::{backup::client, healing::start_all, upgrading::Site};

const PARTITIONS: i32 = 10;
/// Transactional ids that cover all coordinators, also with the prefix `new-`.
const IDS: [&str; 6] = ["orders", "billing", "audit", "mail", "search", "returns"];

async fn start_producer(client: Client, id: String) -> Producer {
    let options = ProducerOptions { transactional_id: Some(id), ..ProducerOptions::default() };
    Producer::start(client, options, |_| {}).await.unwrap()
}

async fn write(producer: &mut Producer, text: &str) {
    for partition in 0..PARTITIONS {
        producer
            .send("ledger", Some(partition), &Record::new(text.to_owned()), Origin::default())
            .await
            .unwrap();
    }
    producer.flush().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_that_a_coordinator_has_lost_are_aborted() {
    let (site, flags) = (Site::replicated(5), "-c klamm.shards.min=5");
    let mut brokers = start_all::<5>(&site, flags).map(Some);
    let first = brokers[0].as_ref().unwrap();
    first.run(&format!("klamm topic create ledger -p {PARTITIONS}"));
    for id in IDS {
        let mut producer = start_producer(client(first), id.to_owned()).await;
        write(&mut producer, "early").await;
        producer.commit().await.unwrap();
    }
    first.run("for n in 1 2 3 4 5; do klamm cluster may-stop $n --wait 60 || exit; done");
    let peers = site.flags.split([' ', ',']).skip(1).map(str::to_owned).collect();
    let shards = Operator::new(Env::os(), peers, "").shards().await.unwrap();
    let replicas = shards.into_iter().find(|shard| shard.has_groups).unwrap().replicas;
    let replicas = Vec::from_iter(replicas.into_iter().map(i32::unsigned_abs));
    let [lagging, lost @ ..] = <[u32; 3]>::try_from(&replicas[..]).unwrap();
    let other = (1..=5).find(|id| !replicas.contains(id)).unwrap();
    let other = brokers[other as usize - 1].take().unwrap();
    brokers[lagging as usize - 1].take().unwrap().stop();
    let mut open = Vec::new();
    for id in IDS.into_iter().flat_map(|id| [id.to_owned(), format!("new-{id}")]) {
        let mut producer = start_producer(client(&other), id.clone()).await;
        write(&mut producer, "open").await;
        let offsets = BTreeMap::from([(TopicPartition::new("ledger", 0), 1)]);
        producer.send_offsets(GroupMetadata::of(format!("group-of-{id}")), offsets).await.unwrap();
        open.push((id, producer));
    }
    lost.iter().for_each(|id| brokers[*id as usize - 1] = None);
    let _lagging = site.launch(lagging, flags);
    let seeds = site.flags.replace("--cluster", "--seeds");
    let recover = format!("klamm cluster recover-shards {} {} --yes {seeds}", lost[0], lost[1]);
    wait_until("the shards are recovered", || other.succeeds(&recover));
    assert!((1..=5).any(|id| site.log(id).contains("a transaction has lost its marker")));

    for (id, _) in &open {
        let mut producer = start_producer(client(&other), id.clone()).await;
        write(&mut producer, "late").await;
        producer.commit().await.unwrap();
        assert_eq!(client(&other).committed(&format!("group-of-{id}"), None).await.unwrap(), BTreeMap::new());
    }
    let count = |text: &str| other.run("klamm consume ledger -e 2> /dev/null").matches(text).count();
    wait_until("the new records are read", || count("late") == open.len() * PARTITIONS as usize);
    assert_eq!([count("early"), count("open")], [IDS.len() * PARTITIONS as usize, 0]);
}
