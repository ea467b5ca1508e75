//! Checks a cluster without reading any file contents.
//!
//! The check finds the files and other references that lack live replicas, and recomputes the usage
//! of each directory.

use super::usage_check::check_usage;
use super::{Admin, CopyAssessment};
use crate::files::error::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::survival::Survival;
use dfs_core::types::id::{InodeId, NodeName};
use dfs_core::wire::metadata::{ChunkTotals, CountMethod, FileAtRisk, Health, StorageNodeInfo};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of references in each list.
const FILES_MAX: usize = 1_000_000;
/// A quick check gives up on the usage of directories after this many pages.
const QUICK_USAGE_PAGES_MAX: usize = 2;

/// References with their chunk totals, keyed by each reference's display text.
pub type ReferencesAtRisk = BTreeMap<String, FileAtRisk>;

/// The result of [`Admin::check_metadata`].
#[derive(Debug)]
pub struct MetadataCheck {
    /// The chunk totals, without the references in `others`.
    pub totals: ChunkTotals,
    /// The failures that all chunks survive.
    pub survival: Survival,
    /// The references at risk that count in `totals`.
    pub files: ReferencesAtRisk,
    /// The other references at risk, such as the trash.
    pub others: ReferencesAtRisk,
    /// The storage nodes whose replicas were counted, but have not been confirmed to exist.
    pub unchecked_nodes: Vec<String>,
    /// The directories whose recorded usage is wrong. Absent if that was not checked.
    pub wrong_usage: Option<BTreeSet<InodeId>>,
    /// True if every record was read. Otherwise the numbers of all chunks and replicas can come
    /// from the census, which includes uploads and the trash.
    pub is_full: bool,
}

impl Admin<'_> {
    /// Checks the metadata of the whole cluster.
    ///
    /// With `only_unavailable`, the lists contain only references that cannot be read now.
    pub async fn check_metadata(
        self,
        method: CountMethod,
        only_unavailable: bool,
    ) -> Result<MetadataCheck, ClientError> {
        let mut files = ReferencesAtRisk::new();
        let mut others = ReferencesAtRisk::new();
        // `files` collects the items that count in the totals, and `others` the rest, such as the
        // trash. An item can be reported in several parts, which are summed.
        let add = |file: FileAtRisk, is_counted: bool| {
            let list = if is_counted { &mut files } else { &mut others };
            let is_selected = !only_unavailable || file.totals.unavailable > 0;
            if is_selected && list.len() < FILES_MAX {
                let text = format!("{file}{}", if file.is_abandoned { ", abandoned" } else { "" });
                list.entry(text).and_modify(|entry| entry.totals += file.totals).or_insert(file);
            }
        };

        // List the unchecked nodes before counting, so that a node that finishes its check during
        // the count is still named.
        let unchecked_nodes = unchecked_nodes(&self.await_overdue_nodes(None).await?);
        let CopyAssessment { mut totals, stored } = self.assess_copies(None, method, add).await?;
        if let Some(stored) = stored {
            totals.chunks = stored.chunks;
            totals.copies = stored.copies;
        }
        let status = self.status().await?;

        // Only administrators may check the usage, so skip that part for other callers.
        let pages_max =
            if method == CountMethod::Full { usize::MAX } else { QUICK_USAGE_PAGES_MAX };
        let usage_check = check_usage(self.0, pages_max).await;
        let is_full = stored.is_none() && !matches!(usage_check, Ok(None));
        let wrong_usage = match usage_check {
            Err(ClientError::Refused(Refusal::NotPermitted)) => None,
            result => result?,
        };

        Ok(MetadataCheck {
            totals,
            survival: status.survival.all,
            files,
            others,
            unchecked_nodes,
            wrong_usage,
            is_full,
        })
    }
}

impl MetadataCheck {
    /// True if a list has reached its limit of a million references.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.files.len().max(self.others.len()) == FILES_MAX
    }
}

/// Returns the storage nodes whose replicas may be counted, but are not confirmed to exist.
fn unchecked_nodes(nodes: &[StorageNodeInfo]) -> Vec<String> {
    nodes
        .iter()
        .filter(|node| matches!(node.health, Health::Alive | Health::Unknown))
        .filter(|node| node.load.is_none_or(|load| load.is_unchecked))
        .map(|node| NodeName::storage(node.address.node).to_string())
        .collect()
}
