//! Reads a shard from its stores without taking it over. The owner may trim, merge and delete concurrently.

use klamm_machine::Machine;
use klamm_model::Slot;
use klamm_partition::{Partitions, layers};
use klamm_store::{CompressedSegment, ShardStore, StorageCheck};

use crate::{
    checkpoint::{Checkpoint, LoadError},
    following::{self, FollowError},
    partitions::LiveOffsets,
    recovery::{JOURNAL_READ_BYTES, RecoverError},
};

/// The maximum number of times that a shard is read again because its owner changed it during the read.
const REREADS_MAX: usize = 5;

/// The result of inspecting a shard in its stores.
pub struct ShardInspection<M> {
    /// The state at the end of the journal.
    pub machine: M,
    /// The number of journal entries after the newest checkpoint.
    pub entries: u64,
    /// The space that the shard's segments use, and the ones that are missing.
    pub storage: StorageCheck,
}

/// Inspects a shard that holds no partitions.
///
/// # Errors
/// The error that [`crate::Shard`] would report while it loads.
pub async fn inspect<M: Machine>(store: &ShardStore) -> Result<ShardInspection<M>, FollowError> {
    read_until_stable(store, |_| None).await
}

/// Inspects a partition shard. A segment without live records is not reported as missing, because the owner may have deleted it although
/// the last checkpoint lists it.
///
/// # Errors
/// Those of [`inspect`].
#[klamm_env::boxed]
pub async fn inspect_partitions(store: &ShardStore) -> Result<ShardInspection<Partitions>, FollowError> {
    read_until_stable(store, |machine: &Partitions| {
        let mut live = LiveOffsets::default();
        for (id, partition) in machine.iter() {
            live.add(&layers::all(&partition.layers, id), partition.log_start_offset);
        }
        Some(live)
    })
    .await
}

/// Reads the shard until two consecutive reads report the same error or missing segments, because a concurrent owner can cause either.
async fn read_until_stable<M: Machine>(
    store: &ShardStore,
    live: fn(&M) -> Option<LiveOffsets>,
) -> Result<ShardInspection<M>, FollowError> {
    let (mut previous, mut retries) = (Ok(Vec::new()), 0);
    loop {
        let result = read(store, live).await;
        let findings = match &result {
            Ok(inspected) => Ok(inspected.storage.missing.clone()),
            Err(error) => Err(error.clone()),
        };
        if findings.as_ref().is_ok_and(Vec::is_empty) || findings == previous || retries == REREADS_MAX {
            return result.map_err(|error| FollowError::new(error, store));
        }
        (previous, retries) = (findings, retries + 1);
    }
}

async fn read<M: Machine>(
    store: &ShardStore,
    live: fn(&M) -> Option<LiveOffsets>,
) -> Result<ShardInspection<M>, RecoverError> {
    let tail = store.journal.tail().await?;
    let (mut machine, mut slot) = (M::default(), Slot(0));
    if let Some(head) = &tail.head {
        let checkpoint = Checkpoint::decode(head.checkpoint.clone()).map_err(LoadError::from)?;
        machine = checkpoint.load(&*store.snapshots).await?;
        checkpoint.init_segment_store(store, tail.next.epoch).await??;
        slot = head.slot;
    } else {
        store.segments.begin(tail.next.epoch, slot, Vec::new()).await?;
    }
    let entries = tail.next.slot.0.saturating_sub(slot.0);
    while slot < tail.next.slot {
        let batch = store.journal.read(slot, JOURNAL_READ_BYTES).await?;
        let Some(last) = batch.last() else { break };
        slot = last.header.key.slot.next();
        batch.into_iter().try_for_each(|entry| following::replay(&mut machine, entry))?;
    }
    let (live, segments) = (live(&machine), store.segments.list_compressed().await?);
    let is_dead = |info: &&CompressedSegment| live.as_ref().is_some_and(|live| !live.needs(info));
    let dead: Vec<_> = segments.iter().filter(is_dead).map(|info| info.id).collect();
    let storage = store.segments.check_except(&dead).await?;
    Ok(ShardInspection { machine, entries, storage })
}
