//! Loads a shard from a disk's replica, without taking it over.

use std::{path::Path, sync::Arc};

use klamm_machine::Corrupt;
use klamm_model::{ShardId, Slot};
use klamm_shard::Checkpoint;
use klamm_store::{Carrier, Entry, Journal as _, Tail, flatten};
use klamm_store_raft::Survivor;

use crate::{
    RecoveryError,
    folder::shard_directory_name,
    replay::{CommittedTransactions, LenientReplay},
    shards::{ShardState, decode_records},
};

/// The number of bytes of a journal that are read at a time.
const JOURNAL_READ_BYTES: usize = 4 << 20;

/// Returns a shard's state from this disk's replica, and the tail of its journal. The state may lack entries that only other disks had.
pub(super) async fn replay_local_replica<M: LenientReplay>(
    survivor: &Survivor,
    data: &Path,
    shard: ShardId,
    commits: &mut CommittedTransactions,
) -> Result<(ShardState<M>, Tail), RecoveryError> {
    let failed = |reason: String| RecoveryError::survivor(data, format!("shard {shard}: {reason}"));
    let unreadable =
        |corrupt: Corrupt| RecoveryError::unreadable(format!("shard {shard} in {}", data.display()), corrupt);
    let replica = Arc::new(survivor.replica(shard));
    let journal = Carrier::new(Arc::clone(&replica), shard);
    let tail = journal.tail().await.map_err(|error| failed(error.to_string()))?;
    let (mut state, mut slot) = (ShardState::new(M::default()), Slot(0));
    if let Some(head) = &tail.head {
        let checkpoint = Checkpoint::decode(head.checkpoint.clone()).map_err(unreadable)?;
        for (number, name) in checkpoint.state_chunk_names().iter().enumerate() {
            let chunk = replica.blob(&format!("{}/snapshots/{name}", shard_directory_name(shard))).await;
            let chunk = chunk.map_err(|error| failed(error.to_string()))?.unwrap_or_default();
            let pairs = checkpoint.pairs_of_chunk(number, chunk).map_err(unreadable)?;
            for (key, value) in
                pairs.ok_or_else(|| failed(format!("snapshot chunk {name} is damaged or missing")))?
            {
                state.machine.restore(key, value).map_err(unreadable)?;
            }
        }
        slot = head.slot;
    }
    while slot < tail.next.slot {
        let entries =
            journal.read(slot, JOURNAL_READ_BYTES).await.map_err(|error| failed(error.to_string()))?;
        let last = entries.last().ok_or_else(|| failed(format!("slot {slot} is missing")))?;
        slot = last.header.key.slot.next();
        for Entry { header, payload } in entries {
            let context = state.observe_entry(&header);
            for (_, record) in decode_records::<M::Record>(&header, &flatten(payload)).map_err(unreadable)? {
                state.machine.replay_leniently(&record, context, &mut state.trace, commits);
            }
        }
    }
    state.mark_entries_lost();
    Ok((state, tail))
}
