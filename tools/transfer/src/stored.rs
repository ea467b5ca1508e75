//! Sets the attributes of entries in a cluster, and copies files within one.

use crate::entry::EntryAttributes;
use crate::preservation::Preservation;
use dfs_client::failure::Failure;
use dfs_client::{ClientError, FileInfo, FileName, Preserve, Replace, Tree};
use dfs_core::wire::metadata::{FilePath, ListEntry};

/// Copies `file` to `name` in the same cluster. The copy usually shares the file's blobs.
///
/// # Errors
/// The same as those of [`Tree::copy`].
pub async fn copy_within_cluster(
    tree: &Tree,
    file: &FileInfo,
    name: impl Into<FilePath>,
    replace: Replace,
    preservation: &Preservation,
) -> Result<FileInfo, ClientError> {
    let copy = tree.copy_preserving(file, name, replace, preservation.existing()).await?;
    complete_new(tree, &copy, &file.into(), preservation).await?;
    Ok(copy)
}

/// Returns the failure for a copy within a cluster, if the source's data is lost.
#[must_use]
pub fn lost_source(name: &FileName) -> Failure {
    let message = format!("{name} cannot be read: its data is lost or on offline nodes");
    Failure::integrity(message)
}

/// Returns true unless [`complete`] would change other hard links too, or lose S3 metadata.
///
/// Even if the source has as many links, they may be other names.
pub(crate) fn may_complete(
    copy: &FileInfo,
    source: &EntryAttributes,
    preservation: &Preservation,
) -> bool {
    let current = EntryAttributes::from(copy);
    let goal = preservation.of_existing(source, &current);
    (copy.links <= 1 || !goal.changes_more_than_time(&current)) && !loses_s3_metadata(copy, &goal)
}

/// Returns true if `goal` changes or removes an S3 header or user metadata of `file`.
///
/// Both belong to the object's version, so only a new file may have others.
pub(crate) fn loses_s3_metadata(file: &FileInfo, goal: &EntryAttributes) -> bool {
    goal.extended.as_ref().is_some_and(|new| !new.has_headers_of(&file.extended))
}

/// Gives a new `copy` the attributes of `source` that its commit could not set.
pub async fn complete_new(
    tree: &Tree,
    copy: &FileInfo,
    source: &EntryAttributes,
    preservation: &Preservation,
) -> Result<(), ClientError> {
    if preservation.existing() != Preserve::Nothing {
        complete(tree, copy, source, preservation).await?;
    }
    Ok(())
}

/// Updates the attributes of `copy`, which has the bytes of `source`.
///
/// Returns true if it lacked any. Most files lack none, and need no request.
pub async fn complete(
    tree: &Tree,
    copy: &FileInfo,
    source: &EntryAttributes,
    preservation: &Preservation,
) -> Result<bool, ClientError> {
    let current = EntryAttributes::from(copy);
    let attributes = preservation.of_existing(source, &current);
    let outcome = set_attributes(tree, &ListEntry::File(copy.clone()), &attributes).await;

    // In a plain copy, another mtime is no change to report, and a user may be unable to set it.
    let is_minor = preservation.existing() == Preserve::Nothing
        && !attributes.changes_more_than_time(&current);
    match outcome {
        Ok(_) | Err(ClientError::Refused(_)) if is_minor => Ok(false),
        outcome => outcome,
    }
}

/// Sets the attributes that are present in `new`. Returns true if any differed.
pub async fn set_attributes(
    tree: &Tree,
    entry: &ListEntry,
    new: &EntryAttributes,
) -> Result<bool, ClientError> {
    let extended = new.extended.as_ref().unwrap_or(entry.extended());
    tree.set_facts(entry, new.over(entry.attributes()), extended).await
}
