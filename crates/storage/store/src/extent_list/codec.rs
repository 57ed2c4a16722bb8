//! Delta encoding of a page of extents. It exists in memory only, so it has no version and no checksum.
//!
//! An entry is a row of 64-bit columns, and the row before it predicts each of them. The encoding is a mask of the columns that
//! differ from their prediction, and then each difference as a zigzag varint. All arithmetic wraps, so any entry round-trips.

use klamm_model::{PartitionId, Slot, TopicId};

use crate::{Extent, SegmentId};

/// An extent, and the segment that contains it.
pub(super) type Entry = (SegmentId, Extent);

const COLUMNS: usize = 13;
const BASE_OFFSET_COLUMN: usize = 5;
/// The column that holds the last offset minus the base offset.
const OFFSET_SPAN_COLUMN: usize = 6;

type Row = [u64; COLUMNS];

fn row((id, extent): &Entry) -> Row {
    let topic = u128::from_be_bytes(extent.partition.topic.0);
    [
        (topic >> 64) as u64,
        topic as u64,
        extent.partition.index as u64,
        id.first.0,
        u64::from(id.generation),
        extent.base_offset as u64,
        extent.last_offset.wrapping_sub(extent.base_offset) as u64,
        extent.max_timestamp as u64,
        u64::from(extent.age_from_ms.is_some()),
        extent.age_from_ms.map_or(0, |age| age.wrapping_sub(extent.max_timestamp) as u64),
        extent.bytes,
        u64::from(extent.batches),
        extent.index_at,
    ]
}

fn entry(row: Row) -> Entry {
    let [high, low, index, first, generation, base, span, time, has_age, age, bytes, batches, index_at] = row;
    let topic = TopicId(((u128::from(high) << 64) | u128::from(low)).to_be_bytes());
    let extent = Extent {
        partition: PartitionId { topic, index: index as i32 },
        base_offset: base as i64,
        last_offset: base.wrapping_add(span) as i64,
        max_timestamp: time as i64,
        age_from_ms: (has_age == 1).then_some(time.wrapping_add(age) as i64),
        bytes,
        batches: batches as u32,
        index_at,
    };
    (SegmentId { first: Slot(first), generation: generation as u32 }, extent)
}

/// Predicts the next row: it equals this one, except that its base offset follows this row's last offset.
fn predict_next_row(mut row: Row) -> Row {
    row[BASE_OFFSET_COLUMN] = row[BASE_OFFSET_COLUMN].wrapping_add(row[OFFSET_SPAN_COLUMN]).wrapping_add(1);
    row
}

pub(super) fn encode(entries: &[Entry]) -> Vec<u8> {
    let (mut out, mut predicted) = (Vec::with_capacity(64 + entries.len() * 16), [0; COLUMNS]);
    for entry in entries {
        let (row, mask_at, mut mask) = (row(entry), out.len(), 0_u16);
        out.extend_from_slice(&[0, 0]);
        for (column, (value, expected)) in row.into_iter().zip(predicted).enumerate() {
            let delta = value.wrapping_sub(expected) as i64;
            if delta != 0 {
                mask |= 1 << column;
                let mut zigzag = ((delta << 1) ^ (delta >> 63)) as u64;
                while zigzag >= 0x80 {
                    out.push(zigzag as u8 | 0x80);
                    zigzag >>= 7;
                }
                out.push(zigzag as u8);
            }
        }
        out[mask_at..mask_at + 2].copy_from_slice(&mask.to_le_bytes());
        predicted = predict_next_row(row);
    }
    out
}

/// An iterator over the entries of a page that [`encode`] produced.
#[derive(Debug)]
pub(super) struct PageDecoder<'a> {
    rest: &'a [u8],
    predicted: Row,
}

impl<'a> PageDecoder<'a> {
    pub(super) fn new(encoded: &'a [u8]) -> Self {
        Self { rest: encoded, predicted: [0; COLUMNS] }
    }

    fn read_delta(&mut self) -> u64 {
        let (mut zigzag, mut shift) = (0_u64, 0);
        loop {
            let byte = self.rest[0];
            self.rest = &self.rest[1..];
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
            }
            shift += 7;
        }
    }
}

impl Iterator for PageDecoder<'_> {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let (mask, rest) = self.rest.split_first_chunk::<2>()?;
        let (mut mask, mut row) = (u16::from_le_bytes(*mask), self.predicted);
        self.rest = rest;
        while mask != 0 {
            let column = mask.trailing_zeros() as usize;
            row[column] = row[column].wrapping_add(self.read_delta());
            mask &= mask - 1;
        }
        self.predicted = predict_next_row(row);
        Some(entry(row))
    }
}
