//! The journal of a shard as rows. Invariant: Ok only after the server's own answer, which comes after its sync.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Driver, DriverError, Key, Listing, Name, PutError, Small, Value, Written, flatten};
use klamm_store_remote::{Failure, GETS_AHEAD, append_max, backoff, retry};
use tokio_postgres::types::Type;

use crate::{server::Server, session::Arguments};

const PUT: &str = "INSERT INTO journal VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING RETURNING true";
/// A row lock is written to the WAL, so the commit waits until the synchronous standbys have it and all before it.
const CONFIRM: &str = "SELECT true FROM journal WHERE shard = $1 AND key_epoch = $2 AND slot = $3 \
    AND substring(value, 1, octet_length($4)) = $4 FOR KEY SHARE";
const GET: &str = "SELECT octet_length(value)::bigint, CASE WHEN octet_length(value) <= $4::bigint THEN value END \
    FROM journal WHERE shard = $1 AND key_epoch = $2 AND slot = $3";
const LIST: &str = "SELECT key_epoch, slot FROM journal WHERE shard = $1 AND (key_epoch, slot) >= ($2, $3) \
    AND key_epoch <= $4 AND slot < $5 ORDER BY key_epoch, slot";
const DELETE: &str = "DELETE FROM journal WHERE shard = $1 \
    AND (key_epoch, slot) IN (SELECT * FROM unnest($2::bigint[], $3::bigint[]))";

/// Head markers are kept beside the entries, under this key-epoch.
const HEADS: i64 = -1;
/// An entry that is larger is got in a second call, which may take as long as its bytes need.
const AT_ONCE_BYTES: u64 = 8 << 20;
/// A deletion also visits each 2 KB of what it deletes.
const DELETED_AT_ONCE: usize = 100;

/// A shard's rows.
pub(crate) struct PostgresDriver {
    server: Arc<Server>,
    shard: i64,
}

/// What a look at an entry found.
enum Found {
    Value(Option<Value>),
    Larger(u64),
}

impl PostgresDriver {
    pub(crate) fn new(server: Arc<Server>, shard: ShardId) -> Self {
        Self { server, shard: i64::from(shard.0) }
    }

    /// Runs `PUT` or `CONFIRM`; whether it wrote a row.
    async fn write_once(&self, sql: &str, name: Name, value: &[u8]) -> Result<bool, Failure> {
        let (key_epoch, slot) = columns(name);
        let arguments: &Arguments<'_> = &[
            (&self.shard, Type::INT8),
            (&key_epoch, Type::INT8),
            (&slot, Type::INT8),
            (&value, Type::BYTEA),
        ];
        Ok(!self.server.append(value.len() as u64, sql, arguments).await?.is_empty())
    }

    async fn get_once(&self, name: Name, bytes_max: u64) -> Result<Found, Failure> {
        let ((key_epoch, slot), limit) = (columns(name), bytes_max as i64);
        let arguments: &Arguments<'_> =
            &[(&self.shard, Type::INT8), (&key_epoch, Type::INT8), (&slot, Type::INT8), (&limit, Type::INT8)];
        let rows = self.server.query(bytes_max, GET, arguments).await?;
        let Some(row) = rows.first() else { return Ok(Found::Value(None)) };
        Ok(match row.get::<_, Option<&[u8]>>(1) {
            Some(value) => Found::Value(Some(vec![Bytes::copy_from_slice(value)])),
            None => Found::Larger(row.get::<_, i64>(0) as u64),
        })
    }

    async fn list_once(&self, listing: Listing) -> Result<Vec<Name>, Failure> {
        let (from, last_epoch, below) = match listing {
            Listing::Heads => ((HEADS, 0), HEADS, i64::MAX),
            Listing::EntriesBelow(slot) => ((0, 0), i64::MAX, column(slot)),
            Listing::EntriesFrom(key) => (columns(Name::Entry(key)), i64::MAX, i64::MAX),
        };
        let arguments: &Arguments<'_> = &[
            (&self.shard, Type::INT8),
            (&from.0, Type::INT8),
            (&from.1, Type::INT8),
            (&last_epoch, Type::INT8),
            (&below, Type::INT8),
        ];
        let rows = self.server.query(0, LIST, arguments).await?;
        Ok(rows.iter().map(|row| name(row.get(0), row.get(1))).collect())
    }

    async fn delete_once(&self, names: &[Name]) -> Result<(), Failure> {
        let (epochs, slots): (Vec<i64>, Vec<i64>) = names.iter().map(|name| columns(*name)).unzip();
        let arguments: &Arguments<'_> =
            &[(&self.shard, Type::INT8), (&epochs, Type::INT8_ARRAY), (&slots, Type::INT8_ARRAY)];
        self.server.query(0, DELETE, arguments).await.map(drop)
    }
}

/// Slots rise by one from 0: none gets beyond the numbers of a column.
fn column(slot: Slot) -> i64 {
    i64::try_from(slot.0).unwrap_or(i64::MAX)
}

fn columns(name: Name) -> (i64, i64) {
    match name {
        Name::Entry(Key { epoch, slot }) => (i64::from(epoch.0), column(slot)),
        Name::Head(slot) => (HEADS, column(slot)),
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
        if self.write_once(PUT, name, &flatten(value)).await? { Ok(()) } else { Err(PutError::Exists) }
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, DriverError> {
        Ok(retry(|| self.write_once(CONFIRM, name, prefix)).await?)
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        let mut bytes_max = AT_ONCE_BYTES;
        loop {
            match retry(|| self.get_once(name, bytes_max)).await? {
                Found::Value(value) => return Ok(value),
                Found::Larger(bytes) => bytes_max = bytes,
            }
        }
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        Ok(match retry(|| self.get_once(name, bytes_max as u64)).await? {
            Found::Value(value) => Small::Value(value),
            Found::Larger(_) => Small::Larger,
        })
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        Ok(retry(|| self.list_once(listing)).await?)
    }

    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        for some in names.chunks(DELETED_AT_ONCE) {
            retry(|| self.delete_once(some)).await?;
        }
        Ok(())
    }

    fn gets_ahead(&self) -> usize {
        GETS_AHEAD
    }

    fn append_max(&self, bytes: usize) -> Option<Duration> {
        Some(append_max(bytes))
    }

    async fn rest(&self, failed: u32) {
        backoff(failed).await;
    }
}
