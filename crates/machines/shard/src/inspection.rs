//! Reads a shard from its stores without taking it over. The owner may trim, merge and delete concurrently.

use std::{collections::BTreeMap, ops::Range};

use klamm_machine::Machine;
use klamm_model::{Offset, PartitionId, Slot};
use klamm_partition::{MovePhase, Partitions, layers};
use klamm_store::{CompressedSegment, ShardStore, StorageCheck, Tail};

use crate::{
    Evidence,
    checkpoint::{Checkpoint, LoadError},
    following::{self, FollowError},
    partitions::LiveOffsets,
    recovery::{JOURNAL_READ_BYTES, RecoverError},
};

/// The maximum number of times that a shard is read again because its owner changed it during the read.
const REREADS_MAX: usize = 5;

/// A range of missing offsets in a partition.
type Gap = (PartitionId, Range<Offset>);

/// The result of inspecting a shard in its stores.
pub struct ShardInspection<M> {
    /// The state at the end of the journal.
    pub machine: M,
    /// The number of journal entries after the newest checkpoint.
    pub entries: u64,
    /// The space that the shard's segments use, and the ones that are missing.
    pub storage: StorageCheck,
    /// The offsets whose segment is missing from a store that has no manifest.
    pub gaps: Vec<Gap>,
    /// The end of the journal.
    pub tail: Tail,
}

/// The parts of an inspection that concern partitions.
struct PartitionChecks<M> {
    live: fn(&M) -> LiveOffsets,
    gaps: fn(&M, &M, &[CompressedSegment]) -> Vec<Gap>,
}

/// Inspects a shard that holds no partitions.
///
/// # Errors
/// The error that [`crate::Shard`] would report while it loads.
pub async fn inspect<M: Machine>(
    store: &ShardStore,
    evidence: Evidence,
) -> Result<ShardInspection<M>, FollowError> {
    read_until_stable(store, evidence, None).await
}

/// Inspects a partition shard. A segment without live records is not reported as missing, because the owner may have deleted it although
/// the last checkpoint lists it.
///
/// # Errors
/// Those of [`inspect`].
#[klamm_env::boxed]
pub async fn inspect_partitions(
    store: &ShardStore,
    evidence: Evidence,
) -> Result<ShardInspection<Partitions>, FollowError> {
    read_until_stable(store, evidence, Some(&PartitionChecks { live: LiveOffsets::of, gaps: find_gaps }))
        .await
}

/// Finds the offsets that were `sealed` at the head, that the `current` state still needs, and that no segment has.
fn find_gaps(sealed: &Partitions, current: &Partitions, segments: &[CompressedSegment]) -> Vec<Gap> {
    let mut uncovered = BTreeMap::new();
    for (id, partition) in current.iter() {
        // Compaction leaves gaps, which mirrored, forked and moved partitions inherit.
        let is_original = layers::all(&partition.layers, id).iter().all(|layer| layer.stored_id == id);
        if let Some(at_head) = sealed.get(id).filter(|_| is_original && partition.phase == MovePhase::Serving)
        {
            let dense_from = partition.log_start_offset.max(partition.compacted).max(partition.mirrored.end);
            uncovered.insert(id, dense_from..at_head.next_offset);
        }
    }
    let mut gaps = Vec::new();
    for (_, extent) in segments.iter().flat_map(|segment| segment.extents.iter()) {
        let Some(rest) = uncovered.get_mut(&extent.partition) else { continue };
        let gap = rest.start..rest.end.min(extent.base_offset);
        gaps.extend((!gap.is_empty()).then_some((extent.partition, gap)));
        rest.start = rest.start.max(extent.last_offset + 1);
    }
    gaps.extend(uncovered.into_iter().filter(|(_, rest)| !rest.is_empty()));
    gaps
}

/// Reads the shard until two consecutive reads report the same error or missing segments, because a concurrent owner can cause either.
async fn read_until_stable<M: Machine>(
    store: &ShardStore,
    evidence: Evidence,
    checks: Option<&PartitionChecks<M>>,
) -> Result<ShardInspection<M>, FollowError> {
    let (mut previous, mut retries) = (Ok(Vec::new()), 0);
    loop {
        let result = read(store, evidence, checks).await;
        let findings = match &result {
            Ok(inspected) => Ok(inspected.storage.missing.clone()),
            Err(error) => Err(error.clone()),
        };
        if findings.as_ref().is_ok_and(Vec::is_empty) || findings == previous || retries == REREADS_MAX {
            return result.map_err(FollowError::new);
        }
        (previous, retries) = (findings, retries + 1);
    }
}

async fn read<M: Machine>(
    store: &ShardStore,
    evidence: Evidence,
    checks: Option<&PartitionChecks<M>>,
) -> Result<ShardInspection<M>, RecoverError> {
    let tail = evidence.checked_tail(store).await?;
    let (mut machine, mut slot) = (M::default(), Slot(0));
    if let Some(head) = &tail.head {
        let checkpoint = Checkpoint::decode(head.checkpoint.clone()).map_err(LoadError::from)?;
        machine = checkpoint.load(&*store.snapshots).await?;
        checkpoint.init_segment_store(store, tail.next.epoch).await??;
        slot = head.slot;
    } else {
        store.segments.begin(tail.next.epoch, slot, Box::pin(futures_util::stream::empty())).await?;
    }
    let sealed = machine.clone();
    let entries = tail.next.slot.0.saturating_sub(slot.0);
    while slot < tail.next.slot {
        let batch = store.journal.read(slot, JOURNAL_READ_BYTES).await?;
        let Some(last) = batch.last() else { break };
        slot = last.header.key.slot.next();
        batch.into_iter().try_for_each(|entry| following::replay(&mut machine, entry))?;
    }
    let (live, segments) =
        (checks.map(|checks| (checks.live)(&machine)), store.segments.list_except(&[]).await?);
    let is_dead = |info: &&CompressedSegment| live.as_ref().is_some_and(|live| !live.needs(info));
    let dead: Vec<_> = segments.iter().filter(is_dead).map(|info| info.id).collect();
    let storage = store.segments.check(&dead).await?;
    let gaps = checks.map(|checks| (checks.gaps)(&sealed, &machine, &segments)).unwrap_or_default();
    Ok(ShardInspection { machine, entries, storage, gaps, tail })
}
