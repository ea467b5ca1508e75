//! The operations of a [`Client`] that show and change the cluster itself.

use super::{Client, ClusterNodes};
use crate::error::{ClientError, Subject};
use dfs_core::id::{History, NodeId};
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::meta::ReceiptRecord;
use dfs_core::name::FileName;
use dfs_core::repair::ChunkExplanation;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::time::WallTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    AddMetadataNode, BackupPage, BackupPosition, ChangeSettings, ChunkTotals, ClusterStatus, ClusterSummary,
    CountCopies, DiscardUnknown, Event, ExplainChunks, FileAtRisk, FileTarget, FindReceipts, ListEvents, ListNodes,
    NodeHealthHistory, NodeHistory, NodeMode, NodePage, ReadBackup, ReceiptFilter, RemoveMetadataNode, Replication,
    SetNodeMode, SetReplication, ShowReplication, ShowSettings,
};
use futures_util::{TryStreamExt, stream};

impl Client {
    /// Returns when the certificate of the cluster's authority expires.
    #[must_use]
    pub fn authority_expires(&self) -> WallTime {
        self.0.endpoint.authority_expires()
    }

    /// Returns the size of the largest datagram that this client can send to a storage node now, in bytes. `None` if it has no
    /// connection for chunks.
    #[must_use]
    pub fn largest_datagram(&self) -> Option<u16> {
        self.0.peers.largest_datagram()
    }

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
        let (request, first_tried) = self.new_request().await?;
        self.0.leader.ask(&AddMetadataNode { request, first_tried, node }, Subject::Cluster).await
    }

    /// Removes a metadata node from the cluster. Does nothing if the cluster has no such node.
    ///
    /// # Errors
    /// The other metadata nodes have no majority without it.
    pub async fn remove_metadata_node(&self, node: NodeId) -> Result<(), ClientError> {
        let (request, first_tried) = self.new_request().await?;
        self.0.leader.ask(&RemoveMetadataNode { request, first_tried, node }, Subject::Cluster).await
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

    /// Gives up the chunks of files that recoveries of the metadata have lost. No backup can bring these files back
    /// afterwards. `history` is that of [`Client::status`].
    ///
    /// # Errors
    /// The metadata was recovered again since.
    pub async fn discard_unknown_chunks(&self, history: History) -> Result<(), ClientError> {
        self.0.leader.ask(&DiscardUnknown { history }, Subject::Cluster).await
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
    /// metadata. Calls `at_risk` for files that lack copies or are misplaced, more than once for large or composed ones.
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

    /// Returns the number of copies of a file, or of new files below a directory.
    pub async fn replication(&self, name: FileName) -> Result<Replication, ClientError> {
        self.0.leader.ask(&ShowReplication { name: name.clone() }, Subject::File(&FileTarget::Name(name))).await
    }

    /// Changes the number of copies of a file, or of new files below a directory. With `None` it is inherited. Does not wait until
    /// copies are made or deleted.
    ///
    /// # Errors
    /// Nothing has the name, or the cluster has fewer storage nodes than copies.
    pub async fn set_replication(&self, name: FileName, copies: Option<u8>) -> Result<Replication, ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let (target, now) = (FileTarget::Name(name.clone()), self.0.world.wall_clock.now());
        self.0.leader.ask(&SetReplication { request, first_tried, name, copies, now }, Subject::File(&target)).await
    }

    /// Gives all files below a directory the number of copies that they inherit. Calls `done` for each. Can be repeated after an error.
    pub async fn inherit_replication(&self, directory: &FileName, done: impl Fn()) -> Result<(), ClientError> {
        let files = stream::try_unfold(self.list(format!("{directory}/")), async |mut listing| {
            Ok(listing.next().await?.map(|file| (file.name, listing)))
        });
        let inherit = async |name| match self.set_replication(name, None).await {
            Err(ClientError::NotFound { .. }) => Ok(()),
            changed => changed.map(|_| done()),
        };
        files.try_for_each_concurrent(CHANGES_IN_FLIGHT_MAX, inherit).await
    }

    /// Returns the events from the number `first` on with their numbers, oldest first.
    pub async fn events(&self, mut first: u64) -> Result<Vec<(u64, Event)>, ClientError> {
        let mut events = Vec::new();
        loop {
            let page = self.0.leader.ask(&ListEvents { first }, Subject::Cluster).await?;
            let Some((last, _)) = page.last() else { return Ok(events) };
            first = last.saturating_add(1);
            events.extend(page);
        }
    }

    /// Returns up to `limit` receipts of repair, newest first.
    pub async fn receipts(&self, filter: ReceiptFilter, limit: usize) -> Result<Vec<ReceiptRecord>, ClientError> {
        let (mut receipts, mut next) = (Vec::new(), Some(u64::MAX));
        while let Some(before) = next.filter(|_| receipts.len() < limit) {
            let found = self.0.leader.ask(&FindReceipts { filter, before }, Subject::Cluster).await?;
            receipts.extend(found.receipts);
            next = found.before;
        }
        receipts.truncate(limit);
        Ok(receipts)
    }

    /// Explains the chunk in these ranges that is in the worst state. Returns `None` if they have no chunks.
    pub async fn explain(&self, mut ranges: Vec<ExplainChunks>) -> Result<Option<ChunkExplanation>, ClientError> {
        let mut worst = None;
        while let Some(range) = ranges.pop() {
            let page = self.0.leader.ask(&range, Subject::Cluster).await?;
            worst = worst.into_iter().chain(page.worst).min_by_key(ChunkExplanation::rank);
            ranges.extend(page.next.map(|first| ExplainChunks { first, ..range }));
        }
        Ok(worst)
    }
}
