//! Decides whether a blob is needed, and with how many copies. Repair, drains, `verify` and readers all ask here.
//!
//! An operator can lower the copies of a file that has a name, but not those of what is in the trash or of an open upload. These
//! need only one copy on each node that stays in the cluster, so that they never hold up a drain. An upload still needs the
//! write quorum for its commit.

use super::requester::Requester;
use super::trash::RemovalGrace;
use super::{description, inodes};
use crate::id::{BlobNumber, InodeId};
use crate::meta::blob::uses::BlobUsers;
use crate::meta::cluster::query;
use crate::meta::record::{BlobRecord, BlobState, InodeBody, InodePlace, InodeRecord, OldVersion, TrashKey, VersionId};
use crate::meta::state::{INODES, OLD_VERSIONS};
use crate::meta::table::{StateError, StateReader};
use crate::model::{Right, Rights};
use crate::name::FileName;
use crate::repair::FileStatus;
use crate::settings::write_quorum;

/// What a blob is needed for.
#[derive(Clone, Copy, Debug)]
pub struct BlobNeed {
    /// The most important of its users.
    pub status: FileStatus,
    /// The number of copies that each chunk needs.
    pub copies: u8,
}

/// A version that uses a blob.
pub enum BlobUser {
    /// It is the current version of this file.
    Current(InodeId, InodeRecord),
    /// This file had it before.
    Old(InodeId, OldVersion),
}

impl BlobUser {
    pub fn read(view: &dyn StateReader, VersionId { inode, created }: VersionId) -> Result<BlobUser, StateError> {
        match INODES.get(view, inode)?.filter(|file| file.version().is_some_and(|version| version.created == created)) {
            Some(file) => Ok(BlobUser::Current(inode, file)),
            None => Ok(BlobUser::Old(inode, OLD_VERSIONS.referred(view, (inode, created))?)),
        }
    }

    /// Returns the item of the trash with which the version is removed, unless it is that of a file with a name.
    pub fn trash(&self) -> Option<TrashKey> {
        match self {
            BlobUser::Current(_, InodeRecord { place: InodePlace::Trash(key), .. })
            | BlobUser::Old(_, OldVersion { trash: key, .. }) => Some(*key),
            BlobUser::Current(..) => None,
        }
    }

    /// Returns the number of copies that the version asks for.
    pub fn copies(&self) -> u8 {
        match self {
            BlobUser::Current(_, InodeRecord { body: InodeBody::File(_, redundancy), .. })
            | BlobUser::Old(_, OldVersion { redundancy, .. }) => redundancy.copies(),
            BlobUser::Current(..) => 0,
        }
    }

    /// Returns a whole name that the version has or had, or its number if `requester` may not list it there.
    pub fn name(&self, view: &dyn StateReader, requester: &Requester) -> Result<FileName, StateError> {
        let (BlobUser::Current(inode, _) | BlobUser::Old(inode, _)) = self;
        let file = inodes::get(view, *inode)?.map(|record| requester.at_first_name(view, *inode, &record));
        let mut rights = file.unwrap_or(Ok(Rights::ALL))?;
        if let BlobUser::Old(_, old) = self {
            rights = rights & requester.on_old_version(view, old)?;
        }
        match self {
            _ if !rights.has(Right::List) => Ok(FileName::of_nameless(*inode)),
            BlobUser::Current(inode, record) => description::name_of(view, *inode, record),
            BlobUser::Old(inode, old) => description::name_of_old(view, *inode, old),
        }
    }
}

/// Judges blobs during one query.
pub struct BlobNeeds {
    grace: RemovalGrace,
    /// The default number of copies. Drains and removals leave at least as many nodes.
    default: u8,
    /// Number of storage nodes that are neither draining nor removed. It is counted when it is first needed.
    staying: Option<u8>,
}

impl BlobNeeds {
    /// Reads the settings and the time of the cluster.
    pub fn read(view: &dyn StateReader) -> Result<BlobNeeds, StateError> {
        let default = query::cluster(view)?.map_or(u8::MAX, |(_, settings)| settings.replication);
        Ok(BlobNeeds { grace: RemovalGrace::read(view, query::time(view)?)?, default, staying: None })
    }

    /// Returns what a blob is needed for, and with how many copies.
    pub fn of(
        &mut self,
        view: &dyn StateReader,
        number: BlobNumber,
        record: &BlobRecord,
    ) -> Result<BlobNeed, StateError> {
        let asked = record.copies();
        let possible = if asked <= self.default { asked } else { asked.min(self.staying(view)?.max(self.default)) };
        if let BlobState::Open(open) = &record.state {
            return Ok(BlobNeed {
                status: FileStatus::Upload { progress: open.progress },
                copies: possible.max(write_quorum(asked)),
            });
        }
        let (mut status, mut users) = (FileStatus::Gone, BlobUsers::of(number, record));
        while let Some(user) = users.next(view)? {
            let user = BlobUser::read(view, user)?;
            match user.trash() {
                None if asked == possible || user.copies() > possible => {
                    return Ok(BlobNeed { status: FileStatus::Visible, copies: asked });
                }
                None => status = FileStatus::Visible,
                Some(key) if status == FileStatus::Gone && !self.grace.is_over(key) => status = FileStatus::Removed,
                Some(_) => {}
            }
        }
        Ok(BlobNeed { status, copies: possible })
    }

    fn staying(&mut self, view: &dyn StateReader) -> Result<u8, StateError> {
        if let Some(staying) = self.staying {
            return Ok(staying);
        }
        let staying = query::all_nodes(view)?.iter().filter(|node| node.mode.stays()).count();
        Ok(*self.staying.insert(u8::try_from(staying).unwrap_or(u8::MAX)))
    }
}
