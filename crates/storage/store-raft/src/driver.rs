//! The journal driver that stores a shard's journal in the shard's Raft group.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Driver, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, Written};
use klamm_store_remote::{Failure, append_max, backoff};

use crate::{
    append::put_if_absent,
    command::{Command, ValueName},
    node::Node,
    router::Route,
    shard::Shard,
};

/// The number of entries that are fetched concurrently. Concurrent gets share one ReadIndex request to the leader.
const CONCURRENT_GETS_MAX: usize = 32;

/// The journal driver of one shard.
pub(crate) struct RaftDriver(pub(crate) Arc<Node>, pub(crate) Arc<Shard>);

impl RaftDriver {
    async fn try_get(&self, name: Name) -> Result<Option<Value>, Failure> {
        let Self(node, shard) = self;
        let group = node.route(shard.id).await?;
        let is_followed = shard.id == ShardId::CLUSTER.0 && matches!(name, Name::Entry(_));
        let name = ValueName::Journal(name);
        match &group {
            // All brokers follow the metadata, and can't afford two round trips for each entry. Returning an entry that was trimmed
            // meanwhile misleads no scan: each scan starts and ends with a listing, which queries the leader.
            Route::Local(group) if is_followed => group.ensure_linearizable_or_found(&name).await?,
            // Another broker may have deleted a value that this replica still has.
            _ => group.ensure_linearizable().await?,
        }
        let Some(value) = group.read(node, &name, 0..u64::MAX).await? else { return Ok(None) };
        shard.origins.lock().add(&name, &value);
        Ok(Some(value))
    }
}

#[async_trait]
impl Driver for RaftDriver {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        let Self(node, shard) = self;
        put_if_absent(node, shard, name, value, written).await
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        Ok(self.try_get(name).await?)
    }

    /// Reads an entry from the local replica, without contacting the leader, if the replica has it. This is only called after a
    /// [`Self::get`], so the replica is at least as current as that call.
    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        let Self(node, shard) = self;
        if let Route::Local(group) = node.route(shard.id).await? {
            let name = ValueName::Journal(name);
            match group.find(&name) {
                Some(stored) if stored.bytes() > bytes_max as u64 => return Ok(Small::Larger),
                Some(_) => {
                    if let Ok(Some(value)) = group.read_or_repair(node, &name, 0..u64::MAX).await {
                        shard.origins.lock().add(&name, &value);
                        return Ok(Small::Value(Some(value)));
                    }
                }
                None => {}
            }
        }
        self.get(name).await.map(Small::Value)
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let group = self.0.route(self.1.id).await?;
        group.ensure_linearizable().await?;
        let first = Name::Entry(Key { epoch: Epoch(0), slot: Slot(0) });
        let range = match listing {
            Listing::Heads => Name::Head(Slot(0))..Name::Head(Slot(u64::MAX)),
            Listing::EntriesBelow(_) => first..Name::Head(Slot(0)),
            Listing::EntriesFrom(key) => Name::Entry(key)..Name::Head(Slot(0)),
        };
        let names =
            group.list(ValueName::Journal(range.start)..ValueName::Journal(range.end)).await?.into_iter();
        let names = names.filter_map(|(name, _)| match (name, listing) {
            (ValueName::Journal(Name::Entry(key)), Listing::EntriesBelow(slot)) if key.slot >= slot => None,
            (ValueName::Journal(name), _) => Some(name),
            (ValueName::Blob(_), _) => None,
        });
        Ok(names.collect())
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        if names.is_empty() {
            return Ok(());
        }
        let slots =
            names.iter().filter_map(|name| if let Name::Entry(key) = name { Some(key.slot) } else { None });
        if let Some(slot) = slots.max() {
            self.1.origins.lock().remove_entries_through(slot);
        }
        let names: Vec<_> = names.iter().copied().map(ValueName::Journal).collect();
        self.1.origins.lock().remove(&names);
        self.0.route(self.1.id).await?.propose(Command::Delete { names }).await?;
        Ok(())
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.0.pressure_of_group(self.1.id)
    }

    fn gets_ahead(&self) -> usize {
        CONCURRENT_GETS_MAX
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        Some(append_max(bytes))
    }

    async fn rest(&self, failed: u32) {
        backoff(failed).await;
    }
}
