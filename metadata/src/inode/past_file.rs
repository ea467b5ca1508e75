//! Finds files in snapshots, and describes them for clients.
//!
//! A client sees such a file under [another id](InodeId::in_snapshots), and the number of the
//! snapshot is its revision. So it reads and copies the file with the usual requests, and cannot
//! change the live file by mistake.

use super::past_view::{PastView, Snapshot};
use super::requester::Requester;
use super::{description, inodes, past};
use crate::blob::uses;
use crate::record::{DirectoryState, InodeRecord, VersionLayout};
use crate::state::{ENTRIES, INODES, LINKS, ROOTS, SHARES, SNAPSHOTS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::JUDGED_LINKS_MAX;
use dfs_core::model::{DirectorySetting, ListEntry, Right, Rights, SNAPSHOTS_DIRECTORY};
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use std::collections::BTreeSet;

/// Maximum number of saved snapshot rows that are read to find the references of a blob.
pub const PAST_USES_READ_MAX: usize = 64;

/// A file or directory in a snapshot.
pub struct PastFile {
    pub snapshot: Snapshot,
    /// The inode's id in the live tree.
    pub inode: InodeId,
    pub record: InodeRecord,
}

impl PastFile {
    /// Reads an inode from a snapshot. Returns `None` if the snapshot does not contain it.
    pub fn read(
        view: &dyn StateReader,
        snapshot: Snapshot,
        inode: InodeId,
    ) -> Result<Option<PastFile>, StateError> {
        let record = INODES.get(&PastView::new(view, snapshot), inode)?;
        Ok(record.map(|record| PastFile { snapshot, inode, record }))
    }

    /// Reads an inode that must exist in a snapshot, because a directory entry there points to it.
    pub fn referred(
        view: &PastView<'_>,
        snapshot: Snapshot,
        inode: InodeId,
    ) -> Result<PastFile, StateError> {
        Ok(PastFile { snapshot, inode, record: inodes::referred(view, inode)? })
    }

    /// Finds the file for a revision in a snapshot. Returns `None` for any other revision.
    pub fn of_revision(
        view: &dyn StateReader,
        Revision { inode, commit }: Revision,
    ) -> Result<Option<PastFile>, StateError> {
        if !inode.is_in_snapshots() {
            return Ok(None);
        }
        let Some(info) = SNAPSHOTS.get(view, commit)? else { return Ok(None) };

        let file =
            PastFile::read(view, Snapshot { root: info.root, number: commit }, inode.original())?;
        Ok(file.filter(|file| file.record.version().is_some()))
    }

    /// Returns the revision under which clients see this file.
    pub fn revision(&self) -> Revision {
        Revision { inode: self.inode.in_snapshots(), commit: self.snapshot.number }
    }

    /// Returns a view of the file's snapshot.
    pub fn view<'v>(&self, live: &'v dyn StateReader) -> PastView<'v> {
        PastView::new(live, self.snapshot)
    }

    /// Returns the rights of `requester` on this file: at most to list and to read.
    pub fn rights(
        &self,
        view: &dyn StateReader,
        requester: &Requester,
    ) -> Result<Rights, StateError> {
        let past_view = self.view(view);
        let mut rights =
            in_snapshot(requester, requester.at_first_name(&past_view, self.inode, &self.record)?);

        // Try the file's other hard links, because a later grant may cover only one of them. Only
        // names that the live file still has can be found.
        if self.record.links() > 1 && !rights.has(Right::Read) {
            let key = |directory| (self.inode, InodeId(directory), NameBytes::default());
            let other_links = LINKS.range(key(0)..key(u64::MAX)).keys(view, JUDGED_LINKS_MAX)?;
            let first_link =
                INODES.get(view, self.inode)?.and_then(|live| live.first_link().cloned());
            let other_links =
                other_links.into_iter().map(|(_, directory, component)| (directory, component));

            for name in other_links.chain(first_link.map(|link| (link.directory, link.component))) {
                if ENTRIES
                    .get(&past_view, name.clone())?
                    .is_some_and(|target| target.inode() == self.inode)
                {
                    let other_rights = requester.in_directory(&past_view, name.0)?;
                    rights = rights | (in_snapshot(requester, other_rights) & Right::Read.broad());
                }
            }
        }

        Ok(rights)
    }

    /// Returns true if the file uses any bytes of the blob.
    pub fn keeps(&self, view: &dyn StateReader, blob: BlobNumber) -> Result<bool, StateError> {
        let Some(version) = self.record.version() else { return Ok(false) };
        Ok(match version.layout {
            VersionLayout::Whole(own) => own == blob,
            VersionLayout::Extents(_) => SHARES
                .get(&self.view(view), (version.created, blob))?
                .is_some_and(|share| share.current > 0),
        })
    }

    /// Returns the path of the first link, relative to the snapshot's root.
    ///
    /// A directory's path ends with a slash, and the root's path is empty.
    pub fn name_below_root(&self, view: &dyn StateReader) -> Result<NameBytes, StateError> {
        let full_path = description::path_bytes_of(&self.view(view), self.inode, &self.record)?;
        let slash: &[u8] = if self.record.directory().is_some() { b"/" } else { b"" };
        let full_path = NameBytes::concat(&[&full_path, slash]);

        let root_prefix = prefix_of(view, self.snapshot.root)?;
        if self.inode == self.snapshot.root {
            return Ok(NameBytes::default());
        }
        Ok(full_path.get(root_prefix.len()..).unwrap_or_default().into())
    }

    /// Returns the full path that the file would have if it were restored.
    pub fn former_name(&self, view: &dyn StateReader) -> Result<FileName, StateError> {
        description::name_of(&self.view(view), self.inode, &self.record)
    }

    /// Returns the file's full path through the snapshot, or its number if that path is too long.
    pub fn name(&self, view: &dyn StateReader) -> Result<FileName, StateError> {
        let root = prefix_of(view, self.snapshot.root)?;
        let snapshot = SNAPSHOTS.referred(view, self.snapshot.number)?.name;

        let parts = [
            &root,
            SNAPSHOTS_DIRECTORY.as_bytes(),
            b"/",
            snapshot.as_bytes(),
            b"/",
            &self.name_below_root(view)?,
        ];
        Ok(FileName::new(NameBytes::concat(&parts).without_slash())
            .unwrap_or_else(|_| FileName::of_nameless(self.inode)))
    }

    /// Describes the file or directory for a client. A snapshot's root is its own parent.
    pub fn entry(self, name: FileName) -> ListEntry {
        let settings = self.record.directory().map_or_default(settings_of);
        let mut entry = description::of_record(self.inode.in_snapshots(), name, self.record);
        match &mut entry {
            ListEntry::File(file) => file.commit = self.snapshot.number,
            ListEntry::Directory(directory) => {
                let parent =
                    if self.inode == self.snapshot.root { self.inode } else { directory.parent };
                directory.parent = parent.in_snapshots();
                directory.snapshot = Some(self.snapshot.number);
                directory.past_settings = settings;
            }
        }
        entry
    }
}

/// Returns what the rights from grants allow in a snapshot: at most to list and to read.
///
/// A gateway reaches a snapshot only where a mirror's target serves it as the current state.
pub fn in_snapshot(requester: &Requester, rights: Rights) -> Rights {
    let rights = if requester.is_signed() { rights } else { rights.on_history() };
    rights & (Right::List.broad() | Right::Read.broad())
}

/// Returns the kinds of settings that a directory has.
fn settings_of(
    DirectoryState { marks, redundancy, class, .. }: DirectoryState,
) -> Vec<DirectorySetting> {
    let settings = [
        marks.has_grants.then_some(DirectorySetting::Grants),
        (marks.has_quota || marks.has_account).then_some(DirectorySetting::Quota),
        marks.is_bucket.then_some(DirectorySetting::Bucket),
        redundancy.map(|_| DirectorySetting::Replication),
        class.map(|_| DirectorySetting::Class),
    ];
    settings.into_iter().flatten().collect()
}

/// Returns a directory's full path with a trailing slash. The root's path is empty.
pub fn prefix_of(view: &dyn StateReader, directory: InodeId) -> Result<NameBytes, StateError> {
    let record = inodes::referred(view, directory)?;
    let Some(link) = record.first_link() else { return Ok(NameBytes::default()) };
    Ok(description::whole_name(view, link)?.prefix())
}

/// Adds each snapshot after which a file's inode changed to `candidates`.
fn collect_changes(
    view: &dyn StateReader,
    inode: InodeId,
    candidates: &mut BTreeSet<(Snapshot, InodeId)>,
) -> Result<(), StateError> {
    for (root, numbers) in past::numbers_of_inode(view, inode)? {
        // A listed snapshot may be in the middle of its deletion. `covered_by` then returns the
        // next older one.
        for number in numbers.0 {
            candidates.extend(
                covered_by(view, Snapshot { root, number })?.map(|snapshot| (snapshot, inode)),
            );
        }
    }
    Ok(())
}

/// Returns the newest existing snapshot that reads the rows saved for the given snapshot.
///
/// That is the given snapshot itself, unless it is being deleted.
pub fn covered_by(
    view: &dyn StateReader,
    Snapshot { root, number }: Snapshot,
) -> Result<Option<Snapshot>, StateError> {
    Ok(ROOTS
        .referred(view, root)?
        .newest_before(CommitNumber(number.0 + 1))
        .map(|number| Snapshot { root, number }))
}

/// Returns the files in snapshots that use a blob, the newest first.
///
/// `users` are the files whose live versions use the blob. They matter because a snapshot reads
/// live extents until these change. If several snapshots of a root have the same version and
/// redundancy, only the newest is returned.
pub fn references_of(
    view: &dyn StateReader,
    blob: BlobNumber,
    users: &[InodeId],
) -> Result<Vec<PastFile>, StateError> {
    // Collect the snapshots that saved a use of the blob, or an inode of one of its files.
    let mut candidates = BTreeSet::new();
    let mut files: BTreeSet<InodeId> = users.iter().copied().collect();
    for (_, root, inode, number) in
        uses::past_uses(blob, InodeId(0)).keys(view, PAST_USES_READ_MAX)?
    {
        candidates
            .extend(covered_by(view, Snapshot { root, number })?.map(|snapshot| (snapshot, inode)));
        files.insert(inode);
    }
    for inode in files {
        collect_changes(view, inode, &mut candidates)?;
    }

    // Keep the candidates that really use the blob.
    let mut references = Vec::new();
    let mut seen_versions = BTreeSet::new();
    for (snapshot, inode) in candidates.into_iter().rev() {
        let Some(file) = PastFile::read(view, snapshot, inode)? else { continue };
        let version_key = file
            .record
            .version()
            .map(|version| (snapshot.root, version.created, file.record.redundancy()));
        if !seen_versions.contains(&version_key) && file.keeps(view, blob)? {
            seen_versions.insert(version_key);
            references.push(file);
        }
    }

    Ok(references)
}

/// Returns the snapshots of every directory that contains a file now, or contained it earlier.
///
/// Each directory's newest snapshot comes first.
pub fn snapshots_of(view: &dyn StateReader, inode: InodeId) -> Result<Vec<Snapshot>, StateError> {
    let mut roots: BTreeSet<InodeId> = past::former_roots(view, inode)?.into_iter().collect();
    if let Some(link) = INODES.get(view, inode)?.as_ref().and_then(InodeRecord::first_link) {
        roots.extend(past::find_roots(view, link.directory)?);
    }

    let mut snapshots = Vec::new();
    for root in roots {
        let numbers = ROOTS.referred(view, root)?.snapshots.into_iter().rev();
        snapshots.extend(numbers.map(|number| Snapshot { root, number }));
    }
    Ok(snapshots)
}
