//! Sets the version of a file, and finds the version that has a revision.

use super::past_file::PastFile;
use super::past_view::Snapshot;
use super::{inodes, mark, trash, unfinished};
use crate::record::{
    ChangeId, ChangeRecord, InodeBody, InodeRecord, OldVersion, Retention, TrashItem, TrashRecord,
    VersionId, VersionRecord,
};
use crate::state::{CHANGES, OLD_REVISIONS, OLD_VERSIONS, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::model::RemovalReason;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::time::ClusterTime;
use std::cmp::Reverse;

/// The file version from which a requested revision can be read.
pub struct FoundVersion {
    pub version: VersionRecord,
    pub redundancy: Redundancy,
    /// The first commit that a reader must undo to see the revision. `None` for the version's
    /// latest revision.
    pub undone: Option<CommitNumber>,
    /// The snapshot to read the extents from. `None` for the live extents.
    pub snapshot: Option<Snapshot>,
}

/// How a commit changes a file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentChange {
    /// The commit replaces all content.
    Overwrite,
    /// The commit keeps the content that it does not write.
    Edit,
}

/// Makes `version` a file's current version, and returns the new body for its inode.
///
/// This is the only function that sets a version. If the previous record `old` has a different
/// version, that version moves to the trash. It stays there for the grace period if
/// `content_change` is `Overwrite`, and otherwise just long enough for readers to finish.
pub fn set(
    tx: &mut Transaction<'_>,
    inode: InodeId,
    old: Option<&InodeRecord>,
    version: VersionRecord,
    redundancy: Redundancy,
    content_change: ContentChange,
) -> Result<InodeBody, StateError> {
    if let Some(
        old @ InodeRecord { body: InodeBody::File(replaced, old_redundancy), attributes, .. },
    ) = old
        && replaced.created != version.created
    {
        let item = TrashItem::Version(replaced.id(inode));
        let marked = mark::of_inode(&tx.state, inode, old)?;
        let mut record =
            TrashRecord { stored_bytes: old.stored_bytes(), ..TrashRecord::new(item, marked) };

        // Users can restore the old version only if it had data and a path.
        if content_change == ContentChange::Overwrite
            && replaced.size > 0
            && let Some(link) = old.first_link()
        {
            record = trash::with_origin(tx, record, link, RemovalReason::Overwritten)?;
        }
        let retention = if record.origin.is_some() { Retention::Grace } else { Retention::Brief };
        let trash = trash::add(tx, retention, &record);
        tx.changed_versions.insert(replaced.id(inode));

        let old_version = OldVersion {
            version: replaced.clone(),
            attributes: *attributes,
            redundancy: *old_redundancy,
            trash,
            extended: old.extended.clone(),
        };
        tx.put(OLD_VERSIONS, (inode, replaced.created), &old_version);
        tx.put(OLD_REVISIONS, (inode, replaced.commit, Reverse(replaced.created)), &());
        tx.counters.removed_bytes =
            tx.counters.removed_bytes.wrapping_add(replaced.removed_bytes());
    }

    Ok(InodeBody::File(version, redundancy))
}

/// Deletes an old version's record. The caller must first remove its extents and its trash item.
pub fn delete_old(
    tx: &mut Transaction<'_>,
    VersionId { inode, created }: VersionId,
    version: &VersionRecord,
) {
    tx.delete(OLD_VERSIONS, (inode, created));
    tx.delete(OLD_REVISIONS, (inode, version.commit, Reverse(created)));
    tx.counters.removed_bytes = tx.counters.removed_bytes.wrapping_sub(version.removed_bytes());
}

/// Finds the version that contains a revision, if the revision is still readable.
///
/// Searches the snapshots, the current version, the old versions, and finally the recent in-place
/// changes. A transaction passes its cluster time as `now`.
pub fn find(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    revision @ Revision { inode, commit }: Revision,
) -> Result<Option<FoundVersion>, StateError> {
    if let Some(PastFile { snapshot, record, .. }) = PastFile::of_revision(view, revision)?
        && let InodeBody::File(version, redundancy) = record.body
    {
        return Ok(Some(FoundVersion {
            version,
            redundancy,
            undone: None,
            snapshot: Some(snapshot),
        }));
    }

    let current = match inodes::usable(view, now, inode)?.map(|record| record.body) {
        Some(InodeBody::File(version, redundancy)) => {
            Some(FoundVersion { version, redundancy, undone: None, snapshot: None })
        }
        _ => None,
    };
    if current.as_ref().is_some_and(|current| current.version.commit == commit) {
        return Ok(current);
    }

    let of_old = |old: OldVersion| FoundVersion {
        version: old.version,
        redundancy: old.redundancy,
        undone: None,
        snapshot: None,
    };
    if let Some(old) = find_old(view, now, revision)? {
        return Ok(Some(of_old(old)));
    }

    // Look for an in-place change that replaced the revision. Readers can undo it.
    let Some((change_id, change)) = find_change(view, revision)? else { return Ok(None) };

    // Changes expire in order, so if this one can still be undone, all later ones can too.
    if trash::has_expired(view, now, change.trash)? {
        return Ok(None);
    }

    let changed_version = match current {
        Some(current) if current.version.created == change.version => Some(current),
        _ => readable_old(view, now, VersionId { inode, created: change.version })?.map(of_old),
    };
    Ok(changed_version.map(|version| FoundVersion { undone: Some(change_id.commit.0), ..version }))
}

/// Finds the in-place change that replaced a revision, even if it has expired.
pub fn find_change(
    view: &dyn StateReader,
    Revision { inode, commit }: Revision,
) -> Result<Option<(ChangeId, ChangeRecord)>, StateError> {
    // Merges leave the revision as it is, so the newest change is the one that replaced it.
    let key = |number| ChangeId { inode, before: commit, commit: Reverse(CommitNumber(number)) };
    Ok(CHANGES.range(key(u64::MAX)..=key(0)).rows(view, 1)?.pop())
}

/// Finds the old version that ended with the given revision, unless it has expired.
pub fn find_old(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    Revision { inode, commit }: Revision,
) -> Result<Option<OldVersion>, StateError> {
    // Several versions can end with the same revision. The index returns the newest first.
    let key = |created| (inode, commit, Reverse(CommitNumber(created)));
    match OLD_REVISIONS.range(key(u64::MAX)..=key(0)).keys(view, 1)?.pop() {
        Some((.., Reverse(created))) => readable_old(view, now, VersionId { inode, created }),
        None => Ok(None),
    }
}

/// Returns an old version, unless it is missing or has expired.
fn readable_old(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    id: VersionId,
) -> Result<Option<OldVersion>, StateError> {
    let Some(old) = OLD_VERSIONS.get(view, (id.inode, id.created))? else { return Ok(None) };
    let is_gone = trash::has_expired(view, now, old.trash)? && !unfinished::is_served(view, id)?;
    Ok(if is_gone { None } else { Some(old) })
}
