//! Loads one file into memory, and extracts the parts that have valid checksums. Any bytes may be damaged; no input causes a panic.

use std::{cmp::Reverse, collections::BTreeMap, io, ops::Range, path::Path};

use bytes::Bytes;
use klamm_env::{Disk, OpenMode};
use klamm_model::{Epoch, PartitionId};
use klamm_store::{
    BatchAt, Extent, Header,
    entry::{EntryError, HEADER_BYTES, crc32c},
    index::{block_bytes, check_block, decode_directory},
};

use super::{ListedFile, read_or_zero_fill};
use crate::{
    OpenError,
    format::{
        FormatError,
        file_header::{self, FILE_HEADER_BYTES, FileHeader},
        name::PartId,
        parts::{self, PartTable},
    },
    read::decode_block_at,
};

const ENTRY_MAGIC: &[u8] = b"KLJE";
const INDEX_BLOCK_MAGIC: &[u8] = b"KLBX";
/// A search for index blocks verifies at most this multiple of the file's size, because payloads can be crafted to look like blocks.
const SEARCH_BUDGET_FILE_SIZE_MULTIPLE: u64 = 4;
/// The most zeros that stand in for the missing bytes of a part.
const MISSING_BYTES_MAX: u64 = 16 << 30;

/// The possibly damaged contents of a journal file or a merged segment.
pub struct RawFile {
    /// The file's id, path and shard.
    pub listed: ListedFile,
    /// The file's contents, without the preallocated space at its end. In a multipart segment, the parts precede them.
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
    /// Reads a file and its parts into memory, and substitutes zeros for the bytes that are missing, or that the disk can't read.
    pub async fn read(disk: &dyn Disk, listed: &ListedFile) -> Result<Self, OpenError> {
        let own = if listed.exists { read_file(disk, &listed.path).await? } else { Bytes::new() };
        let mut raw =
            Self { listed: ListedFile { loaded: PartTable::default(), ..listed.clone() }, bytes: own };
        if listed.trailer.as_ref().map_or(listed.parts.is_empty(), |trailer| !trailer.has_parts) {
            return Ok(raw);
        }
        let recorded = raw.recorded_parts()?;
        let mut wanted: Vec<(PartId, Option<u64>)> = match &recorded {
            Some(table) => table.parts().iter().map(|part| (part.id, Some(part.bytes))).collect(),
            None => listed.parts.iter().map(|id| (*id, None)).collect(),
        };
        if recorded.is_none() {
            // A search for index blocks then finds a partition's newest part first.
            wanted.sort_by_key(|(id, _)| Reverse(*id));
            raw.listed.has_lost_table = true;
        }
        let mut bytes = Vec::new();
        for (id, size) in wanted {
            let start = bytes.len();
            if listed.parts.contains(&id) {
                bytes.extend_from_slice(&read_file(disk, &listed.path.with_file_name(id.file_name())).await?);
            }
            let size = size.unwrap_or((bytes.len() - start) as u64);
            if size > (bytes.len() - start) as u64 + MISSING_BYTES_MAX {
                let what = format!("its part {} lacks more bytes than a part can have", id.file_name());
                return Err(OpenError::Damaged { path: listed.path.clone(), position: 0, what });
            }
            bytes.resize(start + size as usize, 0);
            raw.listed.loaded.push(id, size);
        }
        bytes.extend_from_slice(&raw.bytes);
        Ok(Self { bytes: bytes.into(), ..raw })
    }

    /// Decodes the table at the start of a multipart segment's own file. Returns None if it is damaged.
    fn recorded_parts(&self) -> Result<Option<PartTable>, OpenError> {
        let Some(trailer) = &self.listed.trailer else { return Ok(None) };
        match PartTable::decode(&self.slice(0, trailer.directory_at), self.listed.id.first) {
            Ok(table) => Ok(Some(table)),
            Err(FormatError::Damaged(_)) => Ok(None),
            Err(newer) => Err(OpenError::format(
                self.listed.path.clone(),
                0,
                "the table of parts",
                parts::VERSION,
                newer,
            )),
        }
    }

    /// Returns the positions of the file that has a position of the segment: one of its parts, or its own.
    fn file_at(&self, position: u64) -> Range<u64> {
        let part = self.listed.loaded.at(position).filter(|part| position < part.start + part.bytes);
        part.map_or(self.listed.loaded.bytes()..self.bytes.len() as u64, |part| {
            part.start..part.start + part.bytes
        })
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
        let Some((extents, batches_end)) = self.directory()? else {
            let blocks = if self.listed.id.generation > 0 { self.search_index_blocks() } else { Vec::new() };
            return Ok(RecoveredIndex { blocks, ..RecoveredIndex::default() });
        };
        let mut index = RecoveredIndex::default();
        for extent in &extents {
            let block = self.slice(extent.index_at, block_bytes(extent));
            let start = self.file_at(extent.index_at).start;
            match check_block(extent, &block, batches_end.saturating_sub(start)) {
                Ok(()) => {
                    index.blocks.push((extent.partition, decode_block_at(self.listed.id, &block, start)))
                }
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
        let Some(trailer) = self.listed.trailer.as_ref().filter(|_| !self.listed.has_lost_table) else {
            return Ok(None);
        };
        let parts_bytes = self.listed.loaded.bytes();
        let directory = self.slice(parts_bytes + trailer.directory_at, trailer.directory_bytes);
        let batches_end = if trailer.has_parts { parts_bytes } else { trailer.directory_at };
        match decode_directory(&directory, batches_end) {
            Ok(extents) => Ok(Some((extents, batches_end))),
            Err(_) if has_valid_checksum(&directory) => {
                Err(self.newer_version_error("the directory", directory[3], b'2'))
            }
            Err(_) => Ok(None),
        }
    }

    /// Searches the file for intact index blocks. A block starts with its magic number, its partition and its number of batches.
    fn search_index_blocks(&self) -> Vec<(PartitionId, Vec<BatchAt>)> {
        let size = self.bytes.len() as u64;
        let (mut blocks, mut from, mut budget) =
            (Vec::<(_, Vec<_>)>::new(), 0, size * SEARCH_BUDGET_FILE_SIZE_MULTIPLE);
        // A crash can leave parts of earlier generations. The segment's own file is the newest, and the parts are sorted by age.
        let mut in_parts = BTreeMap::new();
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
            let file = self.file_at(extent.index_at);
            let is_in_part = file.start < self.listed.loaded.bytes();
            if check_block(&extent, &block, file.end - file.start).is_ok()
                && !(is_in_part && in_parts.contains_key(&extent.partition))
            {
                if is_in_part {
                    in_parts.insert(extent.partition, blocks.len());
                } else if let Some(outdated) = in_parts.remove(&extent.partition) {
                    blocks[outdated].1.clear();
                }
                blocks.push((extent.partition, decode_block_at(self.listed.id, &block, file.start)));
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

async fn read_file(disk: &dyn Disk, path: &Path) -> Result<Bytes, OpenError> {
    let read = async {
        let file = disk.open(path, OpenMode::Read).await?;
        let end = file.data_end().await?.min(file.size().await?);
        read_or_zero_fill(&file, 0, end as usize).await
    };
    read.await.map_err(|error: io::Error| OpenError::io("read", path)(error))
}
