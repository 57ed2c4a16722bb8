//! Reads many ranges of a file into one pooled buffer.
//!
//! Ranges in the page cache are copied by the calling task (`RWF_NOWAIT`, on Linux): a hand-off to another thread costs more than copying a
//! small batch. From the first range that would wait for the device, one blocking task reads the rest. Only that task reports errors
//! and the end of the file, because kernels and file systems disagree on what a failed `RWF_NOWAIT` returns.

use std::{fs, io, num::NonZero, ops::Range, os::unix::fs::FileExt as _, sync::Arc};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::{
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
        if !read_cached(self.platform, file, &mut buffer, &mut targets).await {
            let permit = Arc::clone(&self.cold_reads).acquire_owned().await.map_err(io::Error::other)?;
            let (platform, file) = (self.platform, Arc::clone(file));
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                read_cold(platform, &file, &mut buffer, &mut targets).map(|()| (buffer, targets))
            });
            (buffer, targets) = task.await.map_err(io::Error::other)??;
        }
        let bytes = Bytes::from_owner(buffer);
        Ok(targets.iter().map(|target| bytes.slice(target.at..target.at + target.filled)).collect())
    }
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
                for (range, bytes) in ranges.iter().zip(read) {
                    let expected = &content[range.start.min(END) as usize..range.end.min(END) as usize];
                    assert!(bytes[..] == *expected, "{range:?}, cold: {is_cold}");
                }
            }
        }
    }
}
