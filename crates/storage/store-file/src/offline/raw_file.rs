//! Loads one file into memory, and extracts the parts that have valid checksums. Any bytes may be damaged; no input causes a panic.

use std::cmp::Reverse;

use bytes::Bytes;
use klamm_env::{Disk, OpenMode};
use klamm_model::{Epoch, PartitionId};
use klamm_store::{
    BatchAt, Extent, Header,
    entry::{EntryError, HEADER_BYTES, crc32c},
    index::{block_bytes, check_block, decode_block, decode_directory},
};

use super::{ListedFile, read_or_zero_fill};
use crate::{
    OpenError,
    format::{
        FormatError,
        file_header::{self, FILE_HEADER_BYTES, FileHeader},
    },
};

const ENTRY_MAGIC: &[u8] = b"KLJE";
const INDEX_BLOCK_MAGIC: &[u8] = b"KLBX";
/// A search for index blocks verifies at most this multiple of the file's size, because payloads can be crafted to look like blocks.
const SEARCH_BUDGET_FILE_SIZE_MULTIPLE: u64 = 4;

/// The possibly damaged contents of a journal file or a merged segment.
pub struct RawFile {
    /// The file's id, path and shard.
    pub listed: ListedFile,
    /// The file's contents, without the preallocated space at its end.
    pub bytes: Bytes,
}

/// An entry whose header and payload are intact.
#[derive(Debug, Clone)]
pub struct RawEntry {
    /// The entry's header.
    pub header: Header,
    /// The entry's payload.
    pub payload: Bytes,
    /// The position of the payload in the file.
    pub position: usize,
}

/// The parts of a file's index that could be recovered.
#[derive(Debug, Default)]
pub struct RecoveredIndex {
    /// The extents in the segment's directory; None if the directory is missing or damaged.
    pub extents: Option<Vec<Extent>>,
    /// The intact index blocks, each with its partition.
    pub blocks: Vec<(PartitionId, Vec<BatchAt>)>,
    /// The extents whose blocks are damaged.
    pub damaged: Vec<Extent>,
}

impl RawFile {
    /// Reads a file into memory, and substitutes zeros for the pages that the disk can't read.
    pub async fn read(disk: &dyn Disk, listed: &ListedFile) -> Result<Self, OpenError> {
        let read = async {
            let file = disk.open(&listed.path, OpenMode::Read).await?;
            let end = file.data_end().await?.min(file.size().await?);
            read_or_zero_fill(&file, 0, end as usize).await
        };
        let bytes = read.await.map_err(OpenError::io("read", &listed.path))?;
        Ok(Self { listed: listed.clone(), bytes })
    }

    /// Returns true if a journal file starts with a valid header that matches its shard and name.
    pub fn has_header(&self) -> Result<bool, OpenError> {
        let ListedFile { id, path, shard, .. } = &self.listed;
        match FileHeader::decode(&self.bytes) {
            Ok(header) => Ok(header == FileHeader { shard: *shard, first: id.first }),
            Err(FormatError::Damaged(_)) => Ok(false),
            Err(newer) => {
                Err(OpenError::format(path.clone(), 0, "the file's header", file_header::VERSION, newer))
            }
        }
    }

    /// Returns a journal file's entries in slot order, except those that a takeover superseded. Slots may be missing.
    ///
    /// The last file of a journal (`is_last`) may end with a write that was torn by a crash. As in a broker's recovery, the journal ends at
    /// a missing slot, unless a later entry records that the slot was durable.
    pub fn entries(&self, is_last: bool) -> Result<Vec<RawEntry>, OpenError> {
        let mut entries = self.scan()?;
        entries.sort_by_key(|entry| (entry.header.key.slot, Reverse(entry.header.key.epoch)));
        let (mut next, mut epoch) = (self.listed.id.first, Epoch(0));
        entries.retain(|entry| {
            let is_current = entry.header.key.slot >= next && entry.header.key.epoch >= epoch;
            if is_current {
                (next, epoch) = (entry.header.key.slot.next(), entry.header.epoch);
            }
            is_current
        });
        if is_last && self.listed.trailer.is_none() {
            let first = self.listed.id.first.0;
            let contiguous = entries
                .iter()
                .zip(first..)
                .take_while(|(entry, slot)| entry.header.key.slot.0 == *slot)
                .count();
            if entries[contiguous..].iter().all(|entry| entry.header.durable.0 <= first + contiguous as u64) {
                entries.truncate(contiguous);
            }
        }
        Ok(entries)
    }

    fn scan(&self) -> Result<Vec<RawEntry>, OpenError> {
        let sealed = self.listed.trailer.as_ref().map(|trailer| trailer.entries_end as usize);
        let limit = sealed.unwrap_or(usize::MAX).min(self.bytes.len());
        let (mut entries, mut at) = (Vec::new(), FILE_HEADER_BYTES);
        while at + HEADER_BYTES <= limit {
            let position = at + HEADER_BYTES;
            match Header::decode(&self.bytes[at..position]) {
                Ok(header)
                    if header.shard == self.listed.shard
                        && header.payload_bytes as usize <= limit - position =>
                {
                    // An intact header gives the position of the next entry, even if its payload is damaged.
                    at = position + header.payload_bytes as usize;
                    let payload = self.bytes.slice(position..at);
                    if crc32c([&payload[..]]) == header.payload_crc {
                        entries.push(RawEntry { header, payload, position });
                    }
                }
                Err(EntryError::Version(found)) => return Err(self.newer_version_error("an entry", found, 1)),
                Err(EntryError::Kind(found)) => {
                    return Err(self.newer_version_error("the kind of an entry", found, 3));
                }
                _ => at = self.find(ENTRY_MAGIC, at + 1).unwrap_or(limit),
            }
        }
        Ok(entries)
    }

    /// Recovers the index of a segment. The blocks of a merged segment are found even if its directory is lost.
    pub fn index(&self) -> Result<RecoveredIndex, OpenError> {
        let Some((extents, directory_at)) = self.directory()? else {
            let blocks = if self.listed.id.generation > 0 { self.search_index_blocks() } else { Vec::new() };
            return Ok(RecoveredIndex { blocks, ..RecoveredIndex::default() });
        };
        let mut index = RecoveredIndex::default();
        for extent in &extents {
            let block = self.slice(extent.index_at, block_bytes(extent));
            match check_block(extent, &block, directory_at) {
                Ok(()) => index.blocks.push((extent.partition, decode_block(self.listed.id, &block))),
                Err(_) if has_valid_checksum(&block) => {
                    return Err(self.newer_version_error("an index block", block[3], INDEX_BLOCK_MAGIC[3]));
                }
                Err(_) => index.damaged.push(*extent),
            }
        }
        index.extents = Some(extents);
        Ok(index)
    }

    fn directory(&self) -> Result<Option<(Vec<Extent>, u64)>, OpenError> {
        let Some(trailer) = &self.listed.trailer else { return Ok(None) };
        let directory = self.slice(trailer.directory_at, trailer.directory_bytes);
        match decode_directory(&directory, trailer.directory_at) {
            Ok(extents) => Ok(Some((extents, trailer.directory_at))),
            Err(_) if has_valid_checksum(&directory) => {
                Err(self.newer_version_error("the directory", directory[3], b'2'))
            }
            Err(_) => Ok(None),
        }
    }

    /// Searches the file for intact index blocks. A block starts with its magic number, its partition and its number of batches.
    fn search_index_blocks(&self) -> Vec<(PartitionId, Vec<BatchAt>)> {
        let size = self.bytes.len() as u64;
        let (mut blocks, mut from, mut budget) = (Vec::new(), 0, size * SEARCH_BUDGET_FILE_SIZE_MULTIPLE);
        while let Some(at) = self.find(INDEX_BLOCK_MAGIC, from) {
            from = at + INDEX_BLOCK_MAGIC.len();
            let Some((partition, rest)) = self.bytes[from..].split_first_chunk::<{ PartitionId::BYTES }>()
            else {
                break;
            };
            let Some(count) = rest.first_chunk::<4>() else { break };
            let extent = Extent {
                partition: PartitionId::from_bytes(*partition),
                base_offset: 0,
                last_offset: 0,
                max_timestamp: -1,
                age_from_ms: None,
                bytes: 0,
                batches: u32::from_be_bytes(*count),
                index_at: at as u64,
            };
            let block = self.slice(extent.index_at, block_bytes(&extent));
            let Some(left) = budget.checked_sub(block.len() as u64) else { break };
            budget = left;
            if check_block(&extent, &block, size).is_ok() {
                blocks.push((extent.partition, decode_block(self.listed.id, &block)));
            }
        }
        blocks
    }

    /// Returns this range of the file, or no bytes if the range extends past the file's end.
    pub fn slice(&self, position: u64, bytes: u64) -> Bytes {
        match position.checked_add(bytes).filter(|end| *end <= self.bytes.len() as u64) {
            Some(end) => self.bytes.slice(position as usize..end as usize),
            None => Bytes::new(),
        }
    }

    fn find(&self, magic: &[u8], from: usize) -> Option<usize> {
        let mut windows = self.bytes.get(from..)?.windows(magic.len());
        windows.position(|window| window[0] == magic[0] && window == magic).map(|at| from + at)
    }

    fn newer_version_error(&self, what: &'static str, found: u8, known: u8) -> OpenError {
        OpenError::Newer { path: self.listed.path.clone(), what, found, known }
    }
}

/// Returns true if `bytes` are long enough for a magic number, and end with the CRC32C of the preceding bytes.
fn has_valid_checksum(bytes: &[u8]) -> bool {
    bytes
        .split_last_chunk::<4>()
        .is_some_and(|(body, crc)| body.len() >= 4 && *crc == crc32c([body]).to_be_bytes())
}
