//! The [`Admin`] operations, which show and change the cluster itself.

mod credential;
mod metadata_check;
mod node_choice;
mod node_report;
mod precaution;
mod reference;
mod retirement;
mod revocation;
mod upgrade;
mod usage_check;

pub use credential::PreparedDescent;
use dfs_core::wire::metadata::GatewayInfo;
pub use metadata_check::{MetadataCheck, ReferencesAtRisk};
pub use node_choice::{InvalidNodeChoice, NodeChoice, NodeLookupError};
pub use node_report::{Leaderless, NodeReport};
pub use precaution::{LastCopies, PrecautionError};
pub use reference::LostReference;
pub use retirement::DrainProgress;
pub use upgrade::UpgradeStatus;

use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::id::{ClusterId, History, NodeId, NodeName, Role};
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::meta::ReceiptRecord;
use dfs_core::refusal::Refusal;
use dfs_core::repair::ChunkExplanation;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::time::WallTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    AddMetadataNode, BackupPage, BackupPosition, ChangeSettings, ChunkTotals, ClusterStatus, ClusterSummary,
    CountCopies, DegradedFiles, DescribeNode, DiscardUnknown, Event, ExplainChunks, FileAtRisk, FindReceipts, Health,
    Leadership, ListDegradedFiles, ListEvents, ListNodes, MetadataNodeInfo, NodeDescription, NodeHealthHistory,
    NodeHistory, NodeMode, NodePage, ReadBackup, ReceiptFilter, RemoveMetadataNode, SetNodeMode, ShowSettings,
    StorageNodeInfo,
};
use dfs_core::wire::metadata::{CodingSurvey, SurveyCoding};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long [`Admin::path_mtu`] waits for larger datagrams.
const MTU_SEARCH: Duration = Duration::from_secs(2);

/// All nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNodes {
    /// The metadata nodes of the cluster.
    pub metadata: Vec<MetadataNodeInfo>,
    /// The storage nodes of the cluster, sorted by node id.
    pub storage: Vec<StorageNodeInfo>,
    /// The S3 gateways that machines run.
    pub gateways: Vec<GatewayInfo>,
}

/// What the metadata nodes that respond report about themselves, by their id.
pub type MemberDescriptions = BTreeMap<NodeId, NodeDescription>;

impl ClusterNodes {
    /// Returns when the certificates of the nodes expire, as far as that is known.
    pub fn certificates<'n>(&'n self, members: &'n MemberDescriptions) -> impl Iterator<Item = (NodeName, WallTime)> {
        let storage = self.storage.iter().filter(|node| node.health == Health::Alive);
        let storage =
            storage.filter_map(|node| Some((NodeName::storage(node.address.node), node.load?.certificate_expires?)));
        members.iter().map(|(node, member)| (NodeName::metadata(*node), member.certificate_expires)).chain(storage)
    }
}

/// The operations that show and change a cluster. See [`Client::admin`](crate::Client::admin).
#[derive(Clone, Copy, Debug)]
pub struct Admin<'c>(pub(crate) &'c Arc<ClientContext>);

impl Admin<'_> {
    /// Asks any one metadata node for the leader and the members of the metadata cluster. Works even if there is no
    /// leader.
    pub async fn who_leads(self) -> Result<Leadership, ClientError> {
        self.0.leader.who_leads().await
    }

    /// Returns the id of the cluster. Asks any one metadata node, unless one has responded before.
    pub async fn cluster_id(self) -> Result<ClusterId, ClientError> {
        let cluster = match self.0.endpoint.cluster() {
            None => self.who_leads().await?.cluster,
            known => known,
        };
        Ok(cluster.ok_or(ClientError::Refused(Refusal::Unavailable))?.id)
    }

    /// Asks the leader for the members of the metadata cluster. Another node may not know the latest changes.
    pub async fn members(self) -> Result<Vec<NodeAddress>, ClientError> {
        let page = self.0.leader.ask(&ListNodes { after: None }, Subject::Cluster).await?;
        let members: Vec<NodeAddress> = page.metadata.iter().map(|member| member.address).collect();
        self.0.leader.set_members(members.clone());
        Ok(members)
    }

    /// Finds the size of the largest datagram that reaches a node, in bytes of UDP payload. Takes two seconds, unless `expected` gets through.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn path_mtu(self, address: SocketAddr, role: Role, expected: u16) -> Result<u16, CallError> {
        let (to, end) = (Destination { address, role, node: None }, Instant::now() + MTU_SEARCH);
        loop {
            self.0.peers.call(&to, ConnectionClass::Bulk, &DescribeNode {}, Instant::now() + MTU_SEARCH).await?;
            let found = self.0.peers.largest_datagram_to(&to).unwrap_or(0);
            if found >= expected || Instant::now() >= end {
                return Ok(found);
            }
            tokio::time::sleep(MTU_SEARCH / 100).await;
        }
    }

    /// Asks the node at `address` to describe itself. Tries once and waits at most half a second.
    ///
    /// # Errors
    /// The node does not respond in time, or its role is not `role`.
    pub async fn describe_node(self, address: SocketAddr, role: Role) -> Result<NodeDescription, CallError> {
        let to = Destination { address, role, node: None };
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS);
        self.0.peers.call(&to, ConnectionClass::Control, &DescribeNode {}, deadline).await
    }

    /// Asks the metadata nodes that respond to the leader to describe themselves, all at the same time. Their version and
    /// their certificate are known only to them.
    pub async fn describe_members(self, members: &[MetadataNodeInfo]) -> MemberDescriptions {
        let addresses = members.iter().filter(|member| member.responds()).map(|member| member.address);
        let requests = addresses.map(|NodeAddress { node, address }| async move {
            Some((node, self.describe_node(address, Role::Metadata).await.ok()?))
        });
        join_all(requests.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }

    /// Returns when the certificate of the cluster's authority expires.
    #[must_use]
    pub fn authority_expires(self) -> WallTime {
        self.0.endpoint.authority_expires()
    }

    /// Returns all metadata nodes and storage nodes of the cluster.
    pub async fn nodes(self) -> Result<ClusterNodes, ClientError> {
        let mut nodes = ClusterNodes { metadata: Vec::new(), storage: Vec::new(), gateways: Vec::new() };
        let mut after: Option<NodeId> = None;
        loop {
            let page: NodePage = self.0.leader.ask(&ListNodes { after }, Subject::Cluster).await?;
            nodes.metadata.extend(page.metadata);
            nodes.storage.extend(page.storage);
            nodes.gateways.extend(page.gateways.0);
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

    /// Returns a summary of the state of the cluster. Needs a metadata leader; [`Admin::who_leads`] works without one.
    pub async fn status(self) -> Result<ClusterSummary, ClientError> {
        self.0.leader.ask(&ClusterStatus {}, Subject::Cluster).await
    }

    /// Returns the health changes of a storage node, such as from alive to dead, that the current metadata leader has
    /// recorded.
    pub async fn node_history(self, node: NodeId) -> Result<NodeHealthHistory, ClientError> {
        self.0.leader.ask(&NodeHistory { node }, Subject::Cluster).await
    }

    /// Returns the settings that apply to the whole cluster, such as the default number of copies.
    pub async fn settings(self) -> Result<ClusterSettings, ClientError> {
        self.0.leader.ask(&ShowSettings {}, Subject::Cluster).await
    }

    /// Changes settings of the cluster. Either all changes take effect or none. Returns the new settings.
    ///
    /// # Errors
    /// The new settings would contradict each other.
    pub async fn change_settings(self, changes: Vec<SettingChange>) -> Result<ClusterSettings, ClientError> {
        self.0.ask_once(&ChangeSettings { changes }, Subject::Cluster).await
    }

    /// Adds a running metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// The node does not respond at this address, or belongs to another cluster.
    pub async fn add_metadata_node(self, node: NodeAddress) -> Result<(), ClientError> {
        self.0.ask_once(&AddMetadataNode { node }, Subject::Cluster).await
    }

    /// Removes a metadata node from the cluster. Does nothing if the cluster has no such node.
    ///
    /// # Errors
    /// The other metadata nodes have no majority without it.
    pub async fn remove_metadata_node(self, node: NodeId) -> Result<(), ClientError> {
        self.0.ask_once(&RemoveMetadataNode { node }, Subject::Cluster).await
    }

    /// Returns the next part of a backup of the metadata. `position` is what the previous part contained, and absent for
    /// a new backup. The bytes of all parts together are the backup file.
    ///
    /// # Errors
    /// [`Refusal::BackupGone`](dfs_core::refusal::Refusal::BackupGone) if the backup has to start again, because the
    /// leader has changed or has written a new Raft snapshot.
    pub async fn read_backup(self, position: Option<BackupPosition>) -> Result<BackupPage, ClientError> {
        self.0.leader.ask(&ReadBackup { position }, Subject::Cluster).await
    }

    /// Gives up the chunks of files that recoveries of the metadata have lost. No backup can bring these files back
    /// afterwards. `history` is that of [`Admin::status`].
    ///
    /// # Errors
    /// The metadata was recovered again since.
    pub async fn discard_unknown_chunks(self, history: History) -> Result<(), ClientError> {
        self.0.leader.ask(&DiscardUnknown { history }, Subject::Cluster).await
    }

    /// Changes the mode of a storage node. Before a removal, [`Admin::count_copies`] shows what depends on the node.
    ///
    /// # Errors
    /// The node does not exist, or too few nodes would be left for the default number of copies.
    pub async fn set_node_mode(self, node: NodeId, mode: NodeMode) -> Result<(), ClientError> {
        self.0.ask_once(&SetNodeMode { node, mode }, Subject::Cluster).await
    }

    /// Finds out what erasure coding has saved and can save. Reads the records of all blobs.
    pub async fn survey_coding(self) -> Result<CodingSurvey, ClientError> {
        let mut sum = CodingSurvey::default();
        loop {
            let page = self.0.leader.ask(&SurveyCoding { after: sum.next }, Subject::Cluster).await?;
            sum = sum.with(page);
            if sum.next.is_none() {
                return Ok(sum);
            }
        }
    }

    /// Counts the live copies of all chunks, or the copies that the chunks on the node `without` have elsewhere. Reads only
    /// metadata. Calls `at_risk` for files that lack copies or are misplaced, more than once for large or composed ones.
    pub async fn count_copies(
        self,
        without: Option<NodeId>,
        mut at_risk: impl FnMut(FileAtRisk),
    ) -> Result<ChunkTotals, ClientError> {
        let counted = |file, is_counted| {
            if is_counted {
                at_risk(file);
            }
        };
        self.count_all_copies(without, counted).await
    }

    /// Like [`Admin::count_copies`], but also calls `at_risk`, with `false`, for the references that the totals leave out.
    ///
    /// These references raise no alarm, or a drain of `without` does not wait for them.
    pub async fn count_all_copies(
        self,
        without: Option<NodeId>,
        mut at_risk: impl FnMut(FileAtRisk, bool),
    ) -> Result<ChunkTotals, ClientError> {
        let (mut totals, mut after) = (ChunkTotals::default(), None);
        loop {
            let page = self.0.leader.ask(&CountCopies { without, after }, Subject::Cluster).await?;
            totals += page.totals;
            page.files.into_iter().for_each(|file| at_risk(file, true));
            page.others.0.into_iter().for_each(|file| at_risk(file, false));
            after = page.next;
            if after.is_none() {
                return Ok(totals);
            }
        }
    }

    /// Returns the files with the fewest live copies. It costs little, because repair has found them already;
    /// [`Admin::count_copies`] reads all metadata and finds all.
    pub async fn degraded_files(self) -> Result<DegradedFiles, ClientError> {
        self.0.leader.ask(&ListDegradedFiles {}, Subject::Cluster).await
    }

    /// Returns the events from the number `first` on with their numbers, oldest first.
    pub async fn events(self, mut first: u64) -> Result<Vec<(u64, Event)>, ClientError> {
        let mut events = Vec::new();
        loop {
            let page = self.0.leader.ask(&ListEvents { first }, Subject::Cluster).await?;
            let Some((last, _)) = page.last() else { return Ok(events) };
            first = last.saturating_add(1);
            events.extend(page);
        }
    }

    /// Returns up to `limit` receipts of repair, newest first.
    pub async fn receipts(self, filter: ReceiptFilter, limit: usize) -> Result<Vec<ReceiptRecord>, ClientError> {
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
    pub async fn explain(self, mut ranges: Vec<ExplainChunks>) -> Result<Option<ChunkExplanation>, ClientError> {
        let mut worst = None;
        while let Some(range) = ranges.pop() {
            let page = self.0.leader.ask(&range, Subject::Cluster).await?;
            worst = worst.into_iter().chain(page.worst).min_by_key(ChunkExplanation::rank);
            ranges.extend(page.next.map(|first| ExplainChunks { first, ..range }));
        }
        Ok(worst)
    }
}
