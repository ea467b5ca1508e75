//! The differences of usage that a transaction collects, so that it writes each sum once.

use crate::id::InodeId;
use crate::meta::record::{Amount, Charges, MarkedDirectories, TreeUsage};
use std::collections::BTreeMap;

/// The differences that are not written to the sums yet.
#[derive(Clone, Debug, Default)]
pub struct UsageChanges {
    /// How the entries of each directory change. The directories above it get the same difference.
    pub trees: BTreeMap<InodeId, TreeUsage>,
    /// How the charges of each marked directory change.
    pub charges: BTreeMap<InodeId, Charges>,
    /// See [`UploadCharge::credit`](crate::meta::record::UploadCharge::credit).
    pub credit: Amount,
    /// How far the transaction may raise a sum.
    pub allowance: QuotaAllowance,
}

/// How far a transaction may raise the usage of a directory with a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuotaAllowance {
    /// Up to the limits.
    #[default]
    Limit,
    /// Up to the limits and the credit. The parts of an object are stored beside the file that they will replace.
    Credited,
    /// Up to twice the limit of bytes. A merge stores bytes a second time until their old blobs are unused.
    Double,
    /// Without a limit, because it deletes, or records what has happened.
    Unlimited,
}

impl UsageChanges {
    /// Adds to the sums of a directory and of all above it.
    pub fn add_below(&mut self, directory: InodeId, difference: TreeUsage) {
        *self.trees.entry(directory).or_default() += difference;
    }

    /// Adds to the charges of these directories.
    pub fn charge(&mut self, marked: &MarkedDirectories, difference: Charges) {
        marked.0.iter().for_each(|directory| *self.charges.entry(*directory).or_default() += difference);
    }

    /// Returns true if there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.trees.is_empty() && self.charges.is_empty()
    }
}
