//! A sorted run of the key index: an immutable temporary file with a filter, and then the entries in the order of their hashes.
//!
//! The entries are also a hash table with linear probing, because an entry's home slot is proportional to its hash. A lookup therefore
//! takes about one read, and needs no index in memory. The filter is a blocked Bloom filter in the same order. It is small enough to be
//! scanned, and saves that read for nearly all keys that the run lacks.

use std::io;

use super::{
    array::{ArrayReader, ArrayWriter},
    entry::{EMPTY_SLOT, Entry, Slot, hash_of},
};
use crate::scratch::ScratchFile;

/// With four bits for each, the filter passes about 1 % of the other keys.
const ENTRIES_PER_BLOCK: u64 = 5;
const BLOCK_BYTES: usize = size_of::<u64>();

pub(super) struct Run {
    file: Box<dyn ScratchFile>,
    /// The length of the filter.
    blocks: u64,
    /// The number of slots over which the hashes are spread.
    home_slots: u64,
    /// The number of slots in the file, which ends with its last entry.
    pub(super) slots: u64,
    pub(super) entries: u64,
}

/// Returns the index of a hash among `count` slots or blocks.
fn home(hash: u128, count: u64) -> u64 {
    (((hash >> 64) * u128::from(count)) >> 64) as u64
}

/// Returns the bits that a hash sets in its block.
fn filter_bits(hash: u128) -> u64 {
    (0..4).fold(0, |bits, index| bits | (1 << ((hash as u64 >> (6 * index)) & 63)))
}

impl Run {
    /// Merges `runs`, oldest first, and the sorted `newest` entries into an empty file.
    ///
    /// The result has the newest entry of each hash, if `keep` accepts it.
    pub(super) fn merge(
        mut file: impl ScratchFile,
        runs: &mut [Self],
        newest: &[Entry],
        keep: impl Fn(&Slot) -> bool,
    ) -> io::Result<Self> {
        let entries_max = newest.len() as u64 + runs.iter().map(|run| run.entries).sum::<u64>();
        let (blocks, home_slots) = (entries_max / ENTRIES_PER_BLOCK + 1, entries_max + entries_max / 4);
        let mut sources: Vec<Source<'_>> = vec![Box::new(newest.iter().map(|entry| Ok(entry.encode())))];
        sources.extend(runs.iter_mut().rev().map(Self::scan));
        let mut heads = sources.iter_mut().map(head).collect::<io::Result<Vec<_>>>()?;
        let (mut filter, mut slots) = (ArrayWriter::new(0), ArrayWriter::new(blocks * BLOCK_BYTES as u64));
        let mut entries = 0;
        // `min_by_key` returns the first of equal elements, which is the newest.
        while let Some(&(hash, slot)) = heads.iter().flatten().min_by_key(|(hash, _)| *hash) {
            for (current, source) in heads.iter_mut().zip(&mut sources) {
                if current.as_ref().is_some_and(|(other, _)| *other == hash) {
                    *current = head(source)?;
                }
            }
            if keep(&slot) {
                let block = filter.at(&mut file, home(hash, blocks))?;
                *block = (u64::from_le_bytes(*block) | filter_bits(hash)).to_le_bytes();
                *slots.at(&mut file, home(hash, home_slots).max(slots.len()))? = slot;
                entries += 1;
            }
        }
        filter.at(&mut file, blocks - 1)?;
        filter.flush(&mut file)?;
        slots.flush(&mut file)?;
        Ok(Self { file: Box::new(file), blocks, home_slots, slots: slots.len(), entries })
    }

    fn slot_reader(&self, lookups: u64) -> ArrayReader<{ size_of::<Slot>() }> {
        ArrayReader::new(self.blocks * BLOCK_BYTES as u64, self.slots, lookups)
    }

    fn scan(&mut self) -> Source<'_> {
        let mut reader = self.slot_reader(self.slots);
        let slots = (0..self.slots).map(move |index| reader.get(&mut *self.file, index).copied());
        Box::new(slots.filter(|slot| !matches!(slot, Ok(slot) if *slot == EMPTY_SLOT)))
    }

    /// Looks up the sorted `hashes` whose place in `found` is still empty, and fills it if the run has them.
    pub(super) fn find(&mut self, hashes: &[u128], found: &mut [Option<Entry>]) -> io::Result<()> {
        let mut filter = ArrayReader::<BLOCK_BYTES>::new(0, self.blocks, hashes.len() as u64);
        let mut candidates = Vec::new();
        for (index, &hash) in hashes.iter().enumerate().filter(|(index, _)| found[*index].is_none()) {
            let block = u64::from_le_bytes(*filter.get(&mut *self.file, home(hash, self.blocks))?);
            candidates.extend((filter_bits(hash) & !block == 0).then_some(index));
        }
        let mut reader = self.slot_reader(candidates.len() as u64);
        for index in candidates {
            for position in home(hashes[index], self.home_slots)..self.slots {
                let slot = reader.get(&mut *self.file, position)?;
                if *slot == EMPTY_SLOT || hash_of(slot) >= hashes[index] {
                    found[index] = Entry::decode(slot).filter(|entry| entry.hash == hashes[index]);
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Encoded entries in the order of their hashes.
type Source<'a> = Box<dyn Iterator<Item = io::Result<Slot>> + 'a>;

fn head(source: &mut Source<'_>) -> io::Result<Option<(u128, Slot)>> {
    Ok(source.next().transpose()?.map(|slot| (hash_of(&slot), slot)))
}
