//! Scans a journal file for entries, and verifies their headers and payloads. After invalid bytes, it searches for the next valid entry. It
//! does not decide which entries belong to the journal: the hash chain does (`klamm_store::Carrier`).

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_env::File;
use klamm_model::{Bug, ShardId, planted};
use klamm_store::{
    EntryKind, Header,
    entry::{EntryError, HEADER_BYTES, PAYLOAD_BYTES_MAX},
};

/// The number of bytes per read.
const READ_CHUNK_BYTES: u64 = 1 << 20;
/// The unit in which zeros are skipped.
const PAGE_BYTES: usize = 4096;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
/// The magic number at the start of each entry.
const ENTRY_MAGIC: [u8; 4] = *b"KLJE";
/// A search verifies at most this multiple of the file's size, because payloads can be crafted to look like entries.
const SEARCH_BUDGET_FILE_SIZE_MULTIPLE: u64 = 4;

/// The result of scanning one file.
#[derive(Debug, Default)]
pub(crate) struct ScanResult {
    /// The position after the last valid entry.
    pub(crate) end: u64,
    /// The number of valid entries.
    pub(crate) entries: u64,
    /// The byte ranges before `end` that are not valid entries.
    pub(crate) gaps: Vec<Range<u64>>,
    /// The position after the last non-zero byte beyond `end`, or `end` if only zeros follow.
    pub(crate) torn_end: u64,
}

/// Why a file can't be scanned.
#[derive(Debug)]
pub(crate) enum ScanError {
    Io(u64, io::Error),
    /// An entry has a version that only a newer release can read.
    Newer(u8),
    /// An entry has a kind that only a newer release knows.
    NewerKind(u8),
    /// The search for the next entry, from this position on, exceeded its budget.
    SearchBudgetExceeded(u64),
}

struct Scanner<'a> {
    file: &'a Arc<dyn File>,
    shard: ShardId,
    limit: u64,
    chunk_at: u64,
    chunk: Bytes,
    search_bytes_left: u64,
}

/// Scans `range` of a file, and calls `on_entry` with the header and position of each valid entry.
pub(crate) async fn scan(
    file: &Arc<dyn File>,
    shard: ShardId,
    range: Range<u64>,
    mut on_entry: impl FnMut(&Header, u64),
) -> Result<ScanResult, ScanError> {
    let search_bytes_left = range.end.saturating_mul(SEARCH_BUDGET_FILE_SIZE_MULTIPLE);
    let mut scanner =
        Scanner { file, shard, limit: range.end, chunk_at: 0, chunk: Bytes::new(), search_bytes_left };
    let mut scan = ScanResult { end: range.start, torn_end: range.start, ..ScanResult::default() };
    let mut position = range.start;
    loop {
        let entry = match scanner.read_header(position).await? {
            Some(header) => scanner.verify_payload(position, &header).await?.then_some(header),
            None => None,
        };
        let header = match entry {
            Some(header) => header,
            None => match scanner.find_next_valid_entry(position, &mut scan.torn_end).await? {
                Some((at, header)) => {
                    position = at;
                    header
                }
                None => break,
            },
        };
        if position > scan.end {
            scan.gaps.push(scan.end..position);
        }
        on_entry(&header, position);
        position += entry_bytes(&header);
        scan.end = position;
        scan.entries += 1;
    }
    scan.torn_end = scan.torn_end.max(scan.end);
    Ok(scan)
}

/// Returns the size of an entry, including its header.
pub(crate) fn entry_bytes(header: &Header) -> u64 {
    HEADER_BYTES as u64 + u64::from(header.payload_bytes)
}

/// Returns true for a Takeover entry, which stays indexed even if it is below the head marker.
pub(crate) fn is_takeover(header: &Header) -> bool {
    header.kind == EntryKind::Takeover
}

impl Scanner<'_> {
    /// Returns buffered bytes from `position` on: at least `bytes` of them, unless the scan's limit or the file's end comes first.
    async fn bytes(&mut self, position: u64, bytes: u64) -> Result<&[u8], ScanError> {
        let end = (position + bytes).min(self.limit);
        if position < self.chunk_at || end > self.chunk_at + self.chunk.len() as u64 {
            let read_bytes = bytes.max(READ_CHUNK_BYTES).min(self.limit.saturating_sub(position));
            let read = self.file.read_at(position, read_bytes as usize).await;
            self.chunk = read.map_err(|error| ScanError::Io(position, error))?;
            self.chunk_at = position;
        }
        Ok(self.chunk.get((position - self.chunk_at) as usize..).unwrap_or_default())
    }

    /// Returns the header at `position` if it is valid, belongs to this shard, and its payload ends within the limit.
    async fn read_header(&mut self, position: u64) -> Result<Option<Header>, ScanError> {
        let bytes = self.bytes(position, HEADER_BYTES as u64).await?;
        let header = match Header::decode(bytes) {
            Ok(header) => header,
            Err(EntryError::Version(found)) => return Err(ScanError::Newer(found)),
            Err(EntryError::Kind(found)) => return Err(ScanError::NewerKind(found)),
            Err(_) => return Ok(None),
        };
        let fits = header.payload_bytes as usize <= PAYLOAD_BYTES_MAX
            && position + entry_bytes(&header) <= self.limit;
        Ok((header.shard == self.shard && fits).then_some(header))
    }

    /// Returns true if the payload of the entry at `position` matches the checksum in its header.
    async fn verify_payload(&mut self, position: u64, header: &Header) -> Result<bool, ScanError> {
        let end = position + entry_bytes(header);
        let mut at = position + HEADER_BYTES as u64;
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        while at < end {
            let read_bytes = (end - at).min(READ_CHUNK_BYTES);
            let bytes = self.bytes(at, read_bytes).await?;
            let Some(bytes) = bytes.get(..read_bytes as usize) else { return Ok(false) };
            digest.update(bytes);
            at += read_bytes;
        }
        Ok(digest.finalize() as u32 == header.payload_crc || planted(Bug::IgnoreHashChain))
    }

    /// Searches for the next valid entry after `position`, which is not the start of one. Sets `torn_end` to the end of the last non-zero
    /// bytes seen.
    async fn find_next_valid_entry(
        &mut self,
        position: u64,
        torn_end: &mut u64,
    ) -> Result<Option<(u64, Header)>, ScanError> {
        let (mut at, mut from) = (position, position + 1);
        // If the header is intact and only the payload is damaged, the next entry can't start before the payload's end.
        if let Some(header) = self.read_header(position).await? {
            from = position + entry_bytes(&header);
        }
        while at < self.limit {
            // A magic number may begin in this page and end in the next.
            let bytes = self.bytes(at, (PAGE_BYTES + ENTRY_MAGIC.len() - 1) as u64).await?;
            let page = &bytes[..bytes.len().min(PAGE_BYTES)];
            if page.is_empty() {
                break;
            }
            if *page == ZEROS[..page.len()] {
                at += page.len() as u64;
                continue;
            }
            let last = page.iter().rposition(|byte| *byte != 0).expect("the page is not all zero");
            *torn_end = at + last as u64 + 1;
            let size = page.len() as u64;
            let window = &bytes[..bytes.len().min(PAGE_BYTES + ENTRY_MAGIC.len() - 1)];
            let candidates: Vec<u64> = window
                .windows(ENTRY_MAGIC.len())
                .enumerate()
                .filter(|(_, four)| **four == ENTRY_MAGIC)
                .map(|(offset, _)| at + offset as u64)
                .filter(|candidate| *candidate >= from)
                .collect();
            for candidate in candidates {
                let Some(header) = self.read_header(candidate).await? else { continue };
                let left = self.search_bytes_left.checked_sub(entry_bytes(&header));
                self.search_bytes_left = left.ok_or(ScanError::SearchBudgetExceeded(position))?;
                if self.verify_payload(candidate, &header).await? {
                    return Ok(Some((candidate, header)));
                }
            }
            at += size;
        }
        Ok(None)
    }
}
