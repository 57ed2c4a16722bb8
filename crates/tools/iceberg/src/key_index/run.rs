//! A sorted run of the key index: an immutable temporary file of entries in the order of their hashes.
//!
//! The file is also a hash table with linear probing, because an entry's home slot is proportional to its hash. A lookup therefore
//! takes about one read, and needs no index in memory.

use std::io::{self, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};

use super::entry::{EMPTY_SLOT, Entry, Slot};
use crate::scratch::ScratchFile;

/// The number of slots in a sequential read or write.
const SCAN_SLOTS: u64 = 1024;
/// The number of slots in the read of a single lookup. With a fifth of the slots empty, few entries are further from their home.
const PROBE_SLOTS: u64 = 16;
/// Copying this many slots costs about as much as a system call.
const SLOTS_PER_SYSTEM_CALL: u64 = 64;

pub(super) struct Run {
    file: Box<dyn ScratchFile>,
    /// The number of slots over which the hashes are spread.
    home_slots: u64,
    /// The length of the file, which ends with its last entry.
    pub(super) slots: u64,
    pub(super) entries: u64,
}

fn home_slot(hash: u128, home_slots: u64) -> u64 {
    (((hash >> 64) * u128::from(home_slots)) >> 64) as u64
}

impl Run {
    /// Merges `runs`, oldest first, and the sorted `newest` entries into an empty file.
    ///
    /// The result has the newest entry of each hash, if `keep` accepts it.
    pub(super) fn merge(
        file: impl ScratchFile,
        runs: &mut [Self],
        mut newest: &[Entry],
        keep: impl Fn(&Entry) -> bool,
    ) -> io::Result<Self> {
        let entries_max = newest.len() as u64 + runs.iter().map(|run| run.entries).sum::<u64>();
        let home_slots = entries_max + entries_max / 4;
        let mut readers: Vec<_> = runs.iter_mut().rev().map(|run| Reader::new(run, SCAN_SLOTS)).collect();
        let mut heads = readers.iter_mut().map(Reader::next_entry).collect::<io::Result<Vec<_>>>()?;
        let mut writer = BufWriter::with_capacity(SCAN_SLOTS as usize * size_of::<Slot>(), file);
        let (mut slots, mut entries) = (0, 0);
        // `min_by_key` returns the first of equal elements, which is the newest.
        while let Some(&entry) =
            newest.first().into_iter().chain(heads.iter().flatten()).min_by_key(|entry| entry.hash)
        {
            if newest.first().is_some_and(|first| first.hash == entry.hash) {
                newest = &newest[1..];
            }
            for (head, reader) in heads.iter_mut().zip(&mut readers) {
                if head.is_some_and(|head| head.hash == entry.hash) {
                    *head = reader.next_entry()?;
                }
            }
            if keep(&entry) {
                let slot = home_slot(entry.hash, home_slots).max(slots);
                (slots..slot).try_for_each(|_| writer.write_all(&EMPTY_SLOT))?;
                writer.write_all(&entry.encode())?;
                slots = slot + 1;
                entries += 1;
            }
        }
        Ok(Self { file: Box::new(writer.into_inner()?), home_slots, slots, entries })
    }

    /// Returns a reader for this many lookups in ascending order. It reads sequentially if they are dense enough.
    pub(super) fn reader(&mut self, lookups: usize) -> Reader<'_> {
        let is_dense = self.slots <= lookups as u64 * SLOTS_PER_SYSTEM_CALL;
        Reader::new(self, if is_dense { SCAN_SLOTS } else { PROBE_SLOTS })
    }
}

pub(super) struct Reader<'a> {
    run: &'a mut Run,
    slots_per_read: u64,
    buffer: Vec<Slot>,
    /// The first slot in `buffer`.
    buffer_start: u64,
    /// The next slot to read. It never decreases.
    position: u64,
}

impl<'a> Reader<'a> {
    fn new(run: &'a mut Run, slots_per_read: u64) -> Self {
        Self { run, slots_per_read, buffer: Vec::new(), buffer_start: 0, position: 0 }
    }

    /// Looks up a hash, which must not be less than that of the previous call.
    pub(super) fn get(&mut self, hash: u128) -> io::Result<Option<Entry>> {
        self.position = self.position.max(home_slot(hash, self.run.home_slots));
        while self.position < self.run.slots {
            match self.current()? {
                Some(entry) if entry.hash < hash => self.position += 1,
                entry => return Ok(entry.filter(|entry| entry.hash == hash)),
            }
        }
        Ok(None)
    }

    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut entry = None;
        while entry.is_none() && self.position < self.run.slots {
            entry = self.current()?;
            self.position += 1;
        }
        Ok(entry)
    }

    /// Returns the entry at the position, which must be within the file, or None for an empty slot.
    #[inline]
    fn current(&mut self) -> io::Result<Option<Entry>> {
        if self.position >= self.buffer_start + self.buffer.len() as u64 {
            self.fill_buffer()?;
        }
        Ok(Entry::decode(&self.buffer[(self.position - self.buffer_start) as usize]))
    }

    fn fill_buffer(&mut self) -> io::Result<()> {
        self.buffer_start = self.position;
        self.buffer.resize(self.slots_per_read.min(self.run.slots - self.position) as usize, EMPTY_SLOT);
        self.run.file.seek(SeekFrom::Start(self.position * size_of::<Slot>() as u64))?;
        self.run.file.read_exact(self.buffer.as_flattened_mut())
    }
}
