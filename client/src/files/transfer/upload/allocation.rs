//! Asks the leader for storage nodes, and waits while the user has too many open uploads.
//!
//! All clients of a user share that limit, so it usually passes when one of them commits.

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::OVERLOAD_BACKOFF;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::UploadTarget;
use tokio::time::sleep;

/// Sends a request that opens an upload to `target`, or places one of its groups.
pub(super) async fn allocate<R: Request>(
    client: &ClientContext,
    request: &R,
    target: &UploadTarget,
) -> Result<R::Reply, ClientError> {
    let stopwatch = client.world.scope.stopwatch();
    let mut refusals = 0;

    loop {
        match client.leader.ask(request, Subject::Upload(target)).await {
            Err(ClientError::Refused(Refusal::TooManyUploads))
                if stopwatch.elapsed() < client.settings.operation_timeout => {}
            result => return result,
        }

        refusals += 1;
        sleep(OVERLOAD_BACKOFF.after(refusals, client.world.entropy.number())).await;
    }
}
