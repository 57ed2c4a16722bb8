//! A single broker with several shards, in one data directory or in two.

use std::{fs, time::Duration};

use klamm::{
    Config, Env, Klamm,
    client::{At, Client, Isolation, NewTopic, Origin, Producer, ProducerOptions, Record, TopicPartition},
    config::{Flag, Inputs},
};
use klamm_testing::TempDir;
use tokio::time::{sleep, timeout};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 8;
/// Shorter than a transaction's timeout, which would end it too.
const LIMIT: Duration = Duration::from_secs(30);

/// A folder with data directories in it.
struct Site(TempDir);

impl Site {
    /// Settings are `KEY=VALUE` between spaces; `@` stands for this folder.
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

    /// A broker that was just stopped or refused may hold its locks for a moment.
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

    /// The numbers of the shards in a data directory.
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
    let options =
        ProducerOptions { transactional_id: Some("writer".to_owned()), ..ProducerOptions::default() };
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

/// Each partition has two records and two markers, and only the committed record is read.
async fn check_written(client: &Client) {
    for partition in 0..PARTITIONS {
        let of = TopicPartition::new(TOPIC, partition);
        let stable = async {
            while client.offsets([&of], At::Latest, true).await.unwrap()[&of] < 4 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LIMIT, stable).await.expect("both transactions end");
        let read = client.read(&of, 0, Isolation::ReadCommitted).await.unwrap();
        let values: Vec<_> = read.records.iter().map(|record| record.value.clone().unwrap()).collect();
        assert_eq!(values, ["committed"], "partition {partition}");
    }
}

#[tokio::test]
async fn transactions_span_shards_that_outlive_their_cores() {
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
async fn small_machines_and_level_one_keep_one_shard() {
    for (settings, expected) in [
        ("klamm.cores=2", vec![0, 1, 3]),
        ("klamm.cores=64 klamm.format.level.initial=1", vec![0, 1, 3]),
        ("klamm.cores=64 klamm.shards.per.broker=2", vec![0, 1, 3, 4]),
    ] {
        let site = Site(TempDir::new());
        Box::pin(site.start(settings).await.unwrap().stop()).await;
        assert_eq!(site.shards("a"), expected, "{settings}");
    }
}
