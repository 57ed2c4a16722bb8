//! Tests of following a shard that another broker owns.

use std::sync::Arc;

use klamm_model::PartitionId;
use klamm_store::memory::MemoryStore;

use super::{competing::shared_store, eventually, partition, serve};
use crate::Follower;

fn end_offsets(follower: &Follower<klamm_partition::Partitions>) -> Vec<(PartitionId, i64)> {
    follower.machine().iter().map(|(id, partition)| (id, partition.next_offset)).collect()
}

#[tokio::test(start_paused = true)]
async fn reloads_from_the_checkpoint_after_unread_entries_are_trimmed() {
    let memory_store = Arc::new(MemoryStore::default());
    let owner = serve(&shared_store(&memory_store), 1000, 0).await;
    owner.create(1).await;
    let store = shared_store(&memory_store);
    let mut follower = Follower::load(store.clone()).await.unwrap();
    assert_eq!(end_offsets(&follower), [(partition(0), 0)]);
    owner.write(0, "first").await;
    follower.advance().await.unwrap();
    assert_eq!(end_offsets(&follower), [(partition(0), 1)]);
    // The follower has caught up. Now it stays idle while the owner writes and trims the journal past it.
    let mut end = 0;
    eventually(async || {
        end = owner.write(0, &"x".repeat(200)).await + 1;
        store.journal.head().await.unwrap().is_some_and(|head| head.slot > follower.next())
    })
    .await;
    follower.advance().await.unwrap();
    assert_eq!(end_offsets(&follower), [(partition(0), end)]);
}
