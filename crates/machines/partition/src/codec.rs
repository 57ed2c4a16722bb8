//! The format of this crate's records, snapshots and calls between brokers, and the layouts of the values that they share.

use klamm_machine::{Corrupt, Format, codec};

use crate::{AbortedTransaction, EpochStart, Fork, Layer, MirrorProgress, MovePhase, OpenTransaction};

/// The format of the partitions' records, snapshots and calls between brokers.
pub enum PartitionFormat {}

impl Format for PartitionFormat {
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        Ok(byte == 1)
    }
}

codec! {
    in PartitionFormat;
    struct Fork { source, partition, end, reserved_end, forgotten_below }
    struct Layer { stored_id, end }
    struct EpochStart { epoch, start_offset }
    struct MirrorProgress { end, is_sealed }
    struct OpenTransaction { epoch, number, first_offset }
    struct AbortedTransaction { producer, first_offset, last_offset, stable_offset }
    enum MovePhase {
        0 => Serving,
        1 => Arriving,
        2 => Leaving,
    } else Corrupt::Unknown("an unknown phase of a partition");
    convert i16 => i32 {
        put: |epoch| i32::from(*epoch),
        get: |epoch| epoch.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch")),
    }
}
