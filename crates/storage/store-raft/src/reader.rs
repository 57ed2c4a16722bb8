//! Reads the bytes of values from this disk.
//!
//! [`ValueStorage::read`] verifies the checksum of each log entry that it takes bytes from. [`ValueStorage::read_ranges`] reads only the requested bytes
//! without verifying them, and is for data that has its own checksum.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use bytes::Bytes;
use klamm_model::Slot;
use klamm_store::{Value, value_bytes};

use crate::{
    machine::ValueStorage,
    pieces::{Location, Piece, StoredValue},
};

/// A value that spans more log entries than this is read with read-ahead, `READ_AHEAD_BYTES` at a time.
const ENTRIES_WITHOUT_READ_AHEAD_MAX: usize = 4;
const READ_AHEAD_BYTES: usize = 1 << 20;
/// The most pieces per read call when a complete value is read.
const PIECES_PER_READ_MAX: usize = 1024;
/// Smaller pieces are copied when a complete value is read, because their read buffer also holds the bytes between them.
const ZERO_COPY_PIECE_BYTES_MIN: usize = 16 << 10;

fn slot_of(piece: &Piece) -> Option<Slot> {
    match piece.location {
        Location::Log { slot, .. } => Some(slot),
        _ => None,
    }
}

fn truncated_value_error() -> io::Error {
    io::Error::other("a value of a replica has fewer bytes than were written")
}

impl ValueStorage {
    /// Reads a complete value.
    pub(crate) async fn read(&self, stored: &StoredValue) -> io::Result<Value> {
        self.read_with_cache(stored, &mut BTreeMap::new()).await
    }

    /// Like `read`, for one of several values that are close together in the log. `payloads` caches the log entries that were read for the
    /// others.
    pub(crate) async fn read_with_cache(
        &self,
        stored: &StoredValue,
        payloads: &mut BTreeMap<Slot, Bytes>,
    ) -> io::Result<Value> {
        let pieces = self.tables.resolve(&self.files, stored.pieces()).await?;
        let mut value = self.read_outside_log(&pieces).await?;
        let wanted: BTreeSet<Slot> = pieces.iter().filter_map(slot_of).collect();
        // Read ahead, because the pieces of a segment of small batches are close together.
        let ahead = if wanted.len() > ENTRIES_WITHOUT_READ_AHEAD_MAX { READ_AHEAD_BYTES } else { 1 };
        for (piece, bytes) in pieces.iter().zip(&mut value) {
            let Location::Log { slot, offset } = piece.location else { continue };
            if !payloads.contains_key(&slot) {
                let read = match self.log.read_from(slot, ahead).await {
                    Ok(read) => read.filter(|(slot, _)| wanted.contains(slot)).collect(),
                    // The damage may be in a read-ahead entry of another value, so retry with this entry alone.
                    Err(_) if ahead > 1 => vec![(slot, self.log.read(slot).await?)],
                    Err(error) => return Err(error),
                };
                payloads.extend(read);
            }
            let payload = &payloads[&slot];
            *bytes = payload.slice(offset as usize..(offset + piece.bytes) as usize);
            if bytes.len() < payload.len() / 2 {
                // A slice would pin the other entries of the payload.
                *bytes = Bytes::copy_from_slice(bytes);
            }
        }
        if value_bytes(&value) as u64 != stored.bytes() {
            return Err(truncated_value_error());
        }
        Ok(value)
    }

    /// Reads the pieces that are outside the log, and returns empty bytes for those in the log. Files are read sequentially, whatever the
    /// order of the pieces.
    async fn read_outside_log(&self, pieces: &[Piece]) -> io::Result<Value> {
        let mut order: Vec<usize> =
            (0..pieces.len()).filter(|index| slot_of(&pieces[*index]).is_none()).collect();
        order.sort_by_key(|index| pieces[*index].location);
        let mut value = vec![Bytes::new(); pieces.len()];
        for indexes in order.chunks(PIECES_PER_READ_MAX) {
            let batch: Vec<Piece> = indexes.iter().map(|index| pieces[*index]).collect();
            let read = self.read_pieces(&batch).await?;
            for (index, bytes) in indexes.iter().zip(read) {
                let is_shared = indexes.len() == 1 || bytes.len() >= ZERO_COPY_PIECE_BYTES_MIN;
                value[*index] = if is_shared { bytes } else { Bytes::copy_from_slice(&bytes) };
            }
        }
        Ok(value)
    }

    /// Reads byte ranges of a value, without copying and without verifying checksums. Fails if a range is incomplete.
    pub(crate) async fn read_ranges(
        &self,
        stored: &StoredValue,
        ranges: &[Range<u64>],
    ) -> io::Result<Vec<Value>> {
        let mut pieces = Vec::with_capacity(ranges.len());
        for range in ranges {
            if range.end > stored.bytes() {
                return Err(truncated_value_error());
            }
            pieces.extend(stored.pieces_in(range.clone()));
        }
        let pieces = self.tables.resolve(&self.files, &pieces).await?;
        let mut read = self.read_pieces(&pieces).await?.into_iter();
        let mut values = Vec::with_capacity(ranges.len());
        for range in ranges {
            let (mut value, mut position) = (Value::new(), range.start);
            while position < range.end {
                let bytes = read.next().ok_or_else(truncated_value_error)?;
                position += bytes.len() as u64;
                value.push(bytes);
            }
            values.push(value);
        }
        Ok(values)
    }

    /// Reads each piece, with one call for the shared log and its kept files, and one for each value file.
    async fn read_pieces(&self, pieces: &[Piece]) -> io::Result<Vec<Bytes>> {
        let (mut in_log, mut in_files) = (Vec::new(), BTreeMap::<u64, Vec<Range<u64>>>::new());
        for piece in pieces {
            match piece.location {
                Location::File { number, offset } => {
                    in_files.entry(number).or_default().push(offset..offset + piece.bytes)
                }
                _ => in_log.push(*piece),
            }
        }
        let from_log = if in_log.is_empty() { Vec::new() } else { self.log.read_pieces(&in_log).await? };
        let (mut from_log, mut from_files) = (from_log.into_iter(), BTreeMap::new());
        for (number, ranges) in in_files {
            let read = self.files.read_ranges(number, &ranges).await?;
            from_files.insert(number, read.into_iter());
        }
        let mut all = Vec::with_capacity(pieces.len());
        for piece in pieces {
            let bytes = match piece.location {
                Location::File { number, .. } => from_files.get_mut(&number).and_then(Iterator::next),
                _ => from_log.next(),
            };
            all.push(bytes.ok_or_else(truncated_value_error)?);
        }
        Ok(all)
    }
}
