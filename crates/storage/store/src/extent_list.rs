//! A compressed list of extents in memory (`docs/adr/0033`). Extents are stored in delta-encoded pages, and each page has a summary. A
//! lookup searches the summaries, and decodes a page or two.
//!
//! Invariants: No page is empty. The extents of `tail` follow those of all pages. `bytes` is the sum of all extents' bytes.

mod codec;
#[cfg(test)]
mod tests;

use std::{
    collections::{VecDeque, vec_deque},
    ops::{Range, RangeInclusive},
    slice,
    sync::Arc,
};

use klamm_model::{Offset, PartitionId, Slot};

use self::codec::{Entry, PageDecoder};
use crate::{Extent, SegmentId};

const PAGE_EXTENTS_MAX: usize = 64;

#[derive(Debug, Clone)]
struct ExtentPage {
    encoded: Arc<[u8]>,
    /// The first slot of the segment that holds the page's last extent.
    last_slot: Slot,
    last_offset: Offset,
    max_timestamp: i64,
    bytes: u64,
}

impl ExtentPage {
    fn new(entries: &[Entry]) -> Self {
        let (id, last) = entries.last().expect("a page is not empty");
        Self {
            encoded: codec::encode(entries).into(),
            last_slot: id.first,
            last_offset: last.last_offset,
            max_timestamp: entries.iter().map(|(_, extent)| extent.max_timestamp).fold(i64::MIN, i64::max),
            bytes: bytes_of(entries),
        }
    }

    fn entries(&self) -> PageDecoder<'_> {
        PageDecoder::new(&self.encoded)
    }
}

fn bytes_of(entries: &[Entry]) -> u64 {
    entries.iter().map(|(_, extent)| extent.bytes).sum()
}

/// A list of extents with their segment ids. It holds either the extents of one partition, or those of one segment. Methods that take an
/// offset or a slot require a partition's list, which is sorted by both.
///
/// A clone shares the pages, so it is a snapshot whose cost does not depend on the length.
#[derive(Debug, Clone, Default)]
pub struct ExtentList {
    pages: Arc<VecDeque<ExtentPage>>,
    /// The newest extents. They stay unencoded until they fill a page.
    tail: Vec<Entry>,
    bytes: u64,
}

impl ExtentList {
    /// Builds the list for a segment's directory. Nothing will be appended to it, so all extents are encoded.
    pub fn of_segment(id: SegmentId, extents: &[Extent]) -> Self {
        let entries: Vec<Entry> = extents.iter().map(|extent| (id, *extent)).collect();
        let pages: VecDeque<ExtentPage> = entries.chunks(PAGE_EXTENTS_MAX).map(ExtentPage::new).collect();
        Self { pages: Arc::new(pages), tail: Vec::new(), bytes: bytes_of(&entries) }
    }

    /// Appends an extent.
    pub fn push(&mut self, id: SegmentId, extent: Extent) {
        self.bytes += extent.bytes;
        self.tail.push((id, extent));
        if self.tail.len() >= PAGE_EXTENTS_MAX {
            Arc::make_mut(&mut self.pages).push_back(ExtentPage::new(&self.tail));
            self.tail.clear();
        }
    }

    /// Returns the total size of the batches in all extents.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the list's heap usage in bytes, without the allocator's overhead.
    pub fn memory_bytes(&self) -> usize {
        let encoded: usize = self.pages.iter().map(|page| page.encoded.len() + size_of::<[usize; 2]>()).sum();
        encoded + self.pages.capacity() * size_of::<ExtentPage>() + self.tail.capacity() * size_of::<Entry>()
    }

    /// Returns the first extent.
    pub fn first(&self) -> Option<(SegmentId, Extent)> {
        self.iter().next()
    }

    /// Iterates over all extents.
    pub fn iter(&self) -> ExtentIter<'_> {
        self.iter_pages(0)
    }

    /// Iterates over the extents that end at or after `offset`.
    pub fn iter_from_offset(&self, offset: Offset) -> ExtentIter<'_> {
        let mut iter = self.iter_pages(self.page_index_for_offset(offset));
        iter.peeked = iter.find(|(_, extent)| extent.last_offset >= offset);
        iter
    }

    /// Iterates over the extents in segments that start at or after `slot`.
    pub fn iter_from_slot(&self, slot: Slot) -> ExtentIter<'_> {
        let mut iter = self.iter_pages(self.pages.partition_point(|page| page.last_slot < slot));
        iter.peeked = iter.find(|(id, _)| id.first >= slot);
        iter
    }

    /// Returns the total size of the extents that end before `offset`.
    pub fn bytes_before(&self, offset: Offset) -> u64 {
        let page_index = self.page_index_for_offset(offset);
        let last_page = self.iter_pages(page_index).take_while(|(_, extent)| extent.last_offset < offset);
        let full_pages_bytes: u64 = self.pages.range(..page_index).map(|page| page.bytes).sum();
        full_pages_bytes + last_page.map(|(_, extent)| extent.bytes).sum::<u64>()
    }

    /// Returns the largest timestamp of the extents that end within `offsets`, or `None` if there are no such extents.
    pub fn max_timestamp(&self, offsets: Range<Offset>) -> Option<i64> {
        let (first, last) =
            (self.page_index_for_offset(offsets.start), self.page_index_for_offset(offsets.end));
        let at_edge = |at: usize| -> Option<i64> {
            let entries = self.iter_pages(at).take(PAGE_EXTENTS_MAX);
            let inside = entries.filter(|(_, extent)| offsets.contains(&extent.last_offset));
            inside.map(|(_, extent)| extent.max_timestamp).max()
        };
        let between = self.pages.range((first + 1).min(last)..last).map(|page| page.max_timestamp).max();
        at_edge(first).max(between).max(at_edge(last))
    }

    /// Returns the first extent that ends at or after `offset`, and whose largest timestamp is at least `timestamp`.
    pub fn find_timestamp(&self, offset: Offset, timestamp: i64) -> Option<(SegmentId, Extent)> {
        let pages = self
            .pages
            .range(self.page_index_for_offset(offset)..)
            .filter(|page| page.max_timestamp >= timestamp);
        let mut entries = pages.flat_map(ExtentPage::entries).chain(self.tail.iter().copied());
        entries.find(|(_, extent)| extent.last_offset >= offset && extent.max_timestamp >= timestamp)
    }

    /// Returns the byte range of the extent that contains `position`. Assumes that the extents' batches are stored contiguously from
    /// position 0.
    pub fn span_at(&self, position: u64) -> Option<Range<u64>> {
        let (mut at, mut start) = (0, 0);
        while let Some(page) = self.pages.get(at).filter(|page| start + page.bytes <= position) {
            (at, start) = (at + 1, start + page.bytes);
        }
        for (_, extent) in self.iter_pages(at) {
            if position < start + extent.bytes {
                return Some(start..start + extent.bytes);
            }
            start += extent.bytes;
        }
        None
    }

    /// Returns a partition's extent in a segment's list, and the total size of the extents before it.
    pub fn find_partition(&self, partition: PartitionId) -> Option<(u64, Extent)> {
        let is_reached =
            |page: &ExtentPage| page.entries().next().is_some_and(|(_, first)| first.partition <= partition);
        let at = self.pages.partition_point(is_reached).saturating_sub(1);
        let mut start: u64 = self.pages.range(..at).map(|page| page.bytes).sum();
        for (_, extent) in self.iter_pages(at).take_while(|(_, extent)| extent.partition <= partition) {
            if extent.partition == partition {
                return Some((start, extent));
            }
            start += extent.bytes;
        }
        None
    }

    /// Removes the extents that end before an offset.
    pub fn remove_before(&mut self, offset: Offset) {
        if self.first().is_none_or(|(_, extent)| extent.last_offset >= offset) {
            return;
        }
        self.bytes -= self.bytes_before(offset);
        let (removed_pages, is_kept) =
            (self.page_index_for_offset(offset), |entry: &Entry| entry.1.last_offset >= offset);
        let pages = Arc::make_mut(&mut self.pages);
        pages.drain(..removed_pages);
        match pages.front_mut() {
            Some(page) => {
                let kept: Vec<Entry> = page.entries().filter(is_kept).collect();
                *page = ExtentPage::new(&kept);
            }
            None => self.tail.retain(is_kept),
        }
    }

    /// Calls `change` to edit the extents in segments that start within `slots`. `change` also receives some neighboring extents, and must
    /// preserve the order.
    pub fn edit<R>(
        &mut self,
        slots: RangeInclusive<Slot>,
        change: impl FnOnce(&mut Vec<(SegmentId, Extent)>) -> R,
    ) -> R {
        let pages = Arc::make_mut(&mut self.pages);
        // Include the preceding page, so that pages that shrink are merged.
        let start = pages.partition_point(|page| page.last_slot < *slots.start()).saturating_sub(1);
        let last = pages.partition_point(|page| page.last_slot <= *slots.end());
        let (has_tail, end) = (last == pages.len(), pages.len().min(last + 1));
        let mut entries: Vec<Entry> = Vec::new();
        for page in pages.drain(start..end) {
            entries.extend(page.entries());
        }
        if has_tail {
            entries.append(&mut self.tail);
        }
        self.bytes -= bytes_of(&entries);
        let result = change(&mut entries);
        self.bytes += bytes_of(&entries);
        if has_tail {
            let full = entries.len() - entries.len() % PAGE_EXTENTS_MAX;
            self.tail.extend(entries.drain(full..));
        }
        for (at, chunk) in (start..).zip(entries.chunks(PAGE_EXTENTS_MAX)) {
            pages.insert(at, ExtentPage::new(chunk));
        }
        result
    }

    /// Returns the index of the first page that ends at or after `offset`, or the number of pages if there is none.
    fn page_index_for_offset(&self, offset: Offset) -> usize {
        self.pages.partition_point(|page| page.last_offset < offset)
    }

    fn iter_pages(&self, first: usize) -> ExtentIter<'_> {
        let (pages, tail) = (self.pages.range(first..), self.tail.iter());
        ExtentIter { peeked: None, page: PageDecoder::new(&[]), pages, tail }
    }
}

impl FromIterator<(SegmentId, Extent)> for ExtentList {
    fn from_iter<I: IntoIterator<Item = (SegmentId, Extent)>>(entries: I) -> Self {
        let mut list = Self::default();
        for (id, extent) in entries {
            list.push(id, extent);
        }
        list
    }
}

/// An iterator over the extents of an [`ExtentList`], in order. It decodes pages lazily.
#[derive(Debug)]
pub struct ExtentIter<'a> {
    peeked: Option<Entry>,
    page: PageDecoder<'a>,
    pages: vec_deque::Iter<'a, ExtentPage>,
    tail: slice::Iter<'a, Entry>,
}

impl Iterator for ExtentIter<'_> {
    type Item = (SegmentId, Extent);

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(entry) = self.peeked.take().or_else(|| self.page.next()) {
            return Some(entry);
        }
        match self.pages.next() {
            Some(page) => {
                self.page = page.entries();
                self.page.next()
            }
            None => self.tail.next().copied(),
        }
    }
}
