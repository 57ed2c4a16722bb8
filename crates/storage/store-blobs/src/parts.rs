//! The parts of a segment, which are the blobs that hold its batches, and their names (`docs/adr/0036`). This module does no I/O.
//!
//! Invariants: A segment's positions run through its parts without a gap, and no part is empty. A blob consists of batches, sorted by
//! partition and offset. A retained journal entry (`docs/adr/0080`) has them in write order, with headers in between.

use std::{fmt, ops::Range};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::{Epoch, PartitionId, Slot};
use klamm_store::{BatchAt, Key, Place, entry::HEADER_BYTES, index::IndexError};

const MAGIC: [u8; 4] = *b"KLP1";
const ENCODED_PART_BYTES: usize = 40;
/// The serial number that marks a name as that of a retained journal entry.
const ENTRY_SERIAL: u32 = u32::MAX;
/// The largest gap between two batches of a part. It fits the prefix of a batch in a journal entry, but not even an empty batch.
pub(crate) const BATCH_GAP_BYTES_MAX: u64 = 60;
/// The number of equal cells into which [`Part::boundaries`] divides a part.
const BOUNDARY_CELLS_PER_PART: u64 = u64::BITS as u64;

/// The name of an index or a part in the blob stores. Each write attempt uses a new name, so that a late put never changes a blob that is
/// being read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlobName {
    pub(crate) first: u64,
    pub(crate) end: u64,
    /// The epoch of the owner that wrote the blob. `serial` numbers that owner's write attempts.
    pub(crate) epoch: Epoch,
    pub(crate) serial: u32,
}

impl fmt::Display for BlobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, end, epoch, serial } = self;
        write!(f, "{first:016x}-{end:016x}-{:08x}-{serial:08x}", epoch.0)
    }
}

impl BlobName {
    /// Returns the name under which a manifest lists a retained journal entry.
    pub(crate) fn of_entry(Key { epoch, slot }: Key) -> Self {
        Self { first: slot.0, end: slot.0, epoch, serial: ENTRY_SERIAL }
    }

    /// Returns the entry's key if this is the name of a retained journal entry. A blob's range of slots is never empty.
    pub(crate) fn entry_key(&self) -> Option<Key> {
        let is_entry = self.serial == ENTRY_SERIAL && self.first == self.end;
        is_entry.then_some(Key { epoch: self.epoch, slot: Slot(self.first) })
    }

    /// Parses the last component of a blob's full name.
    pub(crate) fn parse_path(path: &str) -> Option<Self> {
        Self::parse(path.rsplit('/').next()?)
    }

    /// Parses a name. Returns `None` if it does not have the exact format.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let mut next = || parts.next().flatten();
        let (first, end, epoch, serial) = (next()?, next()?, next()?, next()?);
        let blob_name =
            Self { first, end, epoch: Epoch(epoch.try_into().ok()?), serial: serial.try_into().ok()? };
        (blob_name.to_string() == name).then_some(blob_name)
    }
}

/// A blob that holds some or all of a segment's batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) blob_name: BlobName,
    /// The position of the part's first byte in the segment.
    pub(crate) start: u64,
    pub(crate) bytes: u64,
    /// A bitmap with one bit for each 64th of the part, which is set if a partition's batches end there. It only guides read-ahead. A
    /// single-part segment uses its extents instead.
    pub(crate) boundaries: u64,
}

impl Part {
    /// Creates a part that stores partitions contiguously. `partitions` holds the size of each in bytes.
    pub(crate) fn new(blob_name: BlobName, start: u64, partitions: &[u64]) -> Self {
        let mut part = Self { blob_name, start, bytes: partitions.iter().sum(), boundaries: 0 };
        let mut end = 0;
        for bytes in partitions {
            end += bytes;
            part.boundaries |= 1 << part.last_cell(end);
        }
        part
    }

    pub(crate) fn is_entry(&self) -> bool {
        self.blob_name.entry_key().is_some()
    }

    /// Returns true if the part has no other batches than these.
    pub(crate) fn is_filled_by(&self, batches: &[(PartitionId, BatchAt)]) -> bool {
        let (header, gap) = if self.is_entry() { (HEADER_BYTES as u64, BATCH_GAP_BYTES_MAX) } else { (0, 0) };
        let mut batches: Vec<_> = batches.iter().map(|(_, batch)| byte_range(batch)).collect();
        batches.sort_unstable_by_key(|batch| batch.start);
        let ends = [self.start + header].into_iter().chain(batches.iter().map(|batch| batch.end));
        let starts = batches.iter().map(|batch| batch.start).chain([self.end()]);
        ends.zip(starts).all(|(end, start)| (end..=end + gap).contains(&start))
    }

    /// Returns the position in the segment just after the part.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.bytes
    }

    fn cell_bytes(&self) -> u64 {
        self.bytes.div_ceil(BOUNDARY_CELLS_PER_PART).max(1)
    }

    /// Returns the cell that contains the byte before `end`.
    fn last_cell(&self, end: u64) -> u64 {
        (end.saturating_sub(1) / self.cell_bytes()).min(BOUNDARY_CELLS_PER_PART - 1)
    }

    /// Extends a byte range of the part to approximately the end of its partition's batches.
    pub(crate) fn extend_to_partition_end(&self, range: &Range<u64>) -> Range<u64> {
        let cell = self.last_cell(range.end);
        match u64::from((self.boundaries >> cell).trailing_zeros()) {
            0 => range.clone(),
            further => range.start..self.bytes.min((cell + further + 1).saturating_mul(self.cell_bytes())),
        }
    }
}

/// Returns the positions of a batch in its segment. The range is empty for a batch that is not sealed.
pub(crate) fn byte_range(batch: &BatchAt) -> Range<u64> {
    match batch.place {
        Place::Segment { position, .. } => position..position + u64::from(batch.bytes),
        Place::Journal { .. } => 0..0,
    }
}

/// Returns the number of bytes that [`encode`] writes.
pub(crate) fn encoded_bytes(parts: &[Part]) -> usize {
    MAGIC.len() + 4 + parts.len() * ENCODED_PART_BYTES
}

/// Encodes the parts of a multipart segment. In the segment's manifest entry, they precede the directory.
pub(crate) fn encode(parts: &[Part], out: &mut BytesMut) {
    out.put_slice(&MAGIC);
    out.put_u32(u32::try_from(parts.len()).expect("a segment has fewer parts than batches"));
    for Part { blob_name, bytes, boundaries, start: _ } in parts {
        out.put_u64(blob_name.first);
        out.put_u64(blob_name.end);
        out.put_u32(blob_name.epoch.0);
        out.put_u32(blob_name.serial);
        out.put_u64(*bytes);
        out.put_u64(*boundaries);
    }
}

/// Decodes the parts of a segment whose batches total `data_bytes`, and advances `input`. Returns `None` if `input` does not start with a
/// list of parts.
pub(crate) fn decode(input: &mut Bytes, data_bytes: u64) -> Result<Option<Vec<Part>>, IndexError> {
    if !input.starts_with(&MAGIC) {
        return Ok(None);
    }
    input.advance(MAGIC.len());
    let count = input.try_get_u32().ok().map(|count| count as usize);
    let count = count
        .filter(|count| *count <= input.len() / ENCODED_PART_BYTES)
        .ok_or(IndexError::Damaged("they are cut short"))?;
    let (mut parts, mut start) = (Vec::with_capacity(count), 0);
    for _ in 0..count {
        let (first, end) = (input.get_u64(), input.get_u64());
        let blob_name = BlobName { first, end, epoch: Epoch(input.get_u32()), serial: input.get_u32() };
        let (bytes, boundaries) = (input.get_u64(), input.get_u64());
        if bytes == 0 || bytes > data_bytes - start {
            return Err(IndexError::Damaged("one has an invalid size"));
        }
        parts.push(Part { blob_name, start, bytes, boundaries });
        start += bytes;
    }
    if start == data_bytes {
        Ok(Some(parts))
    } else {
        Err(IndexError::Damaged("they have fewer bytes than the segment"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(start: u64, partitions: &[u64]) -> Part {
        Part::new(BlobName { first: start, end: 9, epoch: Epoch(2), serial: 3 }, start, partitions)
    }

    #[test]
    fn read_ahead_stays_near_the_partition() {
        let part = part(0, &[30, 40, 3030, 3300]);
        assert_eq!(part.extend_to_partition_end(&(0..30)), 0..30, "a small one");
        assert_eq!(part.extend_to_partition_end(&(70..250)), 70..3100);
        assert_eq!(part.extend_to_partition_end(&(3100..3300)), 3100..6400);
    }

    #[test]
    fn round_trips_and_rejects_invalid_parts() {
        let (parts, mut out) = ([part(0, &[5, 7]), part(12, &[8])], BytesMut::new());
        encode(&parts, &mut out);
        let out = out.freeze();
        assert_eq!(out.len(), encoded_bytes(&parts));
        assert_eq!(decode(&mut out.clone(), 20), Ok(Some(parts.to_vec())));
        assert_eq!(decode(&mut out.slice(1..), 20), Ok(None));
        for data_bytes in [0, 19, 21] {
            assert!(decode(&mut out.clone(), data_bytes).is_err(), "{data_bytes}");
        }
        for length in MAGIC.len()..out.len() {
            assert!(decode(&mut out.slice(..length), 20).is_err(), "{length}");
        }
    }
}
