//! The wire encoding of move steps, their results and the ends of transactions, for calls to a shard that another broker owns.

use bytes::Bytes;
use klamm_machine::{Corrupt, codec};
use klamm_records::{Limits, ValidBatch, single, validate};

use crate::{Move, MoveState, MoveStep, TransactionEnd, codec::PartitionFormat};

/// The adapter of an option that encodes None as a flag and a zero.
enum Padded {}

codec! {
    in PartitionFormat;
    struct Move { partition, number, step }
    enum MoveStep {
        0 => Arrive { stored_id, start },
        1 => Import(batch),
        2 => Leave,
        3 => Stay,
        4 => Serve { from, reserved_end },
        5 => Forget,
    } else Corrupt::Unknown("an unknown step of a move");
    struct MoveState { leader_epoch, partition }
    convert ValidBatch => Bytes {
        put: |batch| batch.bytes().clone(),
        get: |bytes| {
            let batch = single(&bytes).and_then(|batch| validate(batch, &Limits::broker()));
            batch.map_err(|_| Corrupt::Malformed("a batch on its way to another shard"))
        },
    }

    struct TransactionEnd { producer_id, producer_epoch, number as Padded, commit, coordinator_epoch }
    convert Option<u64> as Padded => (bool, u64) {
        put: |number| (number.is_some(), number.unwrap_or(0)),
        get: |(is_numbered, number)| Ok(is_numbered.then_some(number)),
    }
}
