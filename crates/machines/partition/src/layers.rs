//! Under which ids segments have the batches of a partition: its **layers**, oldest first.
//!
//! Most partitions have one layer, which has their own id; then the list is empty. A partition that came from another shard has one
//! with an id that was never used before. A fork has the layers of its source up to the offset where it began, then one of its own.

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Offset, PartitionId};

/// Batches of a partition that segments have under one id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layer {
    /// The id.
    pub stored: PartitionId,
    /// The offset after its last batch; `i64::MAX` in the last layer.
    pub end: Offset,
}

/// All layers of a partition, also where the list is empty.
pub fn all(layers: &[Layer], id: PartitionId) -> Vec<Layer> {
    match layers {
        [] => vec![Layer { stored: id, end: Offset::MAX }],
        layers => layers.to_vec(),
    }
}

/// The layers of a fork that has its source's batches below `end`.
pub fn fork(source: &[Layer], fork: PartitionId, start: Offset, end: Offset) -> Vec<Layer> {
    let mut layers = Vec::new();
    let mut from = start;
    for layer in source {
        let until = layer.end.min(end);
        if from < until {
            layers.push(Layer { end: until, ..*layer });
            from = until;
        }
    }
    if !layers.is_empty() {
        layers.push(Layer { stored: fork, end: Offset::MAX });
    }
    layers
}

/// Forgets layers without batches from `log_start` on.
pub(crate) fn trim(layers: &mut Vec<Layer>, id: PartitionId, log_start: Offset) {
    layers.retain(|layer| layer.end > log_start);
    if layers[..] == [Layer { stored: id, end: Offset::MAX }] {
        layers.clear();
    }
}

pub(crate) fn encode(out: &mut PayloadWriter, layers: &[Layer]) {
    out.u32(layers.len() as u32);
    for layer in layers {
        out.raw(&layer.stored.to_bytes());
        out.i64(layer.end);
    }
}

pub(crate) fn decode(input: &mut PayloadReader) -> Result<Vec<Layer>, Corrupt> {
    let count = input.count(PartitionId::BYTES + 8)?;
    let layer = |_| Ok(Layer { stored: PartitionId::from_bytes(input.array()?), end: input.i64()? });
    (0..count).map(layer).collect()
}
