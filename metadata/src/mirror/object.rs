//! Serves a mirror target's objects from its checkpoint while a round is open. See
//! docs/internals/mirrors.md.
//!
//! A round needs many log entries to change a large file or to swap two directories. S3 clients
//! see all its changes at once, when it completes.

use crate::access::Access;
use crate::cluster::query;
use crate::inode::checkpoint_view::CheckpointView;
use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::{bucket, fence, inodes, version};
use crate::record::InodeBody;
use crate::state::BUCKETS;
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::object::{self, FoundObject};
use crate::tree::path;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BucketInfo, FileTarget, ObjectKey, Right};
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::wire::metadata::KeySelection;

/// Returns the checkpoint that answers for a key or prefix, if the caller has `right` there.
///
/// With `None`, the live tree answers, and the caller's rights must still be checked.
pub fn serving_checkpoint(
    access: &Access<'_>,
    bucket: InodeId,
    key: &[u8],
    right: Right,
) -> Result<Option<Snapshot>, MetadataError> {
    if query::counters(access.view)?.mirrors == 0 || !BUCKETS.contains(access.view, bucket)? {
        return Ok(None);
    }

    if !access.requester.scope_at(access.view, bucket, key)?.has(right) {
        return Ok(None);
    }

    let directory = path::directories_on(access.view, bucket, key)?.pop().unwrap_or(bucket);
    let Some((root, target)) = fence::target_above(access.view, directory)? else {
        return Ok(None);
    };
    let (Some(_), Some(checkpoint)) = (&target.round, target.checkpoint) else {
        return Ok(None);
    };
    let snapshot = Snapshot { root, number: checkpoint.number };
    let past = PastView::new(access.view, snapshot);
    if inodes::get(&past, bucket)?.is_none() {
        return Ok(None);
    }

    // Use the present grants of the checkpoint's directories. The round may have given their
    // paths to other users' directories.
    let mut rights = access.rights_at(bucket, b"")?;
    for directory in path::directories_on(&past, bucket, key)? {
        if inodes::get(access.view, directory)?.is_some_and(|record| record.links() > 0) {
            rights =
                rights | access.requester.granted_as_of(access.view, directory, snapshot.number)?;
        }
    }
    Ok(rights.has(right).then_some(snapshot))
}

/// Checks `right` on the selected keys, and runs `list` on a view that shows no open round.
pub fn list_complete_rounds<T>(
    access: &Access<'_>,
    keys: &KeySelection,
    right: Right,
    list: impl FnOnce(&dyn StateReader, &BucketInfo) -> Result<T, MetadataError>,
) -> Result<T, MetadataError> {
    let prefix = keys.prefix.as_bytes();
    if let Some(checkpoint) = serving_checkpoint(access, keys.bucket, prefix, right)? {
        let bucket = bucket::existing(access.view, keys.bucket)?;
        return list(&PastView::for_listing(access.view, checkpoint), &bucket);
    }

    let bucket = access.require_object_keys(keys, right)?;
    if query::counters(access.view)?.mirrors > 0 {
        // A right from above a target covers all of its checkpoint.
        let directory = path::directories_on(access.view, keys.bucket, prefix)?.pop();
        if fence::target_above(access.view, directory.unwrap_or(keys.bucket))?.is_none() {
            return list(&CheckpointView::new(access.view), &bucket);
        }
    }
    list(access.view, &bucket)
}

/// Returns the latest version of a key in a checkpoint, or the delete marker that hides it.
pub fn object_in_checkpoint(
    access: &Access<'_>,
    checkpoint: Snapshot,
    bucket: &BucketInfo,
    key: &ObjectKey,
) -> Result<FoundObject, MetadataError> {
    let Some(mut object) = object::current(&PastView::new(access.view, checkpoint), key)? else {
        let latest = object::find(access.view, bucket, key, None)?;
        return Ok(latest.filter(|object| object.inode.is_none()).ok_or(Refusal::NotFound)?);
    };

    // The lock belongs to this site, and may have changed since the checkpoint.
    if let Some((id, record)) = &mut object.inode
        && let InodeBody::File(past_version, _) = &mut record.body
        && let Some(live_file) = inodes::get(access.view, *id)?
        && let Some(live_object) = live_file.version().and_then(|live| live.object.as_ref())
    {
        past_version.object.get_or_insert_default().lock = live_object.lock;
    }
    Ok(object)
}

/// Returns the revision under which the caller can read a file of a checkpoint.
///
/// Prefers the file's own `revision`, which stays readable when the checkpoint is replaced.
pub fn readable_revision(
    access: &Access<'_>,
    checkpoint: Snapshot,
    revision: Revision,
) -> Result<Revision, StateError> {
    let is_readable = version::find(access.view, None, revision)?.is_some()
        && access.require(&FileTarget::Revision(revision), Right::Read).is_ok();
    if is_readable {
        return Ok(revision);
    }
    Ok(Revision { inode: revision.inode.in_snapshots(), commit: checkpoint.number })
}
