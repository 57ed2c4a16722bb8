//! Builds the state of a partition that is restored from a backup. Its batches are imported with the steps of a move (`moving`).
//!
//! Invariant: all restored batches have leader epoch 0, which is below the epoch of every shard. So the partition needs no `epoch_lead`. It
//! has no producers and no open transactions.

use std::{ops::Range, sync::Arc};

use klamm_model::{Epoch, Offset, ProducerId};

use crate::{EpochStart, MoveState, Partition, Transactions};

impl MoveState {
    /// Returns the state that [`MoveStep::Serve`](crate::MoveStep::Serve) needs for a restored log with these offsets. Each aborted transaction is
    /// given as its producer id, its first offset and the offset of its marker.
    pub fn for_restored_log(
        offsets: Range<Offset>,
        aborted: Vec<(ProducerId, Offset, Offset)>,
        forgotten_below: ProducerId,
    ) -> Self {
        let mut partition = Partition::new(offsets.start, Offset::MAX, forgotten_below);
        partition.next_offset = offsets.end;
        if !offsets.is_empty() {
            partition.epochs.push(EpochStart { epoch: Epoch(0), start_offset: offsets.start });
        }
        partition.transactions = Transactions::from_aborted(aborted);
        partition.transactions.trim(offsets.start);
        Self { partition: Arc::new(partition), leader_epoch: Epoch(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_overlapping_aborted_transactions() {
        // Producer 1's transaction spans those of 2 and 3. Producer 4's ended before the log start, and producer 2's is listed twice.
        let aborted = vec![(1, 10, 90), (2, 20, 30), (3, 40, 50), (2, 20, 30), (4, 0, 5)];
        let state = MoveState::for_restored_log(8..100, aborted, 0);
        let producers = |from, until| -> Vec<ProducerId> {
            let found = state.partition.transactions.aborted(from, until);
            found.iter().map(|aborted| aborted.producer).collect()
        };
        assert_eq!(producers(0, 15), [1]);
        assert_eq!(producers(0, 25), [1, 2]);
        assert_eq!(producers(31, 100), [1, 3]);
        assert_eq!(state.partition.transactions.last_stable_offset(100), 100);
    }
}
