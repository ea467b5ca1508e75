//! Sets the version of a file, and finds the version that has a revision.

use super::{description, extent, inodes, trash};
use crate::id::{CommitNumber, InodeId, Revision};
use crate::meta::record::{
    ExtentRecord, InodeBody, InodeRecord, OldVersion, Retention, TrashItem, TrashOrigin, TrashRecord, VersionId,
    VersionRecord,
};
use crate::meta::state::{OLD_REVISIONS, OLD_VERSIONS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::RemovalReason;
use crate::quorum::Redundancy;
use crate::time::ClusterTime;
use std::cmp::Reverse;

/// A version that has the bytes of a revision.
pub struct FoundVersion {
    pub version: VersionRecord,
    pub redundancy: Redundancy,
    /// The extents of the revision, oldest first.
    pub extents: Vec<ExtentRecord>,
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
        let mut record = TrashRecord { item: TrashItem::Version(displaced.id(inode)), origin: None };
        if let Some(link) = old.first_link().filter(|_| is_overwritten && displaced.size > 0) {
            let name = description::whole_name(&tx.state, link)?;
            record.origin =
                Some(TrashOrigin { name, reason: RemovalReason::Overwritten, operation: tx.request.operation });
        }
        let trash = trash::add(tx, if record.origin.is_some() { Retention::Grace } else { Retention::Brief }, &record);
        let kept = OldVersion { version: displaced.clone(), attributes: *attributes, redundancy: *asked, trash };
        tx.put(OLD_VERSIONS, (inode, displaced.created), &kept);
        tx.put(OLD_REVISIONS, (inode, displaced.commit, Reverse(displaced.created)), &());
        tx.counters.removed_bytes = tx.counters.removed_bytes.wrapping_add(displaced.size);
    }
    Ok(InodeBody::File(version, redundancy))
}

/// Removes an old version whose item of the trash is gone. Returns the number of its extents.
pub fn remove_old(tx: &mut Transaction<'_>, VersionId { inode, created }: VersionId) -> Result<usize, MetadataError> {
    let OldVersion { version, .. } = OLD_VERSIONS.referred(&tx.state, (inode, created))?;
    tx.delete(OLD_VERSIONS, (inode, created));
    tx.delete(OLD_REVISIONS, (inode, version.commit, Reverse(created)));
    tx.counters.removed_bytes = tx.counters.removed_bytes.wrapping_sub(version.size);
    extent::remove(tx, inode, &version)
}

/// Returns the version that has a revision, if it can still be read. `now` is the cluster time during a log entry.
pub fn find(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    revision: Revision,
) -> Result<Option<FoundVersion>, StateError> {
    let (version, redundancy) = match inodes::usable(view, now, revision.inode)?.map(|record| record.body) {
        Some(InodeBody::File(version, redundancy)) if version.since <= revision.commit => (version, redundancy),
        _ => match find_old(view, now, revision)? {
            Some(old) => (old.version, old.redundancy),
            None => return Ok(None),
        },
    };
    Ok(extent::split_at(view, &version, revision.commit)?.map(|[extents, _]| FoundVersion {
        version,
        redundancy,
        extents,
    }))
}

/// Returns an old version that can still be read, and whose revisions reach from before this one to after it.
pub fn find_old(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    Revision { inode, commit }: Revision,
) -> Result<Option<OldVersion>, StateError> {
    let (lowest, highest) = (CommitNumber(0), CommitNumber(u64::MAX));
    let candidates = OLD_REVISIONS.range((inode, commit, Reverse(highest))..=(inode, highest, Reverse(lowest)));
    let (mut candidates, mut limit) = (candidates.scan(), highest);
    while let Some(((_, last, Reverse(created)), ())) = candidates.next(view)?.filter(|(key, ())| key.1 <= limit) {
        let old = OLD_VERSIONS.referred(view, (inode, created))?;
        if old.version.since > commit {
            // Newer versions begin too late as well. Older ones can follow only with the same last revision, after merges.
            limit = last;
        } else if !trash::has_expired(view, now, old.trash)? {
            return Ok(Some(old));
        }
    }
    Ok(None)
}
