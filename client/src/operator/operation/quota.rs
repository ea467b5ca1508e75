//! Changes the quota of a directory.

use super::PlannedChange;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::naming::remote_path::RemotePath;
use crate::operator::volume::check_quota_change;
use dfs_core::advice;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{FileTarget, ListEntry, Quota, QuotaChange};

/// Maximum number of files that a refusal names.
const NAMED_FILES_MAX: usize = 10;

/// Plans a change of the quota that was `seen`, or else of the present one.
pub async fn plan_quota<'c>(
    client: &'c Client,
    path: &'c RemotePath,
    seen: Option<Quota>,
    change: QuotaChange,
) -> Result<PlannedChange<'c>, Failure> {
    let tree = client.tree();
    check_quota_change(tree, path.target(), change).await?;
    let usage = tree.usage(path.target()).await.map(|reply| reply.usage);
    // Only marked directories have `unnamed`.
    let is_marked = usage.as_ref().is_ok_and(|usage| usage.unnamed.is_some());
    let seen = seen.map_or(usage.map(|usage| usage.quota), Ok);

    let had_byte_limit = seen.as_ref().is_ok_and(|quota| quota.bytes.is_some());
    let adds_byte_limit = !had_byte_limit && Quota::default().changed(change).bytes.is_some();
    if adds_byte_limit {
        check_countable(tree, path.target()).await?;
    }
    let deletion = tree.trash().deletion_by_quota(path.target(), change).await?;

    let set = async move {
        // A user may be allowed to change a quota, but not to read it.
        if seen.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
            let quota = tree.set_quota(path.target(), change).await?;
            return Ok(vec![format!("the quota of {path} is now: {quota}")]);
        }

        client.edits().quota(path.target(), seen?, change).await?;
        Ok(Vec::new())
    };
    Ok(PlannedChange::new(deletion, async move {
        let lines = set.await.map_err(|error| explain(error, path))?;

        // A link may have been made meanwhile. From now on, none can cross the boundary.
        if adds_byte_limit && !is_marked {
            check_countable(tree, path.target()).await.map_err(|failure| {
                let message = format!("the quota was set, but {}", failure.message);
                Failure { message, ..failure }
            })?;
        }
        Ok(lines)
    }))
}

/// Fails if a limit of bytes on `directory` could miss a file, which counts under only one name.
pub(super) async fn check_countable(tree: &Tree, directory: FileTarget) -> Result<(), Failure> {
    let files = match name_outer_links(tree, directory).await {
        // A new home does not exist yet. Otherwise the change itself reports these errors.
        Err(failure) if matches!(failure.kind, FailureKind::NotFound | FailureKind::Denied) => None,
        files => files?,
    };
    let Some(files) = files else { return Ok(()) };

    Err(Failure::refused(format_args!(
        "a size limit cannot cover files that have hard links outside its directory: {files}"
    ))
    .hint(
        "set the limit on a directory that contains all their names, remove the other names, or \
         replace these files with copies",
    ))
}

/// Names the first files below `directory` that have a hard link outside it, if there are any.
///
/// # Errors
/// Also fails if the leader cannot tell.
pub async fn name_outer_links(
    tree: &Tree,
    directory: FileTarget,
) -> Result<Option<String>, Failure> {
    let mut links = tree.outer_links(directory.clone());
    let mut names = Vec::new();
    loop {
        match links.next().await {
            Ok(Some(_)) if names.len() == NAMED_FILES_MAX => {
                return Ok(Some(format!("{} and others", names.join(", "))));
            }
            Ok(Some(link)) => names.push(link.name.to_string()),
            Ok(None) => return Ok((!names.is_empty()).then(|| names.join(", "))),
            Err(error) if error.is_unknown_request() => {
                return check_no_links(tree, directory).await.map(|()| None);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Fails unless a listing proves that no file below `directory` has several names.
async fn check_no_links(tree: &Tree, directory: FileTarget) -> Result<(), Failure> {
    let unknown = |reason: &str| {
        Failure::refused(format_args!(
            "the metadata leader runs an older release, which cannot tell whether hard links leave \
             the directory, and {reason}"
        ))
        .hint("upgrade the metadata nodes")
    };

    // No link leaves the root.
    if directory == FileTarget::Inode(InodeId::ROOT) {
        return Ok(());
    }
    let Some(ListEntry::Directory(found)) = tree.find(directory).await? else { return Ok(()) };
    let prefix = found.name.prefix();
    if tree.is_partly_hidden(&prefix).await? {
        return Err(unknown("you may not list it"));
    }

    let mut listing = tree.list(prefix);
    while let Some(file) = listing.next().await? {
        if file.links > 1 {
            return Err(unknown(&format!("{} has several names", file.name)));
        }
    }
    Ok(())
}

/// Converts the error of a quota request into a failure with a hint for the user.
pub fn explain(error: ClientError, path: &RemotePath) -> Failure {
    match error {
        ClientError::NotFound { .. } => {
            path.not_found().hint(advice!("{} creates a directory", "mkdir"))
        }
        ClientError::Refused(Refusal::NotDirectory) => {
            Failure::refused(format_args!("{path} is a file"))
                .hint("only a directory can have a quota")
        }
        error => error.into(),
    }
}
