//! Retention beside changes of a topic's configuration.

use std::sync::Arc;

use futures_util::FutureExt as _;
use klamm_cluster::{Command, ConfigChange, ConfigsChange};
use klamm_model::{PartitionId, StorageClass};

use super::{Stores, TOPIC, append, broker, new_topic};
use crate::AllowClients;

#[tokio::test]
async fn records_stay_that_a_new_configuration_keeps() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(AllowClients)).await;
    broker.change(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert!(append(&broker, -1, None).await.is_ok());
    let keep_for = async |ms: &str| {
        let set = ConfigChange::Set(ms.to_owned());
        let change = ConfigsChange::Incremental(vec![("retention.ms".to_owned(), set)]);
        parts.cluster().unwrap().ask(Command::AlterConfigs { topic: TOPIC, change }).await.unwrap();
    };
    let log_start = || {
        let id = PartitionId { topic: TOPIC, index: 0 };
        parts.shards().values().find_map(|shard| shard.view.get(id)).unwrap().watermarks().log_start
    };

    keep_for("1000").await;
    let mut walk = Box::pin(broker.apply_retention());
    assert!((&mut walk).now_or_never().is_none(), "it has judged the partition, and goes on to the next");
    keep_for("-1").await;
    walk.await;
    assert_eq!(log_start(), 0);

    keep_for("1000").await;
    broker.apply_retention().await;
    assert_eq!(log_start(), 2);
}
