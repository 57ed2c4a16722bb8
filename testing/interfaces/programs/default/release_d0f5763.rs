//! Programs of d0f5763: an embedded broker with a client on the network, and a store of one's own.

use std::sync::Arc;

use async_trait::async_trait;
use klamm::{
    Env,
    embedded::{BrokerConfig, Error, MessageBroker, SessionId},
};
use klamm_client::{Client, Options, Origin, Producer, ProducerOptions, Record};
use klamm_store::{
    Driver, DriverError, Listing, Name, PutError, Value, Written,
    memory::MemoryStore,
    suite::{self, Harness},
};

#[tokio::test]
async fn embedded_broker_reads_what_a_client_committed() {
    let broker = MessageBroker::new(BrokerConfig::default());
    broker.start().await.unwrap();
    broker.create_topic("orders", 2, 1).await.unwrap();

    let bootstrap = vec![broker.address().await.unwrap()];
    let client = Client::new(Env::os(), Options { bootstrap, ..Options::default() });
    let options =
        ProducerOptions { transactional_id: Some("checkout".to_owned()), ..ProducerOptions::default() };
    let mut producer = Producer::start(client, options, |_| {}).await.unwrap();
    let order = Record::new("2 kg of apples").key("alice").header("shop", "basel");
    producer.send("orders", Some(1), &order, Origin::default()).await.unwrap();
    producer.commit().await.unwrap();

    // The commit is answered before its marker is written.
    let read = async {
        loop {
            let mut messages = broker.fetch_messages("orders", 1, 0, 10, SessionId(1)).await.unwrap();
            if let Some(message) = messages.pop() {
                break message;
            }
            tokio::task::yield_now().await;
        }
    };
    let message = tokio::time::timeout(std::time::Duration::from_secs(120), read).await.unwrap();
    assert_eq!(
        (message.offset, message.key, message.value, message.headers),
        (0, order.key, order.value, order.headers)
    );
    let wrong = broker.get_latest_offset("orders", 9).await;
    assert!(matches!(wrong, Err(Error::InvalidPartition { partition: 9, max: 1 })), "{wrong:?}");
    broker.stop().await;
}

/// A driver with only the methods that the release required, so later ones run with their defaults.
struct Own(Arc<MemoryStore>);

#[async_trait]
impl Driver for Own {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        Driver::put(&*self.0, name, value, written).await
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        Driver::get(&*self.0, name).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        Driver::list(&*self.0, listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        Driver::delete(&*self.0, names).await
    }
}

#[async_trait]
impl Harness for Own {
    type Driver = Self;

    async fn fresh() -> Self {
        Self(Arc::default())
    }

    async fn handle(&self) -> Arc<Self> {
        Arc::new(Self(Arc::clone(&self.0)))
    }
}

#[tokio::test]
async fn own_driver_passes_the_suite() {
    let groups = ["basics::", "takeover::", "unanswered::"];
    let outcomes = suite::outcomes::<Own>(|name| groups.iter().any(|group| name.starts_with(group))).await;
    assert!(outcomes.len() >= 27, "the release had 27 such scenarios");
    suite::all_passed(&outcomes);
}
