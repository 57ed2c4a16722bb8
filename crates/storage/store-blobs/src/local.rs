//! Reads batches from segments on this broker's own disk. The page cache serves repeated reads, so the block cache would only add
//! copies, and read whole blocks for single batches.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use klamm_store::{BatchAt, Place, Value};

use crate::{RemoteShard, parts::Written, table::Stored};

/// The batches that are wanted of one part of a segment.
#[derive(Default)]
struct Request {
    /// Which of the caller's batches they are.
    indexes: Vec<usize>,
    ranges: Vec<Range<u64>>,
}

impl RemoteShard {
    /// The bytes of batches, with one call for each part. None if one of them can't be had so; the caller then reads through the
    /// cache, which heals or reports what is wrong.
    pub(crate) async fn read_local(&self, batches: &[BatchAt]) -> Option<Vec<Value>> {
        let mut requests = BTreeMap::<Written, Request>::new();
        let mut last: Option<Arc<Stored>> = None;
        for (index, batch) in batches.iter().enumerate() {
            if let Place::Segment { id, position } = batch.place {
                let known = last.take().filter(|stored| stored.info.id == id);
                let stored = last.insert(known.or_else(|| self.table.lock().get(id).ok())?);
                let part = &stored.parts[stored.part_at(position).ok()?];
                let (request, start) =
                    (requests.entry(part.written.clone()).or_default(), position - part.start);
                request.indexes.push(index);
                request.ranges.push(start..start + u64::from(batch.bytes));
            }
        }
        if requests.is_empty() {
            return None;
        }
        let mut values = vec![Value::new(); batches.len()];
        for (part, request) in requests {
            let read = self.log.read_local(&self.segment_name(&part), &request.ranges).await?;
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
