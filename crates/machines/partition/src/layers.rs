//! A partition's **layers**, oldest first. A layer is a range of offsets whose batches are stored in segments under one partition id.
//!
//! Most partitions have a single layer with their own id, which an empty list represents. A partition that was moved from another shard has
//! one layer with an id that was never used before. A fork has its source's layers up to the fork point, followed by a layer of its own.

use klamm_model::{Offset, PartitionId};

/// A range of a partition's offsets whose batches are stored in segments under one partition id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layer {
    /// The partition id under which segments store the batches.
    pub stored_id: PartitionId,
    /// The offset after the layer's last batch; `i64::MAX` for the last layer.
    pub end: Offset,
}

/// Returns a partition's layers. An empty list is expanded to a single layer with the partition's own `id`.
pub fn all(layers: &[Layer], id: PartitionId) -> Vec<Layer> {
    match layers {
        [] => vec![Layer { stored_id: id, end: Offset::MAX }],
        layers => layers.to_vec(),
    }
}

/// Returns the layers of a fork that inherits its source's batches in `start..end`.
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
        layers.push(Layer { stored_id: fork, end: Offset::MAX });
    }
    layers
}

/// Removes the layers that end at or before `log_start`.
pub(crate) fn trim(layers: &mut Vec<Layer>, id: PartitionId, log_start: Offset) {
    layers.retain(|layer| layer.end > log_start);
    if layers[..] == [Layer { stored_id: id, end: Offset::MAX }] {
        layers.clear();
    }
}
