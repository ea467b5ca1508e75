//! The content of a file, as written and as synced.

use super::page::{FilePage, PAGE_BYTES, ZEROES};
use super::page_map::PageMap;
use crate::world::random::Random;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a power cut treats a file's unsynced pages and length.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PowerCutMode {
    LoseAll,
    KeepAll,
    /// Each page is independently kept, lost or torn.
    Mixed,
}

/// The content of a file.
///
/// Missing pages contain zeroes. `written` and `synced` share a page from a sync until the next
/// write to that page.
#[derive(Clone, Default)]
pub(super) struct FileContent {
    pub(super) written: PageMap,
    pub(super) synced: PageMap,
    /// Numbers of the pages that the next sync makes durable.
    dirty: BTreeSet<u64>,
    length: u64,
    synced_length: u64,
    length_is_dirty: bool,
    /// Allocated page ranges, as a map from start to exclusive end. Ranges neither overlap nor
    /// touch.
    allocated: BTreeMap<u64, u64>,
    /// Numbers of the pages whose durable content has changed, the oldest change first. Flipped
    /// bits do not count.
    pub(super) journal: Vec<u64>,
    /// Numbers of the pages that the disk cannot read until they are written again.
    pub(super) unreadable: BTreeSet<u64>,
}

impl FileContent {
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the length of the part of the file that exists both now and after a power cut.
    pub fn settled_length(&self) -> u64 {
        self.length.min(self.synced_length)
    }

    /// Reads into `buffer`, up to the end of the file. Returns the number of bytes read.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> usize {
        read_pages(&self.written, self.length, offset, buffer, |page| Cow::Borrowed(page.bytes()))
    }

    /// Reads the synced content into `buffer`, without flipped bits. Returns the number of bytes
    /// read.
    pub fn read_durable(&self, offset: u64, buffer: &mut [u8]) -> usize {
        read_pages(&self.synced, self.synced_length, offset, buffer, FilePage::as_written)
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) {
        let mut position = offset;
        let mut rest = bytes;
        while !rest.is_empty() {
            let number = position / PAGE_BYTES;
            let page_offset = (position % PAGE_BYTES) as usize;
            let count = rest.len().min(PAGE_BYTES as usize - page_offset);

            self.written.get_or_insert(number).write(page_offset, &rest[..count]);
            self.dirty.insert(number);
            self.unreadable.remove(&number);

            position += count as u64;
            rest = &rest[count..];
        }

        self.grow(position);
    }

    /// Extends the file to at least `length` bytes. Never shortens it.
    pub fn grow(&mut self, length: u64) {
        self.length = self.length.max(length);
        // After a failed fsync the file may already be long enough, but its synced length is not.
        self.length_is_dirty |= length > self.synced_length;
    }

    /// Truncates or extends the file to `length` bytes.
    pub fn set_length(&mut self, length: u64) {
        if length < self.length {
            let end_page = length.div_ceil(PAGE_BYTES);
            let truncated_pages: Vec<u64> =
                self.written.range(end_page..u64::MAX).map(|(number, _)| number).collect();
            for number in truncated_pages {
                self.written.remove(number);
                self.dirty.insert(number);
            }

            self.clear_tail(length);
            self.unreadable.split_off(&end_page);
            self.free_from(end_page);
        }

        // Compare with the synced length too, because a failed fsync may have left it behind.
        self.length_is_dirty |= length != self.length || length != self.synced_length;
        self.length = length;
    }

    /// Zeroes the last page beyond `length`, so that old bytes do not reappear if the file grows.
    fn clear_tail(&mut self, length: u64) {
        let number = length / PAGE_BYTES;
        let page_offset = (length % PAGE_BYTES) as usize;
        if page_offset > 0
            && let Some(page) = self.written.get_mut(number)
        {
            page.clear_from(page_offset);
            self.dirty.insert(number);
        }
    }

    /// Returns true if the length has changed since the last sync, or a page was written for the
    /// first time or freed. Preallocated pages count as never written.
    pub fn has_unsynced_metadata(&self) -> bool {
        let is_overwritten = |number: &u64| {
            self.written.get(*number).is_some() && self.synced.get(*number).is_some()
        };
        self.length_is_dirty || !self.dirty.iter().all(is_overwritten)
    }

    /// Makes all unsynced pages and an unsynced length durable.
    pub fn sync(&mut self) {
        for number in std::mem::take(&mut self.dirty) {
            self.journal.push(number);
            self.sync_page(number);
        }

        if std::mem::take(&mut self.length_is_dirty) {
            self.synced_length = self.length;
        }
    }

    fn sync_page(&mut self, number: u64) {
        match self.written.get(number) {
            Some(page) => self.synced.insert(number, page.clone()),
            None => self.synced.remove(number),
        }
    }

    /// Applies the effect of a failed fsync: unsynced pages count as synced, but are not durable.
    pub fn forget_dirty(&mut self) {
        self.dirty.clear();
        self.length_is_dirty = false;
    }

    /// Returns the offset at which the last page with durable content ends.
    pub fn durable_end(&self) -> u64 {
        let end = self.synced.last().map_or(0, |number| (number + 1) * PAGE_BYTES);
        end.min(self.synced_length)
    }

    /// Applies a power cut, which keeps, loses or tears unsynced pages and may lose the length.
    pub fn lose_power(&mut self, random: &mut Random) {
        // In half of all power cuts, either lose all pages or keep all. Independent choices would
        // hardly ever produce these cases.
        let mode = match random.within(0..=3) {
            0 => PowerCutMode::LoseAll,
            1 => PowerCutMode::KeepAll,
            _ => PowerCutMode::Mixed,
        };
        let keep = |random: &mut Random| match mode {
            PowerCutMode::LoseAll => false,
            PowerCutMode::KeepAll => true,
            PowerCutMode::Mixed => random.chance(500_000),
        };

        for number in std::mem::take(&mut self.dirty) {
            self.journal.push(number);
            if mode == PowerCutMode::Mixed && random.chance(250_000) {
                let torn_page = page_or_zeroes(&self.synced, number)
                    .torn(page_or_zeroes(&self.written, number), random);
                self.synced.insert(number, Arc::new(torn_page));
            } else if keep(random) {
                self.sync_page(number);
            }
        }

        if self.length_is_dirty && keep(random) {
            self.synced_length = self.length;
        }

        // Only the durable content survives, along with the record of which pages changed.
        *self = FileContent { journal: std::mem::take(&mut self.journal), ..self.durable() };

        // Allocate all surviving pages again, because the power cut may have undone a truncation.
        let pages: Vec<u64> = self.synced.iter().map(|(number, _)| number).collect();
        for number in pages {
            self.allocate(number * PAGE_BYTES, PAGE_BYTES);
        }
    }

    /// Returns a copy of the file with only its synced content.
    pub fn durable(&self) -> FileContent {
        let mut copy = FileContent {
            written: self.synced.clone(),
            synced: self.synced.clone(),
            allocated: self.allocated.clone(),
            unreadable: self.unreadable.clone(),
            length: u64::MAX,
            ..FileContent::default()
        };

        // Truncate from the maximum length, which drops all data beyond the synced length.
        copy.set_length(self.synced_length);
        copy.sync();
        copy
    }

    /// Returns a copy of the written content. In the copy, all of it is synced.
    pub fn live(&self) -> FileContent {
        FileContent {
            written: self.written.clone(),
            synced: self.written.clone(),
            length: self.length,
            synced_length: self.length,
            allocated: self.allocated.clone(),
            unreadable: self.unreadable.clone(),
            ..FileContent::default()
        }
    }

    pub fn allocated_pages(&self) -> u64 {
        self.allocated.iter().map(|(first, end)| end - first).sum()
    }

    /// Returns how many pages of a range of bytes are not allocated yet.
    pub fn missing_pages(&self, offset: u64, length: u64) -> u64 {
        let (first, end) = page_range(offset, length);
        let overlapping_ranges =
            self.allocated.range(..end).rev().take_while(|(_, other_end)| **other_end > first);
        let allocated_pages: u64 = overlapping_ranges
            .map(|(start, other_end)| (*other_end).min(end) - (*start).max(first))
            .sum();
        (end - first).saturating_sub(allocated_pages)
    }

    /// Allocates all pages of a range of bytes.
    pub fn allocate(&mut self, offset: u64, length: u64) {
        let (mut first, mut end) = page_range(offset, length);
        if first == end {
            return;
        }

        // Merge the new range with all ranges that overlap or touch it.
        let neighbours =
            self.allocated.range(..=end).rev().take_while(|(_, other_end)| **other_end >= first);
        let neighbours: Vec<(u64, u64)> =
            neighbours.map(|(start, other_end)| (*start, *other_end)).collect();
        for (start, other_end) in neighbours {
            self.allocated.remove(&start);
            first = first.min(start);
            end = end.max(other_end);
        }
        self.allocated.insert(first, end);
    }

    /// Fills a range of bytes with zeroes and frees its space. The range must consist of whole
    /// pages.
    pub fn deallocate(&mut self, offset: u64, length: u64) {
        let (first, end) = page_range(offset, length);

        // Include the synced pages: if an fsync failed after an earlier deallocation, they are
        // still on the disk.
        let pages: Vec<u64> = self
            .written
            .range(first..end)
            .chain(self.synced.range(first..end))
            .map(|(number, _)| number)
            .collect();
        for number in pages {
            self.written.remove(number);
            self.dirty.insert(number);
        }
        self.unreadable.retain(|number| !(first..end).contains(number));

        // Free everything from `first` on, and then restore the allocations from `end` on.
        let later_ranges: Vec<(u64, u64)> =
            self.allocated.range(end..).map(|(first, end)| (*first, *end)).collect();
        let last_range_end =
            self.allocated.range(..end).next_back().map(|(_, range_end)| *range_end);
        self.free_from(first);
        self.allocated.extend(later_ranges);
        if let Some(range_end) = last_range_end
            && range_end > end
        {
            self.allocated.insert(end, range_end);
        }
    }

    /// Frees the space of page `first` and of all later pages.
    fn free_from(&mut self, first: u64) {
        self.allocated.split_off(&first);
        // The last remaining range may reach beyond `first`.
        if let Some(mut last) = self.allocated.last_entry() {
            let end = (*last.get()).min(first);
            last.insert(end);
        }
    }
}

/// Reads from a file of `length` bytes into `buffer`, and returns the number of bytes read.
///
/// `view` returns a page's bytes, either with or without its flipped bits.
fn read_pages<'p>(
    pages: &'p PageMap,
    length: u64,
    offset: u64,
    buffer: &mut [u8],
    view: impl Fn(&'p FilePage) -> Cow<'p, [u8]>,
) -> usize {
    let available_bytes =
        usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX).min(buffer.len());

    let mut bytes_read = 0;
    while bytes_read < available_bytes {
        let position = offset + bytes_read as u64;
        let page_offset = (position % PAGE_BYTES) as usize;
        let count = (PAGE_BYTES as usize - page_offset).min(available_bytes - bytes_read);

        let page = view(page_or_zeroes(pages, position / PAGE_BYTES));
        buffer[bytes_read..bytes_read + count]
            .copy_from_slice(&page[page_offset..page_offset + count]);
        bytes_read += count;
    }
    bytes_read
}

fn page_or_zeroes(pages: &PageMap, number: u64) -> &FilePage {
    pages.get(number).map_or(&ZEROES, |page| page)
}

/// Returns the pages that a range of bytes touches: the first page, and the page after the last.
fn page_range(offset: u64, length: u64) -> (u64, u64) {
    let first = offset / PAGE_BYTES;
    (first, if length == 0 { first } else { offset.saturating_add(length).div_ceil(PAGE_BYTES) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_overwrite_leaves_the_metadata_unchanged() {
        let mut file = FileContent::default();
        file.allocate(0, 2 * PAGE_BYTES);
        file.grow(2 * PAGE_BYTES);
        let mut changes_metadata = |change: fn(&mut FileContent)| {
            file.sync();
            change(&mut file);
            file.has_unsynced_metadata()
        };

        assert!(changes_metadata(|file| file.write(0, &[0])));
        assert!(!changes_metadata(|file| file.write(0, &[7])));
        assert!(changes_metadata(|file| file.deallocate(0, PAGE_BYTES)));
        assert!(changes_metadata(|file| file.grow(3 * PAGE_BYTES)));
    }

    #[test]
    fn a_range_that_is_freed_again_after_a_failed_fsync_stays_free() {
        let mut file = FileContent::default();
        let mut buffer = [1];
        file.write(0, &[7]);
        file.sync();

        // Free the page, and simulate a failed fsync.
        file.deallocate(0, PAGE_BYTES);
        file.forget_dirty();

        // Free it again. The durable byte must now read as zero instead of 7.
        file.deallocate(0, PAGE_BYTES);
        file.sync();
        assert_eq!((file.read_durable(0, &mut buffer), buffer), (1, [0]));
    }
}
