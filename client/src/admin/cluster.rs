//! The [`Admin`] operations, which show and change the cluster itself.

mod assessment;
mod credential;
mod metadata_check;
mod node_choice;
mod node_report;
mod precaution;
mod probe;
mod reference;
mod retirement;
mod revocation;
mod upgrade;
mod usage_check;

pub use assessment::CopyAssessment;
pub use credential::PreparedDescent;
use dfs_core::health::{ServiceLayout, ServiceMargin};
use dfs_core::wire::metadata::{GatewayInfo, ServiceLevel, ShowService};
pub use metadata_check::{MetadataCheck, ReferencesAtRisk};
pub use node_choice::{InvalidNodeChoice, NodeChoice, NodeLookupError};
pub use node_report::{Leaderless, NodeReport};
pub use precaution::{LastCopies, PrecautionError};
pub use reference::LostReference;
pub use retirement::DrainProgress;
pub use upgrade::UpgradeStatus;

use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::model::ReceiptRecord;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::types::id::{ClusterId, History, NodeId, NodeName, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    AddMetadataNode, BackupPage, BackupPosition, ChangeSettings, ChunkExplanation, ChunkTotals,
    ClusterStatus, ClusterSummary, CodingSurvey, CountCopies, DegradedFiles, DescribeNode,
    DiscardRisks, DiscardUnknown, Event, ExplainChunks, FileAtRisk, FindReceipts, GatewayRequests,
    Health, Leadership, ListDegradedFiles, ListEvents, ListGatewayRequests, ListGateways,
    ListNodes, MetadataNodeInfo, NodeDescription, NodeHealthHistory, NodeHistory, NodeMode,
    NodePage, ReadBackup, ReceiptFilter, RemoveMetadataNode, SetNodeMode, ShowSettings,
    StorageNodeInfo, SurveyCoding,
};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::{join_all, try_join_all};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long [`Admin::path_mtu`] waits for larger datagrams.
const MTU_SEARCH: Duration = Duration::from_secs(2);
/// The pause between two checks of [`Admin::path_mtu`].
const MTU_POLL: Duration = Duration::from_millis(20);

/// A heartbeat is overdue once it is this many milliseconds late.
const HEARTBEAT_LATE_MS: u64 = 500;
/// Maximum number of concurrent requests of [`Admin::explain`].
const EXPLAINED_AT_ONCE: usize = 8;

/// All nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNodes {
    /// The metadata nodes of the cluster.
    pub metadata: Vec<MetadataNodeInfo>,
    /// The storage nodes of the cluster, sorted by node id.
    pub storage: Vec<StorageNodeInfo>,
    /// The S3 gateways on the cluster's hosts.
    pub gateways: Vec<GatewayInfo>,
}

/// The self-description of each responding metadata node, by node id.
pub type MemberDescriptions = BTreeMap<NodeId, NodeDescription>;

impl ClusterNodes {
    /// Returns the failures that the service survives, once the leader knows every node's health.
    #[must_use]
    pub fn service_margin(&self, settings: &ClusterSettings) -> Option<ServiceMargin> {
        Some(ServiceLayout::of(&self.metadata, &self.storage, &self.gateways)?.margin(settings))
    }

    /// Returns the nodes that still count as healthy, although their heartbeats are overdue.
    ///
    /// `interval_ms` is the heartbeat interval of storage nodes. Any busy machine can cause such a
    /// delay, so it is not a [problem](dfs_core::wire::problem::Problem) yet.
    #[must_use]
    pub fn overdue(&self, interval_ms: u64) -> Vec<NodeName> {
        let metadata = self
            .metadata
            .iter()
            .filter(|node| node.responds() && node.silent_ms > Some(HEARTBEAT_LATE_MS))
            .map(|node| NodeName::metadata(node.address.node));

        let silent_ms_max = Some(interval_ms + HEARTBEAT_LATE_MS);
        let storage = self
            .storage
            .iter()
            .filter(|node| node.health == Health::Alive && node.silent_ms > silent_ms_max)
            .map(|node| NodeName::storage(node.address.node));

        metadata.chain(storage).collect()
    }

    /// Returns the certificate expiry time of each node that has reported one.
    pub fn certificates<'n>(
        &'n self,
        members: &'n MemberDescriptions,
    ) -> impl Iterator<Item = (NodeName, WallTime)> {
        let metadata = members
            .iter()
            .map(|(node, member)| (NodeName::metadata(*node), member.certificate_expires));
        let storage =
            self.storage.iter().filter(|node| node.health == Health::Alive).filter_map(|node| {
                Some((NodeName::storage(node.address.node), node.load?.certificate_expires?))
            });

        metadata.chain(storage)
    }
}

/// The operations that show and change a cluster. See [`Client::admin`](crate::Client::admin).
#[derive(Clone, Copy, Debug)]
pub struct Admin<'c>(pub(crate) &'c Arc<ClientContext>);

impl Admin<'_> {
    /// Asks any metadata node for the current leader and members. Works without a leader.
    pub async fn who_leads(self) -> Result<Leadership, ClientError> {
        self.0.leader.who_leads().await
    }

    /// Returns the cluster's id, and asks a metadata node if it is not known yet.
    pub async fn cluster_id(self) -> Result<ClusterId, ClientError> {
        let cluster = match self.0.endpoint.cluster() {
            None => self.who_leads().await?.cluster,
            known => known,
        };
        Ok(cluster.ok_or(ClientError::Refused(Refusal::Unavailable))?.id)
    }

    /// Returns the members of the metadata cluster, and updates this client's list of them.
    ///
    /// Asks the leader, because a follower may not know the latest changes.
    pub async fn members(self) -> Result<Vec<NodeAddress>, ClientError> {
        let page = self.0.ask_cluster(&ListNodes { after: None }).await?;
        let members: Vec<NodeAddress> = page.metadata.iter().map(|member| member.address).collect();
        self.0.leader.set_members(members.clone());
        Ok(members)
    }

    /// Finds the size of the largest datagram that reaches a node, in bytes of UDP payload.
    ///
    /// Returns as soon as the size reaches `expected`, or else after two seconds.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn path_mtu(
        self,
        address: SocketAddr,
        role: Role,
        expected: u16,
    ) -> Result<u16, CallError> {
        let destination = Destination { address, role, node: None };
        let deadline = Instant::now() + MTU_SEARCH;

        loop {
            // Send a request to open the connection, on which QUIC probes for the path's MTU.
            self.0
                .peers
                .call(
                    &destination,
                    ConnectionClass::Bulk,
                    &DescribeNode {},
                    Instant::now() + MTU_SEARCH,
                )
                .await?;
            let mtu = self.0.peers.largest_datagram_to(&destination).unwrap_or(0);
            if mtu >= expected || Instant::now() >= deadline {
                return Ok(mtu);
            }
            tokio::time::sleep(MTU_POLL).await;
        }
    }

    /// Asks the node at `address` to describe itself. Tries once and waits at most half a second.
    ///
    /// # Errors
    /// The node does not respond in time, or its role is not `role`.
    pub async fn describe_node(
        self,
        address: SocketAddr,
        role: Role,
    ) -> Result<NodeDescription, CallError> {
        let destination = Destination { address, role, node: None };
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS);
        self.0.peers.call(&destination, ConnectionClass::Control, &DescribeNode {}, deadline).await
    }

    /// Asks all responding metadata nodes to describe themselves, concurrently.
    ///
    /// Only the nodes themselves know their versions and certificates; the leader does not.
    pub async fn describe_members(self, members: &[MetadataNodeInfo]) -> MemberDescriptions {
        let addresses =
            members.iter().filter(|member| member.responds()).map(|member| member.address);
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
        let mut nodes =
            ClusterNodes { metadata: Vec::new(), storage: Vec::new(), gateways: Vec::new() };
        let mut after: Option<NodeId> = None;

        loop {
            let page: NodePage = self.0.ask_cluster(&ListNodes { after }).await?;
            nodes.metadata.extend(page.metadata);
            nodes.storage.extend(page.storage);
            nodes.gateways.extend(page.gateways);

            let last = nodes.storage.last().map(|node| node.address.node);
            if !page.more {
                return Ok(nodes);
            }
            // Fail if the page made no progress, because the loop would never end.
            if last <= after {
                return Err(ClientError::InvalidReply(
                    "a page of nodes does not follow the previous one",
                ));
            }
            after = last;
        }
    }

    /// Returns the addresses of the S3 gateways, with the running ones first. Any user can ask.
    pub async fn gateways(self) -> Result<Vec<SocketAddr>, ClientError> {
        self.0.ask_cluster(&ListGateways {}).await
    }

    /// Returns the request counts of the gateways that have reported to this leader, by number.
    pub async fn gateway_requests(self) -> Result<Vec<(String, GatewayRequests)>, ClientError> {
        self.0.ask_cluster(&ListGatewayRequests {}).await
    }

    /// Returns a summary of the cluster's state.
    ///
    /// Needs a metadata leader; [`Admin::who_leads`] works without one.
    pub async fn status(self) -> Result<ClusterSummary, ClientError> {
        self.0.ask_cluster(&ClusterStatus {}).await
    }

    /// Returns a storage node's health changes, as recorded by the current metadata leader.
    pub async fn node_history(self, node: NodeId) -> Result<NodeHealthHistory, ClientError> {
        self.0.ask_cluster(&NodeHistory { node }).await
    }

    /// Returns which requests the cluster can serve now. This is cheap enough for health checks.
    ///
    /// # Errors
    /// No leader with a majority responds, or it does not accept this client.
    pub async fn service_level(self) -> Result<ServiceLevel, ClientError> {
        match self.0.ask_cluster(&ShowService {}).await {
            // A leader of release 0.4.0 can only prove that it has a majority.
            Err(ClientError::Refused(Refusal::UnknownMethod)) => {
                self.settings().await.map(|_| ServiceLevel::Writes)
            }
            result => result,
        }
    }

    /// Returns the cluster-wide settings, such as the default number of replicas.
    pub async fn settings(self) -> Result<ClusterSettings, ClientError> {
        self.0.ask_cluster(&ShowSettings {}).await
    }

    /// Changes cluster settings atomically, and returns the new settings.
    ///
    /// # Errors
    /// The new settings would contradict each other.
    pub async fn change_settings(
        self,
        changes: Vec<SettingChange>,
    ) -> Result<ClusterSettings, ClientError> {
        self.0.ask_cluster_once(&ChangeSettings { changes }).await
    }

    /// Adds a running metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// The node does not respond at this address, or belongs to another cluster.
    pub async fn add_metadata_node(self, node: NodeAddress) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&AddMetadataNode { node }).await
    }

    /// Removes a metadata node from the cluster. Does nothing if the cluster has no such node.
    ///
    /// # Errors
    /// The other metadata nodes have no majority without it.
    pub async fn remove_metadata_node(self, node: NodeId) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&RemoveMetadataNode { node }).await
    }

    /// Returns the next part of a metadata backup.
    ///
    /// Pass `None` to start a backup, and then the position from the previous part. The
    /// concatenated parts form the backup file.
    ///
    /// # Errors
    /// [`Refusal::BackupGone`](dfs_core::model::refusal::Refusal::BackupGone) if the backup has to start
    /// again, because the leader has changed or has written a new Raft snapshot.
    pub async fn read_backup(
        self,
        position: Option<BackupPosition>,
    ) -> Result<BackupPage, ClientError> {
        self.0.ask_cluster(&ReadBackup { position }).await
    }

    /// Returns the risks of [`Admin::discard_unknown_chunks`]. Changes nothing.
    ///
    /// Take `history` from [`Admin::status`].
    ///
    /// # Errors
    /// The leader is unavailable, or the caller is no administrator.
    pub async fn discard_risks(self, history: History) -> Result<DiscardRisks, ClientError> {
        self.0.ask_cluster(&DiscardUnknown { history, accepted: None }).await
    }

    /// Discards the chunks of files that were lost in recoveries, and earlier histories' backups.
    ///
    /// No backup can bring these files back afterwards. Offline nodes are skipped.
    ///
    /// # Errors
    /// There are other risks than the `accepted` ones, or another recovery followed `history`.
    pub async fn discard_unknown_chunks(
        self,
        history: History,
        accepted: DiscardRisks,
    ) -> Result<(), ClientError> {
        let request = DiscardUnknown { history, accepted: Some(accepted) };
        self.0.ask_cluster(&request).await.map(drop)
    }

    /// Changes the mode of a storage node.
    ///
    /// Before a removal, [`Admin::count_copies`] shows which chunks depend on the node.
    ///
    /// # Errors
    /// The node does not exist, or too few nodes would be left for the default number of replicas.
    pub async fn set_node_mode(self, node: NodeId, mode: NodeMode) -> Result<(), ClientError> {
        self.0.ask_cluster_once(&SetNodeMode { node, mode }).await
    }

    /// Returns how much space erasure coding has saved and could still save.
    ///
    /// Reads the records of all blobs unless the metadata has a complete census.
    pub async fn survey_coding(self) -> Result<CodingSurvey, ClientError> {
        let mut sum = CodingSurvey::default();
        loop {
            let page = self.0.ask_cluster(&SurveyCoding { after: sum.next }).await?;
            sum = sum.with(page);
            if sum.next.is_none() {
                return Ok(sum);
            }
        }
    }

    /// Counts the live replicas of all chunks, by reading all their records.
    ///
    /// [`Admin::assess_copies`] is much faster on a large cluster.
    ///
    /// If `without` names a node, only that node's chunks are examined, and only their replicas on
    /// other nodes count. Calls `at_risk` for each under-replicated or misplaced file, possibly
    /// several times for a large or composed file.
    pub async fn count_copies(
        self,
        without: Option<NodeId>,
        mut at_risk: impl FnMut(FileAtRisk),
    ) -> Result<ChunkTotals, ClientError> {
        let mut totals = ChunkTotals::default();
        let mut after = None;

        loop {
            let page = self.0.ask_cluster(&CountCopies { without, after }).await?;
            totals += page.totals;
            page.files.into_iter().for_each(&mut at_risk);

            after = page.next;
            if after.is_none() {
                return Ok(totals);
            }
        }
    }

    /// Returns the files with the fewest live replicas.
    ///
    /// This is cheap, because repair has already found them. For a complete list, use
    /// [`Admin::count_copies`], which reads all metadata.
    pub async fn degraded_files(self) -> Result<DegradedFiles, ClientError> {
        self.0.ask_cluster(&ListDegradedFiles {}).await
    }

    /// Returns the events with their numbers, oldest first, starting at number `first`.
    pub async fn events(self, mut first: u64) -> Result<Vec<(u64, Event)>, ClientError> {
        let mut events = Vec::new();
        loop {
            let page = self.0.ask_cluster(&ListEvents { first }).await?;
            let Some((last, _)) = page.last() else { return Ok(events) };
            first = last.saturating_add(1);
            events.extend(page);
        }
    }

    /// Returns up to `limit` repair receipts, newest first.
    pub async fn receipts(
        self,
        filter: ReceiptFilter,
        limit: usize,
    ) -> Result<Vec<ReceiptRecord>, ClientError> {
        let mut receipts = Vec::new();
        // Page backwards through the receipt numbers, starting above the newest one.
        let mut next = Some(u64::MAX);
        while let Some(before) = next
            && receipts.len() < limit
        {
            let page = self.0.ask_cluster(&FindReceipts { filter, before }).await?;
            receipts.extend(page.receipts);
            next = page.before;
        }

        receipts.truncate(limit);
        Ok(receipts)
    }

    /// Explains the state of the least healthy chunk in `ranges`, if they have any chunks.
    pub async fn explain(
        self,
        mut ranges: Vec<ExplainChunks>,
    ) -> Result<Option<ChunkExplanation>, ClientError> {
        let mut worst = None;
        while !ranges.is_empty() {
            // An edited file has a range for each extent, so do not wait for each reply in turn.
            let batch = ranges.split_off(ranges.len().saturating_sub(EXPLAINED_AT_ONCE));
            let requests = batch.iter().map(|range| self.0.ask_cluster(range));
            let pages = try_join_all(Vec::from_iter(requests)).await?;

            for (range, page) in batch.into_iter().zip(pages).rev() {
                worst = worst.into_iter().chain(page.worst).min_by_key(ChunkExplanation::rank);
                // If the reply covered only a part of the range, queue the rest.
                ranges.extend(page.next.map(|first| ExplainChunks { first, ..range }));
            }
        }

        Ok(worst)
    }
}
