//! Finds the files and other references that lack live copies, from the metadata alone, and recomputes the sums of usage.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::id::{InodeId, NodeName};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{ChunkTotals, FileAtRisk, Health, StorageNodeInfo};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of references in each list.
const FILES_MAX: usize = 1_000_000;

/// The sums over each reference's blobs, keyed by the reference's display text.
pub type ReferencesAtRisk = BTreeMap<String, FileAtRisk>;

/// The result of [`Admin::check_metadata`].
#[derive(Debug)]
pub struct MetadataCheck {
    /// The sums over all chunks that raise an alarm.
    pub totals: ChunkTotals,
    /// The references at risk that count in `totals`.
    pub files: ReferencesAtRisk,
    /// The other references at risk, such as the trash.
    pub others: ReferencesAtRisk,
    /// The storage nodes whose copies count although they may be missing.
    pub unchecked_nodes: Vec<String>,
    /// The directories whose recorded usage is wrong. Absent unless the caller is an administrator.
    pub wrong_usage: Option<BTreeSet<InodeId>>,
}

impl Admin<'_> {
    /// Checks the whole cluster. With `only_unavailable`, the lists have only what cannot be read now.
    pub async fn check_metadata(self, only_unavailable: bool) -> Result<MetadataCheck, ClientError> {
        let (mut files, mut others) = (ReferencesAtRisk::new(), ReferencesAtRisk::new());
        let add = |file: FileAtRisk, is_counted: bool| {
            let list = if is_counted { &mut files } else { &mut others };
            if list.len() < FILES_MAX && (file.totals.unavailable > 0 || !only_unavailable) {
                let text = format!("{file}{}", if file.is_given_up() { ", given up" } else { "" });
                list.entry(text).and_modify(|known| known.totals += file.totals).or_insert(file);
            }
        };
        // List the unchecked nodes before counting, so that a node that finishes its check during the count is still named.
        let unchecked_nodes = unchecked_nodes(&self.nodes().await?.storage);
        let totals = self.count_all_copies(None, add).await?;
        let wrong_usage = match self.check_usage().await {
            Err(ClientError::Refused(Refusal::NotPermitted)) => None,
            checked => Some(checked?),
        };
        Ok(MetadataCheck { totals, files, others, unchecked_nodes, wrong_usage })
    }
}

impl MetadataCheck {
    /// True if a list has reached its limit of a million references.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.files.len().max(self.others.len()) == FILES_MAX
    }
}

/// Returns the names of the storage nodes whose replicas may count although they are missing.
fn unchecked_nodes(nodes: &[StorageNodeInfo]) -> Vec<String> {
    let may_count = nodes.iter().filter(|node| matches!(node.health, Health::Alive | Health::Unknown));
    let unchecked = may_count.filter(|node| node.load.is_none_or(|load| load.is_unchecked));
    unchecked.map(|node| NodeName::storage(node.address.node).to_string()).collect()
}
