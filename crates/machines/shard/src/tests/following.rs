//! A broker reads a shard that another one owns.

use std::sync::Arc;

use klamm_model::PartitionId;
use klamm_store::memory::MemoryStore;

use super::{competing::shared, eventually, partition, serve};
use crate::Follower;

fn ends(follower: &Follower<klamm_partition::Partitions>) -> Vec<(PartitionId, i64)> {
    follower.machine().iter().map(|(id, partition)| (id, partition.next_offset)).collect()
}

#[tokio::test(start_paused = true)]
async fn what_was_trimmed_before_it_was_read_is_read_from_the_checkpoint() {
    let memory = Arc::new(MemoryStore::default());
    let owner = serve(&shared(&memory), 1000, 0).await;
    owner.create(1).await;
    let store = shared(&memory);
    let mut follower = Follower::load(store.clone()).await.unwrap();
    assert_eq!(ends(&follower), [(partition(0), 0)]);
    owner.write(0, "first").await;
    follower.advance().await.unwrap();
    assert_eq!(ends(&follower), [(partition(0), 1)]);
    // It has read all there is. Then it hears nothing for some time.
    let mut end = 0;
    eventually(async || {
        end = owner.write(0, &"x".repeat(200)).await + 1;
        store.journal.head().await.unwrap().is_some_and(|head| head.slot > follower.next())
    })
    .await;
    follower.advance().await.unwrap();
    assert_eq!(ends(&follower), [(partition(0), end)]);
}
