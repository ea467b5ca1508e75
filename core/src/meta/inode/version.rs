//! Sets the version of a file, and finds the version that has a revision.

use super::past_file::PastFile;
use super::past_view::Snapshot;
use super::{description, inodes, mark, trash};
use crate::format::Behaviour;
use crate::id::{CommitNumber, InodeId, Revision};
use crate::meta::record::{
    ChangeId, InodeBody, InodeRecord, OldVersion, Retention, TrashItem, TrashOrigin, TrashRecord, VersionId,
    VersionRecord,
};
use crate::meta::state::{CHANGES, OLD_REVISIONS, OLD_VERSIONS, Transaction};
use crate::meta::table::{StateError, StateReader};
use crate::model::RemovalReason;
use crate::quorum::Redundancy;
use crate::time::ClusterTime;
use std::cmp::Reverse;

/// A version that has the bytes of a revision.
pub struct FoundVersion {
    pub version: VersionRecord,
    pub redundancy: Redundancy,
    /// The first commit that the revision lacks; absent if it is the last revision of the version.
    pub undone: Option<CommitNumber>,
    /// The snapshot whose extents it has; absent for the live ones.
    pub snapshot: Option<Snapshot>,
}

/// Makes `version` the current one of a file, and returns the body for its record. Nothing else sets a version. `old` is the
/// file before; if it had another version, that goes to the trash. It stays there for the grace period if `is_overwritten`, and
/// otherwise only for its readers.
pub fn set(
    tx: &mut Transaction<'_>,
    inode: InodeId,
    old: Option<&InodeRecord>,
    (version, redundancy): (VersionRecord, Redundancy),
    is_overwritten: bool,
) -> Result<InodeBody, StateError> {
    if let Some(old @ InodeRecord { body: InodeBody::File(displaced, asked), attributes, .. }) = old
        && displaced.created != version.created
    {
        let (item, marked) = (TrashItem::Version(displaced.id(inode)), mark::of_inode(&tx.state, inode, old)?);
        let mut record = TrashRecord { item, origin: None, marked, stored_bytes: old.stored_bytes() };
        if let Some(link) = old.first_link().filter(|_| is_overwritten && displaced.size > 0) {
            let name = description::whole_name(&tx.state, link)?;
            record.origin =
                Some(TrashOrigin { name, reason: RemovalReason::Overwritten, operation: tx.request.operation });
        }
        let trash = trash::add(tx, if record.origin.is_some() { Retention::Grace } else { Retention::Brief }, &record);
        let extended = tx.has(Behaviour::CommonFacts).then(|| old.extended.clone()).into();
        let kept =
            OldVersion { version: displaced.clone(), attributes: *attributes, redundancy: *asked, trash, extended };
        tx.put(OLD_VERSIONS, (inode, displaced.created), &kept);
        tx.put(OLD_REVISIONS, (inode, displaced.commit, Reverse(displaced.created)), &());
        tx.counters.removed_bytes = tx.counters.removed_bytes.wrapping_add(displaced.removed_bytes());
    }
    Ok(InodeBody::File(version, redundancy))
}

/// Deletes the record of an old version. The caller has removed its extents and its item of the trash.
pub fn delete_old(tx: &mut Transaction<'_>, VersionId { inode, created }: VersionId, version: &VersionRecord) {
    tx.delete(OLD_VERSIONS, (inode, created));
    tx.delete(OLD_REVISIONS, (inode, version.commit, Reverse(created)));
    tx.counters.removed_bytes = tx.counters.removed_bytes.wrapping_sub(version.removed_bytes());
}

/// Returns the version that has a revision, if it can still be read. `now` is the cluster time during a log entry.
pub fn find(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    revision @ Revision { inode, commit }: Revision,
) -> Result<Option<FoundVersion>, StateError> {
    if let Some(PastFile { snapshot, record, .. }) = PastFile::of_revision(view, revision)?
        && let InodeBody::File(version, redundancy) = record.body
    {
        return Ok(Some(FoundVersion { version, redundancy, undone: None, snapshot: Some(snapshot) }));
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
    let key = |number| ChangeId { inode, before: commit, commit: Reverse(CommitNumber(number)) };
    let Some((ended, change)) = CHANGES.range(key(u64::MAX)..=key(0)).rows(view, 1)?.pop() else { return Ok(None) };
    // Changes expire in order. So all later ones still have their displaced extents.
    if trash::has_expired(view, now, change.trash)? {
        return Ok(None);
    }
    let found = match current.filter(|current| current.version.created == change.version) {
        None => readable_old(view, now, (inode, change.version))?.map(of_old),
        current => current,
    };
    Ok(found.map(|found| FoundVersion { undone: Some(ended.commit.0), ..found }))
}

/// Returns the old version whose last revision this is, if it can still be read.
pub fn find_old(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    Revision { inode, commit }: Revision,
) -> Result<Option<OldVersion>, StateError> {
    let key = |created| (inode, commit, Reverse(CommitNumber(created)));
    let found = OLD_REVISIONS.range(key(u64::MAX)..=key(0)).keys(view, 1)?.pop();
    found.map_or(Ok(None), |(.., Reverse(created))| readable_old(view, now, (inode, created)))
}

fn readable_old(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    key: (InodeId, CommitNumber),
) -> Result<Option<OldVersion>, StateError> {
    let Some(old) = OLD_VERSIONS.get(view, key)? else { return Ok(None) };
    Ok((!trash::has_expired(view, now, old.trash)?).then_some(old))
}
