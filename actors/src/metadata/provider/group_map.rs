//! Removes users from the groups that their provider's map no longer gives.

use dfs_core::model::RequestKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{OperationId, RequestId};
use dfs_core::types::time::FileTime;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, Caller, ProviderChange};
use dfs_transport::world::Entropy;

/// Ends the memberships that no map gives at present, or after `change`, in the name of `caller`.
pub(crate) async fn end_unmapped_memberships(
    raft: &RaftHandle,
    entropy: &Entropy,
    caller: &Caller,
    change: Option<ProviderChange>,
) -> Result<(), Refusal> {
    let mut after = None;
    loop {
        let change = change.clone();
        let page =
            raft.read(move |view| meta::unmapped_members(view, change.as_ref(), after)).await?;

        for removal in page.removals {
            // Only commands that change files use `time` and `operation`.
            let key = RequestKey {
                id: RequestId(entropy.wide_number()),
                first_tried: raft.cluster_time(),
                time: FileTime::default(),
                operation: OperationId(0),
                session: None,
                program: None,
            };
            match raft.write_for(caller, key.of(removal)).await {
                // A user was removed after the page was read, so the caller has to retry.
                Err(Refusal::UserRemoved { .. }) => return Err(Refusal::Unavailable),
                result => result?,
            };
        }

        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}
