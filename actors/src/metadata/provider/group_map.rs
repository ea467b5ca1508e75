//! Removes users from the groups that their provider's map no longer gives.

use dfs_core::model::refusal::Refusal;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, Caller, ProviderChange};

/// Ends the memberships that no map gives at present, or after `change`, in the name of `caller`.
pub(crate) async fn end_unmapped_memberships(
    raft: &RaftHandle,
    caller: &Caller,
    change: Option<ProviderChange>,
) -> Result<(), Refusal> {
    let mut after = None;
    loop {
        let change = change.clone();
        let page =
            raft.read(move |view| meta::unmapped_members(view, change.as_ref(), after)).await?;

        for removal in page.removals {
            match raft.write_for(caller, raft.new_request_key().of(removal)).await {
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
