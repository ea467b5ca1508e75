//! Shows which builds the nodes run, and finalizes an upgrade.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::model::NarrowedGrant;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{ListNarrowings, NodeMode, RaiseLevel, TakeSnapshot};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two checks whether the leader has finished a step of an upgrade.
const POLL: Duration = Duration::from_millis(250);

/// Maximum time to wait until the leader has narrowed the grants of format level 4.
const NARROWING_WAIT_MAX: Duration = Duration::from_secs(600);

/// The format level of a cluster, and the builds of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The formats that the cluster uses.
    pub level: FormatLevel,
    /// All nodes that are not removed, with their builds. Metadata nodes come first.
    ///
    /// A storage node shows the build that it last started with. A metadata node that does not
    /// respond shows none.
    pub nodes: Vec<(NodeName, Option<Build>)>,
}

impl UpgradeStatus {
    /// Returns the level that the newest build supports, if the cluster does not have it yet.
    #[must_use]
    pub fn next_level(&self) -> Option<FormatLevel> {
        let levels =
            self.nodes.iter().filter_map(|(_, build)| build.map(|build| build.levels.newest));
        levels.max().filter(|next| *next > self.level)
    }

    /// Returns the nodes that are not known to support [`UpgradeStatus::next_level`].
    #[must_use]
    pub fn lacking(&self) -> Vec<NodeName> {
        let Some(next) = self.next_level() else { return Vec::new() };
        self.nodes
            .iter()
            .filter(|(_, build)| build.is_none_or(|build| build.levels.check(next).is_err()))
            .map(|(node, _)| *node)
            .collect()
    }
}

impl Admin<'_> {
    /// Returns the format level of the cluster, and the builds of its nodes.
    pub async fn upgrade_status(self) -> Result<UpgradeStatus, ClientError> {
        let level = self.status().await?.level;
        let nodes = self.nodes().await?;
        let members = self.describe_members(&nodes.metadata).await;

        let metadata = nodes.metadata.iter().map(|member| member.address.node);
        let metadata = metadata
            .map(|node| (NodeName::metadata(node), members.get(&node).map(|member| member.build)));
        let storage = nodes.storage.iter().filter(|node| node.mode != NodeMode::Removed);
        let storage = storage.map(|node| (NodeName::storage(node.address.node), Some(node.build)));

        Ok(UpgradeStatus { level, nodes: metadata.chain(storage).collect() })
    }

    /// Returns the stored grants that lose rights in the upgrade from format level 4.
    ///
    /// Returns `None` if the leader runs release 0.4.0, or if the caller is no administrator.
    pub async fn narrowed_grants(self) -> Result<Option<Vec<NarrowedGrant>>, ClientError> {
        let mut grants = Vec::new();
        let mut request = ListNarrowings::default();
        loop {
            let page = match self.0.ask_cluster(&request).await {
                Err(ClientError::Refused(Refusal::UnknownMethod | Refusal::NotPermitted)) => {
                    return Ok(None);
                }
                page => page?,
            };

            grants.extend(page.grants.into_iter().filter(|grant| grant.after != grant.before));
            request.after = page.next;
            if request.after.is_none() {
                return Ok(Some(grants));
            }
        }
    }

    /// Waits until the leader has narrowed the grants of format level 4, which must have been raised.
    ///
    /// Returns false if the leader is still working after ten minutes.
    pub async fn until_grants_narrowed(self) -> Result<bool, ClientError> {
        let start = Instant::now();
        let first_page = ListNarrowings::default();
        while self.0.ask_cluster(&first_page).await?.next.is_some() {
            if start.elapsed() > NARROWING_WAIT_MAX {
                return Ok(false);
            }
            sleep(POLL).await;
        }
        Ok(true)
    }

    /// Makes the metadata leader write an up-to-date Raft snapshot, and waits for it.
    pub async fn take_raft_snapshot(self) -> Result<(), ClientError> {
        let request = TakeSnapshot { index: self.status().await?.applied };
        while !self.0.ask_cluster(&request).await? {
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Raises the cluster's format level.
    ///
    /// Builds that do not support the level can never run in the cluster again. Returns false if
    /// the cluster already has this level or a higher one.
    ///
    /// # Errors
    /// A node that is not removed lacks support for the level, or a metadata node does not respond.
    pub async fn raise_level(self, level: FormatLevel) -> Result<bool, ClientError> {
        self.0.ask_cluster_once(&RaiseLevel { level }).await
    }
}
