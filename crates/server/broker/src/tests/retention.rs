//! Tests retention while a topic's configuration changes.

use std::sync::Arc;

use futures_util::FutureExt as _;
use klamm_cluster::{Command, ConfigChange, ConfigsChange};
use klamm_model::{PartitionId, StorageClass};

use super::{Stores, TOPIC, append, broker, new_topic};
use crate::NoAclAuthorizer;

#[tokio::test]
async fn raising_retention_during_a_pass_prevents_deletion() {
    let parts = Stores::default().start().await;
    let broker = broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert!(append(&broker, -1, None).await.is_ok());
    let set_retention_ms = async |ms: &str| {
        let set = ConfigChange::Set(ms.to_owned());
        let change = ConfigsChange::Incremental(vec![("retention.ms".to_owned(), set)]);
        parts.cluster().unwrap().submit_one(Command::AlterConfigs { topic: TOPIC, change }).await.unwrap();
    };
    let log_start = || {
        let id = PartitionId { topic: TOPIC, index: 0 };
        parts.shards().values().find_map(|shard| shard.view.get(id)).unwrap().watermarks().log_start
    };

    set_retention_ms("1000").await;
    let mut pass = Box::pin(broker.maintenance.apply_retention());
    assert!((&mut pass).now_or_never().is_none(), "the pass yields after evaluating the partition");
    set_retention_ms("-1").await;
    pass.await;
    assert_eq!(log_start(), 0);

    set_retention_ms("1000").await;
    broker.maintenance.apply_retention().await;
    assert_eq!(log_start(), 2);
}
