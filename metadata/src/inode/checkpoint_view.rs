//! A view for listings in which each mirror target with an open round shows its checkpoint.
//!
//! Everything else is live. The view finds the targets as the listing enters them, so it suits
//! only reads that descend from above.

use super::past_view::{PastView, Snapshot};
use crate::record::PastKey;
use crate::state::{INODES, ROOTS};
use crate::table::{Key, Pairs, ReadScope, StateError, StateReader};
use dfs_core::types::id::InodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

/// The live tree, without the changes of open mirror rounds.
pub struct CheckpointView<'v> {
    live: &'v dyn StateReader,
    /// The checkpoints that the listing has entered, by their roots.
    checkpoints: RefCell<BTreeMap<InodeId, Rc<PastView<'v>>>>,
}

impl<'v> CheckpointView<'v> {
    pub fn new(live: &'v dyn StateReader) -> CheckpointView<'v> {
        CheckpointView { live, checkpoints: RefCell::default() }
    }

    /// Adds the checkpoint of `directory`, if that is a target with an open round.
    fn enter(&self, directory: InodeId) -> Result<(), StateError> {
        if !self.checkpoints.borrow().contains_key(&directory)
            && let Some(record) = ROOTS.get(self.live, directory)?
            && let Some(target) = record.target().filter(|target| target.round.is_some())
            && let Some(checkpoint) = target.checkpoint
        {
            let snapshot = Snapshot { root: directory, number: checkpoint.number };
            let past = PastView::for_listing(self.live, snapshot);
            self.checkpoints.borrow_mut().insert(directory, Rc::new(past));
        }
        Ok(())
    }

    /// Returns the checkpoint that answers for `key`, or `None` if the live tree does.
    fn checkpoint_for(&self, key: &[u8]) -> Result<Option<Rc<PastView<'v>>>, StateError> {
        // The bound of a scan may end before the name, so read only the directory of an entry.
        let inode = match key.split_first() {
            Some((table, mut rest)) if *table == PastKey::TABLES[0] => {
                let directory = InodeId::read(&mut rest);
                directory.map_or(Ok(()), |directory| self.enter(directory))?;
                directory
            }
            Some((table, mut rest)) if *table == INODES.number() => InodeId::read(&mut rest),
            _ => None,
        };
        let Some(inode) = inode else { return Ok(None) };

        for (root, past) in self.checkpoints.borrow().iter() {
            // A checkpoint also shows its ancestors, but none of their entries.
            let is_ancestor = inode != *root && past.leads_to_root(inode)?;
            if !is_ancestor && past.get(&INODES.encode(&inode))?.is_some() {
                return Ok(Some(Rc::clone(past)));
            }
        }
        Ok(None)
    }
}

impl StateReader for CheckpointView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        match self.checkpoint_for(key)? {
            Some(past) => past.get(key),
            None => self.live.get(key),
        }
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        if let Bound::Included(first) | Bound::Excluded(first) = start
            && let Some(past) = self.checkpoint_for(first)?
        {
            return past.scan(start, end, limit);
        }
        self.live.scan(start, end, limit)
    }

    fn note_summary(&self, inode: InodeId) {
        self.live.note_summary(inode);
    }

    fn note_scope(&self, scope: ReadScope) {
        self.live.note_scope(scope);
    }
}
