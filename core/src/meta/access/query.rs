//! Answers the queries of a caller about single files, and about the cluster.

use super::{Access, Permit};
use crate::format::Added;
use crate::format::FormatLevel;
use crate::id::{GroupIndex, InodeId, NodeId, Revision};
use crate::limit::CHUNKS_PER_GROUP;
use crate::location::Domains;
use crate::meta::blob::locations;
use crate::meta::blob::uses::BlobUsers;
use crate::meta::cluster::{event, query};
use crate::meta::inode::past_file;
use crate::meta::inode::reference::ReferenceRecord;
use crate::meta::inode::{bucket, content, fence, inodes, mark};
use crate::meta::replica::copy_count;
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, StateError};
use crate::meta::tree::{attribute, path, replication};
use crate::model::FilePath;
use crate::model::{Event, FileInfo, FileTarget, ListEntry, NodeMode, Replication, Right, Rights};
use crate::refusal::Refusal;
use crate::repair::DegradedBlobs;
use crate::wire::metadata::{
    CountCopies, CountedCopies, DegradedFiles, ExtentList, FoundEntry, GroupLocations, ListExtents, LocateGroups,
};
use std::collections::BTreeMap;

/// The reply about what does not exist, or about an id that the caller may not see.
pub(super) const NOT_FOUND: FoundEntry =
    FoundEntry { entry: None, rights: Rights::NONE, is_sealed: false, is_read_only: Added(false) };

impl Access<'_> {
    /// Returns the file or directory that a request names, if there is one, and the rights of the caller there.
    ///
    /// # Errors
    /// The caller has no right on the name, or the start of the path is gone.
    pub fn find_entry(&self, target: &FileTarget) -> Result<FoundEntry, MetadataError> {
        if let Some(found) = self.find_in_snapshot(target)? {
            return Ok(found);
        }
        let Some(permit) = self.look_at(target)? else {
            return Ok(NOT_FOUND);
        };
        let mut entry = attribute::find_entry(self.view, target)?;
        entry.iter_mut().for_each(|entry| permit.conceal(entry));
        // An inode that has expired is like one that never existed.
        let is_known = entry.is_some() || matches!(target, FileTarget::Path(_));
        let rights = if is_known { permit.rights } else { Rights::NONE };
        let (is_sealed, is_read_only) = self.limits_on_writes(target, rights)?;
        let rights = if is_read_only { rights.without(Right::Write.into()) } else { rights };
        Ok(FoundEntry { entry, rights, is_sealed, is_read_only: is_read_only.into() })
    }

    /// Returns whether a file or directory is in a bucket with versioning, and whether it is in a read-only root.
    ///
    /// The target need not exist. A mount stores its writes later, so it must know now that they would be refused. Reads only the counters
    /// in a cluster without versioned buckets and mirrors.
    fn limits_on_writes(&self, target: &FileTarget, rights: Rights) -> Result<(bool, bool), StateError> {
        let counters = query::counters(self.view)?;
        let may_be_sealed = counters.versioned_buckets > 0 && !rights.is_empty();
        let may_be_read_only = *counters.mirrors > 0 && rights.has(Right::Write);
        if !may_be_sealed && !may_be_read_only {
            return Ok((false, false));
        }
        let id = match target {
            FileTarget::Path(path) => match path::directory_at(self.view, path.start, &path.name.prefix())? {
                Some(directory) => directory,
                None => path::last_directory(self.view, path)?,
            },
            FileTarget::Inode(id) => *id,
            FileTarget::Revision(revision) => revision.inode,
        };
        let Some(record) = inodes::get(self.view, id)? else { return Ok((false, false)) };
        let marked = mark::of_inode(self.view, id, &record)?;
        Ok((
            may_be_sealed && bucket::versioned_among(self.view, &marked)?.is_some(),
            may_be_read_only && record.links() > 0 && fence::has_read_only(self.view, &marked)?,
        ))
    }

    /// Like [`Access::find_entry`] for a name in a snapshot. Returns `None` for any other target.
    fn find_in_snapshot(&self, target: &FileTarget) -> Result<Option<FoundEntry>, MetadataError> {
        let FileTarget::Path(FilePath { start, name, .. }) = target else { return Ok(None) };
        self.snapshot_path(*start, name.as_bytes(), false)?.map(|path| self.find_in_snapshots(&path, name)).transpose()
    }

    /// Checks that the caller has any right on a file or directory, or is on the way to a grant. Returns `None` for an id that the
    /// caller may not see.
    pub(super) fn look_at(&self, target: &FileTarget) -> Result<Option<Permit>, MetadataError> {
        let permit = self.permit(target)?;
        match target {
            _ if !permit.rights.is_empty() || self.is_on_the_way(target)? => Ok(Some(permit)),
            FileTarget::Path(path) => Err(self.deny(path.start, path.name.as_bytes(), Right::Read)),
            FileTarget::Inode(_) | FileTarget::Revision(_) => Ok(None),
        }
    }

    /// Returns the metadata of a file.
    ///
    /// # Errors
    /// Those of [`Access::find_entry`], and [`Refusal::NotFound`] if there is no such file.
    pub fn stat(&self, target: &FileTarget) -> Result<FileInfo, MetadataError> {
        match self.find_in_snapshot(target)?.map(|found| found.entry) {
            Some(Some(ListEntry::File(info))) => return Ok(info),
            Some(_) => return Err(Refusal::NotFound.into()),
            None => {}
        }
        let permit = self.look_at(target)?.ok_or(Refusal::NotFound)?;
        let mut info = attribute::stat(self.view, target)?;
        permit.conceal_file(&mut info);
        Ok(info)
    }

    /// Like [`Access::find_entry`]. Also locates the chunks of a file if they are a single group, and the caller may read them.
    ///
    /// # Errors
    /// Those of [`Access::find_entry`].
    pub fn open_entry(&self, target: &FileTarget) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
        self.with_locations(self.find_entry(target)?)
    }

    pub(super) fn with_locations(&self, found: FoundEntry) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
        let groups = match &found.entry {
            Some(ListEntry::File(info)) if found.rights.has(Right::Read) => self.locate_single_group(info)?,
            _ => Vec::new(),
        };
        Ok((found, groups))
    }

    /// Locates the chunks of a file that the caller may read, if they are a single group.
    pub(super) fn locate_single_group(&self, file: &FileInfo) -> Result<Vec<GroupLocations>, MetadataError> {
        match file.blob.filter(|_| file.chunk_size.chunk_count(file.size) <= CHUNKS_PER_GROUP.into()) {
            Some(blob) => {
                let request = LocateGroups { inode: file.inode, blob, first: GroupIndex(0), limit: 1 };
                if file.inode.is_in_snapshots() {
                    self.locate_kept(&request)
                } else {
                    content::locate(self.view, &request)
                }
            }
            None => Ok(Vec::new()),
        }
    }

    /// Returns the number of copies of a file, or of new files below a directory.
    ///
    /// # Errors
    /// Those of [`Access::find_entry`], and [`Refusal::NotFound`] if there is no such file or directory.
    pub fn show_replication(&self, target: &FileTarget) -> Result<Replication, MetadataError> {
        self.look_at(target)?.ok_or(Refusal::NotFound)?;
        replication::show_replication(self.view, target)
    }

    /// Returns the first extents that a revision has in a span.
    ///
    /// # Errors
    /// The caller may not read the revision, or it cannot be read any more.
    pub fn list_extents(&self, request: &ListExtents) -> Result<ExtentList, MetadataError> {
        self.require(&FileTarget::Revision(request.revision), Right::Read)?;
        content::list_extents(self.view, request)
    }

    /// Returns the storage nodes that hold consecutive groups of a blob.
    ///
    /// # Errors
    /// The caller may not read the file, or no version of it that can be read uses the blob.
    pub fn locate(&self, request: &LocateGroups) -> Result<Vec<GroupLocations>, MetadataError> {
        if request.inode.is_in_snapshots() {
            let can_read =
                past_file::can_read_blob(self.view, &self.requester, request.inode.original(), request.blob)?;
            return if can_read { self.locate_kept(request) } else { Err(Refusal::NotFound.into()) };
        } else if !self.requester.is_privileged {
            self.require(&self.owner_of_blob(request)?, Right::Read)?;
        }
        content::locate(self.view, request)
    }

    /// Locates the groups of a blob that a snapshot is known to keep.
    fn locate_kept(&self, request: &LocateGroups) -> Result<Vec<GroupLocations>, MetadataError> {
        Ok(locations::of_groups(self.view, request, &BLOBS.referred(self.view, request.blob)?)?)
    }

    /// Returns the file of a request, or else its old version that uses the blob.
    fn owner_of_blob(&self, request: &LocateGroups) -> Result<FileTarget, StateError> {
        let LocateGroups { inode, blob, .. } = *request;
        if inodes::get(self.view, inode)?.is_none()
            && let Some(record) = BLOBS.get(self.view, blob)?
            && let Some(user) = BlobUsers::among(blob, &record, inode..=inode).next(self.view)?
            && let ReferenceRecord::Old(_, old) = ReferenceRecord::of_user(self.view, user)?
        {
            return Ok(FileTarget::Revision(Revision { inode, commit: old.version.commit }));
        }
        Ok(FileTarget::Inode(inode))
    }

    /// Returns a page of events with their numbers, from the number `first` on.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn events(&self, first: u64, level: FormatLevel) -> Result<Vec<(u64, Event)>, MetadataError> {
        self.require_observer()?;
        let mut events = event::events(self.view, first, level)?;
        for place in events.iter_mut().filter_map(|(_, event)| event.decision.place_mut()) {
            // The inode may have moved since, and its name may belong to another one.
            let then = self.rights_at(InodeId::ROOT, place.name.as_deref().unwrap_or_default())?;
            if !then.has(Right::List) || !self.permit(&FileTarget::Inode(place.inode))?.shows_name {
                place.name = None;
            }
        }
        Ok(events)
    }

    /// Counts the copies of the next chunks on the storage nodes `live`.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`], or [`Refusal::Malformed`] for an impossible cursor.
    pub fn count_copies(
        &self,
        request: CountCopies,
        live: &BTreeMap<NodeId, (NodeMode, Domains)>,
    ) -> Result<CountedCopies, MetadataError> {
        self.require_observer()?;
        copy_count::count_copies(self.view, &self.requester, request, live)
    }

    /// Finds the files that use these blobs.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn degraded_files(&self, degraded: &DegradedBlobs) -> Result<DegradedFiles, MetadataError> {
        self.require_observer()?;
        Ok(copy_count::degraded_files(self.view, &self.requester, degraded)?)
    }
}
