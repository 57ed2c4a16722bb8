//! Stores blobs as Redis strings. Invariant: a blob gets its final key and its entry in the listing atomically, once all of its bytes are
//! written. The leftovers of a failed put expire by themselves.
//!
//! Large blobs are written and read in pieces, so that no append waits long, because the server runs one command at a time.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use klamm_store::{BlobInfo, Blobs, StorageError, Value, flatten};
use klamm_store_remote::{Failure, SharedConnection, retry, with_deadline};
use redis::{Cmd, FromRedisValue, Pipeline, aio::MultiplexedConnection, cmd, pipe};

use crate::server::{Server, TrafficKind};

const BLOB_CHUNK_BYTES: usize = 1 << 20;
/// The time to live of a partly written blob that never got its final key.
const PARTIAL_BLOB_TTL_SECONDS: u32 = 3600;
const DELETE_BATCH_MAX: usize = 100;

/// A script that renames a completely written blob to its final key, and adds it to the listing. It returns 0 if the pieces are gone.
const COMMIT_BLOB_SCRIPT: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end \
    redis.call('RENAME', KEYS[1], KEYS[2]) redis.call('PERSIST', KEYS[2]) \
    redis.call('ZADD', KEYS[3], 0, ARGV[1]) return 1";

const OVERDRAWING_PUT_SCRIPT: &str =
    "#!lua flags=allow-oom\nredis.call('SET', KEYS[1], ARGV[1]) redis.call('ZADD', KEYS[2], 0, ARGV[2])";

/// A script that deletes blobs and their lines in the listing, even on a full server. '!' is the character after the space before the size.
const DELETE_BLOBS_SCRIPT: &str = "for index, name in ipairs(ARGV) do \
    redis.call('ZREMRANGEBYLEX', KEYS[1], '[' .. name .. ' ', '(' .. name .. '!') redis.call('UNLINK', KEYS[index + 1]) end";

/// The blob store under one key prefix.
pub(crate) struct RedisBlobs(pub(crate) Arc<Server>);

impl RedisBlobs {
    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Failure> {
        let mut connection = self.0.connection_for(TrafficKind::Other).await?;
        let response =
            with_deadline(BLOB_CHUNK_BYTES as u64, command.query_async(&mut connection.connection)).await;
        self.0.convert_response(&connection, response)
    }

    async fn query_on<T: FromRedisValue>(
        &self,
        connection: &mut SharedConnection<MultiplexedConnection>,
        commands: &Pipeline,
    ) -> Result<T, Failure> {
        let response =
            with_deadline(BLOB_CHUNK_BYTES as u64, commands.query_async(&mut connection.connection)).await;
        self.0.convert_response(connection, response)
    }

    /// Returns the key of the sorted set that lists all blobs with the same first path component as `name`.
    fn listing_key(&self, name: &str) -> String {
        format!("{}:{{{}}}", self.0.prefix, first_path_component(name))
    }

    fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.listing_key(name))
    }

    /// Makes one attempt to put a blob, on a single connection. Another connection might lead to a promoted replica that lacks some of the
    /// pieces.
    async fn put_once(&self, name: &str, value: &[u8]) -> Result<(), Failure> {
        let mut connection = self.0.connection_for(TrafficKind::Other).await?;
        self.write(&mut connection, name, value).await?;
        self.0.wait_for_replicas(&mut connection).await
    }

    async fn write(
        &self,
        connection: &mut SharedConnection<MultiplexedConnection>,
        name: &str,
        value: &[u8],
    ) -> Result<(), Failure> {
        let (index, key, listed) =
            (self.listing_key(name), self.key(name), format!("{name} {}", value.len()));
        if self.0.may_overdraw(value.len()) {
            let mut put = pipe();
            put.cmd("EVAL")
                .arg(OVERDRAWING_PUT_SCRIPT)
                .arg(2)
                .arg(key)
                .arg(index)
                .arg(value)
                .arg(listed)
                .ignore();
            return self.query_on(connection, &put).await;
        }
        if value.len() <= BLOB_CHUNK_BYTES {
            return self
                .query_on(
                    connection,
                    pipe().atomic().set(key, value).ignore().zadd(index, listed, 0).ignore(),
                )
                .await;
        }
        let text = format!("{index}: an unfinished blob was dropped; the server needs more memory");
        let dropped = Failure { text, refused: false };
        let (number,): (u64,) =
            self.query_on(connection, pipe().cmd("INCR").arg(format!("{index}#"))).await?;
        let unfinished = format!("{index}#{number}");
        // Write the last piece first, so that the server allocates the complete string once. This also detects a string that was evicted
        // meanwhile, because it is shorter when it is recreated.
        for offset in (0..value.len()).step_by(BLOB_CHUNK_BYTES).rev() {
            let piece = &value[offset..value.len().min(offset + BLOB_CHUNK_BYTES)];
            let (bytes,): (usize,) = self
                .query_on(
                    connection,
                    pipe()
                        .atomic()
                        .setrange(&unfinished, offset as isize, piece)
                        .expire(&unfinished, PARTIAL_BLOB_TTL_SECONDS.into())
                        .ignore(),
                )
                .await?;
            if bytes != value.len() {
                return Err(dropped);
            }
        }
        let mut finish = pipe();
        finish.cmd("EVAL").arg(COMMIT_BLOB_SCRIPT).arg(3).arg(unfinished).arg(key).arg(index).arg(listed);
        let (is_finished,): (bool,) = self.query_on(connection, &finish).await?;
        if is_finished { Ok(()) } else { Err(dropped) }
    }

    async fn get_once(&self, name: &str, range: &Range<u64>) -> Result<Option<Bytes>, Failure> {
        let (key, mut value, mut offset) = (self.key(name), BytesMut::new(), range.start);
        loop {
            let end = range.end.min(offset + BLOB_CHUNK_BYTES as u64);
            // GETRANGE includes its end. An end before the start selects an empty range.
            let (first, last) = if offset < end { (offset, end - 1) } else { (1, 0) };
            // A full server refuses every transaction, so the read is enclosed in two checks instead.
            let mut connection = self.0.connection_for(TrafficKind::Other).await?;
            let (existed, piece, exists): (bool, Vec<u8>, bool) = self
                .query_on(
                    &mut connection,
                    pipe().exists(&key).getrange(&key, first as isize, last as isize).exists(&key),
                )
                .await?;
            if !(existed && exists) {
                return Ok(None);
            }
            value.extend_from_slice(&piece);
            if offset + (piece.len() as u64) < end || end >= range.end {
                return Ok(Some(value.freeze()));
            }
            offset = end;
        }
    }

    async fn list_once(&self, folder: &str) -> Result<Vec<BlobInfo>, Failure> {
        let mut list = cmd("ZRANGE");
        // '0' is the character after '/'.
        list.arg(self.listing_key(folder)).arg(format!("[{folder}/")).arg(format!("({folder}0")).arg("BYLEX");
        let listed: Vec<String> = self.query(&list).await?;
        let infos = listed.iter().filter_map(|listed| {
            let (name, bytes) = listed.split_once(' ')?;
            Some(BlobInfo { name: name.to_owned(), bytes: bytes.parse().ok()? })
        });
        Ok(infos.collect())
    }

    async fn delete_once(&self, names: &[String]) -> Result<(), Failure> {
        let keys = Vec::from_iter(names.iter().map(|name| self.key(name)));
        self.query(
            cmd("EVAL")
                .arg(DELETE_BLOBS_SCRIPT)
                .arg(1 + keys.len())
                .arg(self.listing_key(&names[0]))
                .arg(keys)
                .arg(names),
        )
        .await
    }
}

fn first_path_component(name: &str) -> &str {
    name.split('/').next().unwrap_or_default()
}

#[async_trait]
impl Blobs for RedisBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        let value = flatten(value);
        Ok(retry(|| self.put_once(name, &value)).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(retry(|| self.get_once(name, &range)).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        Ok(retry(|| self.list_once(folder)).await?)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        // In a Redis cluster, blobs with different first path components may be on different nodes, so they are deleted separately.
        for same_node in names.chunk_by(|one, other| first_path_component(one) == first_path_component(other))
        {
            for batch in same_node.chunks(DELETE_BATCH_MAX) {
                retry(|| self.delete_once(batch)).await?;
            }
        }
        Ok(())
    }
}
