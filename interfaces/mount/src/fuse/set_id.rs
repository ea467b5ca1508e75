//! Clears the set-group-ID bit when a user outside of a file's group changes the file.
//!
//! The cluster clears the bit only if the group may execute the file, because it does not know the
//! caller's groups. See `setattr_should_drop_sgid` in Linux's `fs/attr.c`.

use super::process;
use crate::{AttributeRequest, Attributes, FileSystem, InodeNumber};
use rustix::io::Errno;

/// Clears an inode's set-group-ID bit, unless the caller is root or in its group.
pub(super) async fn clear_foreign_bit(files: &FileSystem, inode: InodeNumber) -> Result<(), Errno> {
    // A personal mount shows all files with its user's group.
    let caller = files.caller();
    if caller.user == 0 || files.is_personal() {
        return Ok(());
    }

    let Attributes { mode, owner, .. } = files.attributes(inode).await?;
    let is_member =
        || caller.group == owner.group || process::groups(caller.thread).contains(&owner.group);
    if u32::from(mode) & libc::S_ISGID != 0 && !is_member() {
        let mode = Some(u32::from(mode) & !libc::S_ISGID);
        files
            .set_attributes(inode, AttributeRequest { mode, ..AttributeRequest::default() })
            .await?;
    }
    Ok(())
}

/// Clears a file's bit before an unprivileged change. Sends no request if it is cached without one.
pub(super) async fn before_change(files: &FileSystem, inode: InodeNumber) -> Result<(), Errno> {
    if files.caller().clears_set_id && files.is_set_group_id_file(inode).await {
        Box::pin(clear_foreign_bit(files, inode)).await?;
    }
    Ok(())
}
