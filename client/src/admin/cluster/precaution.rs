//! Safety checks before commands that the cluster would accept, but that can do harm.

use super::retirement::may_hold_unrecorded;
use super::{Admin, NodeLookupError};
use crate::admin::joining::Joining;
use crate::files::error::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::SpreadShortage;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{FileAtRisk, Health, NodeMode};
use dfs_core::wire::problem::ProblemKind;
use std::collections::BTreeSet;
use std::fmt;

/// Why a safety check did not pass.
#[derive(Debug, thiserror::Error)]
pub enum PrecautionError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The node to check was not found.
    #[error(transparent)]
    Lookup(#[from] NodeLookupError),
    /// The node to remove is still in use.
    #[error("{0} is neither dead nor drained")]
    NotDrained(NodeName),
    /// Removing the node would lose chunks.
    #[error("{node} has {copies}")]
    HasLastCopies {
        /// The node to remove.
        node: NodeName,
        /// The chunks that would be lost.
        copies: LastCopies,
    },
    /// The node to remove could hold the only records of a journal that waits for its replay.
    #[error("a journal is waiting, and {0} may have the only copy of its synced writes")]
    JournalsWaiting(NodeName),
    /// Some replicas of each chunk would share a zone.
    #[error("{copies} copies cannot be placed in different zones: the cluster has only {zones}")]
    TooFewZones {
        /// The requested number of replicas.
        copies: u64,
        /// Number of zones in the cluster.
        zones: u64,
    },
    /// These nodes could not renew their certificates after a rotation.
    #[error("the cluster does not know the keys of some nodes")]
    UnknownKeys(Vec<NodeName>),
    /// The remaining disks could not hold a whole stripe.
    #[error("the coded data would not fit: {0}")]
    StripesDoNotFit(SpreadShortage),
    /// The remaining disks lack this much free space.
    #[error("the other disks need about {0} more free space for the data, so nothing was changed")]
    TooLittleSpace(ByteCount),
}

/// The chunks of a node that have no live replica elsewhere.
#[derive(Clone, Debug)]
pub struct LastCopies {
    /// Number of these chunks.
    pub chunks: u64,
    /// A reference that uses one of them.
    pub example: Option<Box<FileAtRisk>>,
}

impl fmt::Display for LastCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the only copy of {}", count(self.chunks, "chunk", "chunks"))?;
        if let Some(file) = &self.example {
            write!(f, ", for example in {file}")?;
        }
        Ok(())
    }
}

impl Admin<'_> {
    /// Checks that a node may be removed, and returns the chunks that would be lost, if any.
    ///
    /// The node must be dead or drained. Losing chunks is an error unless `force` is true.
    pub async fn check_removal(
        self,
        node: NodeName,
        force: bool,
    ) -> Result<Option<LastCopies>, PrecautionError> {
        let (info, status) = (self.storage_node(node).await?, self.status().await?);
        if may_hold_unrecorded(&info, &status) {
            return Err(PrecautionError::NotDrained(node));
        }
        if !force && status.has(ProblemKind::JournalsWaiting) {
            return Err(PrecautionError::JournalsWaiting(node));
        }

        // Count the replicas as if the node were already gone, and keep one affected file as an
        // example.
        let mut example = None;
        let remember_example = |file: FileAtRisk| {
            if file.totals.unavailable > 0 {
                example = Some(Box::new(file));
            }
        };
        let totals = if force {
            self.count_last_copies(node.id, remember_example).await?
        } else {
            self.count_remaining_copies(node.id, remember_example).await?
        };

        let info = self.storage_node(node).await?;
        let is_drained = info.mode == NodeMode::Draining
            && self.count_chunks_to_move(node.id, |_, _| {}).await?.under_replicated == 0;
        if info.health != Health::Dead && !is_drained {
            return Err(PrecautionError::NotDrained(node));
        }

        if totals.unavailable == 0 {
            return Ok(None);
        }

        let copies = LastCopies { chunks: totals.unavailable, example };
        if force { Ok(Some(copies)) } else { Err(PrecautionError::HasLastCopies { node, copies }) }
    }

    /// Fails if the cluster has several zones, but fewer than `copies`.
    pub async fn check_zones(self, copies: u64) -> Result<(), PrecautionError> {
        let status = match self.status().await {
            // Skip the check if this user lacks the right to see the cluster's status.
            Err(ClientError::Refused(Refusal::NotObserver { .. })) => return Ok(()),
            status => status?,
        };

        let [zones, _racks, _hosts] = status.domains;
        let zones = zones as u64;
        let has_too_few_zones = (2..copies).contains(&zones);
        let has_too_few_nodes = copies > status.storage_nodes.into();

        // If there are also too few nodes, leave the refusal to the leader.
        if has_too_few_zones && !has_too_few_nodes {
            return Err(PrecautionError::TooFewZones { copies, zones });
        }
        Ok(())
    }

    /// Checks that every node could renew its certificate after an issuer rotation.
    ///
    /// Renewal requires that the cluster knows the node's key. The key is missing after a recovery
    /// from a backup that is older than the node.
    pub async fn check_renewable(self) -> Result<(), PrecautionError> {
        let nodes = self.nodes().await?;
        let holders = Joining(self.0).holders().await?;
        let certified_nodes: BTreeSet<NodeName> =
            holders.iter().filter_map(|(_, holder)| holder.node()).collect();

        let members = nodes.metadata.iter().map(|info| NodeName::metadata(info.address.node));
        let storage = nodes.storage.iter().map(|info| NodeName::storage(info.address.node));
        let unknown_nodes: Vec<NodeName> =
            members.chain(storage).filter(|node| !certified_nodes.contains(node)).collect();

        if unknown_nodes.is_empty() {
            return Ok(());
        }
        Err(PrecautionError::UnknownKeys(unknown_nodes))
    }
}
