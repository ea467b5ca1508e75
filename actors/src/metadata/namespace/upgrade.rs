//! Serves the requests that finalize an upgrade.

use super::NamespaceServer;
use dfs_core::format::FormatLevel;
use dfs_core::id::{NodeName, Role};
use dfs_core::meta::{self, Caller};
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{DescribeNode, Once, RaiseLevel, TakeSnapshot};
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time for a metadata node to say which build it runs.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(1);

impl NamespaceServer {
    pub(super) async fn take_snapshot(&self, request: TakeSnapshot) -> Result<bool, Refusal> {
        self.raft.check_leadership()?;
        Ok(self.raft.request_snapshot(request.index))
    }

    /// The log entry checks the storage nodes. A metadata node that gets an older build after this check ends at that entry.
    pub(super) async fn raise_level(&self, request: Once<RaiseLevel>, client: &Caller) -> Result<bool, Refusal> {
        let level = request.request.level;
        if level > self.raft.look_up(|view| meta::format_level(view)).await? {
            try_join_all(self.raft.state().members.into_iter().map(|member| self.check_member(member, level))).await?;
        }
        self.record(client, request).await
    }

    /// Checks that a metadata node responds, and that its build supports `level`.
    pub(super) async fn check_member(&self, member: NodeAddress, level: FormatLevel) -> Result<(), Refusal> {
        let NodeAddress { node, address } = member;
        let build = if self.endpoint.identity().node() == Some(node) {
            self.endpoint.build()
        } else {
            let (to, deadline) =
                (Destination { address, role: Role::Metadata, node: Some(node) }, Instant::now() + DESCRIBE_WITHIN);
            let described = self.endpoint.peers().call(&to, ConnectionClass::Control, &DescribeNode {}, deadline).await;
            described.map_err(|_| Refusal::NodeSilent)?.build
        };
        meta::check_build(NodeName::metadata(node), build, level)
    }
}
