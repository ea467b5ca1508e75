//! Finds files in snapshots, and describes them for clients.
//!
//! A client sees such a file under [another id](InodeId::in_snapshots), and the number of the snapshot is its revision. So it reads
//! and copies the file with the usual requests, and cannot change the live file by mistake.

use super::past_view::{PastView, Snapshot};
use super::requester::Requester;
use super::{description, inodes, past};
use crate::id::{BlobNumber, CommitNumber, InodeId, Revision};
use crate::limit::JUDGED_LINKS_MAX;
use crate::meta::blob::uses;
use crate::meta::record::{InodeRecord, VersionLayout};
use crate::meta::state::{ENTRIES, INODES, LINKS, ROOTS, SHARES, SNAPSHOTS};
use crate::meta::table::{StateError, StateReader};
use crate::model::{ListEntry, Right, Rights, SNAPSHOTS_DIRECTORY};
use crate::name::{FileName, NameBytes};
use std::collections::BTreeSet;

/// Maximum number of past rows that are read to find the references of a blob.
pub const PAST_USES_READ_MAX: usize = 64;

/// A file or directory as a snapshot has it.
pub struct PastFile {
    pub snapshot: Snapshot,
    /// Its id in the tree.
    pub inode: InodeId,
    pub record: InodeRecord,
}

impl PastFile {
    pub fn read(view: &dyn StateReader, snapshot: Snapshot, inode: InodeId) -> Result<Option<PastFile>, StateError> {
        let record = INODES.get(&PastView::new(view, snapshot), inode)?;
        Ok(record.map(|record| PastFile { snapshot, inode, record }))
    }

    /// Reads a file or directory that an entry of a snapshot refers to.
    pub fn referred(view: &PastView<'_>, snapshot: Snapshot, inode: InodeId) -> Result<PastFile, StateError> {
        Ok(PastFile { snapshot, inode, record: inodes::referred(view, inode)? })
    }

    /// Finds the file of a revision that a client has got from a snapshot. Returns `None` for any other revision.
    pub fn of_revision(
        view: &dyn StateReader,
        Revision { inode, commit }: Revision,
    ) -> Result<Option<PastFile>, StateError> {
        let info = if inode.is_in_snapshots() { SNAPSHOTS.get(view, commit)? } else { None };
        let file =
            info.map(|info| PastFile::read(view, Snapshot { root: info.root, number: commit }, inode.original()));
        Ok(file.transpose()?.flatten().filter(|file| file.record.version().is_some()))
    }

    /// Returns the revision under which clients see it.
    pub fn revision(&self) -> Revision {
        Revision { inode: self.inode.in_snapshots(), commit: self.snapshot.number }
    }

    pub fn view<'v>(&self, live: &'v dyn StateReader) -> PastView<'v> {
        PastView::new(live, self.snapshot)
    }

    /// Returns the rights of `requester`, which never allow a change.
    pub fn rights(&self, view: &dyn StateReader, requester: &Requester) -> Result<Rights, StateError> {
        let past = self.view(view);
        let mut rights = requester.at_first_name(&past, self.inode, &self.record)?;
        // Try the file's other hard links, because a later grant may cover only one of them. Only names that the live file still has
        // can be found.
        if self.record.links() > 1 && !rights.has(Right::Read) {
            let key = |directory| (self.inode, InodeId(directory), NameBytes::default());
            let others = LINKS.range(key(0)..key(u64::MAX)).keys(view, JUDGED_LINKS_MAX)?;
            let first = INODES.get(view, self.inode)?.and_then(|live| live.first_link().cloned());
            let others = others.into_iter().map(|(_, directory, component)| (directory, component));
            for name in others.chain(first.map(|link| (link.directory, link.component))) {
                if ENTRIES.get(&past, name.clone())?.is_some_and(|target| target.inode() == self.inode) {
                    rights = rights | requester.in_directory(&past, name.0)? & Right::Read.into();
                }
            }
        }
        Ok(rights & (Right::List | Right::Read))
    }

    /// Returns true if the file has bytes of a blob.
    pub fn keeps(&self, view: &dyn StateReader, blob: BlobNumber) -> Result<bool, StateError> {
        let Some(version) = self.record.version() else { return Ok(false) };
        Ok(match version.layout {
            VersionLayout::Whole(own) => own == blob,
            VersionLayout::Extents(_) => {
                SHARES.get(&self.view(view), (version.created, blob))?.is_some_and(|share| share.current > 0)
            }
        })
    }

    /// Returns its first name below the root. That of a directory ends with a slash, and that of the root is empty.
    pub fn name_below_root(&self, view: &dyn StateReader) -> Result<NameBytes, StateError> {
        let whole = description::whole_name_of(&self.view(view), self.inode, &self.record)?;
        let slash: &[u8] = if self.record.directory().is_some() { b"/" } else { b"" };
        let whole = NameBytes::concat(&[&whole, slash]);
        Ok(whole
            .get(prefix_of(view, self.snapshot.root)?.len()..)
            .filter(|_| self.inode != self.snapshot.root)
            .unwrap_or_default()
            .into())
    }

    /// Returns the whole name that it would have in the tree if it were restored.
    pub fn former_name(&self, view: &dyn StateReader) -> Result<FileName, StateError> {
        description::name_of(&self.view(view), self.inode, &self.record)
    }

    /// Returns the whole name under which it can be read, or its number if that would be too long.
    pub fn name(&self, view: &dyn StateReader) -> Result<FileName, StateError> {
        let (root, snapshot) =
            (prefix_of(view, self.snapshot.root)?, SNAPSHOTS.referred(view, self.snapshot.number)?.name);
        let parts =
            [&root, SNAPSHOTS_DIRECTORY.as_bytes(), b"/", snapshot.as_bytes(), b"/", &self.name_below_root(view)?];
        Ok(FileName::new(NameBytes::concat(&parts).without_slash())
            .unwrap_or_else(|_| FileName::of_nameless(self.inode)))
    }

    /// Describes it for a client. The root of a snapshot is its own parent.
    pub fn entry(self, name: FileName) -> ListEntry {
        let mut entry = description::entry(self.inode.in_snapshots(), name, self.record);
        match &mut entry {
            ListEntry::File(file) => file.commit = self.snapshot.number,
            ListEntry::Directory(directory) => {
                let parent = if self.inode == self.snapshot.root { self.inode } else { directory.parent };
                (directory.parent, *directory.snapshot) = (parent.in_snapshots(), Some(self.snapshot.number));
            }
        }
        entry
    }
}

/// Returns the whole name of a directory with a slash, or nothing for the root of the tree.
pub fn prefix_of(view: &dyn StateReader, directory: InodeId) -> Result<NameBytes, StateError> {
    let link = inodes::referred(view, directory)?.first_link().cloned();
    Ok(link.map(|link| description::whole_name(view, &link)).transpose()?.map(|name| name.prefix()).unwrap_or_default())
}

/// Returns the snapshots in which a file differs from the next one that has it, or from the live file.
fn changes_of(
    view: &dyn StateReader,
    inode: InodeId,
    found: &mut BTreeSet<(Snapshot, InodeId)>,
) -> Result<(), StateError> {
    for (root, numbers) in past::numbers_of_inode(view, inode)? {
        for number in numbers.0 {
            found.extend(covered_by(view, Snapshot { root, number })?.map(|snapshot| (snapshot, inode)));
        }
    }
    Ok(())
}

/// Returns the newest snapshot that can read a past row. That is the row's own snapshot, unless it is being deleted.
pub fn covered_by(view: &dyn StateReader, Snapshot { root, number }: Snapshot) -> Result<Option<Snapshot>, StateError> {
    Ok(ROOTS.referred(view, root)?.newest_before(CommitNumber(number.0 + 1)).map(|number| Snapshot { root, number }))
}

/// Returns the files in snapshots that keep a blob, the newest first. `users` are files whose live versions use it: a snapshot reads
/// their live extents until these change. If several snapshots of a root have the same version and redundancy, only the newest is returned.
pub fn references_of(view: &dyn StateReader, blob: BlobNumber, users: &[InodeId]) -> Result<Vec<PastFile>, StateError> {
    let (mut candidates, mut files) = (BTreeSet::new(), BTreeSet::from_iter(users.iter().copied()));
    for (_, root, inode, number) in uses::past_uses(blob, InodeId(0)).keys(view, PAST_USES_READ_MAX)? {
        candidates.extend(covered_by(view, Snapshot { root, number })?.map(|snapshot| (snapshot, inode)));
        files.insert(inode);
    }
    files.into_iter().try_for_each(|inode| changes_of(view, inode, &mut candidates))?;
    let (mut references, mut seen) = (Vec::new(), BTreeSet::new());
    for (snapshot, inode) in candidates.into_iter().rev() {
        let Some(file) = PastFile::read(view, snapshot, inode)? else { continue };
        let kind = file.record.version().map(|version| (snapshot.root, version.created, file.record.redundancy()));
        if !seen.contains(&kind) && file.keeps(view, blob)? {
            seen.insert(kind);
            references.push(file);
        }
    }
    Ok(references)
}

/// Returns true if a snapshot has a blob in a file, and lets `requester` read the file.
pub fn can_read_blob(
    view: &dyn StateReader,
    requester: &Requester,
    inode: InodeId,
    blob: BlobNumber,
) -> Result<bool, StateError> {
    let mut roots = BTreeSet::from_iter(past::former_roots(view, inode)?);
    if let Some(link) = INODES.get(view, inode)?.as_ref().and_then(InodeRecord::first_link) {
        roots.extend(past::find_roots(view, link.directory)?);
    }
    for root in roots {
        for number in ROOTS.referred(view, root)?.snapshots.into_iter().rev() {
            if let Some(file) = PastFile::read(view, Snapshot { root, number }, inode)?
                && file.keeps(view, blob)?
                && file.rights(view, requester)?.has(Right::Read)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
