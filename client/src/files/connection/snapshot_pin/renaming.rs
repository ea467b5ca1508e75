//! Replaces a snapshot's name in the paths of requests and replies.

use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::{FileName, InvalidName, NameBytes};
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    DirectoryInfo, EntryPage, FileInfo, FileTarget, FindEntry, FoundEntry, ListEntry, ListFiles,
    ListInSnapshot, ListLevel, OpenEntry, OpenedEntry, PassedName, StatFile,
};

/// Two paths of one snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renaming<'p> {
    pub from: &'p FileName,
    pub to: &'p FileName,
}

/// A request that reads a path, which may lead into a snapshot.
pub(crate) trait PathRequest: Request + Clone {
    /// Returns the full path as a prefix, or `None` if the request starts at an inode.
    fn prefix(&self) -> Option<NameBytes>;

    /// Changes the request's paths. Fails if one becomes too long.
    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName>;
}

/// The reply to a [`PathRequest`].
pub(crate) trait PathReply {
    /// Returns the number of the snapshot that the reply's entries are in, if it has any.
    fn snapshot(&self) -> Option<CommitNumber>;

    /// Changes the reply's paths. Fails if one becomes too long.
    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName>;
}

impl Renaming<'_> {
    fn apply(self, path: &[u8]) -> NameBytes {
        match path.strip_prefix(self.from.as_bytes()) {
            Some(rest) => NameBytes::concat(&[self.to.as_bytes(), rest]),
            None => path.into(),
        }
    }

    fn apply_to_name(self, name: &mut FileName) -> Result<(), InvalidName> {
        if self.from != self.to {
            *name = FileName::new(self.apply(name.as_bytes()))?;
        }
        Ok(())
    }

    fn apply_to_target(self, target: &mut FileTarget) -> Result<(), InvalidName> {
        let FileTarget::Path(path) = target else { return Ok(()) };
        self.apply_to_name(&mut path.name)
    }

    fn apply_to_entries(self, entries: &mut [ListEntry]) -> Result<(), InvalidName> {
        for entry in entries {
            let (ListEntry::File(FileInfo { name, .. })
            | ListEntry::Directory(DirectoryInfo { name, .. })) = entry;
            self.apply_to_name(name)?;
        }
        Ok(())
    }
}

fn prefix_of(target: &FileTarget) -> Option<NameBytes> {
    let FileTarget::Path(path) = target else { return None };
    (path.start == InodeId::ROOT).then(|| path.name.prefix())
}

fn snapshot_of(entries: &[ListEntry]) -> Option<CommitNumber> {
    Some(entries.first()?.in_snapshot()?.commit)
}

/// Implements [`PathRequest`] for requests whose only path is their `target`.
macro_rules! by_target {
    ($($request:ty),*) => {$(
        impl PathRequest for $request {
            fn prefix(&self) -> Option<NameBytes> {
                prefix_of(&self.target)
            }

            fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
                renaming.apply_to_target(&mut self.target)
            }
        }
    )*};
}

by_target!(FindEntry, OpenEntry, StatFile);

impl PathRequest for ListFiles {
    fn prefix(&self) -> Option<NameBytes> {
        Some(self.prefix.clone())
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        self.prefix = renaming.apply(&self.prefix);
        self.after = self.after.as_ref().map(|after| renaming.apply(after));
        Ok(())
    }
}

impl PathRequest for ListLevel {
    fn prefix(&self) -> Option<NameBytes> {
        (self.start == InodeId::ROOT).then(|| self.prefix.clone())
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        self.prefix = renaming.apply(&self.prefix);
        self.after = self.after.as_ref().map(|after| renaming.apply(after));
        Ok(())
    }
}

impl PathRequest for ListInSnapshot {
    fn prefix(&self) -> Option<NameBytes> {
        None
    }

    fn rename(&mut self, _: Renaming<'_>) -> Result<(), InvalidName> {
        Ok(())
    }
}

impl PathReply for FoundEntry {
    fn snapshot(&self) -> Option<CommitNumber> {
        snapshot_of(self.entry.as_slice())
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        renaming.apply_to_entries(self.entry.as_mut_slice())
    }
}

impl PathReply for OpenedEntry {
    fn snapshot(&self) -> Option<CommitNumber> {
        snapshot_of(self.entry.as_slice())
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        renaming.apply_to_entries(self.entry.as_mut_slice())
    }
}

impl PathReply for FileInfo {
    fn snapshot(&self) -> Option<CommitNumber> {
        self.inode.is_in_snapshots().then_some(self.commit)
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        renaming.apply_to_name(&mut self.name)
    }
}

impl PathReply for EntryPage {
    fn snapshot(&self) -> Option<CommitNumber> {
        snapshot_of(&self.entries)
    }

    fn rename(&mut self, renaming: Renaming<'_>) -> Result<(), InvalidName> {
        if let Some(PassedName::Absent(name) | PassedName::TooLong(name)) = &mut self.passed {
            *name = renaming.apply(name);
        }
        renaming.apply_to_entries(&mut self.entries)
    }
}
