//! A program of 4549bc0 that embeds a broker, and manages it with the client over the network.

use klamm::{Config, Env, Klamm};
use klamm_client::{Client, NewTopic, Options};
use klamm_testing::TempDir;

#[tokio::test]
async fn topics_outlive_a_restart() {
    let folder = TempDir::new();
    let (listen, data) = ("127.0.0.1:0".to_owned(), folder.path().to_owned());
    let config = Config { listen, data, klamm_journal_file_bytes: 1 << 20, ..Config::default() };
    let klamm = Klamm::start(config.clone(), Env::os()).await.unwrap();
    let bootstrap = vec![klamm.address().to_string()];
    let client = Client::new(Env::os(), Options { bootstrap, ..Options::default() });
    let topic = NewTopic { name: "orders".to_owned(), partitions: Some(3), replicas: None, configs: vec![] };
    client.create_topic(&topic).await.unwrap();
    assert_eq!(client.partitions("orders", None).await.unwrap().len(), 3);
    klamm.stop().await;

    let klamm = Klamm::start(config, Env::os()).await.unwrap();
    assert_eq!(klamm.topic_count(), 1);
    klamm.stop().await;
}
