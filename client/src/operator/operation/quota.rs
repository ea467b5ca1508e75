//! Changes the quota of a directory.

use super::PlannedChange;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::operator::failure::Failure;
use crate::operator::naming::remote_path::RemotePath;
use crate::operator::volume::check_quota_change;
use dfs_core::advice;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{LimitChange, Quota, QuotaChange};

/// A directory with more entries is not searched for hard links, so that `quota` stays quick.
const SEARCHED_ENTRIES_MAX: u64 = 10_000;

/// Plans a change of the quota that was `seen`, or else of the present one.
pub async fn plan_quota<'c>(
    client: &'c Client,
    path: &'c RemotePath,
    seen: Option<Quota>,
    change: QuotaChange,
) -> Result<PlannedChange<'c>, Failure> {
    let tree = client.tree();
    check_quota_change(tree, path.target(), change).await?;
    let seen = match seen {
        None => tree.usage(path.target()).await.map(|reply| reply.usage.quota),
        Some(seen) => Ok(seen),
    };
    let deletion = tree.trash().deletion_by_quota(path.target(), change).await?;

    let apply = async move {
        // A user may be allowed to change a quota, but not to read it.
        if seen.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
            let quota = tree.set_quota(path.target(), change).await?;
            return Ok(vec![format!("the quota of {path} is now: {quota}")]);
        }

        client.edits().quota(path.target(), seen?, change).await?;
        match (change.bytes, &path.name) {
            (LimitChange::Set(Some(_)), Some(directory)) => {
                warn_of_crossing_links(tree, directory).await.map(Vec::from_iter)
            }
            _ => Ok(Vec::new()),
        }
    };
    Ok(PlannedChange::new(deletion, async { apply.await.map_err(|error| explain(error, path)) }))
}

/// Warns of files with a hard link outside `directory`, whose bytes may count only there.
///
/// Call this after setting the quota, which prevents new links of this kind.
async fn warn_of_crossing_links(
    tree: &Tree,
    directory: &FileName,
) -> Result<Option<String>, ClientError> {
    let usage = tree.usage(directory.clone()).await?.usage;
    if usage.files == 0 {
        return Ok(None);
    }
    if usage.files.saturating_add(usage.directories) > SEARCHED_ENTRIES_MAX {
        return Ok(Some(format!(
            "note: {directory} is too large to search for hard links; the size limit may not \
             cover a file that also has a name outside it"
        )));
    }

    let names = match tree.find_crossing_links(directory).await {
        Err(error) if error.kind() == ErrorKind::Denied => return Ok(None),
        names => names?,
    };
    Ok(names.first().map(|first| {
        format!(
            "warning: {} hard links outside {directory}; the first is {first}\n\
             the size limit may not cover these files until you replace them with copies",
            count(names.len() as u64, "file has", "files have")
        )
    }))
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
