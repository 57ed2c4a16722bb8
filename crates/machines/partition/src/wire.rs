//! Steps of a move as bytes, for shards that another broker serves.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Epoch, PartitionId};
use klamm_records::{Limits, single, validate};

use crate::{Move, Standing, Step, snapshot};

const ARRIVE: u8 = 0;
const IMPORT: u8 = 1;
const LEAVE: u8 = 2;
const STAY: u8 = 3;
const SERVE: u8 = 4;
const FORGET: u8 = 5;

impl Standing {
    /// Writes what [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.u32(self.leader_epoch.0);
        out.bytes(&snapshot::encode(&self.partition));
    }

    /// Reads a standing.
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let leader_epoch = Epoch(input.u32()?);
        Ok(Self { partition: Arc::new(snapshot::decode(input.bytes()?)?), leader_epoch })
    }
}

impl Move {
    /// Writes what [`Self::decode`] reads.
    pub fn encode(&self, out: &mut PayloadWriter) {
        out.raw(&self.partition.to_bytes());
        out.u64(self.number);
        match &self.step {
            Step::Arrive { stored, start } => {
                out.u8(ARRIVE);
                out.raw(&stored.to_bytes());
                out.i64(*start);
            }
            Step::Import(batch) => {
                out.u8(IMPORT);
                out.bytes(batch.bytes());
            }
            Step::Leave => out.u8(LEAVE),
            Step::Stay => out.u8(STAY),
            Step::Serve { from, reserved_end } => {
                out.u8(SERVE);
                from.encode(out);
                out.i64(*reserved_end);
            }
            Step::Forget => out.u8(FORGET),
        }
    }

    /// Reads a step.
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (partition, number) = (PartitionId::from_bytes(input.array()?), input.u64()?);
        let step = match input.u8()? {
            ARRIVE => Step::Arrive { stored: PartitionId::from_bytes(input.array()?), start: input.i64()? },
            IMPORT => {
                let bytes: Bytes = input.bytes()?;
                let batch = single(&bytes).and_then(|batch| validate(batch, &Limits::broker()));
                Step::Import(batch.map_err(|_| Corrupt::Malformed("a batch on its way to another shard"))?)
            }
            LEAVE => Step::Leave,
            STAY => Step::Stay,
            SERVE => Step::Serve { from: Standing::decode(input)?, reserved_end: input.i64()? },
            FORGET => Step::Forget,
            _ => return Err(Corrupt::Unknown("an unknown step of a move")),
        };
        Ok(Self { partition, number, step })
    }
}
