//! Piece tables, which store the list of a value's pieces in a value file instead of in memory. A segment of small batches then stays where
//! the log wrote its batches, and costs only one piece per table page in memory and in snapshots.
//!
//! A table is a sequence of pages. A page is a list of pieces in the snapshot encoding, followed by a CRC32C. All pages but the last are
//! full. A table never changes, and points only into kept files and value files.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_store::entry::crc32c;
use parking_lot::Mutex;

use crate::{
    files::ValueFiles,
    pieces::{ENCODED_PIECE_BYTES, Location, Piece, StoredValue},
};

/// A value with more pieces than this gets a table.
const DIRECT_PIECES_MAX: usize = 16;
/// The number of pieces in a full page. Part of the stored format.
const PAGE_PIECES: usize = 4096;
/// The size of a full page: the count, the pieces and the CRC.
const PAGE_BYTES: u64 = (4 + PAGE_PIECES * ENCODED_PIECE_BYTES + 4) as u64;
/// The most pages in the cache. A full page takes 160 KiB of memory.
const CACHED_PAGES_MAX: usize = 128;

/// The number of a table's value file, and the number of a page in that table.
type PageId = (u64, u32);

/// A cache of recently read pages, with first-in, first-out eviction.
#[derive(Default)]
struct PageCache {
    by_id: BTreeMap<PageId, StoredValue>,
    order: VecDeque<PageId>,
}

/// Reads the piece tables of a disk, through a cache.
#[derive(Default)]
pub(crate) struct PieceTables(Mutex<PageCache>);

/// Returns whether a value should get a piece table: it has many pieces, and all of them are in kept files or value files.
pub(crate) fn needs_piece_table(stored: &StoredValue) -> bool {
    let is_settled = |piece: &Piece| matches!(piece.location, Location::Kept { .. } | Location::File { .. });
    stored.pieces().len() > DIRECT_PIECES_MAX && stored.pieces().iter().all(is_settled)
}

fn encode(pieces: &[Piece]) -> Vec<u8> {
    let mut table = Vec::new();
    for page in pieces.chunks(PAGE_PIECES) {
        assert!((table.len() as u64).is_multiple_of(PAGE_BYTES), "the pages before are full");
        let mut out = PayloadWriter::default();
        StoredValue::new(page.iter().copied()).encode(&mut out);
        let body = out.finish().concat();
        table.extend_from_slice(&body);
        table.extend_from_slice(&crc32c([&body[..]]).to_be_bytes());
    }
    table
}

fn decode_page(mut page: Bytes) -> Result<StoredValue, Corrupt> {
    let crc = page.split_off(page.len().saturating_sub(4));
    if crc[..] != crc32c([&page[..]]).to_be_bytes() {
        return Err(Corrupt::Malformed("a page of a piece table does not match its checksum"));
    }
    let mut input = PayloadReader::new(page);
    let stored = StoredValue::decode(&mut input)?;
    input.finish().map(|()| stored)
}

/// Returns the layout of a value whose `pieces` are listed in the piece table in the value file `number`.
fn layout_with_table(number: u64, pieces: &[Piece]) -> StoredValue {
    let mut files = BTreeMap::<Location, u64>::new();
    for piece in pieces {
        let file = match piece.location {
            Location::Kept { file, .. } => Location::Kept { file, offset: 0 },
            Location::File { number, .. } => Location::File { number, offset: 0 },
            Location::Log { .. } | Location::Table { .. } => unreachable!("such a value wants no table"),
        };
        *files.entry(file).or_default() += piece.bytes;
    }
    let pages = (0_u32..).zip(pieces.chunks(PAGE_PIECES)).map(|(page, pieces)| Piece {
        location: Location::Table { number, page, offset: 0 },
        bytes: pieces.iter().map(|piece| piece.bytes).sum(),
    });
    StoredValue::with_indirect_pieces(
        pages,
        files.into_iter().map(|(location, bytes)| Piece { location, bytes }).collect(),
    )
}

/// Writes and syncs the table of a value for which [`needs_piece_table`] is true. Returns the value's new layout, which refers to the table.
pub(crate) async fn write_piece_table(files: &ValueFiles, stored: &StoredValue) -> io::Result<StoredValue> {
    let number = files.put(&encode(stored.pieces())).await?;
    Ok(layout_with_table(number, stored.pieces()))
}

impl PieceTables {
    /// Replaces each piece that points into a piece table with the pieces that it stands for.
    pub(crate) async fn resolve(&self, files: &ValueFiles, pieces: &[Piece]) -> io::Result<Vec<Piece>> {
        let mut resolved = Vec::with_capacity(pieces.len());
        for piece in pieces {
            let Location::Table { number, page, offset } = piece.location else {
                resolved.push(*piece);
                continue;
            };
            let page = self.page(files, (number, page)).await?;
            if offset + piece.bytes > page.bytes() {
                return Err(io::Error::other("a piece table has fewer bytes than its value"));
            }
            resolved.extend(page.pieces_in(offset..offset + piece.bytes));
        }
        Ok(resolved)
    }

    async fn page(&self, files: &ValueFiles, id: PageId) -> io::Result<StoredValue> {
        let cached = self.0.lock().by_id.get(&id).cloned();
        if let Some(page) = cached {
            return Ok(page);
        }
        let start = u64::from(id.1) * PAGE_BYTES;
        let bytes = files.read(id.0, start..start + PAGE_BYTES).await?;
        let page = decode_page(bytes).map_err(io::Error::other)?;
        self.cache_page(id, page.clone());
        Ok(page)
    }

    fn cache_page(&self, id: PageId, page: StoredValue) {
        let mut pages = self.0.lock();
        if pages.by_id.insert(id, page).is_none() {
            pages.order.push_back(id);
        }
        if pages.order.len() > CACHED_PAGES_MAX
            && let Some(oldest) = pages.order.pop_front()
        {
            pages.by_id.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::Slot;

    use super::*;

    fn pieces(count: u64) -> Vec<Piece> {
        (0..count)
            .map(|n| Piece { location: Location::Kept { file: Slot(n % 2), offset: n * 20 }, bytes: 10 })
            .collect()
    }

    #[test]
    fn a_damaged_page_is_refused() {
        let page = encode(&pieces(3));
        assert_eq!(decode_page(page.clone().into()), Ok(StoredValue::new(pieces(3))));
        for at in 0..page.len() {
            let mut damaged = page.clone();
            damaged[at] ^= 1;
            assert!(decode_page(damaged.into()).is_err(), "byte {at}");
            assert!(decode_page(page[..at].to_vec().into()).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn the_cache_is_bounded() {
        let tables = PieceTables::default();
        for number in 0..2 * CACHED_PAGES_MAX as u64 {
            tables.cache_page((number, 0), StoredValue::new(pieces(1)));
            tables.cache_page((number, 0), StoredValue::new(pieces(1)));
        }
        let pages = tables.0.lock();
        assert_eq!((pages.by_id.len(), pages.order.len()), (CACHED_PAGES_MAX, CACHED_PAGES_MAX));
    }
}
