//! Answers queries about single files, and about the cluster.

use super::{Access, Permit};
use crate::blob::locations;
use crate::cluster::{event, query};
use crate::inode::history::Use;
use crate::inode::{bucket, content, fence, inodes, mark};
use crate::repair::DegradedBlobs;
use crate::replica::assessment::Assessment;
use crate::replica::census::CensusView;
use crate::replica::copy_count;
use crate::state::BLOBS;
use crate::table::{MetadataError, StateError};
use crate::tree::class;
use crate::tree::{attribute, path, replication};
use dfs_core::format::FormatLevel;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    Event, FileInfo, FilePath, FileTarget, ListEntry, NameMatch, NodeMode, Replication, Right,
    Rights,
};
use dfs_core::placement::class::ClassPreference;
use dfs_core::placement::location::Domains;
use dfs_core::types::id::{GroupIndex, InodeId, NodeId};
use dfs_core::wire::metadata::{
    AssessCopies, AssessedCopies, CountCopies, CountedCopies, DegradedFiles, ExtentList,
    FoundEntry, GroupLocations, ListExtents, LocateGroups,
};
use std::collections::BTreeMap;

/// The reply for a target that does not exist, or an id that the caller may not see.
pub(super) const NOT_FOUND: FoundEntry =
    FoundEntry { entry: None, rights: Rights::NONE, is_sealed: false, is_read_only: false };

/// Restrictions on writing to a file or directory, regardless of the caller's rights.
#[derive(Default)]
struct WriteRestrictions {
    /// The target is in a bucket with versioning.
    is_sealed: bool,
    /// The target is below a mirror's read-only root.
    is_read_only: bool,
}

impl Access<'_> {
    /// Looks up a file or directory, and the caller's rights on it.
    ///
    /// # Errors
    /// The caller has no right on the name, or the start of the path is gone.
    pub fn find_entry(&self, target: &FileTarget) -> Result<FoundEntry, MetadataError> {
        if let Some(reply) = self.find_in_snapshot(target)? {
            return Ok(reply);
        }

        let Some(permit) = self.check_visible(target)? else {
            return Ok(NOT_FOUND);
        };

        let mut entry = attribute::find_entry(self.view, target)?;
        if let Some(entry) = &mut entry {
            permit.conceal(entry);
        }

        // Report no rights for an expired inode, as if it had never existed.
        let is_known = entry.is_some() || matches!(target, FileTarget::Path(_));
        let rights = if is_known { permit.rights } else { Rights::NONE };

        // `is_sealed` means inside a versioned bucket, and `is_read_only` inside a read-only
        // mirror.
        let WriteRestrictions { is_sealed, is_read_only } =
            self.write_restrictions(target, rights)?;
        let is_unaccepted = rights.has(Right::Add) && self.must_accept(target)?;
        let rights = if is_read_only || is_unaccepted {
            rights.without(Right::Write.broad())
        } else {
            rights
        };
        Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
    }

    /// Returns the restrictions on writing to `target`, which need not exist.
    ///
    /// A mount buffers writes, so it must know in advance that they would be refused.
    fn write_restrictions(
        &self,
        target: &FileTarget,
        rights: Rights,
    ) -> Result<WriteRestrictions, StateError> {
        // Skip the lookups in a cluster without versioned buckets and mirrors.
        let counters = query::counters(self.view)?;
        let may_be_write_once = counters.versioned_buckets > 0 && !rights.is_empty();
        let may_be_read_only = counters.mirrors > 0 && rights.has(Right::Write);
        if !may_be_write_once && !may_be_read_only {
            return Ok(WriteRestrictions::default());
        }

        // For a path, check the directory that it names, or else its deepest existing ancestor.
        let id = match target {
            FileTarget::Path(path) => {
                match path::directory_at(self.view, path.start, &path.name.prefix())? {
                    Some(directory) => directory,
                    None => path::last_directory(self.view, path)?,
                }
            }
            FileTarget::Inode(id) => *id,
            FileTarget::Revision(revision) => revision.inode,
        };
        let Some(record) = inodes::get(self.view, id)? else {
            return Ok(WriteRestrictions::default());
        };

        // Look for a bucket with versioning, or a read-only mirror, among the inode's ancestors.
        let marks = mark::of_inode(self.view, id, &record)?;
        Ok(WriteRestrictions {
            is_sealed: may_be_write_once && bucket::versioned_among(self.view, &marks)?.is_some(),
            is_read_only: may_be_read_only
                && record.links() > 0
                && fence::has_read_only(self.view, &marks)?,
        })
    }

    /// Looks up a path that leads into snapshots. Returns `None` for any other target.
    fn find_in_snapshot(&self, target: &FileTarget) -> Result<Option<FoundEntry>, MetadataError> {
        let FileTarget::Path(FilePath { start, name, .. }) = target else { return Ok(None) };
        let Some(path) = self.snapshot_path(*start, name.as_bytes(), NameMatch::Whole)? else {
            return Ok(None);
        };
        self.find_in_snapshots(&path, name).map(Some)
    }

    /// Checks that the caller may see a file or directory.
    ///
    /// The caller needs any right on the target, or a grant below it. A hidden path is refused, and
    /// a hidden id returns `None`.
    pub(super) fn check_visible(
        &self,
        target: &FileTarget,
    ) -> Result<Option<Permit>, MetadataError> {
        let permit = self.permit(target)?;
        if !permit.rights.is_empty() || self.leads_to_grant(target)? {
            return Ok(Some(permit));
        }

        match target {
            FileTarget::Path(path) => Err(self.deny(path.start, path.name.as_bytes(), Right::Read)),
            FileTarget::Inode(_) | FileTarget::Revision(_) => Ok(None),
        }
    }

    /// Returns the metadata of a file.
    ///
    /// # Errors
    /// The caller has no right on the path, or [`Refusal::NotFound`] if there is no such file.
    pub fn stat(&self, target: &FileTarget) -> Result<FileInfo, MetadataError> {
        if let Some(reply) = self.find_in_snapshot(target)? {
            return match reply.entry {
                Some(ListEntry::File(info)) => Ok(info),
                _ => Err(Refusal::NotFound.into()),
            };
        }

        let permit = self.check_visible(target)?.ok_or(Refusal::NotFound)?;
        let mut info = attribute::stat(self.view, target)?;
        permit.conceal_file(&mut info);
        Ok(info)
    }

    /// Looks up a file or directory, and locates the chunks of a readable file with one chunk
    /// group.
    ///
    /// # Errors
    /// The caller has no right on the path, or the directory where it starts is gone.
    pub fn open_entry(
        &self,
        target: &FileTarget,
    ) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
        self.with_locations(self.find_entry(target)?)
    }

    /// Adds the chunk locations to a reply about a readable file that fits in one group.
    pub(super) fn with_locations(
        &self,
        reply: FoundEntry,
    ) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
        let groups = match &reply.entry {
            Some(ListEntry::File(info)) if reply.rights.has(Right::Read) => {
                self.locate_single_group(info)?
            }
            _ => Vec::new(),
        };
        Ok((reply, groups))
    }

    /// Returns the chunk locations of a file that is a single blob with a single group of chunks.
    ///
    /// Returns nothing for any other file. Does not check rights.
    pub(super) fn locate_single_group(
        &self,
        file: &FileInfo,
    ) -> Result<Vec<GroupLocations>, MetadataError> {
        let Some(blob) = file.blob else { return Ok(Vec::new()) };
        if file.chunk_size.chunk_count(file.size) > CHUNKS_PER_GROUP.into() {
            return Ok(Vec::new());
        }

        let request = LocateGroups { inode: file.inode, blob, first: GroupIndex(0), limit: 1 };
        if file.inode.is_in_snapshots() {
            Ok(locations::of_groups(self.view, &request, &BLOBS.referred(self.view, blob)?)?)
        } else {
            content::locate(self.view, &request)
        }
    }

    /// Returns the replication factor of a file, or of new files below a directory.
    ///
    /// # Errors
    /// The caller has no right on the path, or [`Refusal::NotFound`] if the target does not exist.
    pub fn show_replication(&self, target: &FileTarget) -> Result<Replication, MetadataError> {
        self.check_visible(target)?.ok_or(Refusal::NotFound)?;
        replication::show_replication(self.view, target)
    }

    /// Returns the class of disks that a directory has or inherits.
    ///
    /// # Errors
    /// The caller has no right on the path, or the target is not an existing directory.
    pub fn show_class(&self, target: &FileTarget) -> Result<ClassPreference, MetadataError> {
        self.check_visible(target)?.ok_or(Refusal::NotFound)?;
        class::show(self.view, target)
    }

    /// Returns the first page of a revision's extents in a span.
    ///
    /// # Errors
    /// The caller may not read the revision, or it cannot be read any more.
    pub fn list_extents(&self, request: &ListExtents) -> Result<ExtentList, MetadataError> {
        self.require_for(Use::Begun, &FileTarget::Revision(request.revision), Right::Read.into())?;
        content::list_extents(self.view, request)
    }

    /// Returns one page of numbered events, starting at `first`.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn events(
        &self,
        first: u64,
        level: FormatLevel,
    ) -> Result<Vec<(u64, Event)>, MetadataError> {
        self.require_observer()?;

        let mut events = event::events(self.view, first, level)?;
        for place in events.iter_mut().filter_map(|(_, event)| event.decision.place_mut()) {
            // Show the name only if the caller may list both the recorded path and the inode's
            // current location. The inode may have moved, and another may have taken its name.
            let rights_at_path =
                self.rights_at(InodeId::ROOT, place.name.as_deref().unwrap_or_default())?;
            if !rights_at_path.has(Right::List)
                || !self.permit(&FileTarget::Inode(place.inode))?.shows_name
            {
                place.name = None;
            }
        }
        Ok(events)
    }

    /// Counts the replicas of the next page of chunks on the `live` storage nodes.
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

    /// Finds the next page of chunks at risk. `census` must describe the state that this reads.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn assess_copies(
        &self,
        request: &AssessCopies,
        census: &CensusView<'_>,
        live: &copy_count::LiveNodes,
    ) -> Result<AssessedCopies, MetadataError> {
        self.require_observer()?;
        Ok(Assessment { view: self.view, requester: &self.requester, census, live, request }
            .page()?)
    }

    /// Finds the files that use these under-replicated blobs.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn degraded_files(&self, degraded: &DegradedBlobs) -> Result<DegradedFiles, MetadataError> {
        self.require_observer()?;
        Ok(copy_count::degraded_files(self.view, &self.requester, degraded)?)
    }
}
