//! The usage differences that a transaction collects, so that it writes each total only once.

use crate::record::{Amount, Charges, MarkedDirectories, TreeUsage};
use dfs_core::types::id::InodeId;
use std::collections::BTreeMap;

/// The usage differences that are not yet applied to the stored totals.
#[derive(Clone, Debug, Default)]
pub struct UsageChanges {
    /// The difference from changes directly in each directory. It also applies to all ancestors.
    pub trees: BTreeMap<InodeId, TreeUsage>,
    /// The change in each directory's usage outside its tree: uploads, nameless files and trash.
    pub charges: BTreeMap<InodeId, Charges>,
    /// The usage that an upload will free by replacing a file. Quota checks subtract it.
    pub credit: Amount,
    /// How far the transaction may exceed quotas.
    pub allowance: QuotaAllowance,
}

/// How far a transaction may raise the usage of a directory with a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuotaAllowance {
    /// Up to the limits.
    #[default]
    Limit,
    /// Up to the limits plus the usage of the file being replaced, which coexists with the parts of
    /// a multipart upload until that completes.
    Credited,
    /// Up to twice the byte limit. Merging extents stores bytes a second time until their old blobs
    /// are unused.
    Double,
    /// No limit. Used for deletions, and for recording changes that have already happened.
    Unlimited,
}

impl UsageChanges {
    /// Adds a difference to the totals of a directory and all its ancestors.
    pub fn add_below(&mut self, directory: InodeId, difference: TreeUsage) {
        *self.trees.entry(directory).or_default() += difference;
    }

    /// Adds a difference in uploads, nameless files or trash to each of these directories' usage.
    pub fn charge(&mut self, marked: &MarkedDirectories, difference: Charges) {
        for directory in &marked.0 {
            *self.charges.entry(*directory).or_default() += difference;
        }
    }

    /// Returns true if there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.trees.is_empty() && self.charges.is_empty()
    }
}
