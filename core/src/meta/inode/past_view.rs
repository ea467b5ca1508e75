//! Shows the state as a snapshot has it, so that lookups, listings and pages of extents work on snapshots too.
//!
//! A key has the value of its first past row at or after the snapshot, or else its live value. The root is where it is now, and the
//! directories above it are the live ones. So names and rights are found as usual.

use super::{inodes, past};
use crate::format::FormatLevel;
use crate::id::{CommitNumber, InodeId};
use crate::limit::DEPTH_MAX;
use crate::meta::record::{InodeRecord, PastKey};
use crate::meta::state::{GRANTS, INODES, PAST};
use crate::meta::table::{Key, Pairs, Record, StateError, StateReader};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Follows a key in a bound that lies after all past rows of that key.
const AFTER_ALL_ROWS: [u8; 10] = [u8::MAX; 10];

/// Identifies a snapshot, and says of which root it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    pub root: InodeId,
    /// With [`past::NOW`], this is the root as it is now.
    pub number: CommitNumber,
}

/// The state as one snapshot has it.
pub struct PastView<'v> {
    live: &'v dyn StateReader,
    snapshot: Snapshot,
    /// For the directories that were looked up, whether they are at or below the root now.
    inside: RefCell<BTreeMap<InodeId, bool>>,
}

impl<'v> PastView<'v> {
    pub fn new(live: &'v dyn StateReader, snapshot: Snapshot) -> PastView<'v> {
        PastView { live, snapshot, inside: RefCell::default() }
    }

    /// Returns the value that a past row gives to a key, if there is such a row.
    fn saved(&self, key: &PastKey) -> Result<Option<Option<Vec<u8>>>, StateError> {
        let Snapshot { root, number } = self.snapshot;
        Ok(past::rows(key, root, number..=past::NOW).rows(self.live, 1)?.pop().map(|(_, row)| row.value))
    }

    /// A directory that has left the root through the trash may have been filled elsewhere. No past row records that.
    fn is_inside(&self, directory: InodeId) -> Result<bool, StateError> {
        if let Some(known) = self.inside.borrow().get(&directory) {
            return Ok(*known);
        }
        let is_inside = leads_to(self.live, directory, self.snapshot.root)?;
        self.inside.borrow_mut().insert(directory, is_inside);
        Ok(is_inside)
    }

    fn inode(&self, id: InodeId) -> Result<Option<Vec<u8>>, StateError> {
        let root = self.snapshot.root;
        let saved = self.saved(&PastKey::Inode(id))?;
        if let Some(Some(value)) = &saved {
            if id != root {
                return Ok(Some(value.clone()));
            }
            let then = InodeRecord::from_bytes(value).ok_or_else(|| INODES.damaged(id))?;
            return Ok(Some(
                InodeRecord { place: inodes::referred(self.live, id)?.place, ..then }.to_bytes(FormatLevel::NEWEST),
            ));
        }
        let Some(value) = self.live.get(&INODES.encode(&id))? else { return Ok(None) };
        let record = InodeRecord::from_bytes(&value).ok_or_else(|| INODES.damaged(id))?;
        let is_unchanged = match record.first_link() {
            Some(link) if saved.is_none() => self.is_inside(link.directory)?,
            _ => false,
        };
        let is_shown = is_unchanged || record.directory().is_some() && leads_to(self.live, root, id)?;
        Ok(is_shown.then_some(value))
    }

    /// The present grants count on the root and above it, and on the directories that were marked then and are in the tree now.
    fn has_grants(&self, directory: InodeId) -> Result<bool, StateError> {
        Ok(leads_to(self.live, self.snapshot.root, directory)?
            || INODES.get(self, directory)?.is_some_and(|then| then.is_marked())
                && INODES.get(self.live, directory)?.is_some_and(|now| now.links() > 0))
    }

    /// Returns true if the live rows with keys like this one count where no past row hides them.
    fn shows_live(&self, key: &[u8]) -> Result<bool, StateError> {
        match key.split_first() {
            Some((table, mut rest)) if *table == PastKey::TABLES[0] => {
                InodeId::read(&mut rest).map_or(Ok(false), |directory| self.is_inside(directory))
            }
            _ => Ok(true),
        }
    }

    /// Returns the first key within two bounds that has past rows in any root.
    fn next_saved(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<PastKey>, StateError> {
        let bound = |key: &[u8], is_after: bool| {
            [&[PAST.number()][..], key, if is_after { &AFTER_ALL_ROWS[..] } else { &[] }].concat()
        };
        let [start, end] = [(start, false), (end, true)].map(|(given, is_end)| match given {
            Bound::Included(key) => bound(key, is_end),
            Bound::Excluded(key) => bound(key, !is_end),
            Bound::Unbounded => bound(&[], is_end),
        });
        let Some((key, value)) = self.live.scan(Bound::Included(&start), Bound::Excluded(&end), 1)?.pop() else {
            return Ok(None);
        };
        Ok(Some(PAST.decode(&key, &value)?.0.0))
    }
}

impl StateReader for PastView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        if let Some(mut rest) = key.strip_prefix(&[GRANTS.number()]) {
            let counts = InodeId::read(&mut rest).map_or(Ok(false), |directory| self.has_grants(directory))?;
            return if counts { self.live.get(key) } else { Ok(None) };
        }
        match PastKey::read(&mut { key }) {
            None => self.live.get(key),
            Some(PastKey::Inode(id)) => self.inode(id),
            Some(past) => match self.saved(&past)? {
                Some(value) => Ok(value),
                None if self.shows_live(key)? => self.live.get(key),
                None => Ok(None),
            },
        }
    }

    /// A scan of entries must stay within one directory. Inodes cannot be scanned.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, limit: usize) -> Result<Pairs, StateError> {
        let (Bound::Included(first) | Bound::Excluded(first)) = start else { return self.live.scan(start, end, limit) };
        if first.first().is_none_or(|table| !PastKey::TABLES.contains(table)) {
            return self.live.scan(start, end, limit);
        }
        let (shows_live, mut found, mut start) = (self.shows_live(first)?, Pairs::new(), start.map(<[u8]>::to_vec));
        while found.len() < limit {
            let from = start.as_ref().map(Vec::as_slice);
            let saved = self.next_saved(from, end)?.map(|key| key.live());
            if shows_live {
                found.extend(self.live.scan(
                    from,
                    saved.as_deref().map_or(end, Bound::Excluded),
                    limit - found.len(),
                )?);
            }
            let Some(key) = saved.filter(|_| found.len() < limit) else { break };
            found.extend(self.get(&key)?.map(|value| (key.clone(), value)));
            start = Bound::Excluded(key);
        }
        Ok(found)
    }
}

/// Returns true if `above` is `directory`, or a directory above it.
fn leads_to(view: &dyn StateReader, mut directory: InodeId, above: InodeId) -> Result<bool, StateError> {
    // There are more levels only if directories contain each other.
    for _ in 0..=DEPTH_MAX {
        if directory == above {
            return Ok(true);
        }
        let Some(link) = inodes::get(view, directory)?.and_then(|record| record.first_link().cloned()) else {
            return Ok(false);
        };
        directory = link.directory;
    }
    Err(INODES.damaged(directory).into())
}
