//! Serves the requests that finalize an upgrade.

use super::ClusterServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{DescribeNode, Once, RaiseLevel, TakeSnapshot};
use dfs_metadata::{self as meta, Caller};
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for asking a metadata node which build it runs.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(1);

impl ClusterServer<'_> {
    /// Returns true if the Raft snapshot includes the requested entry. Otherwise starts a new one.
    pub(crate) async fn take_snapshot(&self, request: TakeSnapshot) -> Result<bool, Refusal> {
        self.raft.check_leadership()?;
        Ok(self.raft.request_snapshot(request.index))
    }

    /// Raises the format level, after checking that all metadata nodes support it.
    ///
    /// The state machine checks the storage nodes. If a metadata node is downgraded after this
    /// check, it exits when it reaches the log entry.
    pub(crate) async fn raise_level(
        &self,
        request: Once<RaiseLevel>,
        client: &Caller,
    ) -> Result<bool, Refusal> {
        let level = request.request.level;
        if level > self.raft.look_up(|view| meta::format_level(view)).await? {
            try_join_all(
                self.raft
                    .state()
                    .members
                    .into_iter()
                    .map(|member| self.check_member(member, level)),
            )
            .await?;
        }

        self.raft.write_for(client, request).await
    }

    /// Checks that a metadata node responds, and that its build supports `level`.
    pub(super) async fn check_member(
        &self,
        member: NodeAddress,
        level: FormatLevel,
    ) -> Result<(), Refusal> {
        let NodeAddress { node, address } = member;
        let build = if self.endpoint.identity().node() == Some(node) {
            self.endpoint.build()
        } else {
            let destination = Destination::metadata(node, address);
            let deadline = Instant::now() + DESCRIBE_WITHIN;
            let reply = self
                .endpoint
                .peers()
                .call(&destination, ConnectionClass::Control, &DescribeNode {}, deadline)
                .await;
            reply.map_err(|_| Refusal::NodeSilent)?.build
        };

        meta::check_build(NodeName::metadata(node), build, level)
    }
}
