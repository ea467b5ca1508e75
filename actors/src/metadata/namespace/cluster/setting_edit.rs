//! Serves changes that are based on a setting's earlier value.

use super::ClusterServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{EditSetting, NewSetting, Once};
use dfs_metadata::{self as meta, Caller};

impl ClusterServer<'_> {
    /// Changes a setting, unless it differs from the value that the client saw.
    pub(crate) async fn edit_setting(
        &self,
        mut once: Once<EditSetting>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        if let NewSetting::Bucket(change) = &mut once.request.change {
            let plain = once.key.of(change.clone());
            *change = self.leader.narrow(plain, FormatLevel::RELEASE_0_5).await?.request;
        }

        if self.raft.state().level >= FormatLevel::RELEASE_0_5 {
            self.raft.write_for(client, once).await?;
        } else {
            Box::pin(self.edit_at_level_4(once, client)).await?;
        }

        // The cluster's first quota needs a limit for overdrafts.
        self.freed.wake();
        Ok(())
    }

    /// Compares the setting before it proposes the plain change, for one edit at a time.
    async fn edit_at_level_4(
        &self,
        once: Once<EditSetting>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let _turn = self.memory.setting_edits.lock().await;
        let query = once.clone();
        self.leader.read(client, move |access| meta::check_setting_edit(access, &query)).await?;

        let raft = self.raft;
        let Once { key, request } = once;
        match request.change {
            NewSetting::Bucket(change) => raft.write_for(client, key.of(change)).await.map(drop),
            NewSetting::Schedule(change) => raft.write_for(client, key.of(change)).await,
            NewSetting::Quota(change) => raft.write_for(client, key.of(change)).await.map(drop),
            NewSetting::Class(change) => raft.write_for(client, key.of(change)).await.map(drop),
            NewSetting::UserQuota(change) => raft.write_for(client, key.of(change)).await.map(drop),
            NewSetting::BucketLimit(change) => raft.write_for(client, key.of(change)).await,
        }
    }
}
