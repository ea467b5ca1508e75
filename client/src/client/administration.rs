//! The operations of a [`Client`] that show and change the cluster itself.

use super::{Client, ClusterNodes};
use crate::error::{ClientError, Subject};
use dfs_core::id::NodeId;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    AddMetadataNode, BackupPage, BackupPosition, ChangeSettings, ChunkTotals, ClusterStatus, ClusterSummary,
    CountCopies, FileAtRisk, ListNodes, NodeHealthHistory, NodeHistory, NodeMode, NodePage, ReadBackup,
    RemoveMetadataNode, SetNodeMode, ShowSettings,
};

impl Client {
    /// Returns all metadata nodes and storage nodes of the cluster.
    pub async fn nodes(&self) -> Result<ClusterNodes, ClientError> {
        let mut nodes = ClusterNodes { metadata: Vec::new(), storage: Vec::new() };
        let mut after: Option<NodeId> = None;
        loop {
            let page: NodePage = self.0.leader.ask(&ListNodes { after }, Subject::Cluster).await?;
            nodes.metadata.extend(page.metadata);
            nodes.storage.extend(page.storage);
            let last = nodes.storage.last().map(|node| node.address.node);
            if !page.more {
                return Ok(nodes);
            }
            if last <= after {
                return Err(ClientError::InvalidReply("a page of nodes does not follow the previous one"));
            }
            after = last;
        }
    }

    /// Returns a summary of the state of the cluster. Needs a metadata leader; [`Client::who_leads`] works without one.
    pub async fn status(&self) -> Result<ClusterSummary, ClientError> {
        self.0.leader.ask(&ClusterStatus {}, Subject::Cluster).await
    }

    /// Returns the health changes of a storage node, such as from alive to dead, that the current metadata leader has
    /// recorded.
    pub async fn node_history(&self, node: NodeId) -> Result<NodeHealthHistory, ClientError> {
        self.0.leader.ask(&NodeHistory { node }, Subject::Cluster).await
    }

    /// Returns the settings that apply to the whole cluster, such as the default number of copies.
    pub async fn settings(&self) -> Result<ClusterSettings, ClientError> {
        self.0.leader.ask(&ShowSettings {}, Subject::Cluster).await
    }

    /// Changes settings of the cluster. Either all changes take effect or none. Returns the new settings.
    ///
    /// # Errors
    /// The new settings would contradict each other.
    pub async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<ClusterSettings, ClientError> {
        let (request, first_tried) = self.new_request().await?;
        self.0.leader.ask(&ChangeSettings { request, first_tried, changes }, Subject::Cluster).await
    }

    /// Adds a running metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// The node does not respond at this address, or belongs to another cluster.
    pub async fn add_metadata_node(&self, node: NodeAddress) -> Result<(), ClientError> {
        self.0.leader.ask(&AddMetadataNode { node }, Subject::Cluster).await
    }

    /// Removes a metadata node from the cluster. Does nothing if the cluster has no such node.
    ///
    /// # Errors
    /// The other metadata nodes have no majority without it.
    pub async fn remove_metadata_node(&self, node: NodeId) -> Result<(), ClientError> {
        self.0.leader.ask(&RemoveMetadataNode { node }, Subject::Cluster).await
    }

    /// Returns the next part of a backup of the metadata. `position` is what the previous part contained, and absent for
    /// a new backup. The bytes of all parts together are the backup file.
    ///
    /// # Errors
    /// [`Refusal::BackupGone`](dfs_core::refusal::Refusal::BackupGone) if the backup has to start again, because the
    /// leader has changed or has written a new snapshot.
    pub async fn read_backup(&self, position: Option<BackupPosition>) -> Result<BackupPage, ClientError> {
        self.0.leader.ask(&ReadBackup { position }, Subject::Cluster).await
    }

    /// Changes the mode of a storage node. Before a removal, [`Client::count_copies`] shows what depends on the node.
    ///
    /// # Errors
    /// The node does not exist, or too few nodes would be left for the default number of copies.
    pub async fn set_node_mode(&self, node: NodeId, mode: NodeMode) -> Result<(), ClientError> {
        let (request, first_tried) = self.new_request().await?;
        self.0.leader.ask(&SetNodeMode { request, first_tried, node, mode }, Subject::Cluster).await
    }

    /// Counts the live copies of all chunks, or the copies that the chunks on the node `without` have elsewhere. Reads only
    /// metadata. Calls `at_risk` for files that lack copies, more than once for large or composed ones.
    pub async fn count_copies(
        &self,
        without: Option<NodeId>,
        mut at_risk: impl FnMut(FileAtRisk),
    ) -> Result<ChunkTotals, ClientError> {
        let (mut totals, mut after) = (ChunkTotals::default(), None);
        loop {
            let page = self.0.leader.ask(&CountCopies { without, after }, Subject::Cluster).await?;
            totals += page.totals;
            page.files.into_iter().for_each(&mut at_risk);
            after = page.next;
            if after.is_none() {
                return Ok(totals);
            }
        }
    }
}
