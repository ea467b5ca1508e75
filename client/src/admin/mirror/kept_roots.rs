//! Recognises the directory in which a site keeps deleted snapshot roots. See
//! docs/internals/mirrors.md.
//!
//! A mirror skips it at both sites. A user's file or directory of the same name is copied as usual.

use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::Revision;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    KEPT_ROOTS_ATTRIBUTE, KEPT_ROOTS_DIRECTORY, ListEntry, ListInSnapshot,
};

/// Returns true if a round made `entry` to keep deleted directories that have snapshots.
pub(crate) fn is_kept_roots(entry: &ListEntry) -> bool {
    let ListEntry::Directory(directory) = entry else { return false };

    directory.name.base() == KEPT_ROOTS_DIRECTORY.as_bytes()
        && directory.extended.0.contains_key(KEPT_ROOTS_ATTRIBUTE)
}

/// Returns the paths at or above `path` that end with [`KEPT_ROOTS_DIRECTORY`].
pub(crate) fn candidates_above(path: &[u8]) -> Vec<FileName> {
    let mut candidates = Vec::new();
    let mut start = 0;

    for component in path.split(|byte| *byte == b'/') {
        let end = start + component.len();
        if component == KEPT_ROOTS_DIRECTORY.as_bytes() {
            candidates.extend(FileName::new(&path[..end]));
        }
        start = end + 1;
    }
    candidates
}

/// Returns true if a directory in a snapshot has a file anywhere below it.
pub(super) async fn has_files_below(tree: &Tree, directory: Revision) -> Result<bool, ClientError> {
    let first_page = ListInSnapshot { directory, after: None, limit: LIST_PAGE_MAX as u32 };
    let mut pending = vec![first_page.clone()];

    while let Some(request) = pending.pop() {
        let page = tree.list_in_snapshot(request.clone()).await?;
        if page.more
            && let Some(last) = page.entries.last()
        {
            pending.push(ListInSnapshot { after: Some(last.text()), ..request });
        }

        for entry in page.entries {
            let ListEntry::Directory(child) = entry else { return Ok(true) };
            if child.entries > 0 {
                let directory = Revision { inode: child.inode, ..directory };
                pending.push(ListInSnapshot { directory, ..first_page.clone() });
            }
        }
    }
    Ok(false)
}
