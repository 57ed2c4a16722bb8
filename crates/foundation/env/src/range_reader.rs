//! Reads many ranges of a file into one pooled buffer.
//!
//! Ranges in the page cache are copied by the calling task (`RWF_NOWAIT`, on Linux): a hand-off to another thread costs more than copying a
//! small batch. From the first range that would wait for the device, one blocking task reads the rest. Only that task reports errors
//! and the end of the file, because kernels and file systems disagree on what a failed `RWF_NOWAIT` returns.
//!
//! Ranges that are read only once go from the device straight into the buffer (`docs/adr/0032`).

use std::{fs, io, num::NonZero, ops::Range, os::unix::fs::FileExt as _, sync::Arc};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::{
    BLOCK_BYTES,
    buffer_pool::{Buffer, BufferPool},
    platform::Platform,
};

/// The number of bytes that a read copies before it yields to other tasks.
const YIELD_AFTER_BYTES: usize = 512 << 10;
/// A read below this size is not worth a yield of its own.
const SMALL_READ_BYTES: usize = 32 << 10;
/// The cost of one system call, as the number of bytes that could be copied in the same time.
const SYSCALL_COST_BYTES: usize = 4 << 10;
/// The bounds of a device's concurrent reads that miss the page cache. They share its queue with syncs.
const COLD_READS_RANGE: (usize, usize) = (8, 32);
const COLD_READS_PER_CORE: usize = 2;
/// Ranges up to this size are announced to the kernel, which then reads them in parallel. Larger ones are left to its read-ahead,
/// which caches them in large folios that are cheaper to copy from.
const READAHEAD_RANGE_BYTES_MAX: usize = 64 << 10;

/// The buffer pool and the limit on cold reads, which all files of a device share. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RangeReader {
    platform: &'static dyn Platform,
    pool: BufferPool,
    cold_reads: Arc<Semaphore>,
}

/// A range to read from the file, and its destination in the buffer.
struct ReadTarget {
    position: u64,
    at: usize,
    bytes: usize,
    filled: usize,
}

impl ReadTarget {
    fn missing_bytes(&self) -> usize {
        self.bytes - self.filled
    }

    /// Returns the file position of the first missing byte, and the part of the buffer for the missing bytes.
    fn unfilled_part<'a>(&self, buffer: &'a mut Buffer) -> (u64, &'a mut [u8]) {
        let memory: &mut [u8] = buffer.as_mut();
        (self.position + self.filled as u64, &mut memory[self.at + self.filled..self.at + self.bytes])
    }
}

impl RangeReader {
    pub(crate) fn new(platform: &'static dyn Platform) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let cold_reads = (cores * COLD_READS_PER_CORE).clamp(COLD_READS_RANGE.0, COLD_READS_RANGE.1);
        Self { platform, pool: BufferPool::default(), cold_reads: Arc::new(Semaphore::new(cold_reads)) }
    }

    /// See [`crate::File::read_ranges`].
    pub(crate) async fn read(&self, file: &Arc<fs::File>, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let (mut targets, mut total) = (Vec::with_capacity(ranges.len()), 0);
        for range in ranges {
            let bytes = range.end.saturating_sub(range.start) as usize;
            targets.push(ReadTarget { position: range.start, at: total, bytes, filled: 0 });
            total += bytes;
        }
        let mut buffer = self.pool.take(total);
        if read_cached(self.platform, file, &mut buffer, &mut targets).await {
            return Ok(filled_parts(buffer, &targets));
        }
        let (platform, file) = (self.platform, Arc::clone(file));
        self.run_cold(move || {
            read_cold(platform, &file, &mut buffer, &mut targets)?;
            Ok(filled_parts(buffer, &targets))
        })
        .await
    }

    /// See [`crate::File::read_ranges_once`].
    pub(crate) async fn read_once(
        &self,
        file: &Arc<fs::File>,
        ranges: &[Range<u64>],
    ) -> io::Result<Vec<Bytes>> {
        let (platform, pool, opened, wanted) =
            (self.platform, self.pool.clone(), Arc::clone(file), ranges.to_vec());
        match self.run_cold(move || read_uncached(&platform.reopen_uncached(&opened)?, &pool, &wanted)).await
        {
            Ok(read) => Ok(read),
            // The system may not support such reads. An ordinary read reports any other error, and the end of the file.
            Err(_) => self.read(file, ranges).await,
        }
    }

    /// Runs reads that wait for the device.
    async fn run_cold(
        &self,
        read: impl FnOnce() -> io::Result<Vec<Bytes>> + Send + 'static,
    ) -> io::Result<Vec<Bytes>> {
        let permit = Arc::clone(&self.cold_reads).acquire_owned().await.map_err(io::Error::other)?;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read()
        });
        task.await.map_err(io::Error::other)?
    }
}

fn filled_parts(buffer: Buffer, targets: &[ReadTarget]) -> Vec<Bytes> {
    let bytes = Bytes::from_owner(buffer);
    targets.iter().map(|target| bytes.slice(target.at..target.at + target.filled)).collect()
}

/// Reads the blocks that contain the ranges into aligned memory, with one call for each range. Fails if a range is incomplete.
fn read_uncached(file: &fs::File, pool: &BufferPool, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
    let lead_and_bytes = |range: &Range<u64>| {
        (range.start as usize % BLOCK_BYTES, range.end.saturating_sub(range.start) as usize)
    };
    let padded = |(lead, bytes): (usize, usize)| (lead + bytes).next_multiple_of(BLOCK_BYTES);
    let mut buffer = pool.take(BLOCK_BYTES + ranges.iter().map(lead_and_bytes).map(padded).sum::<usize>());
    let memory: &mut [u8] = buffer.as_mut();
    let mut at = memory.as_ptr().addr().next_multiple_of(BLOCK_BYTES) - memory.as_ptr().addr();
    let mut targets = Vec::with_capacity(ranges.len());
    for range in ranges {
        let (lead, bytes) = lead_and_bytes(range);
        let blocks = &mut memory[at..at + padded((lead, bytes))];
        if file.read_at(blocks, range.start - lead as u64)? < lead + bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        targets.push(ReadTarget { position: range.start, at: at + lead, bytes, filled: bytes });
        at += blocks.len();
    }
    Ok(filled_parts(buffer, &targets))
}

/// Fills targets from the page cache, up to the first miss. Returns whether all are filled.
async fn read_cached(
    platform: &dyn Platform,
    file: &fs::File,
    buffer: &mut Buffer,
    targets: &mut [ReadTarget],
) -> bool {
    let mut copied = 0;
    for target in targets {
        while target.missing_bytes() > 0 {
            if copied >= YIELD_AFTER_BYTES {
                tokio::task::yield_now().await;
                copied = 0;
            }
            let (position, rest) = target.unfilled_part(buffer);
            let wanted = rest.len().min(YIELD_AFTER_BYTES);
            let read = platform.read_nowait(file, position, &mut rest[..wanted]);
            target.filled += read;
            if read < wanted {
                return false;
            }
            copied += read + SYSCALL_COST_BYTES;
        }
    }
    // A caller that reads in a loop must not monopolize its thread. Small reads yield only when the task's budget is used up.
    if copied >= SMALL_READ_BYTES {
        tokio::task::yield_now().await;
    } else {
        tokio::task::coop::consume_budget().await;
    }
    true
}

/// Fills the targets with blocking reads, up to the end of the file.
fn read_cold(
    platform: &dyn Platform,
    file: &fs::File,
    buffer: &mut Buffer,
    targets: &mut [ReadTarget],
) -> io::Result<()> {
    let missing = targets.iter().filter(|target| target.missing_bytes() > 0);
    for target in missing.skip(1).filter(|target| target.bytes <= READAHEAD_RANGE_BYTES_MAX) {
        platform.prefetch(file, target.position, target.bytes as u64);
    }
    for target in targets {
        while target.missing_bytes() > 0 {
            let (position, rest) = target.unfilled_part(buffer);
            match file.read_at(rest, position) {
                Ok(0) => break,
                Ok(read) => target.filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ranges_are_the_same_from_the_page_cache_and_from_the_device() {
        const END: u64 = 2_000_000;
        let folder = klamm_testing::TempDir::new();
        let content: Vec<u8> = (0..END).map(|at| (at % 251) as u8).collect();
        fs::write(folder.file("file"), &content).unwrap();
        let file = Arc::new(fs::File::open(folder.file("file")).unwrap());
        file.sync_all().unwrap();
        let readers = crate::platform::ALL.map(RangeReader::new);
        let inside = vec![5..100, 90..90, 50..1_300_000, 1_900_000..1_916_000, 0..1];
        // The buffer is reused, and its previous contents must not show beyond the end of the file.
        let beyond = vec![7..1_200_000, END - 10..END + 100_000, END + 5..END + 9, 3..4];
        for (reader, is_cold) in readers.iter().flat_map(|reader| [(reader, false), (reader, true)]) {
            for ranges in [&inside, &beyond] {
                #[cfg(target_os = "linux")]
                if is_cold {
                    rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
                }
                let read = reader.read(&file, ranges).await.unwrap();
                assert_eq!(read.len(), ranges.len());
                assert!(reader.read_once(&file, ranges).await.unwrap() == read);
                for (range, bytes) in ranges.iter().zip(read) {
                    let expected = &content[range.start.min(END) as usize..range.end.min(END) as usize];
                    assert!(bytes[..] == *expected, "{range:?}, cold: {is_cold}");
                }
            }
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn uncached_reads_equal_the_file_at_any_alignment() {
        let folder = klamm_testing::TempDir::new();
        let content: Vec<u8> = (0..40_000).map(|at| (at % 251) as u8).collect();
        fs::write(folder.file("file"), &content).unwrap();
        let file = fs::File::open(folder.file("file")).unwrap();
        fs::remove_file(folder.file("file")).unwrap();
        let file = crate::platform::NATIVE.reopen_uncached(&file).unwrap();
        let edges = [0, 1, 4095, 4096, 4097, 8192, 36_864, 39_999, 40_000];
        let ranges: Vec<_> =
            edges.iter().flat_map(|start| edges.map(|end| *start..end.max(*start))).collect();
        let read = read_uncached(&file, &BufferPool::default(), &ranges).unwrap();
        for (range, bytes) in ranges.iter().zip(read) {
            assert!(bytes[..] == content[range.start as usize..range.end as usize], "{range:?}");
        }
    }
}
