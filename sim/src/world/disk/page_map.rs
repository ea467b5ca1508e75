//! The pages of a file, by page number.
//!
//! Pages are grouped in blocks. Copies of the map share a block until one of the copies writes to
//! it. The inspector copies disks often, so copying must be cheap.

use super::page::{FilePage, ZEROES};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const BLOCK_PAGES: u64 = 128;

type Block = [Option<Arc<FilePage>>; BLOCK_PAGES as usize];

/// Blocks of pages by block number. Page `n` is in block `n / BLOCK_PAGES`.
#[derive(Clone, Default)]
pub(super) struct PageMap(BTreeMap<u64, Arc<Block>>);

impl PageMap {
    pub fn get(&self, number: u64) -> Option<&Arc<FilePage>> {
        self.0.get(&(number / BLOCK_PAGES))?[(number % BLOCK_PAGES) as usize].as_ref()
    }

    pub fn insert(&mut self, number: u64, page: Arc<FilePage>) {
        *self.slot(number) = Some(page);
    }

    /// Returns a page for writing. If the page is missing, creates it with zeroes.
    pub fn get_or_insert(&mut self, number: u64) -> &mut FilePage {
        Arc::make_mut(self.slot(number).get_or_insert_with(|| Arc::new(ZEROES.clone())))
    }

    /// Returns a page for writing, or `None` if the page does not exist.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut FilePage> {
        self.get(number)?;
        Some(self.get_or_insert(number))
    }

    pub fn remove(&mut self, number: u64) {
        if self.get(number).is_none() {
            return;
        }
        *self.slot(number) = None;

        // Drop the block if that was its last page.
        let block = number / BLOCK_PAGES;
        if self.0[&block].iter().all(Option::is_none) {
            self.0.remove(&block);
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &Arc<FilePage>)> {
        self.range(0..u64::MAX)
    }

    /// Returns the existing pages whose numbers are in `range`.
    pub fn range(
        &self,
        range: Range<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &Arc<FilePage>)> {
        let first_block = range.start / BLOCK_PAGES;
        let end_block = range.end.div_ceil(BLOCK_PAGES).max(first_block);

        self.0
            .range(first_block..end_block)
            .flat_map(|(block, pages)| {
                let slots = pages.iter().enumerate();
                slots.filter_map(move |(index, page)| {
                    Some((block * BLOCK_PAGES + index as u64, page.as_ref()?))
                })
            })
            .filter(move |(number, _)| range.contains(number))
    }

    /// Returns the highest number of any existing page.
    pub fn last(&self) -> Option<u64> {
        self.iter().next_back().map(|(number, _)| number)
    }

    /// Returns a page's slot for writing. Creates its block, or copies the block if it is shared.
    fn slot(&mut self, number: u64) -> &mut Option<Arc<FilePage>> {
        let block =
            self.0.entry(number / BLOCK_PAGES).or_insert_with(|| Arc::new([const { None }; _]));
        &mut Arc::make_mut(block)[(number % BLOCK_PAGES) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_does_not_see_later_changes() {
        // A block has 128 pages, so these pages are in three blocks.
        let mut map = PageMap::default();
        for number in [0, 5, 127, 128, 1000] {
            map.get_or_insert(number).write(0, &[1]);
        }

        let copy = map.clone();
        map.get_mut(127).unwrap().write(0, &[2]);
        map.remove(128);
        assert!(map.get_mut(128).is_none() && map.get(128).is_none());

        let numbers = |map: &PageMap| map.iter().map(|(number, _)| number).collect::<Vec<_>>();
        assert_eq!(
            (numbers(&map), numbers(&copy)),
            (vec![0, 5, 127, 1000], vec![0, 5, 127, 128, 1000])
        );
        assert_eq!(map.range(5..1000).map(|(number, _)| number).collect::<Vec<_>>(), [5, 127]);
        assert_eq!((map.last(), PageMap::default().last()), (Some(1000), None));

        // Only the page that was written is no longer shared with the copy.
        let is_shared = |number| Arc::ptr_eq(map.get(number).unwrap(), copy.get(number).unwrap());
        assert_eq!([0, 5, 127, 1000].map(is_shared), [true, true, false, true]);
        assert_eq!([map.get(127), copy.get(127)].map(|page| page.unwrap().bytes()[0]), [2, 1]);
    }
}
