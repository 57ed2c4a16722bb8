//! Named values as strings. Invariant: a value gets its name when all of its bytes are there, together with its place in the
//! listing; what a put that failed left behind goes by itself.
//!
//! Large values are written and read in pieces, so that no append waits long: the server does one thing after the other.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use klamm_store::{BlobError, BlobInfo, Blobs, Value, flatten};
use klamm_store_remote::{Failure, SharedConnection, retry, with_deadline};
use redis::{Cmd, FromRedisValue, Pipeline, aio::MultiplexedConnection, cmd, pipe};

use crate::server::{Server, Use};

const PIECE_BYTES: usize = 1 << 20;
/// After so long the pieces of a value that never got its name are dropped.
const UNFINISHED_SECONDS: u32 = 3600;
const DELETED_AT_ONCE: usize = 100;

/// Gives a value its name, and lists it. Returns 0 if its pieces are gone.
const FINISH: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end \
    redis.call('RENAME', KEYS[1], KEYS[2]) redis.call('PERSIST', KEYS[2]) \
    redis.call('ZADD', KEYS[3], 0, ARGV[1]) return 1";

/// The named values of a prefix.
pub(crate) struct RedisBlobs(pub(crate) Arc<Server>);

impl RedisBlobs {
    async fn ask<T: FromRedisValue>(&self, question: &Cmd) -> Result<T, Failure> {
        let mut line = self.0.line(Use::Others).await?;
        let answer = with_deadline(PIECE_BYTES as u64, question.query_async(&mut line.connection)).await;
        self.0.done(&line, answer)
    }

    /// Several commands, of which none or all take effect, with nothing between them.
    async fn ask_all<T: FromRedisValue>(&self, questions: &mut Pipeline) -> Result<T, Failure> {
        let mut line = self.0.line(Use::Others).await?;
        self.ask_on(&mut line, questions.atomic()).await
    }

    async fn ask_on<T: FromRedisValue>(
        &self,
        line: &mut SharedConnection<MultiplexedConnection>,
        questions: &Pipeline,
    ) -> Result<T, Failure> {
        let answer = with_deadline(PIECE_BYTES as u64, questions.query_async(&mut line.connection)).await;
        self.0.done(line, answer)
    }

    /// The sorted set of the values whose names begin with the same word.
    fn index(&self, name: &str) -> String {
        format!("{}:{{{}}}", self.0.prefix, first_word(name))
    }

    fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.index(name))
    }

    /// One connection carries the whole put. Another one might lead to a promoted replica that lacks some of the pieces.
    async fn put_once(&self, name: &str, value: &[u8]) -> Result<(), Failure> {
        let mut line = self.0.line(Use::Others).await?;
        self.write(&mut line, name, value).await?;
        self.0.replicated(&mut line).await
    }

    async fn write(
        &self,
        line: &mut SharedConnection<MultiplexedConnection>,
        name: &str,
        value: &[u8],
    ) -> Result<(), Failure> {
        let (index, key, listed) = (self.index(name), self.key(name), format!("{name} {}", value.len()));
        if value.len() <= PIECE_BYTES {
            return self
                .ask_on(line, pipe().atomic().set(key, value).ignore().zadd(index, listed, 0).ignore())
                .await;
        }
        let text = format!("{index}: an unfinished blob was dropped; the server needs more memory");
        let dropped = Failure { text, refused: false };
        let (number,): (u64,) = self.ask_on(line, pipe().cmd("INCR").arg(format!("{index}#"))).await?;
        let unfinished = format!("{index}#{number}");
        // The last piece first: the server makes room for the whole value once, and a string that was dropped meanwhile is
        // noticed, because it is shorter when it begins anew.
        for at in (0..value.len()).step_by(PIECE_BYTES).rev() {
            let piece = &value[at..value.len().min(at + PIECE_BYTES)];
            let (bytes,): (usize,) = self
                .ask_on(
                    line,
                    pipe()
                        .atomic()
                        .setrange(&unfinished, at as isize, piece)
                        .expire(&unfinished, UNFINISHED_SECONDS.into())
                        .ignore(),
                )
                .await?;
            if bytes != value.len() {
                return Err(dropped);
            }
        }
        let mut finish = pipe();
        finish.cmd("EVAL").arg(FINISH).arg(3).arg(unfinished).arg(key).arg(index).arg(listed);
        let (is_finished,): (bool,) = self.ask_on(line, &finish).await?;
        if is_finished { Ok(()) } else { Err(dropped) }
    }

    async fn get_once(&self, name: &str, range: &Range<u64>) -> Result<Option<Bytes>, Failure> {
        let (key, mut value, mut at) = (self.key(name), BytesMut::new(), range.start);
        loop {
            let end = range.end.min(at + PIECE_BYTES as u64);
            // Its last byte is part of a range; the end before the beginning is an empty one.
            let (first, last) = if at < end { (at, end - 1) } else { (1, 0) };
            let (exists, piece): (bool, Vec<u8>) =
                self.ask_all(pipe().exists(&key).getrange(&key, first as isize, last as isize)).await?;
            if !exists {
                return Ok(None);
            }
            value.extend_from_slice(&piece);
            if at + (piece.len() as u64) < end || end >= range.end {
                return Ok(Some(value.freeze()));
            }
            at = end;
        }
    }

    async fn list_once(&self, folder: &str) -> Result<Vec<BlobInfo>, Failure> {
        let mut list = cmd("ZRANGE");
        // '0' is the character after '/'.
        list.arg(self.index(folder)).arg(format!("[{folder}/")).arg(format!("({folder}0")).arg("BYLEX");
        let listed: Vec<String> = self.ask(&list).await?;
        let infos = listed.iter().filter_map(|listed| {
            let (name, bytes) = listed.split_once(' ')?;
            Some(BlobInfo { name: name.to_owned(), bytes: bytes.parse().ok()? })
        });
        Ok(infos.collect())
    }

    async fn delete_once(&self, names: &[String]) -> Result<(), Failure> {
        let mut delete = pipe();
        for name in names {
            // '!' is the character after the space before the size.
            let (from, to) = (format!("[{name} "), format!("({name}!"));
            delete.cmd("ZREMRANGEBYLEX").arg(self.index(name)).arg(from).arg(to).ignore();
            delete.unlink(self.key(name)).ignore();
        }
        self.ask_all(&mut delete).await
    }
}

fn first_word(name: &str) -> &str {
    name.split('/').next().unwrap_or_default()
}

#[async_trait]
impl Blobs for RedisBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), BlobError> {
        let value = flatten(value);
        Ok(retry(|| self.put_once(name, &value)).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, BlobError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, BlobError> {
        Ok(retry(|| self.get_once(name, &range)).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, BlobError> {
        Ok(retry(|| self.list_once(folder)).await?)
    }

    async fn delete(&self, names: &[String]) -> Result<(), BlobError> {
        // The nodes of a cluster have the values of some first words each.
        for alike in names.chunk_by(|one, other| first_word(one) == first_word(other)) {
            for some in alike.chunks(DELETED_AT_ONCE) {
                retry(|| self.delete_once(some)).await?;
            }
        }
        Ok(())
    }
}
