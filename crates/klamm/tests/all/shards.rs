//! Tests of a single broker with several shards, in one data directory or in two.

use std::{fs, time::Duration};

use klamm_node::{
    Config, Env, Klamm,
    client::{At, Client, Isolation, NewTopic, Origin, Producer, ProducerOptions, Record, TopicPartition},
    config::{Flag, Inputs},
};
use klamm_testing::TempDir;
use tokio::time::{sleep, timeout};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 8;
const LIMIT: Duration = Duration::from_secs(60);
/// Far longer than [`LIMIT`], so that a transaction can't end by timing out and hide a failure.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// A temporary directory that contains a broker's data directories.
struct Site(TempDir);

impl Site {
    /// Builds a configuration from space-separated `KEY=VALUE` settings. In a value, `@` stands for the temporary directory.
    fn config(&self, settings: &str) -> Config {
        let flag = |setting: &str| {
            let (key, value) = setting.split_once('=').expect("a setting");
            let value = value.replace('@', &self.0.path().display().to_string());
            Flag { flag: "-c", key: key.to_owned(), value }
        };
        let all = format!("listen=127.0.0.1:0 http= data=@/a {settings}");
        Config::load(&Inputs { flags: all.split_whitespace().map(flag).collect(), ..Inputs::default() })
            .unwrap()
    }

    /// Starts a broker. Retries while the directories are in use, because a broker that just stopped or failed to start may hold its locks
    /// briefly.
    async fn start(&self, settings: &str) -> Result<Klamm, String> {
        let start = async {
            loop {
                match Box::pin(Klamm::start(self.config(settings), Env::os())).await {
                    Err(error) if error.to_string().contains("in use") => {
                        sleep(Duration::from_millis(10)).await
                    }
                    started => return started.map_err(|error| error.to_string()),
                }
            }
        };
        timeout(LIMIT, start).await.expect("the directories are released")
    }

    async fn check_refused(&self, settings: &str, expected: &str) {
        let Err(error_text) = self.start(settings).await else { panic!("it starts with {settings}") };
        assert!(error_text.contains(expected), "{error_text}");
    }

    /// Plans a salvage and returns its report, or `None` if nothing is damaged.
    async fn salvage(&self, settings: &str) -> Result<Option<String>, String> {
        let (config, env) = (self.config(settings), Env::os());
        let salvage = async {
            loop {
                match Box::pin(klamm_node::recovery::salvage(&config, &env)).await {
                    Err(error) if error.to_string().contains("in use") => {
                        sleep(Duration::from_millis(10)).await
                    }
                    Err(error) => return Err(error.to_string()),
                    Ok(planned) => return Ok(planned.map(|repair| repair.report().to_string())),
                }
            }
        };
        timeout(LIMIT, salvage).await.expect("the directories are released")
    }

    /// Returns the sorted ids of the shards in a data directory.
    fn shards(&self, directory: &str) -> Vec<u32> {
        let entries = fs::read_dir(self.0.file(directory)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut shards: Vec<u32> =
            names.filter_map(|name| name.strip_prefix("shard-")?.parse().ok()).collect();
        shards.sort_unstable();
        shards
    }
}

/// Creates the topic, and writes to all its partitions in an aborted transaction and in a committed one.
async fn write(client: &Client) {
    let topic = NewTopic { name: TOPIC.to_owned(), partitions: Some(PARTITIONS), ..NewTopic::default() };
    client.create_topic(&topic).await.unwrap();
    let options = ProducerOptions {
        transactional_id: Some("writer".to_owned()),
        transaction_timeout: TRANSACTION_TIMEOUT,
        ..ProducerOptions::default()
    };
    let mut producer = Producer::start(client.clone(), options, |_| {}).await.unwrap();
    for value in ["aborted", "committed"] {
        for partition in 0..PARTITIONS {
            producer.send(TOPIC, Some(partition), &Record::new(value), Origin::default()).await.unwrap();
        }
        producer.flush().await.unwrap();
        if value == "aborted" {
            producer.abort().await.unwrap();
        } else {
            producer.commit().await.unwrap();
        }
    }
}

/// Asserts that each partition has two records and two transaction markers, and that `read_committed` returns only the committed record.
async fn check_written(client: &Client) {
    for partition in 0..PARTITIONS {
        let topic_partition = TopicPartition::new(TOPIC, partition);
        let stable = async {
            while client.offsets([&topic_partition], At::Latest, true).await.unwrap()[&topic_partition] < 4 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LIMIT, stable).await.expect("both transactions end");
        let read = client.read(&topic_partition, 0, Isolation::ReadCommitted).await.unwrap();
        let values: Vec<_> = read.records.iter().map(|record| record.value.clone().unwrap()).collect();
        assert_eq!(values, ["committed"], "partition {partition}");
    }
}

#[tokio::test]
async fn transactions_span_shards_which_survive_a_lower_core_count() {
    let site = Site(TempDir::new());
    for (settings, is_first) in [("klamm.cores=16", true), ("klamm.cores=2", false)] {
        let broker = site.start(settings).await.unwrap();
        if is_first {
            Box::pin(write(&broker.client())).await;
        }
        Box::pin(check_written(&broker.client())).await;
        Box::pin(broker.stop()).await;
        assert_eq!(site.shards("a"), [0, 1, 3, 4, 5, 6]);
    }
}

#[tokio::test]
async fn small_machines_keep_one_shard() {
    for (settings, expected) in
        [("klamm.cores=2", vec![0, 1, 3]), ("klamm.cores=64 klamm.shards.per.broker=2", vec![0, 1, 3, 4])]
    {
        let site = Site(TempDir::new());
        Box::pin(site.start(settings).await.unwrap().stop()).await;
        assert_eq!(site.shards("a"), expected, "{settings}");
    }
}

const TWO_DIRECTORIES: &str = "store=file:@/a,file:@/b";

#[tokio::test]
async fn partitions_spread_over_two_directories() {
    let site = Site(TempDir::new());
    for is_first in [true, false] {
        let broker = site.start(&format!("{TWO_DIRECTORIES} klamm.shards.per.broker=4")).await.unwrap();
        let client = broker.client();
        if is_first {
            Box::pin(write(&client)).await;
        }
        Box::pin(check_written(&client)).await;
        let replica_dirs = client.places(Some(TOPIC)).await.unwrap();
        let partitions = |directory: &str| -> Vec<i32> {
            let inside = replica_dirs.iter().filter(|replica_dir| replica_dir.name.ends_with(directory));
            inside.map(|replica_dir| replica_dir.partition).collect()
        };
        assert_eq!([partitions("/a"), partitions("/b")], [[0, 2, 4, 6], [1, 3, 5, 7]]);
        drop(client);
        Box::pin(broker.stop()).await;
        assert_eq!((site.shards("a"), site.shards("b")), (vec![0, 1, 3, 5], vec![4, 6]));
    }
}

#[tokio::test]
async fn a_missing_directory_is_refused_until_its_shards_are_back() {
    let site = Site(TempDir::new());
    let rename = |from: &str, to: &str| fs::rename(site.0.file(from), site.0.file(to)).unwrap();
    Box::pin(site.start("").await.unwrap().stop()).await;
    let broker = site.start(TWO_DIRECTORIES).await.unwrap();
    Box::pin(write(&broker.client())).await;
    Box::pin(broker.stop()).await;
    assert_eq!(site.shards("b"), [4], "a directory that is added gets a shard");

    rename("b", "unmounted");
    site.check_refused(TWO_DIRECTORIES, "shard-0004 is in none of the data directories").await;
    assert!(site.shards("b").is_empty());
    site.check_refused("", "shard-0004").await;

    rename("unmounted/shard-0004", "a/shard-0004");
    fs::create_dir(site.0.file("b/shard-0004")).unwrap();
    site.check_refused(TWO_DIRECTORIES, "are the same shard").await;
    let broker = site.start("").await.unwrap();
    Box::pin(check_written(&broker.client())).await;
    Box::pin(broker.stop()).await;
}

#[tokio::test]
async fn salvage_finds_shards_in_all_directories() {
    let site = Site(TempDir::new());
    let broker = site.start(TWO_DIRECTORIES).await.unwrap();
    Box::pin(write(&broker.client())).await;
    Box::pin(check_written(&broker.client())).await;
    Box::pin(broker.stop()).await;
    assert_eq!(Box::pin(site.salvage(TWO_DIRECTORIES)).await, Ok(None));
}

#[tokio::test]
async fn reordered_directories_are_not_reported_as_damage() {
    let site = Site(TempDir::new());
    Box::pin(site.start(TWO_DIRECTORIES).await.unwrap().stop()).await;
    let (swapped, expected) = ("store=file:@/b,file:@/a", "/a has the metadata");
    site.check_refused(swapped, expected).await;
    site.check_refused("store=file:@/new,file:@/a,file:@/b", expected).await;
    let error_text = Box::pin(site.salvage(swapped)).await.unwrap_err();
    assert!(error_text.contains(expected), "{error_text}");
    Box::pin(site.start(&format!("{swapped} store.meta=file:@/a")).await.unwrap().stop()).await;
}
