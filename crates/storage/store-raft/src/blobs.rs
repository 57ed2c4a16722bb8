//! The blob store on Raft groups, for segments, indexes and snapshots. A blob belongs to the group of the shard that its name starts with.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_store::{BlobInfo, Blobs, StorageError, Value, flatten, value_bytes};
use klamm_store_remote::Failure;
use tokio::sync::MutexGuard;

use crate::{
    command::{Command, Outcome, Part, ValueName},
    node::Node,
    router::Route,
    shard::{Shard, Shards},
};

/// Bytes that the group does not have yet are proposed in pieces of about this size.
const PROPOSAL_PIECE_BYTES: usize = 1 << 20;
/// Puts below this size are never refused for lack of space, because checkpoints need them.
const SPACE_CHECKED_PUT_BYTES_MIN: u64 = 256 << 10;

/// The blob store that replicates each blob in its shard's Raft group.
pub(crate) struct RaftBlobs(pub(crate) Arc<Node>, pub(crate) Arc<Shards>);

/// Returns the shard number from a name such as `shard-0007/...`, or 0 for any other name.
fn shard_of(name: &str) -> u32 {
    let number = name.strip_prefix("shard-").and_then(|rest| rest.split('/').next()?.parse().ok());
    number.unwrap_or(0)
}

/// The source of a run of bytes in a blob that is being put.
#[derive(Debug, PartialEq)]
enum BlobPartSource {
    /// The group already stores these bytes, as part of another value.
    Existing(Part),
    New(Value),
}

/// Splits a value into parts that the group already stores, and new pieces of at most `PROPOSAL_PIECE_BYTES`. `find` recognizes the former.
fn split(value: &Value, find: impl Fn(&Bytes) -> Option<Part>) -> Vec<BlobPartSource> {
    let mut sources = Vec::new();
    for bytes in value {
        if let Some(part) = find(bytes) {
            match sources.last_mut() {
                Some(BlobPartSource::Existing(last))
                    if last.value_name == part.value_name && last.offset + last.bytes == part.offset =>
                {
                    last.bytes += part.bytes;
                }
                _ => sources.push(BlobPartSource::Existing(part)),
            }
            continue;
        }
        let mut rest = bytes.clone();
        while !rest.is_empty() {
            if !matches!(sources.last(), Some(BlobPartSource::New(last)) if value_bytes(last) < PROPOSAL_PIECE_BYTES)
            {
                sources.push(BlobPartSource::New(Value::new()));
            }
            let Some(BlobPartSource::New(last)) = sources.last_mut() else { unreachable!("it was pushed") };
            let free_bytes = PROPOSAL_PIECE_BYTES - value_bytes(last);
            last.push(rest.split_to(rest.len().min(free_bytes)));
        }
    }
    sources
}

impl RaftBlobs {
    async fn try_put(&self, name: &str, value: &Value) -> Result<(), Failure> {
        let id = shard_of(name);
        let (group, shard) = (self.0.route(id).await?, self.1.get(id));
        if !self.put_composed(&group, name, value, shard.as_deref()).await? {
            // A value that the blob referred to has been deleted, so send all bytes as new ones.
            self.put_composed(&group, name, value, None).await?;
        }
        Ok(())
    }

    /// Puts a blob, composed of new pieces and of bytes that the group already stores according to `shard`. Returns false if a value that
    /// it refers to has been deleted.
    async fn put_composed(
        &self,
        group: &Route,
        name: &str,
        value: &Value,
        shard: Option<&Shard>,
    ) -> Result<bool, Failure> {
        let blob_name = ValueName::Blob(name.into());
        let mut sources = split(value, |bytes| shard.and_then(|shard| shard.origins.lock().find(bytes)));
        let new_bytes = sources.iter().map(|source| match source {
            BlobPartSource::New(value) => value_bytes(value) as u64,
            BlobPartSource::Existing(_) => 0,
        });
        let _guard = self.reserve_space(shard_of(name), new_bytes.sum()).await?;
        if let [BlobPartSource::New(value)] = &mut sources[..] {
            let value = std::mem::take(value);
            group.propose(Command::Put { name: blob_name, value }).await?;
            return Ok(true);
        }
        // Delete the pieces of an earlier attempt, which may have split the value differently. '$' is the character after '#'.
        let range = ValueName::Blob(format!("{name}#").into())..ValueName::Blob(format!("{name}$").into());
        let names: Vec<_> = group.list(range).await?.into_iter().map(|(name, _)| name).collect();
        if !names.is_empty() {
            group.propose(Command::Delete { names }).await?;
        }
        let (mut parts, mut pieces, attempt_id) = (Vec::new(), Vec::new(), self.0.env.entropy.u64());
        for source in sources {
            parts.push(match source {
                BlobPartSource::Existing(part) => part,
                BlobPartSource::New(value) => {
                    let value_name =
                        ValueName::Blob(format!("{name}#{attempt_id:x}-{}", pieces.len()).into());
                    let bytes = value_bytes(&value) as u64;
                    group.propose(Command::Put { name: value_name.clone(), value }).await?;
                    pieces.push(value_name.clone());
                    Part { value_name, offset: 0, bytes }
                }
            });
        }
        let composed = group.propose(Command::Compose { name: blob_name, parts }).await?;
        if !pieces.is_empty() {
            group.propose(Command::Delete { names: pieces }).await?;
        }
        Ok(composed != Outcome::Missing)
    }

    /// Refuses a large put for which the disks may lack space. A replica's log can't skip an entry, so a put that filled the disk would
    /// block the deletions after it. The caller holds the returned guard during the put.
    async fn reserve_space(&self, shard: u32, bytes: u64) -> Result<Option<MutexGuard<'_, ()>>, Failure> {
        if bytes < SPACE_CHECKED_PUT_BYTES_MIN || self.0.pressure_of_group(shard).is_none() {
            return Ok(None);
        }
        let guard = self.0.large_put_lock.lock().await;
        match self.0.pressure_of_group(shard) {
            Some(pressure) if bytes > pressure.available_bytes / 2 => {
                let text = format!("the replicas' disks have no space for {bytes} bytes");
                Err(Failure { text, refused: true })
            }
            _ => Ok(Some(guard)),
        }
    }

    async fn try_get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, Failure> {
        let group = self.0.route(shard_of(name)).await?;
        let name = ValueName::Blob(name.into());
        let range = range.start..range.end.max(range.start);
        let value = match group.read(&self.0, &name, range.clone()).await? {
            Some(value) => Some(value),
            None => {
                group.ensure_linearizable().await?;
                group.read(&self.0, &name, range).await?
            }
        };
        Ok(value.map(flatten))
    }

    async fn try_list(&self, folder: &str) -> Result<Vec<BlobInfo>, Failure> {
        let group = self.0.route(shard_of(folder)).await?;
        group.ensure_linearizable().await?;
        // '0' is the character after '/'.
        let range =
            ValueName::Blob(format!("{folder}/").into())..ValueName::Blob(format!("{folder}0").into());
        let infos = group.list(range).await?.into_iter().filter_map(|(name, bytes)| match name {
            ValueName::Blob(name) if !name.contains('#') => Some(BlobInfo { name: name.to_string(), bytes }),
            _ => None,
        });
        Ok(infos.collect())
    }
}

#[async_trait]
impl Blobs for RaftBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        Ok(self.try_put(name, &value).await?)
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(self.try_get(name, range).await?)
    }

    fn is_local(&self, name: &str) -> bool {
        self.0.has_replica(shard_of(name))
    }

    /// Reads from the local replica without contacting the leader. That is safe because a blob's name is never reused for other bytes.
    async fn read_local(&self, name: &str, ranges: &[Range<u64>]) -> Option<Vec<Value>> {
        let group = self.0.local_group(shard_of(name)).await.ok()??;
        let stored = group.find(&ValueName::Blob(name.into()))?;
        group.machine.storage.read_ranges(&stored, ranges).await.ok()
    }

    async fn heal(&self, name: &str) -> Result<bool, StorageError> {
        Ok(match self.0.route(shard_of(name)).await? {
            Route::Local(group) => {
                group.read_repair(&self.0, &ValueName::Blob(name.into()), 0..0).await.is_some()
            }
            Route::Remote(_) => false,
        })
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        Ok(self.try_list(folder).await?)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        for same_shard in names.chunk_by(|one, other| shard_of(one) == shard_of(other)) {
            let names = same_shard.iter().map(|name| ValueName::Blob(name.as_str().into())).collect();
            let group = self.0.route(shard_of(&same_shard[0])).await?;
            group.propose(Command::Delete { names }).await?;
        }
        Ok(())
    }
}

#[test]
fn splits_values_into_existing_parts_and_new_pieces() {
    let known = Bytes::from(vec![1; 100]);
    let part = |offset, bytes| Part { value_name: ValueName::Blob("a".into()), offset, bytes };
    let find = |bytes: &Bytes| {
        let offset =
            (bytes.as_ptr() as usize).checked_sub(known.as_ptr() as usize).filter(|offset| *offset < 100)?;
        Some(part(offset as u64, bytes.len() as u64))
    };
    let new = |bytes| Bytes::from(vec![2; bytes]);
    let value = vec![
        known.slice(..10),
        known.slice(10..30),
        new(5),
        new(PROPOSAL_PIECE_BYTES),
        new(7),
        known.slice(50..60),
    ];
    let sizes = split(&value, find).into_iter().map(|source| match source {
        BlobPartSource::Existing(part) => (part.offset, part.bytes),
        BlobPartSource::New(value) => (u64::MAX, value_bytes(&value) as u64),
    });
    let piece = PROPOSAL_PIECE_BYTES as u64;
    assert_eq!(sizes.collect::<Vec<_>>(), [(0, 30), (u64::MAX, piece), (u64::MAX, 12), (50, 10)]);
    assert_eq!(split(&Value::new(), find), []);
}
