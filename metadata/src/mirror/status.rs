//! Answers the queries of mirrors.

use super::copy;
use crate::access::Access;
use crate::cluster::query;
use crate::inode::past_file::PastFile;
use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::{bucket, mark, quota};
use crate::snapshot::root;
use crate::state::{ROOTS, SNAPSHOTS};
use crate::table::{MetadataError, StateReader};
use crate::tree::object;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, MirrorRefusal, MirrorSource, Right};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{MirrorStatus, RunnerClaim, ShowMirror, TraceInode, TracedInode};

/// Returns the status of every mirror source and target, without their activity.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn all_mirrors(view: &dyn StateReader) -> Result<Vec<MirrorStatus>, MetadataError> {
    let mirror_count = query::counters(view)?.mirrors;
    let mut roots = ROOTS.range(..).scan();
    let mut mirrors = Vec::new();

    // Mirrors are recorded with the snapshot roots. Stop scanning once all have been found.
    while (mirrors.len() as u64) < mirror_count
        && let Some((root, record)) = roots.next(view)?
    {
        if record.mirror.is_some() {
            mirrors.push(status(view, root)?);
        }
    }
    Ok(mirrors)
}

/// Reads a directory's mirror status, except its activity, which the state does not store.
fn status(view: &dyn StateReader, root: InodeId) -> Result<MirrorStatus, MetadataError> {
    let cluster = query::cluster(view)?.ok_or(Refusal::Unavailable)?.0.id;
    let counters = query::counters(view)?;
    // Check whether the directory is in a bucket with versioning or, as the root, contains one.
    let has_versions = counters.versioned_buckets > 0
        && (root == InodeId::ROOT
            || bucket::versioned_among(view, &mark::above(view, root)?)?.is_some());

    let record = ROOTS.get(view, root)?.unwrap_or_default();
    let copies = copy::all(view, &record)?;

    Ok(MirrorStatus {
        place: MirrorSource { cluster, root },
        mirror: record.mirror,
        directory: Some(quota::directory_name(view, root)?),
        has_versions,
        now: counters.time,
        activity: None,
        wall_time: None,
        copies,
    })
}

/// Returns the role of a directory in a mirror, and its status.
///
/// # Errors
/// The caller may not list the directory.
pub fn show_mirror(
    access: &Access<'_>,
    request: &ShowMirror,
) -> Result<MirrorStatus, MetadataError> {
    access.require(&request.directory, Right::List)?;
    status(access.view, root::directory(access.view, &request.directory)?)
}

/// Checks that the caller may report on a mirror target, and returns the target's status.
///
/// # Errors
/// The directory is not a target, or the caller is neither its user nor an administrator.
pub fn accept_mirror_report(
    access: &Access<'_>,
    root: InodeId,
    claim: RunnerClaim,
) -> Result<MirrorStatus, MetadataError> {
    access.require(&FileTarget::Inode(root), Right::Write)?;
    let status = status(access.view, root::directory(access.view, &FileTarget::Inode(root))?)?;

    let target = status.target().ok_or(MirrorRefusal::NotTarget)?;
    access.owns(&target.user).ok_or(MirrorRefusal::OtherUser)?;
    // Only an administrator may take the mirror over from the process that runs it.
    if claim == RunnerClaim::TakeOver {
        access.require_admin()?;
    }
    Ok(status)
}

/// Returns the name of an inode in a snapshot, or `None` if the snapshot lacks the inode.
///
/// # Errors
/// The snapshot does not exist, or the caller may not list and read all of it.
pub fn trace_inode(
    access: &Access<'_>,
    TraceInode { revision }: TraceInode,
) -> Result<Option<TracedInode>, MetadataError> {
    // `revision.commit` identifies the snapshot.
    let root = SNAPSHOTS.get(access.view, revision.commit)?.ok_or(Refusal::NotFound)?.root;
    access.require(&FileTarget::Inode(root), Right::List | Right::Read)?;

    let snapshot = Snapshot { root, number: revision.commit };
    let id = revision.inode.original();
    // A snapshot's view includes the directories above its root, but they are not part of the
    // snapshot.
    let is_above_root = id != root && PastView::new(access.view, snapshot).leads_to_root(id)?;
    let Some(file) = PastFile::read(access.view, snapshot, id)? else { return Ok(None) };
    if is_above_root {
        return Ok(None);
    }

    let name = file.name_below_root(access.view)?;
    let version = file.record.version();
    let digests = version.map(|version| object::digests_of(id, version));
    Ok(Some(TracedInode { name, commit: version.map(|version| version.commit), digests }))
}
