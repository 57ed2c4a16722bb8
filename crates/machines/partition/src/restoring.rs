//! The state of a partition that is restored from a backup. Its batches come by the steps of a move (`moving`).
//!
//! Invariant: all restored batches have leader epoch 0, which is below that of any shard. So the partition needs no lead over its
//! shard's epoch. It has no producers and no open transaction.

use std::{ops::Range, sync::Arc};

use klamm_model::{Epoch, Offset, ProducerId};

use crate::{EpochStart, Partition, Standing, Transactions};

impl Standing {
    /// What [`Step::Serve`](crate::Step::Serve) needs for a log with these offsets. Each aborted transaction is its producer, its
    /// first offset and that of its marker.
    pub fn restored(
        offsets: Range<Offset>,
        aborted: Vec<(ProducerId, Offset, Offset)>,
        forgotten_below: ProducerId,
    ) -> Self {
        let mut partition = Partition::new(offsets.start, Offset::MAX, forgotten_below);
        partition.next_offset = offsets.end;
        if !offsets.is_empty() {
            partition.epochs.push(EpochStart { epoch: Epoch(0), start_offset: offsets.start });
        }
        partition.transactions = Transactions::of_aborted(aborted);
        partition.transactions.trim(offsets.start);
        Self { partition: Arc::new(partition), leader_epoch: Epoch(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_learn_of_overlapping_aborts() {
        // Producer 1 spans the others. That of producer 4 ended before the log's start, and that of 2 comes twice.
        let aborted = vec![(1, 10, 90), (2, 20, 30), (3, 40, 50), (2, 20, 30), (4, 0, 5)];
        let standing = Standing::restored(8..100, aborted, 0);
        let producers = |from, until| -> Vec<ProducerId> {
            let found = standing.partition.transactions.aborted(from, until);
            found.iter().map(|aborted| aborted.producer).collect()
        };
        assert_eq!(producers(0, 15), [1]);
        assert_eq!(producers(0, 25), [1, 2]);
        assert_eq!(producers(31, 100), [1, 3]);
        assert_eq!(standing.partition.transactions.stable_end(100), 100);
    }
}
