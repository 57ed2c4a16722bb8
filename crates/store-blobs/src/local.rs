//! Reads batches from segments on this broker's own disk. The page cache serves repeated reads, so the block cache would only add
//! copies, and read whole blocks for single batches.

use std::{collections::BTreeMap, ops::Range};

use klamm_store::{BatchAt, Place, SegmentId, Value};

use crate::RemoteShard;

/// The batches that are wanted of one segment.
#[derive(Default)]
struct Request {
    /// Which of the caller's batches they are.
    indexes: Vec<usize>,
    ranges: Vec<Range<u64>>,
}

impl RemoteShard {
    /// The bytes of batches, with one call for each segment. None if one of them can't be had so; the caller then reads through the
    /// cache, which heals or reports what is wrong.
    pub(crate) async fn read_local(&self, batches: &[BatchAt]) -> Option<Vec<Value>> {
        let mut requests = BTreeMap::<SegmentId, Request>::new();
        for (index, batch) in batches.iter().enumerate() {
            if let Place::Segment { id, position } = batch.place {
                let request = requests.entry(id).or_default();
                request.indexes.push(index);
                request.ranges.push(position..position + u64::from(batch.bytes));
            }
        }
        if requests.is_empty() {
            return None;
        }
        let mut values = vec![Value::new(); batches.len()];
        for (id, request) in requests {
            let stored = self.table.lock().get(id).ok()?;
            let read = self.log.read_local(&self.segment_name(&stored.written), &request.ranges).await?;
            for (index, value) in request.indexes.into_iter().zip(read) {
                values[index] = value;
            }
        }
        let mut entries = BTreeMap::new();
        for (batch, value) in batches.iter().zip(&mut values) {
            if batch.segment().is_none() {
                *value = self.in_journal(batch, &mut entries).await.ok()?;
            }
        }
        Some(values)
    }
}
