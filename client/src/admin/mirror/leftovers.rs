//! Deletes the useless files of an abandoned first round or resync, which no rollback undoes.
//!
//! A round deletes files last. These must go first, because they may have filled the target. The
//! next round compares all names, so it is correct whatever is deleted here.

use super::MirrorError;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::id::InodeId;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, FilePath, FileTarget, ListEntry, ListLevel, MirrorGoal,
    SnapshotInfo,
};

/// Deletes the unfinished files of the goal `abandoned`, and the files that `changes` remove.
pub(super) async fn delete(
    target: &Tree,
    root: InodeId,
    abandoned: &SnapshotInfo,
    changes: &[Difference],
) -> Result<(), MirrorError> {
    for change in changes {
        if change.kind == DifferenceKind::Removed
            && !change.name.ends_with(b"/")
            && let Ok(name) = FileName::new(&change.name)
        {
            delete_file(target, FilePath::in_directory(root, name)).await?;
        }
    }

    let goal = MirrorGoal { id: abandoned.id, time: abandoned.time, is_last: false };
    let name = FileName::new(goal.work_directory()).map_err(ClientError::from)?;
    let path = FileTarget::Path(FilePath::in_directory(root, name));
    let Some(ListEntry::Directory(work_directory)) = target.find(path).await? else {
        return Ok(());
    };

    let start = work_directory.inode;
    let mut request =
        ListLevel { start, prefix: NameBytes::default(), after: None, limit: LIST_PAGE_MAX as u32 };
    loop {
        let page = target.list_level_page(&request).await?;
        request.after = page.entries.last().map(ListEntry::text);

        for entry in page.entries {
            if let ListEntry::File(file) = entry {
                delete_file(target, FilePath::in_directory(start, file.name)).await?;
            }
        }
        if !page.more {
            return Ok(());
        }
    }
}

/// Deletes a file. Ignores a refusal, because the abandoned round may not have copied that name.
async fn delete_file(target: &Tree, path: FilePath) -> Result<(), ClientError> {
    match target.delete(path, None).await {
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
        _ => Ok(()),
    }
}
