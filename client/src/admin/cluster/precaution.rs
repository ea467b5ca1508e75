//! Safety checks before commands that the cluster would accept, but that can do harm.

use super::Admin;
use crate::admin::joining::Joining;
use crate::files::error::ClientError;
use crate::operator::failure::{Failure, FailureKind, no_such_node};
use crate::operator::report::words::names;
use dfs_core::id::NodeName;
use dfs_core::refusal::Refusal;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{FileAtRisk, Health, NodeMode, StorageNodeInfo};
use std::collections::BTreeSet;

impl Admin {
    /// Returns the storage nodes on a host, in a zone, or both.
    ///
    /// # Errors
    /// There is none.
    pub async fn storage_nodes_at(
        &self,
        host: Option<&str>,
        zone: Option<&str>,
    ) -> Result<Vec<StorageNodeInfo>, Failure> {
        let fits = |wanted: Option<&str>, name: &String| wanted.is_none_or(|wanted| wanted == name);
        let mut nodes = self.nodes().await?.storage;
        nodes.retain(|info| fits(host, &info.location.host) && fits(zone, &info.location.zone));
        if nodes.is_empty() {
            let kind = if host.is_some() { "on this host" } else { "in this zone" };
            return Err(Failure::new(FailureKind::NotFound, format_args!("there is no storage node {kind}"))
                .hint("`dfs-cli nodes` shows their locations"));
        }
        Ok(nodes)
    }

    /// Returns what the leader knows about a storage node. Fails if there is none with this name.
    pub async fn storage_node(&self, node: NodeName) -> Result<StorageNodeInfo, Failure> {
        self.nodes()
            .await?
            .storage
            .into_iter()
            .find(|info| info.address.node == node.id)
            .ok_or_else(|| no_such_node(node))
    }

    /// Fails unless a node may be removed. Describes the chunks that are lost with it, if any.
    pub async fn check_removal(&self, node: NodeName, force: bool) -> Result<Option<String>, Failure> {
        let mut example = String::new();
        let remember = |file: FileAtRisk| {
            if file.totals.unavailable > 0 {
                example = format!(", such as of {file}");
            }
        };
        let left = self.count_copies(Some(node.id), remember).await?;
        let info = self.storage_node(node).await?;
        let is_drained = info.mode == NodeMode::Draining && left.under_replicated == 0;
        if info.health != Health::Dead && !is_drained {
            return Err(Failure::new(FailureKind::Refused, format_args!("{node} is neither dead nor drained"))
                .hint(format_args!("run `dfs-cli drain {node}` first")));
        }
        let only = format!("the only copy of {}{example}", count(left.unavailable, "chunk", "chunks"));
        if left.unavailable > 0 && !force {
            return Err(Failure::new(FailureKind::Refused, format_args!("{node} has {only}")).hint(
                "start and drain it, or give up these files with --force; `dfs-cli fsck` lists those with a name",
            ));
        }
        Ok((left.unavailable > 0).then_some(only))
    }

    /// Refuses more copies than zones, if the cluster has several zones. The leader refuses more copies than nodes.
    pub async fn check_zones(&self, copies: u64) -> Result<(), Failure> {
        let status = match self.status().await {
            // Only observers know the zones.
            Err(ClientError::Refused(Refusal::NotObserver { .. })) => return Ok(()),
            status => status?,
        };
        let zones = status.domains[0] as u64;
        if !(2..copies).contains(&zones) || copies > status.storage_nodes.into() {
            return Ok(());
        }
        Err(Failure::new(
            FailureKind::Refused,
            format_args!("{copies} copies cannot be in different zones: there are {zones}"),
        )
        .hint("add a zone, or use --force; the failure of one zone then takes several copies of a chunk"))
    }

    /// Fails if a node could not renew its certificate after a rotation, such as one that has joined after a restored backup.
    pub async fn check_renewable(&self) -> Result<(), Failure> {
        let (nodes, holders) = (self.nodes().await?, Joining(&self.0).holders().await?);
        let known: BTreeSet<NodeName> = holders.iter().filter_map(|(_, holder)| holder.node()).collect();
        let members = nodes.metadata.iter().map(|info| NodeName::metadata(info.address.node));
        let storage = nodes.storage.iter().map(|info| NodeName::storage(info.address.node));
        let unknown: Vec<NodeName> = members.chain(storage).filter(|node| !known.contains(node)).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        Err(Failure::new(
            FailureKind::Refused,
            format_args!("this would lock out {}: the cluster does not know their keys", names(&unknown)),
        )
        .hint(
            "run `dfs-cli certs renew --recovery-key FILE` on their machines first; if they are not yours, add --force",
        ))
    }
}
