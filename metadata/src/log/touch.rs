//! Advances the modification times of files that a mount is writing. See
//! docs/internals/namespace.md.
//!
//! A file is skipped if a commit of the same writes would be refused. One such file must not stop
//! the times of the mount's other files.

use super::entry::Entry;
use crate::access::Access;
use crate::inode::{bucket, fence, inodes, mark};
use crate::record::InodeRecord;
use crate::session::lifetime;
use crate::state::{LOST_CLAIMS, Transaction};
use crate::table::MetadataError;
use dfs_core::limit::TOUCHED_FILES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, FileTouch, FileType, Right, TouchFiles};
use dfs_core::types::id::InodeId;

/// Sets the times of the listed files. Returns those that it has skipped.
pub(super) fn execute(
    tx: &mut Transaction<'_>,
    request: &TouchFiles,
    entry: &Entry,
) -> Result<Vec<InodeId>, MetadataError> {
    if request.files.len() > TOUCHED_FILES_MAX {
        return Err(Refusal::TooLarge.into());
    }

    let mut skipped_files = Vec::new();
    for touch in &request.files {
        match check(tx, touch, entry) {
            Ok(mut record) => {
                // The leader has checked only the request's time against its own clock.
                record.touch(touch.time.min(tx.request.time));
                record.attributes.modified = touch.time;
                inodes::put(tx, touch.inode, &record)?;
            }
            Err(MetadataError::Refused(_)) => skipped_files.push(touch.inode),
            Err(error) => return Err(error),
        }
    }
    Ok(skipped_files)
}

/// Returns the file's record if it is unchanged, and the caller may write it.
fn check(
    tx: &Transaction<'_>,
    touch: &FileTouch,
    entry: &Entry,
) -> Result<InodeRecord, MetadataError> {
    let FileTouch { inode, expected_ctime, session, .. } = *touch;
    let record = inodes::get(&tx.state, inode)?.ok_or(Refusal::NotFound)?;
    let is_regular = record.version().is_some() && record.attributes.file_type == FileType::Regular;
    if !is_regular || record.links() == 0 || record.changed != expected_ctime {
        return Err(Refusal::Replaced.into());
    }

    Access::in_log(tx, &entry.caller)?.require(&FileTarget::Inode(inode), Right::Write)?;
    bucket::check_editable(tx, &record)?;
    if fence::has_read_only(&tx.state, &mark::of_inode(&tx.state, inode, &record)?)? {
        return Err(Refusal::NotPermitted.into());
    }

    if let Some(session) = session {
        lifetime::of_user(&tx.state, session, entry.caller.name())?;
        if LOST_CLAIMS.contains(&tx.state, (session, inode))? {
            return Err(Refusal::LockLost.into());
        }
    }
    Ok(record)
}
