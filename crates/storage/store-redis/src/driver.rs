//! Stores a shard's journal as the fields of a hash. Invariant: a put succeeds only after the server has acknowledged it, which it does
//! after syncing.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::future::try_join;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    Driver, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, Written, flatten,
};
use klamm_store_remote::{
    Failure, NewestEntry, READ_AHEAD_ENTRIES, append_max, backoff, retry, with_deadline,
};
use redis::{Cmd, FromRedisValue, cmd};

use crate::server::{Server, TrafficKind};

/// The most fields that one command deletes. The server is blocked while it frees their memory.
const DELETE_BATCH_MAX: usize = 100;

/// A script that compares the start of a field's value, and then makes a write with no lasting effect. The server syncs and replicates that
/// write together with all earlier ones. Deleting first lets the script run when `maxmemory` is reached.
const CONFIRM_DURABLE_SCRIPT: &str = "local value = redis.call('HGET', KEYS[1], ARGV[1]) \
    if not value or string.sub(value, 1, #ARGV[2]) ~= ARGV[2] then return 0 end \
    redis.call('HDEL', KEYS[1], 'confirm') redis.call('HSET', KEYS[1], 'confirm', '') \
    return redis.call('HDEL', KEYS[1], 'confirm')";

const OVERDRAWING_PUT_SCRIPT: &str =
    "#!lua flags=allow-oom\nreturn redis.call('HSETNX', KEYS[1], ARGV[1], ARGV[2])";

/// The journal driver of one shard, with the keys of its two hashes: one for entries and one for head markers.
pub(crate) struct RedisDriver {
    server: Arc<Server>,
    entries: String,
    heads: String,
    newest: NewestEntry,
}

impl RedisDriver {
    pub(crate) fn new(server: Arc<Server>, shard: ShardId) -> Self {
        let shard = format!("{}:{{{}}}", server.prefix, shard.0);
        Self {
            server,
            entries: format!("{shard}:entries"),
            heads: format!("{shard}:heads"),
            newest: NewestEntry::default(),
        }
    }

    async fn query<T: FromRedisValue>(&self, bytes: u64, command: &Cmd) -> Result<T, Failure> {
        let mut line = self.server.connection_for(TrafficKind::Other).await?;
        let response = with_deadline(bytes, command.query_async(&mut line.connection)).await;
        self.server.convert_response(&line, response)
    }

    /// Runs a command that returns whether it wrote, and waits until the write is durable.
    async fn write(&self, bytes: u64, command: &Cmd) -> Result<bool, Failure> {
        let mut line = self.server.connection_for(TrafficKind::Appends).await?;
        let response = with_deadline(bytes, command.query_async(&mut line.connection)).await;
        let wrote: bool = self.server.convert_response(&line, response)?;
        if wrote {
            self.server.wait_for_replicas(&mut line).await?;
        }
        Ok(wrote)
    }

    fn hash_key_for(&self, name: Name) -> &str {
        match name {
            Name::Entry(_) => &self.entries,
            Name::Head(_) => &self.heads,
        }
    }

    async fn get_once(&self, name: Name, bytes_max: u64) -> Result<Small, Failure> {
        let field_command = |command| {
            let mut request = cmd(command);
            request.arg(self.hash_key_for(name)).arg(field(name));
            request
        };
        // Get the size first. It also determines the deadline for fetching the value.
        let bytes: u64 = self.query(0, &field_command("HSTRLEN")).await?;
        if bytes > bytes_max {
            return Ok(Small::Larger);
        }
        let value: Option<Vec<u8>> = self.query(bytes, &field_command("HGET")).await?;
        Ok(Small::Value(value.map(|value| vec![value.into()])))
    }

    async fn list_once(&self, listing: Listing) -> Result<Vec<Name>, Failure> {
        let hash = if listing == Listing::Heads { &self.heads } else { &self.entries };
        let fields: Vec<String> = self.query(0, cmd("HKEYS").arg(hash)).await?;
        let mut names: Vec<Name> = fields.iter().filter_map(|field| name(field)).collect();
        names.retain(|name| listing.includes(*name));
        names.sort_unstable();
        Ok(names)
    }

    async fn delete_once(&self, names: &[Name]) -> Result<(), Failure> {
        let fields: Vec<String> = names.iter().map(|name| field(*name)).collect();
        self.query(0, cmd("HDEL").arg(self.hash_key_for(names[0])).arg(&fields)).await
    }
}

fn field(name: Name) -> String {
    match name {
        Name::Entry(Key { epoch, slot }) => format!("{}/{}", epoch.0, slot.0),
        Name::Head(slot) => slot.0.to_string(),
    }
}

fn name(field: &str) -> Option<Name> {
    Some(match field.split_once('/') {
        Some((epoch, slot)) => {
            Name::Entry(Key { epoch: Epoch(epoch.parse().ok()?), slot: Slot(slot.parse().ok()?) })
        }
        None => Name::Head(Slot(field.parse().ok()?)),
    })
}

#[async_trait]
impl Driver for RedisDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let value = flatten(value);
        let mut put = match self.server.may_overdraw(value.len()) {
            true => cmd("EVAL").arg(OVERDRAWING_PUT_SCRIPT).arg(1).clone(),
            false => cmd("HSETNX"),
        };
        put.arg(self.hash_key_for(name)).arg(field(name)).arg(&value[..]);
        let newest = self.newest.get();
        let mut lookup = cmd("HSTRLEN");
        lookup.arg(&self.entries).arg(field(newest.map_or(name, Name::Entry)));
        let mut line = self.server.connection_for(TrafficKind::Appends).await?;
        let mut same_connection = line.connection.clone();
        let calls = try_join(put.query_async(&mut line.connection), lookup.query_async(&mut same_connection));
        let response = with_deadline(value.len() as u64, calls).await;
        let (is_new, newest_bytes): (bool, u64) = self.server.convert_response(&line, response)?;
        if !is_new {
            return Err(PutError::Exists);
        }
        self.server.wait_for_replicas(&mut line).await?;
        self.newest.complete_put(self, name, newest.filter(|_| newest_bytes == 0)).await
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        let mut confirm = cmd("EVAL");
        confirm.arg(CONFIRM_DURABLE_SCRIPT).arg(1).arg(self.hash_key_for(name)).arg(field(name)).arg(prefix);
        Ok(retry(|| self.write(prefix.len() as u64, &confirm)).await?)
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        match retry(|| self.get_once(name, u64::MAX)).await? {
            Small::Value(value) => Ok(value),
            Small::Larger => unreachable!("no value is so large"),
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(retry(|| self.get_once(name, bytes_max as u64)).await?)
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        Ok(retry(|| self.list_once(listing)).await?)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.newest.forget(names);
        for same_hash in names.chunk_by(|one, other| self.hash_key_for(*one) == self.hash_key_for(*other)) {
            for batch in same_hash.chunks(DELETE_BATCH_MAX) {
                retry(|| self.delete_once(batch)).await?;
            }
        }
        Ok(())
    }

    fn pressure(&self) -> Option<SpacePressure> {
        self.server.pressure()
    }

    fn gets_ahead(&self) -> usize {
        READ_AHEAD_ENTRIES
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        Some(append_max(bytes))
    }

    async fn rest(&self, failed: u32) {
        backoff(failed).await;
    }
}
