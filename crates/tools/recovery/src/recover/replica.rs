//! Loads a shard from a disk's replica, without taking it over.

use std::{path::Path, sync::Arc};

use klamm_machine::Corrupt;
use klamm_model::{ShardId, Slot};
use klamm_shard::Checkpoint;
use klamm_store::{Carrier, Entry, Journal as _, Tail, flatten};
use klamm_store_raft::Survivor;

use crate::{
    RecoveryError,
    folder::shard_name,
    replay::{Commits, Lenient},
    shards::{ShardState, records},
};

/// How much of a journal is read at a time.
const READ_BYTES: usize = 4 << 20;

/// The state of a shard, which may lack entries that only other disks had, and the end of its journal.
pub(super) async fn read<M: Lenient>(
    survivor: &Survivor,
    data: &Path,
    shard: ShardId,
    commits: &mut Commits,
) -> Result<(ShardState<M>, Tail), RecoveryError> {
    let failed = |why: String| RecoveryError::survivor(data, format!("shard {shard}: {why}"));
    let unreadable =
        |corrupt: Corrupt| RecoveryError::unreadable(format!("shard {shard} in {}", data.display()), corrupt);
    let replica = Arc::new(survivor.replica(shard));
    let journal = Carrier::new(Arc::clone(&replica), shard);
    let tail = journal.tail().await.map_err(|error| failed(error.to_string()))?;
    let (mut state, mut slot) = (ShardState::new(M::default()), Slot(0));
    if let Some(head) = &tail.head {
        let checkpoint = Checkpoint::decode(head.checkpoint.clone()).map_err(unreadable)?;
        for (number, name) in checkpoint.state_chunk_names().iter().enumerate() {
            let chunk = replica.blob(&format!("{}/snapshots/{name}", shard_name(shard))).await;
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
        let entries = journal.read(slot, READ_BYTES).await.map_err(|error| failed(error.to_string()))?;
        let last = entries.last().ok_or_else(|| failed(format!("slot {slot} is missing")))?;
        slot = last.header.key.slot.next();
        for Entry { header, payload } in entries {
            let at = state.enter(&header);
            for (_, record) in records::<M::Record>(&header, &flatten(payload)).map_err(unreadable)? {
                state.machine.replay_leniently(&record, at, &mut state.trace, commits);
            }
        }
    }
    state.lose();
    Ok((state, tail))
}
