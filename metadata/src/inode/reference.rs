//! Reads the [references](dfs_core::model::ReferenceKind) of blobs from the state, and names them.
//!
//! A blob records only the versions that use it. The kind of each reference depends on where the
//! version's file is now.

use super::past_file::{self, PAST_USES_READ_MAX, PastFile};
use super::requester::Requester;
use super::trash::RemovalGrace;
use super::{description, inodes, unfinished};
use crate::blob::uses::BlobUsers;
use crate::cluster::query;
use crate::record::{
    BlobRecord, BlobState, InodePlace, InodeRecord, KeptAs, MarkedDirectories, OldVersion,
    Retention, TrashKey, UploadRecord, VersionId, VersionLayout, VersionRecord,
};
use crate::state::{
    ABANDONED_VERSIONS, BLOBS, BUCKETS, CLAIMS, INODES, KEPT_AS, OLD_VERSIONS, PAST_ABANDONED,
    SHARES, UPLOADS,
};
use crate::table::{StateError, StateReader};
use dfs_core::model::{
    BlobReference, FileTarget, ObjectLock, ReferenceId, ReferenceKind, ReferenceRole, Right, Rights,
};
use dfs_core::types::id::{BlobNumber, InodeId, Revision};
use dfs_core::types::name::FileName;

/// The record behind a reference to a blob.
pub enum ReferenceRecord {
    /// The current version of this file.
    Current(InodeId, InodeRecord),
    /// A version that this file had before.
    Old(InodeId, OldVersion),
    /// An open upload, and its blob.
    Upload(UploadRecord, BlobRecord),
    /// A file in a snapshot.
    Past(PastFile),
}

impl ReferenceRecord {
    /// Reads a version from its file's inode if it is current, and otherwise from the old versions.
    pub fn of_version(
        view: &dyn StateReader,
        VersionId { inode, created }: VersionId,
    ) -> Result<Option<ReferenceRecord>, StateError> {
        match INODES
            .get(view, inode)?
            .filter(|file| file.version().is_some_and(|version| version.created == created))
        {
            Some(file) => Ok(Some(ReferenceRecord::Current(inode, file))),
            None => Ok(OLD_VERSIONS
                .get(view, (inode, created))?
                .map(|old| ReferenceRecord::Old(inode, old))),
        }
    }

    /// Reads a version that is recorded as using a blob, and so must exist.
    pub fn of_user(view: &dyn StateReader, user: VersionId) -> Result<ReferenceRecord, StateError> {
        Ok(ReferenceRecord::of_version(view, user)?
            .ok_or_else(|| OLD_VERSIONS.damaged((user.inode, user.created)))?)
    }

    /// Returns the version, unless this is an upload.
    pub fn version(&self) -> Option<&VersionRecord> {
        match self {
            ReferenceRecord::Current(_, file)
            | ReferenceRecord::Past(PastFile { record: file, .. }) => file.version(),
            ReferenceRecord::Old(_, old) => Some(&old.version),
            ReferenceRecord::Upload(..) => None,
        }
    }

    /// Returns true for an old version that S3 serves in place of its unfinished file.
    pub fn is_served(&self, view: &dyn StateReader) -> Result<bool, StateError> {
        let ReferenceRecord::Old(inode, old) = self else { return Ok(false) };
        unfinished::is_served(view, old.version.id(*inode))
    }

    /// Returns the number of replicas that the reference asks for.
    pub fn copies(&self) -> u8 {
        match self {
            ReferenceRecord::Current(_, file)
            | ReferenceRecord::Past(PastFile { record: file, .. }) => {
                file.redundancy().map_or(0, |redundancy| redundancy.copies())
            }
            ReferenceRecord::Old(_, OldVersion { redundancy, .. })
            | ReferenceRecord::Upload(_, BlobRecord { redundancy, .. }) => redundancy.copies(),
        }
    }

    /// Returns the target for checking rights on the reference, or `None` for an upload.
    pub fn target(&self) -> Option<FileTarget> {
        match self {
            ReferenceRecord::Current(inode, _) => Some(FileTarget::Inode(*inode)),
            ReferenceRecord::Past(file) => Some(FileTarget::Revision(file.revision())),
            ReferenceRecord::Old(inode, old) => {
                Some(FileTarget::Revision(Revision { inode: *inode, commit: old.version.commit }))
            }
            ReferenceRecord::Upload(..) => None,
        }
    }
}

/// An unexpired reference to a blob. Its bytes are readable, or will be after its commit.
pub struct FoundReference {
    pub id: ReferenceId,
    pub role: ReferenceRole,
    pub record: ReferenceRecord,
    /// The object that an older version or a part belongs to.
    pub kept: Option<KeptAs>,
}

impl FoundReference {
    /// Reads a reference. Returns `None` if it does not exist, or has expired.
    pub fn read(
        view: &dyn StateReader,
        grace: &RemovalGrace,
        id: ReferenceId,
    ) -> Result<Option<FoundReference>, StateError> {
        let record = match id {
            ReferenceId::Version(inode, created) | ReferenceId::Displaced(inode, created) => {
                ReferenceRecord::of_version(view, VersionId { inode, created })?
            }
            ReferenceId::Snapshot(inode, commit) => {
                PastFile::of_revision(view, Revision { inode: inode.in_snapshots(), commit })?
                    .map(ReferenceRecord::Past)
            }
            ReferenceId::Upload(number) => {
                let Some(blob) = BLOBS.get(view, number)? else { return Ok(None) };
                let BlobState::Open(open) = &blob.state else { return Ok(None) };
                Some(ReferenceRecord::Upload(UPLOADS.referred(view, open.nonce)?, blob))
            }
        };

        let Some(record) = record else { return Ok(None) };
        FoundReference::classify(view, grace, id, record)
    }

    /// Determines a reference's role from where its file is now. Returns `None` if it has expired.
    fn classify(
        view: &dyn StateReader,
        grace: &RemovalGrace,
        id: ReferenceId,
        record: ReferenceRecord,
    ) -> Result<Option<FoundReference>, StateError> {
        // A trash item is a reference until it expires. Items with brief retention hold overwritten
        // bytes.
        let trash_role = |key: TrashKey| {
            let role = if key.retention == Retention::Brief {
                ReferenceRole::Displaced
            } else {
                ReferenceRole::Trash
            };
            (!grace.is_over(key)).then_some(role)
        };
        // A deleted file is held while any session has it open or locked.
        let held_role = |inode| -> Result<_, StateError> {
            Ok(CLAIMS
                .get(view, inode)?
                .and_then(|claims| claims.0.into_keys().next())
                .map(ReferenceRole::Held))
        };

        let mut kept = None;
        let role = match &record {
            ReferenceRecord::Upload(..) => Some(ReferenceRole::Upload),
            ReferenceRecord::Past(_) => Some(ReferenceRole::Snapshot),
            ReferenceRecord::Old(..) if record.is_served(view)? => Some(ReferenceRole::Trash),
            ReferenceRecord::Old(_, old) => trash_role(old.trash),
            ReferenceRecord::Current(inode, file) => match &file.place {
                InodePlace::Root | InodePlace::Linked { .. } => Some(ReferenceRole::File),
                InodePlace::Held(_) => held_role(*inode)?,
                InodePlace::Trash(key) => match key.retention {
                    Retention::Grace if !grace.is_over(*key) => Some(ReferenceRole::Trash),
                    Retention::Grace | Retention::Brief | Retention::Purged => {
                        held_role(*inode)?.or(trash_role(*key))
                    }
                    Retention::Expired | Retention::Served => None,
                },
                // An older S3 version or a multipart part.
                InodePlace::Kept(_) => Some(kept.insert(KEPT_AS.referred(view, *inode)?).role),
            },
        };

        let Some(role) = role else { return Ok(None) };
        let role =
            if let ReferenceId::Displaced(..) = id { ReferenceRole::Displaced } else { role };
        Ok(Some(FoundReference { id, role, record, kept }))
    }

    /// Returns true if an administrator has abandoned the reference as lost.
    pub fn is_abandoned(&self, view: &dyn StateReader) -> Result<bool, StateError> {
        let Some(version) = self.record.version() else { return Ok(false) };
        // Files in snapshots are recorded in a separate table.
        if let ReferenceRecord::Past(file) = &self.record {
            return PAST_ABANDONED.contains(view, (file.snapshot.root, version.created));
        }

        let may_be_abandoned = match self.role.kind() {
            // Abandoning moves an unlocked version to the trash. So an unlocked version outside the
            // trash was restored, and is no longer abandoned.
            ReferenceKind::File | ReferenceKind::OlderVersion | ReferenceKind::Part => {
                version.object.as_ref().is_some_and(|object| object.lock != ObjectLock::default())
            }
            ReferenceKind::Held | ReferenceKind::Trash | ReferenceKind::Displaced => true,
            ReferenceKind::Upload | ReferenceKind::Snapshot => false,
        };
        Ok(may_be_abandoned && ABANDONED_VERSIONS.contains(view, version.created)?)
    }

    /// Returns the rights of `requester` at the reference's current or last location.
    pub fn rights(
        &self,
        view: &dyn StateReader,
        requester: &Requester,
    ) -> Result<Rights, StateError> {
        match &self.record {
            ReferenceRecord::Current(inode, file) => requester.at_first_name(view, *inode, file),
            ReferenceRecord::Old(inode, old) => {
                // An old version needs rights both where its file is now and where it was replaced.
                let current_rights = match inodes::get(view, *inode)? {
                    Some(file) => requester.at_first_name(view, *inode, &file)?,
                    // The file is gone, so only the second location restricts the rights.
                    None => Rights::ALL,
                };
                Ok(current_rights & requester.on_old_version(view, old)?)
            }
            ReferenceRecord::Past(file) => file.rights(view, requester),
            ReferenceRecord::Upload(upload, _) => requester.below(view, &upload.marked),
        }
    }

    /// Returns the full path that the reference has, had or will get.
    ///
    /// A nameless file is shown as its inode number, inside the nearest former ancestor that is a
    /// bucket or has grants, a quota or snapshots.
    pub fn name(&self, view: &dyn StateReader) -> Result<FileName, StateError> {
        let (inode, file) = match &self.record {
            ReferenceRecord::Upload(upload, _) => return Ok(upload.name.clone()),
            ReferenceRecord::Past(file) => return file.name(view),
            ReferenceRecord::Old(inode, old) => return description::name_of_old(view, *inode, old),
            ReferenceRecord::Current(inode, file) => (*inode, file),
        };

        // An older S3 version or a multipart part is named after its object.
        if let Some(KeptAs { bucket, key, .. }) = &self.kept
            && let Some(name) =
                BUCKETS.get(view, *bucket)?.and_then(|info| info.name.directory().join(key).ok())
        {
            return Ok(name);
        }

        let name = description::name_of(view, inode, file)?;
        if file.links() > 0 || name != FileName::of_nameless(inode) {
            return Ok(name);
        }
        number_in(view, &super::mark::of_inode(view, inode, file)?, name)
    }

    /// Describes the reference for a client. A number replaces its path if `requester` may not list
    /// it.
    pub fn describe(
        &self,
        view: &dyn StateReader,
        requester: &Requester,
    ) -> Result<BlobReference, StateError> {
        let may_list = self.rights(view, requester)?.has(Right::List);
        let name = match self.id {
            _ if may_list => self.name(view)?,
            ReferenceId::Version(inode, _)
            | ReferenceId::Displaced(inode, _)
            | ReferenceId::Snapshot(inode, _) => FileName::of_nameless(inode),
            ReferenceId::Upload(blob) => FileName::of_upload(blob),
        };
        Ok(BlobReference { name, role: self.role, id: self.id })
    }

    /// Returns true if the reference uses this blob.
    pub fn keeps(&self, view: &dyn StateReader, blob: BlobNumber) -> Result<bool, StateError> {
        if let ReferenceRecord::Past(file) = &self.record {
            return file.keeps(view, blob);
        }
        // Only an upload has no version.
        let Some(version) = self.record.version() else {
            return Ok(self.id == ReferenceId::Upload(blob));
        };

        let is_displaced = matches!(self.id, ReferenceId::Displaced(..));
        Ok(match version.layout {
            VersionLayout::Whole(own) => own == blob && !is_displaced,
            VersionLayout::Extents(_) => {
                // An edited version has two references: one to the blobs that it uses now, and one
                // (displaced) to the blobs that hold only overwritten bytes.
                SHARES
                    .get(view, (version.created, blob))?
                    .is_some_and(|share| (share.current == 0) == is_displaced)
            }
        })
    }
}

/// Builds a path for a nameless file: `number` inside the first of `marked` that is still in the
/// tree.
///
/// Returns `number` alone if there is no such directory, or the path would be invalid.
fn number_in(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    number: FileName,
) -> Result<FileName, StateError> {
    for directory in &marked.0 {
        if let Some(link) =
            inodes::get(view, *directory)?.as_ref().and_then(InodeRecord::first_link)
        {
            return Ok(description::whole_name(view, link)?
                .join(number.as_bytes())
                .unwrap_or(number));
        }
    }
    Ok(number)
}

/// Iterates over the references to a blob: its upload, its live versions, then its snapshots.
pub struct BlobReferences {
    blob: BlobNumber,
    /// True if the blob is an open upload that has not been returned yet.
    is_open: bool,
    users: BlobUsers,
    /// Up to [`PAST_USES_READ_MAX`] files that use the blob in live extents. Snapshots may read
    /// those extents too.
    edited: Vec<InodeId>,
    /// The remaining files in snapshots. They are loaded after the last live version.
    past: Option<std::vec::IntoIter<PastFile>>,
}

impl BlobReferences {
    /// Starts a scan of a blob's references.
    pub fn of(blob: BlobNumber, record: &BlobRecord) -> BlobReferences {
        BlobReferences {
            blob,
            is_open: matches!(record.state, BlobState::Open(_)),
            users: BlobUsers::of(blob, record),
            edited: Vec::new(),
            past: None,
        }
    }

    /// Returns the next unexpired reference, or `None` at the end.
    pub fn next(
        &mut self,
        view: &dyn StateReader,
        grace: &RemovalGrace,
    ) -> Result<Option<FoundReference>, StateError> {
        // An open upload is returned first, and only once.
        if std::mem::take(&mut self.is_open) {
            return FoundReference::read(view, grace, ReferenceId::Upload(self.blob));
        }

        while let Some(version_id @ VersionId { inode, created }) = self.users.next(view)? {
            let record = ReferenceRecord::of_user(view, version_id)?;
            let has_extents = record
                .version()
                .is_some_and(|version| matches!(version.layout, VersionLayout::Extents(_)));
            // The blob is displaced if edits have overwritten all of its bytes in this version.
            let is_displaced = has_extents
                && SHARES.get(view, (created, self.blob))?.is_some_and(|share| share.current == 0);
            // Remember the file for the search of snapshots below, which may share its extents.
            if has_extents && self.edited.len() < PAST_USES_READ_MAX {
                self.edited.push(inode);
            }

            let id = if is_displaced {
                ReferenceId::Displaced(inode, created)
            } else {
                ReferenceId::Version(inode, created)
            };
            if let Some(reference) = FoundReference::classify(view, grace, id, record)? {
                return Ok(Some(reference));
            }
        }

        // After the live versions, continue with the files in snapshots.
        if self.past.is_none() && query::counters(view)?.snapshot_roots > 0 {
            self.past = Some(past_file::references_of(view, self.blob, &self.edited)?.into_iter());
        }
        Ok(self.past.as_mut().and_then(Iterator::next).map(FoundReference::from))
    }
}

impl From<PastFile> for FoundReference {
    fn from(file: PastFile) -> FoundReference {
        let id = ReferenceId::Snapshot(file.inode, file.snapshot.number);
        FoundReference {
            id,
            role: ReferenceRole::Snapshot,
            record: ReferenceRecord::Past(file),
            kept: None,
        }
    }
}
