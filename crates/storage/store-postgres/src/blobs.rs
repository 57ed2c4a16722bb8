//! Stores blobs as rows of 1 MiB each. Invariant: all parts of a blob are written in one transaction, so a blob is either complete or
//! absent, and a failed put leaves nothing behind.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use klamm_store::{BlobInfo, Blobs, StorageError, Value, flatten};
use klamm_store_remote::{Failure, retry, with_deadline};
use tokio_postgres::types::Type;

use crate::{server::ServerConnections, session::Arguments};

const PART_BYTES: u64 = 1 << 20;
/// The most blobs that one statement deletes. Blobs are large, and PostgreSQL visits every 2 KB chunk of a value that it deletes.
const DELETE_BATCH_MAX: usize = 10;

/// Inserts one part. A retried put must also write: a commit without a write does not wait for the standbys, which may lack the first
/// attempt.
const INSERT_PART_SQL: &str =
    "INSERT INTO blobs VALUES ($1, $2, $3, $4) ON CONFLICT (name, part) DO UPDATE SET bytes = blobs.bytes";
/// Selects the bytes of each part that lie in the range. Part 0 is always returned, to show that the blob exists.
const SELECT_RANGE_SQL: &str = "SELECT substring(value, least(greatest($2 - part * $4, 0), $4)::int + 1, \
        greatest(least($3 - part * $4, $4) - greatest($2 - part * $4, 0), 0)::int) \
    FROM blobs WHERE name = $1 AND (part = 0 OR part BETWEEN $2 / $4 AND ($3 - 1) / $4) ORDER BY part";
const SELECT_SIZE_SQL: &str = "SELECT bytes FROM blobs WHERE name = $1 AND part = 0";
const LIST_BLOBS_SQL: &str =
    "SELECT name, bytes FROM blobs WHERE name >= $1 AND name < $2 AND part = 0 ORDER BY name";
const DELETE_BLOBS_SQL: &str = "DELETE FROM blobs WHERE name = ANY($1)";

/// The blob store, on the table `blobs`.
pub(crate) struct PostgresBlobs(pub(crate) Arc<ServerConnections>);

impl PostgresBlobs {
    async fn put_once(&self, name: &str, value: &[u8]) -> Result<(), Failure> {
        let mut client = self.0.client().await?;
        let put = with_deadline(value.len() as u64, async {
            let transaction = client.session.transaction().await?;
            let (bytes, mut part, mut rest) = (value.len() as i64, 0_i64, value);
            // An empty value has one part, too.
            while part == 0 || !rest.is_empty() {
                let (chunk, remaining) = rest.split_at(rest.len().min(PART_BYTES as usize));
                transaction
                    .execute_typed(
                        INSERT_PART_SQL,
                        &[
                            (&name, Type::TEXT),
                            (&part, Type::INT8),
                            (&bytes, Type::INT8),
                            (&chunk, Type::BYTEA),
                        ],
                    )
                    .await?;
                (part, rest) = (part + 1, remaining);
            }
            transaction.commit().await
        });
        let put = put.await;
        self.0.finish_call(client, put)
    }

    async fn size_once(&self, name: &str) -> Result<Option<u64>, Failure> {
        let rows = self.0.query(0, SELECT_SIZE_SQL, &[(&name, Type::TEXT)]).await?;
        Ok(rows.first().map(|row| row.get::<_, i64>(0) as u64))
    }

    async fn get_once(&self, name: &str, range: &Range<u64>) -> Result<Option<Bytes>, Failure> {
        let [start, end, part] =
            [range.start, range.end, PART_BYTES].map(|at| i64::try_from(at).unwrap_or(i64::MAX));
        let arguments: &Arguments<'_> =
            &[(&name, Type::TEXT), (&start, Type::INT8), (&end, Type::INT8), (&part, Type::INT8)];
        let mut value = None;
        for row in self.0.query(range.end.saturating_sub(range.start), SELECT_RANGE_SQL, arguments).await? {
            value.get_or_insert_with(BytesMut::new).extend_from_slice(row.get(0));
        }
        Ok(value.map(BytesMut::freeze))
    }

    async fn list_once(&self, folder: &str) -> Result<Vec<BlobInfo>, Failure> {
        // '0' is the character after '/'.
        let (from, to) = (format!("{folder}/"), format!("{folder}0"));
        let rows = self.0.query(0, LIST_BLOBS_SQL, &[(&from, Type::TEXT), (&to, Type::TEXT)]).await?;
        Ok(rows.iter().map(|row| BlobInfo { name: row.get(0), bytes: row.get::<_, i64>(1) as u64 }).collect())
    }

    async fn delete_once(&self, names: &[String]) -> Result<(), Failure> {
        self.0.query(0, DELETE_BLOBS_SQL, &[(&names, Type::TEXT_ARRAY)]).await.map(drop)
    }
}

#[async_trait]
impl Blobs for PostgresBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        let value = flatten(value);
        Ok(retry(|| self.put_once(name, &value)).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        match retry(|| self.size_once(name)).await? {
            Some(bytes) => self.get_range(name, 0..bytes).await,
            None => Ok(None),
        }
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(retry(|| self.get_once(name, &range)).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        Ok(retry(|| self.list_once(folder)).await?)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        for batch in names.chunks(DELETE_BATCH_MAX) {
            retry(|| self.delete_once(batch)).await?;
        }
        Ok(())
    }
}
