//! Stores a shard's journal as table rows. Invariant: a put succeeds only after the server has acknowledged it, which it does after
//! syncing.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Driver, Key, Listing, Name, PutError, Small, StorageError, Value, Written, flatten};
use klamm_store_remote::{Failure, NewestEntry, READ_AHEAD_ENTRIES, append_max, backoff, retry};
use tokio_postgres::types::Type;

use crate::{server::ServerConnections, session::Arguments};

/// Inserts a row, and returns whether another one exists.
const INSERT_ROW_SQL: &str = "INSERT INTO journal VALUES ($1, $2, $3, $4) ON CONFLICT (shard, key_epoch, slot) DO NOTHING \
    RETURNING EXISTS (SELECT FROM journal WHERE shard = $1 AND key_epoch = $5 AND slot = $6)";
/// Confirms that a row is durable by locking it. The lock is written to the WAL, so the commit waits until the synchronous standbys have it
/// and everything before it.
const CONFIRM_DURABLE_SQL: &str = "SELECT true FROM journal WHERE shard = $1 AND key_epoch = $2 AND slot = $3 \
    AND substring(value, 1, octet_length($4)) = $4 FOR KEY SHARE";
const SELECT_ROW_SQL: &str = "SELECT octet_length(value)::bigint, CASE WHEN octet_length(value) <= $4::bigint THEN value END \
    FROM journal WHERE shard = $1 AND key_epoch = $2 AND slot = $3";
const LIST_ROWS_SQL: &str = "SELECT key_epoch, slot FROM journal WHERE shard = $1 AND (key_epoch, slot) >= ($2, $3) \
    AND key_epoch <= $4 AND slot < $5 ORDER BY key_epoch, slot";
const DELETE_ROWS_SQL: &str = "DELETE FROM journal WHERE shard = $1 \
    AND (key_epoch, slot) IN (SELECT * FROM unnest($2::bigint[], $3::bigint[]))";

/// The value of the column `key_epoch` for head markers, which are stored in the same table as the entries.
const HEAD_KEY_EPOCH: i64 = -1;
/// The size limit of the first attempt to get an entry. A larger entry is fetched by a second call, whose deadline allows for its size.
const FIRST_GET_BYTES_MAX: u64 = 8 << 20;
/// The most rows that one statement deletes. PostgreSQL visits every 2 KB chunk of a value that it deletes.
const DELETE_BATCH_MAX: usize = 100;

/// The journal driver of one shard, on the table `journal`.
pub(crate) struct PostgresDriver {
    server: Arc<ServerConnections>,
    shard: i64,
    newest: NewestEntry,
}

/// The result of a get with a size limit: the value if it fits, or else its size in bytes.
enum GetOutcome {
    Value(Option<Value>),
    Larger(u64),
}

impl PostgresDriver {
    pub(crate) fn new(server: Arc<ServerConnections>, shard: ShardId) -> Self {
        Self { server, shard: i64::from(shard.0), newest: NewestEntry::default() }
    }

    /// Runs `INSERT_ROW_SQL` or `CONFIRM_DURABLE_SQL`. Returns the statement's result if it wrote or locked a row.
    async fn write_once(
        &self,
        sql: &str,
        name: Name,
        value: &[u8],
        more: &Arguments<'_>,
    ) -> Result<Option<bool>, Failure> {
        let (key_epoch, slot) = name_to_key_columns(name);
        let arguments: &Arguments<'_> = &[
            (&self.shard, Type::INT8),
            (&key_epoch, Type::INT8),
            (&slot, Type::INT8),
            (&value, Type::BYTEA),
        ];
        let rows = self
            .server
            .query_on_append_connection(value.len() as u64, sql, &[arguments, more].concat())
            .await?;
        Ok(rows.first().map(|row| row.get(0)))
    }

    async fn get_once(&self, name: Name, bytes_max: u64) -> Result<GetOutcome, Failure> {
        let ((key_epoch, slot), limit) = (name_to_key_columns(name), bytes_max as i64);
        let arguments: &Arguments<'_> =
            &[(&self.shard, Type::INT8), (&key_epoch, Type::INT8), (&slot, Type::INT8), (&limit, Type::INT8)];
        let rows = self.server.query(bytes_max, SELECT_ROW_SQL, arguments).await?;
        let Some(row) = rows.first() else { return Ok(GetOutcome::Value(None)) };
        Ok(match row.get::<_, Option<&[u8]>>(1) {
            Some(value) => GetOutcome::Value(Some(vec![Bytes::copy_from_slice(value)])),
            None => GetOutcome::Larger(row.get::<_, i64>(0) as u64),
        })
    }

    async fn list_once(&self, listing: Listing) -> Result<Vec<Name>, Failure> {
        let (from, last_epoch, below) = match listing {
            Listing::Heads => ((HEAD_KEY_EPOCH, 0), HEAD_KEY_EPOCH, i64::MAX),
            Listing::EntriesBelow(slot) => ((0, 0), i64::MAX, slot_to_bigint(slot)),
            Listing::EntriesFrom(key) => (name_to_key_columns(Name::Entry(key)), i64::MAX, i64::MAX),
        };
        let arguments: &Arguments<'_> = &[
            (&self.shard, Type::INT8),
            (&from.0, Type::INT8),
            (&from.1, Type::INT8),
            (&last_epoch, Type::INT8),
            (&below, Type::INT8),
        ];
        let rows = self.server.query(0, LIST_ROWS_SQL, arguments).await?;
        Ok(rows.iter().map(|row| name(row.get(0), row.get(1))).collect())
    }

    async fn delete_once(&self, names: &[Name]) -> Result<(), Failure> {
        let (epochs, slots): (Vec<i64>, Vec<i64>) =
            names.iter().map(|name| name_to_key_columns(*name)).unzip();
        let arguments: &Arguments<'_> =
            &[(&self.shard, Type::INT8), (&epochs, Type::INT8_ARRAY), (&slots, Type::INT8_ARRAY)];
        self.server.query(0, DELETE_ROWS_SQL, arguments).await.map(drop)
    }
}

/// Converts a slot to a `bigint`. Slots count up by one from 0, so no real slot exceeds that type's range.
fn slot_to_bigint(slot: Slot) -> i64 {
    i64::try_from(slot.0).unwrap_or(i64::MAX)
}

fn name_to_key_columns(name: Name) -> (i64, i64) {
    match name {
        Name::Entry(Key { epoch, slot }) => (i64::from(epoch.0), slot_to_bigint(slot)),
        Name::Head(slot) => (HEAD_KEY_EPOCH, slot_to_bigint(slot)),
    }
}

fn name(key_epoch: i64, slot: i64) -> Name {
    let slot = Slot(slot as u64);
    match u32::try_from(key_epoch) {
        Ok(epoch) => Name::Entry(Key { epoch: Epoch(epoch), slot }),
        Err(_) => Name::Head(slot),
    }
}

#[async_trait]
impl Driver for PostgresDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let newest = self.newest.get();
        let (key_epoch, slot) = name_to_key_columns(newest.map_or(name, Name::Entry));
        let lookup: &Arguments<'_> = &[(&key_epoch, Type::INT8), (&slot, Type::INT8)];
        let has_newest =
            self.write_once(INSERT_ROW_SQL, name, &flatten(value), lookup).await?.ok_or(PutError::Exists)?;
        self.newest.complete_put(self, name, newest.filter(|_| !has_newest)).await
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        Ok(retry(|| self.write_once(CONFIRM_DURABLE_SQL, name, prefix, &[])).await?.is_some())
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let mut bytes_max = FIRST_GET_BYTES_MAX;
        loop {
            match retry(|| self.get_once(name, bytes_max)).await? {
                GetOutcome::Value(value) => return Ok(value),
                GetOutcome::Larger(bytes) => bytes_max = bytes,
            }
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(match retry(|| self.get_once(name, bytes_max as u64)).await? {
            GetOutcome::Value(value) => Small::Value(value),
            GetOutcome::Larger(_) => Small::Larger,
        })
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        Ok(retry(|| self.list_once(listing)).await?)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.newest.forget(names);
        for batch in names.chunks(DELETE_BATCH_MAX) {
            retry(|| self.delete_once(batch)).await?;
        }
        Ok(())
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
