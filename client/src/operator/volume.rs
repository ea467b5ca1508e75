//! Refuses the changes to a Kubernetes volume's quota that the CSI controller would undo.

use super::failure::Failure;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::model::is_volume_attribute;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{DirectoryInfo, FileTarget, ListEntry, Quota, QuotaChange};

/// Checks that a change neither shrinks a volume nor removes one of its limits.
///
/// # Errors
/// The controller would undo the change, or the cluster is unavailable.
pub async fn check_quota_change(
    tree: &Tree,
    target: FileTarget,
    change: QuotaChange,
) -> Result<(), Failure> {
    let Some(directory) = find_directory(tree, target).await? else { return Ok(()) };
    let recorded = Quota::of_volume(&directory.extended);
    let changed = recorded.changed(change);

    // `None` is less than any size, so this also covers a removed size.
    let is_undone =
        changed.bytes < recorded.bytes || (changed.files.is_none() && recorded.files.is_some());
    if !is_undone || !is_below_driver(tree, directory.parent).await? {
        return Ok(());
    }

    let message = format!(
        "{} is a Kubernetes volume, and the CSI controller would restore its quota of {recorded}",
        directory.name
    );
    Err(Failure::refused(message).hint(
        "a volume can only grow; if Kubernetes no longer uses it, move it out of the driver's \
         directory first",
    ))
}

/// Returns true if the driver has labelled `directory` or one above it.
async fn is_below_driver(tree: &Tree, mut directory: InodeId) -> Result<bool, ClientError> {
    while directory != InodeId::ROOT
        && let Some(info) = find_directory(tree, FileTarget::Inode(directory)).await?
    {
        if info.extended.0.keys().any(|name| is_volume_attribute(name)) {
            return Ok(true);
        }
        directory = info.parent;
    }
    Ok(false)
}

/// Looks up a directory. Returns `None` for a file, and if the caller may not see it.
async fn find_directory(
    tree: &Tree,
    target: FileTarget,
) -> Result<Option<DirectoryInfo>, ClientError> {
    match tree.find(target).await {
        Ok(Some(ListEntry::Directory(info))) => Ok(Some(info)),
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
        // The change itself reports what is wrong with its target.
        _ => Ok(None),
    }
}
