//! The cached names of one directory, and how much of its listing they cover.

use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use crate::wire::metadata::ListedRange;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The estimated memory of a cached name, without its text.
const NAME_OVERHEAD_BYTES: usize = 72;

/// What is known about a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum NameState {
    File(InodeId),
    Directory(InodeId),
    Absent,
    Unknown,
}

impl NameState {
    pub fn inode(self) -> Option<InodeId> {
        match self {
            NameState::File(inode) | NameState::Directory(inode) => Some(inode),
            NameState::Absent | NameState::Unknown => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct CachedNames {
    /// The names in the order of a listing, in which a subdirectory's name ends with a slash.
    ///
    /// An unknown name in the listed part has both forms, because it could be either.
    states: BTreeMap<Box<[u8]>, NameState>,
    /// The last text of the listed part, in which missing names are absent. `None` means that the
    /// whole directory is listed.
    listed_through: Option<NameBytes>,
    bytes: usize,
}

impl CachedNames {
    pub fn new() -> CachedNames {
        CachedNames {
            states: BTreeMap::new(),
            listed_through: Some(NameBytes::default()),
            bytes: 0,
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the text after which the directory is not listed, or `None` if all of it is.
    pub fn listed_through(&self) -> Option<&NameBytes> {
        self.listed_through.as_ref()
    }

    pub fn is_listed(&self, text: &[u8]) -> bool {
        self.listed_through.as_deref().is_none_or(|last| text <= last)
    }

    pub fn get(&self, name: &[u8]) -> NameState {
        if let Some(state) = self.states.get(name) {
            return *state;
        }

        let directory_text = with_slash(name);
        match self.states.get(&directory_text) {
            Some(state) => *state,
            None if self.is_listed(&directory_text) => NameState::Absent,
            None => NameState::Unknown,
        }
    }

    pub fn set(&mut self, name: &[u8], state: NameState) {
        let directory_text = with_slash(name);
        self.remove_text(name);
        self.remove_text(&directory_text);

        match state {
            NameState::Absent if self.is_listed(&directory_text) => {}
            NameState::Unknown if !self.is_listed(name) => {}
            NameState::File(_) | NameState::Absent => self.insert_text(name.into(), state),
            NameState::Directory(_) => self.insert_text(directory_text, state),
            NameState::Unknown => {
                self.insert_text(name.into(), state);
                self.insert_text(directory_text, state);
            }
        }
    }

    /// Extends the listed part by a range whose entries were all just set, if the two adjoin.
    pub fn handle_listed(&mut self, range: ListedRange) {
        if !self.is_listed(&range.after) {
            return;
        }

        // The range has no other entries, so its unknown names are absent.
        let is_in_range = |text: &[u8]| range.through.as_deref().is_none_or(|last| text <= last);
        let unknown_texts: Vec<Box<[u8]>> = self
            .after(&range.after)
            .take_while(|(text, _)| is_in_range(text))
            .filter(|(_, state)| *state == NameState::Unknown)
            .map(|(text, _)| text.into())
            .collect();
        for text in unknown_texts {
            self.remove_text(&text);
        }

        if range.through.as_deref().is_none_or(|last| !self.is_listed(last)) {
            self.listed_through = range.through;
        }
    }

    /// Returns the names after a text, except absent ones, in the order of a listing.
    pub fn after<'n>(
        &'n self,
        text: &[u8],
    ) -> impl Iterator<Item = (&'n [u8], NameState)> + use<'n> {
        let states = self.states.range::<[u8], _>((Bound::Excluded(text), Bound::Unbounded));
        states
            .map(|(text, state)| (&**text, *state))
            .filter(|(_, state)| *state != NameState::Absent)
    }

    fn insert_text(&mut self, text: Box<[u8]>, state: NameState) {
        self.bytes += NAME_OVERHEAD_BYTES + text.len();
        self.states.insert(text, state);
    }

    fn remove_text(&mut self, text: &[u8]) {
        if self.states.remove(text).is_some() {
            self.bytes -= NAME_OVERHEAD_BYTES + text.len();
        }
    }
}

fn with_slash(name: &[u8]) -> Box<[u8]> {
    [name, b"/"].concat().into()
}
