//! Decides who may go on using a file that has become history.
//!
//! Removed and replaced files need rights on history. But a program that has begun to read or write
//! one must be able to finish with the rights that it began with. The cluster does not record opens,
//! so that holds for everybody whose rights are older than the removal.

use super::requester::Requester;
use super::{bucket, grants, mark, requester, scope};
use crate::cluster::query;
use crate::record::{
    ChangeId, ChangeRecord, InodePlace, InodeRecord, MarkedDirectories, OldVersion, OriginRecord,
    TrashItem, TrashRecord,
};
use crate::state::{CLAIMS, KEPT_AS, KEPT_VERSIONS, ORIGINS, SESSIONS, TRASH};
use crate::table::{StateError, StateReader};
use dfs_core::limit::DISPLACED_KEPT_MS;
use dfs_core::model::{
    CredentialId, FileTarget, GroupMembership, Principal, RemovalReason, Right, Rights,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::{ClusterTime, whole_milliseconds};
use std::cmp::Reverse;

/// Whether a request starts to use a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The request looks a revision up, copies it, or gives a file a name.
    New,
    /// The request can be part of a transfer, or come from a program that has the file open.
    Begun,
}

impl Use {
    /// Returns how requests normally use this kind of target. Open files are known by their ids.
    pub fn of(target: &FileTarget) -> Use {
        if matches!(target, FileTarget::Inode(_)) { Use::Begun } else { Use::New }
    }
}

/// Returns true for a file that was deleted for good from a bucket with versioning.
///
/// There, a plain deletion keeps the file as an older version, so that it is not in the trash.
pub fn is_deleted_version(view: &dyn StateReader, item: &TrashRecord) -> Result<bool, StateError> {
    let (TrashItem::Entry(target), Some(origin)) = (item.item, &item.origin) else {
        return Ok(false);
    };
    if origin.reason != RemovalReason::Deleted
        || query::counters(view)?.versioned_buckets == 0
        || bucket::versioned_among(view, &item.marked)?.is_none()
    {
        return Ok(false);
    }

    let record = super::inodes::get(view, target.inode())?;
    Ok(record.is_some_and(|record| {
        record.version().is_some()
            && matches!(record.place, InodePlace::Trash(_) | InodePlace::Held(_))
    }))
}

/// Returns the marked directories above a file's names, which govern the bytes that it loses now.
pub fn place_of(view: &dyn StateReader, file: InodeId) -> Result<MarkedDirectories, StateError> {
    let record = super::inodes::referred(view, file)?;
    let mut marked = mark::of_inode(view, file, &record)?;

    let mut directories = requester::other_directories(view, file, &record)?;
    directories.dedup();
    for directory in directories {
        for ancestor in mark::above(view, directory)?.0 {
            if !marked.0.contains(&ancestor) {
                marked.0.push(ancestor);
            }
        }
    }
    Ok(marked)
}

impl Requester {
    /// Returns the rights where an in-place change was made, or `None` if that is not recorded.
    pub fn at_change(
        &self,
        view: &dyn StateReader,
        id: ChangeId,
        change: &ChangeRecord,
    ) -> Result<Option<Rights>, StateError> {
        // A link has rights by its name, and none by the marked directories.
        let Some(marked) = change.marked.0.clone().filter(|_| self.link.is_none()) else {
            return Ok(None);
        };
        let item = TrashRecord::new(TrashItem::Change(id), marked);
        let rights = self.at_removal(view, &item)?;

        let may_go_on = rights.has(Right::ReadHistory)
            || self.held_at(view, &item.marked, change.trash.at)?.has(Right::Read);
        Ok(Some(if may_go_on { rights } else { rights.without(Right::Read.into()) }))
    }

    /// Returns the rights to [go on](Use::Begun) with an inode that has no name.
    pub fn on_begun_inode(
        &self,
        view: &dyn StateReader,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<Rights, StateError> {
        let limit = if self.is_signed() || self.has_open(view, id)? {
            Rights::ALL
        } else if let Some(time) = removal_time(view, id, record)?
            && is_recent(view, time)?
        {
            self.held_at(view, &mark::of_inode(view, id, record)?, time)?
        } else {
            return Ok(Rights::NONE);
        };

        if let Some(link) = self.link {
            let paths = scope::paths_of(view, id)?;
            return paths.iter().map(|path| link.at_former(view, path)).collect();
        }
        Ok(self.at_place(view, id, record)? & limit & (Right::Read | Right::Write))
    }

    /// Returns the right to [go on](Use::Begun) reading an old version.
    pub fn on_begun_version(
        &self,
        view: &dyn StateReader,
        old: &OldVersion,
    ) -> Result<Rights, StateError> {
        if !self.is_signed() && !is_recent(view, old.trash.at)? {
            return Ok(Rights::NONE);
        }
        let item = TRASH.referred(view, old.trash)?;
        if let (Some(link), Some(origin)) = (self.link, &item.origin) {
            return link.at_former(view, origin.name.as_bytes());
        }
        let limit = self.held_at(view, &item.marked, old.trash.at)?;
        Ok(self.at_removal(view, &item)? & limit & Right::Read.into())
    }

    /// Returns an upper bound of the rights below `marked` that the requester already had at `time`.
    ///
    /// A gateway and the console name only revisions that they have opened, so they have no bound.
    fn held_at(
        &self,
        view: &dyn StateReader,
        marked: &MarkedDirectories,
        time: ClusterTime,
    ) -> Result<Rights, StateError> {
        if self.is_privileged || self.is_signed() || self.link.is_some() {
            return Ok(Rights::ALL);
        }
        let is_later = |origin: Option<OriginRecord>| origin.is_some_and(|made| made.time > time);

        let mut held = Rights::NONE;
        for directory in marked.0.iter().copied().chain([InodeId::ROOT]) {
            for (principal, rights) in grants::on(view, directory)?.0 {
                if !self.is(&principal) {
                    continue;
                }
                if let Principal::Group(group) = &principal {
                    let member = GroupMembership { user: self.user.clone(), group: group.clone() };
                    if is_later(ORIGINS.get(view, CredentialId::Membership(member))?) {
                        continue;
                    }
                }

                for (part, origin) in grants::by_origin(view, directory, &principal, rights)? {
                    if !is_later(origin) {
                        held = held | part;
                    }
                }
            }
        }
        Ok(held)
    }

    /// Returns true if a session of the requester's user has the file open.
    fn has_open(&self, view: &dyn StateReader, id: InodeId) -> Result<bool, StateError> {
        for session in CLAIMS.get(view, id)?.unwrap_or_default().0.into_keys() {
            if SESSIONS.get(view, session)?.is_some_and(|record| record.user == self.user) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns when an inode in the trash, or an older version of an object, lost its name.
fn removal_time(
    view: &dyn StateReader,
    id: InodeId,
    record: &InodeRecord,
) -> Result<Option<ClusterTime>, StateError> {
    match (&record.place, record.version()) {
        (InodePlace::Trash(key), _) => Ok(Some(key.at)),
        (InodePlace::Kept(_), Some(version)) => {
            let Some(object) = KEPT_AS.get(view, id)? else { return Ok(None) };
            let row = (object.bucket, object.key, Reverse(version.created));
            Ok(KEPT_VERSIONS.get(view, row)?.map(|row| row.since))
        }
        _ => Ok(None),
    }
}

/// Returns true while readers may still be busy with what was replaced at `time`.
fn is_recent(view: &dyn StateReader, time: ClusterTime) -> Result<bool, StateError> {
    Ok(whole_milliseconds(query::time(view)?.since(time)) < DISPLACED_KEPT_MS)
}
