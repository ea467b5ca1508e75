//! Checks the usage totals that the cluster keeps for each directory.

use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::CheckUsage;
use std::collections::BTreeSet;

/// Maximum number of directories that a check returns.
const WRONG_SUMS_MAX: usize = 1000;

/// Recomputes the usage of all directories, and returns the ones with a wrong record.
///
/// Returns `None` if that takes more than `pages_max` requests.
pub(super) async fn check_usage(
    client: &ClientContext,
    pages_max: usize,
) -> Result<Option<BTreeSet<InodeId>>, ClientError> {
    let Some(suspects) = find_wrong_sums(client, pages_max).await? else { return Ok(None) };
    if suspects.is_empty() {
        return Ok(Some(suspects));
    }

    // Report only directories that also fail a second pass. Concurrent writes that cancel each
    // other out can make a large directory look wrong once.
    let second_pass = find_wrong_sums(client, pages_max).await?;
    Ok(second_pass.map(|directories| &suspects & &directories))
}

/// Makes one pass over all directories, and returns the ones whose usage looks wrong.
async fn find_wrong_sums(
    client: &ClientContext,
    pages_max: usize,
) -> Result<Option<BTreeSet<InodeId>>, ClientError> {
    let mut directories = BTreeSet::new();
    let mut request = CheckUsage { from: None };

    for _ in 0..pages_max {
        let page = client.ask_cluster(&request).await?;
        directories.extend(page.wrong.into_iter().take(WRONG_SUMS_MAX - directories.len()));
        if page.next.is_none() || directories.len() == WRONG_SUMS_MAX {
            return Ok(Some(directories));
        }

        if page.next == request.from {
            return Err(ClientError::InvalidReply("the usage check is making no progress"));
        }
        request.from = page.next;
    }
    Ok(None)
}
