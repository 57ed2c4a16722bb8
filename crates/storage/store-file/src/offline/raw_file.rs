//! One file in memory, and the parts of it that have good checksums. Any bytes may be damaged; none cause a panic.

use std::cmp::Reverse;

use bytes::Bytes;
use klamm_env::{Disk, OpenMode};
use klamm_model::{Epoch, PartitionId};
use klamm_store::{
    BatchAt, Extent, Header,
    entry::{EntryError, HEADER_BYTES, crc32c},
    index::{block_bytes, check_block, decode_block, decode_directory},
};

use super::{Listed, read_readable};
use crate::{
    OpenError,
    format::{
        FormatError,
        file_header::{self, FILE_HEADER_BYTES, FileHeader},
    },
};

const ENTRY_MAGIC: &[u8] = b"KLJE";
const BLOCK_MAGIC: &[u8] = b"KLBX";
/// A search for index blocks verifies at most this many times the file's bytes: payloads may be made to look like blocks.
const SEARCH_FACTOR_MAX: u64 = 4;

/// A journal file or a merged segment.
pub struct RawFile {
    /// Which file it is.
    pub listed: Listed,
    /// Its bytes, without the reserved space at its end.
    pub bytes: Bytes,
}

/// An entry whose header and payload are whole.
#[derive(Debug, Clone)]
pub struct RawEntry {
    /// Its header.
    pub header: Header,
    /// Its payload.
    pub payload: Bytes,
    /// Where the payload begins in the file.
    pub position: usize,
}

/// What is left of a file's index.
#[derive(Debug, Default)]
pub struct RawIndex {
    /// The directory, if it is whole.
    pub extents: Option<Vec<Extent>>,
    /// The blocks that are whole.
    pub blocks: Vec<(PartitionId, Vec<BatchAt>)>,
    /// The extents whose blocks are damaged.
    pub damaged: Vec<Extent>,
}

impl RawFile {
    /// Reads a file. Pages that the disk can't read are zeros.
    pub async fn read(disk: &dyn Disk, listed: &Listed) -> Result<Self, OpenError> {
        let read = async {
            let file = disk.open(&listed.path, OpenMode::Read).await?;
            let end = file.data_end().await?.min(file.size().await?);
            read_readable(&file, 0, end as usize).await
        };
        let bytes = read.await.map_err(OpenError::io("read", &listed.path))?;
        Ok(Self { listed: listed.clone(), bytes })
    }

    /// Whether a journal file begins with its header.
    pub fn has_header(&self) -> Result<bool, OpenError> {
        let Listed { id, path, shard, .. } = &self.listed;
        match FileHeader::decode(&self.bytes) {
            Ok(header) => Ok(header == FileHeader { shard: *shard, first: id.first }),
            Err(FormatError::Damaged(_)) => Ok(false),
            Err(newer) => {
                Err(OpenError::format(path.clone(), 0, "the file's header", file_header::VERSION, newer))
            }
        }
    }

    /// The entries of a journal file by slot, without those that a takeover left behind. Slots may be missing.
    ///
    /// The last file of a journal, `is_last`, may end with a write that a crash tore. As for a broker, the journal ends at a missing
    /// slot unless a later entry says that the slot was durable.
    pub fn entries(&self, is_last: bool) -> Result<Vec<RawEntry>, OpenError> {
        let mut entries = self.scan()?;
        entries.sort_by_key(|entry| (entry.header.key.slot, Reverse(entry.header.key.epoch)));
        let (mut next, mut epoch) = (self.listed.id.first, Epoch(0));
        entries.retain(|entry| {
            let counts = entry.header.key.slot >= next && entry.header.key.epoch >= epoch;
            if counts {
                (next, epoch) = (entry.header.key.slot.next(), entry.header.epoch);
            }
            counts
        });
        if is_last && self.listed.trailer.is_none() {
            let first = self.listed.id.first.0;
            let whole = entries
                .iter()
                .zip(first..)
                .take_while(|(entry, slot)| entry.header.key.slot.0 == *slot)
                .count();
            if entries[whole..].iter().all(|entry| entry.header.durable.0 <= first + whole as u64) {
                entries.truncate(whole);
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
                    // A whole header says where the next entry begins, also if its payload is damaged.
                    at = position + header.payload_bytes as usize;
                    let payload = self.bytes.slice(position..at);
                    if crc32c([&payload[..]]) == header.payload_crc {
                        entries.push(RawEntry { header, payload, position });
                    }
                }
                Err(EntryError::Version(found)) => return Err(self.newer("an entry", found, 1)),
                Err(EntryError::Kind(found)) => return Err(self.newer("the kind of an entry", found, 3)),
                _ => at = self.find(ENTRY_MAGIC, at + 1).unwrap_or(limit),
            }
        }
        Ok(entries)
    }

    /// The index of a segment. The blocks of a merged segment are found without its directory, too.
    pub fn index(&self) -> Result<RawIndex, OpenError> {
        let Some((extents, directory_at)) = self.directory()? else {
            let blocks = if self.listed.id.generation > 0 { self.search_blocks() } else { Vec::new() };
            return Ok(RawIndex { blocks, ..RawIndex::default() });
        };
        let mut index = RawIndex::default();
        for extent in &extents {
            let block = self.slice(extent.index_at, block_bytes(extent));
            match check_block(extent, &block, directory_at) {
                Ok(()) => index.blocks.push((extent.partition, decode_block(self.listed.id, &block))),
                Err(_) if has_checksum(&block) => {
                    return Err(self.newer("an index block", block[3], BLOCK_MAGIC[3]));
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
            Err(_) if has_checksum(&directory) => Err(self.newer("the directory", directory[3], b'2')),
            Err(_) => Ok(None),
        }
    }

    /// A block begins with its magic number, its partition and its number of batches.
    fn search_blocks(&self) -> Vec<(PartitionId, Vec<BatchAt>)> {
        let size = self.bytes.len() as u64;
        let (mut blocks, mut from, mut budget) = (Vec::new(), 0, size * SEARCH_FACTOR_MAX);
        while let Some(at) = self.find(BLOCK_MAGIC, from) {
            from = at + BLOCK_MAGIC.len();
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

    /// These bytes of the file; none if it does not have all of them.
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

    fn newer(&self, what: &'static str, found: u8, known: u8) -> OpenError {
        OpenError::Newer { path: self.listed.path.clone(), what, found, known }
    }
}

/// Whether the bytes have a magic number's room, and end with their CRC32C.
fn has_checksum(bytes: &[u8]) -> bool {
    bytes
        .split_last_chunk::<4>()
        .is_some_and(|(body, crc)| body.len() >= 4 && *crc == crc32c([body]).to_be_bytes())
}
