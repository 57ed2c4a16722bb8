//! The wire encoding of move steps and their results, for calls to a shard that another broker owns.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Epoch, PartitionId};
use klamm_records::{Limits, single, validate};

use crate::{Move, MoveState, MoveStep, snapshot};

const ARRIVE_STEP_TAG: u8 = 0;
const IMPORT_STEP_TAG: u8 = 1;
const LEAVE_STEP_TAG: u8 = 2;
const STAY_STEP_TAG: u8 = 3;
const SERVE_STEP_TAG: u8 = 4;
const FORGET_STEP_TAG: u8 = 5;

impl MoveState {
    /// Encodes the state in the format that [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.u32(self.leader_epoch.0);
        out.bytes(&snapshot::encode(&self.partition));
    }

    /// Decodes a state that `encode` wrote.
    ///
    /// # Errors
    /// If the input is truncated or malformed.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let leader_epoch = Epoch(input.u32()?);
        Ok(Self { partition: Arc::new(snapshot::decode(input.bytes()?)?), leader_epoch })
    }
}

impl Move {
    /// Encodes the command in the format that [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.raw(&self.partition.to_bytes());
        out.u64(self.number);
        match &self.step {
            MoveStep::Arrive { stored_id, start } => {
                out.u8(ARRIVE_STEP_TAG);
                out.raw(&stored_id.to_bytes());
                out.i64(*start);
            }
            MoveStep::Import(batch) => {
                out.u8(IMPORT_STEP_TAG);
                out.bytes(batch.bytes());
            }
            MoveStep::Leave => out.u8(LEAVE_STEP_TAG),
            MoveStep::Stay => out.u8(STAY_STEP_TAG),
            MoveStep::Serve { from, reserved_end } => {
                out.u8(SERVE_STEP_TAG);
                from.encode(out);
                out.i64(*reserved_end);
            }
            MoveStep::Forget => out.u8(FORGET_STEP_TAG),
        }
    }

    /// Decodes a command that `encode` wrote.
    ///
    /// # Errors
    /// If the input is truncated or malformed.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (partition, number) = (PartitionId::from_bytes(input.array()?), input.u64()?);
        let step = match input.u8()? {
            ARRIVE_STEP_TAG => {
                MoveStep::Arrive { stored_id: PartitionId::from_bytes(input.array()?), start: input.i64()? }
            }
            IMPORT_STEP_TAG => {
                let bytes: Bytes = input.bytes()?;
                let batch = single(&bytes).and_then(|batch| validate(batch, &Limits::broker()));
                MoveStep::Import(
                    batch.map_err(|_| Corrupt::Malformed("a batch on its way to another shard"))?,
                )
            }
            LEAVE_STEP_TAG => MoveStep::Leave,
            STAY_STEP_TAG => MoveStep::Stay,
            SERVE_STEP_TAG => MoveStep::Serve { from: MoveState::decode(input)?, reserved_end: input.i64()? },
            FORGET_STEP_TAG => MoveStep::Forget,
            _ => return Err(Corrupt::Unknown("an unknown step of a move")),
        };
        Ok(Self { partition, number, step })
    }
}
