//! Requests about usage and quotas. None of them reads the tree below a directory, except
//! [`CheckUsage`] and [`ListOuterLinks`].

use super::{FileTarget, Quota, QuotaChange, QuotaExcess, QuotaKind};
use crate::limit::{BLOCK_BYTES, QUOTA_NEARLY_FULL_PERCENT};
use crate::types::id::InodeId;
use crate::types::name::{FileName, NameBytes};
use crate::types::time::FileTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Requests the usage of a directory or file, and the quotas that apply to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowUsage {
    /// The directory or file.
    pub target: FileTarget,
}

/// The reply to [`ShowUsage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetUsage {
    /// The usage of the target.
    pub usage: Usage,
    /// The quotas of the target and its ancestors, nearest first, as many as fit on a page.
    pub quotas: Vec<QuotaInfo>,
    /// The trash that a quota on the target bounds.
    pub trash: QuotaAmount,
}

/// The usage of a directory tree or a single file. The sums saturate at [`u64::MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The directory or file.
    pub inode: InodeId,
    /// Number of files. Each hard link counts separately.
    pub files: u64,
    /// Number of subdirectories, at any depth.
    pub directories: u64,
    /// The size of the files in bytes. A file with several names counts only at its first one.
    pub bytes: u64,
    /// The size of the blobs that the files use, in bytes and before redundancy.
    pub stored_bytes: u64,
    /// The limits of the directory itself.
    pub quota: Quota,
    /// The data that belongs to the directory, but has no name in its tree.
    ///
    /// Tracked only for buckets, and for directories with a quota or grants.
    pub unnamed: Option<UnnamedUsage>,
}

/// The stored bytes that belong to a directory, but not to a named file in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnnamedUsage {
    /// The bytes of older versions, multipart parts and deleted open files. Quotas count them.
    pub kept_bytes: u64,
    /// The bytes that open uploads have reserved.
    pub reserved_bytes: u64,
    /// The bytes in the trash.
    pub trash_bytes: u64,
}

/// Lists the subdirectories of a directory with their usage, ordered by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUsage {
    /// The directory.
    pub directory: InodeId,
    /// Lists only directories after this one, which is the last one of the previous page.
    pub after: Option<InodeId>,
}

/// One page of the reply to [`ListUsage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsagePage {
    /// The name of each directory in its parent, and its usage.
    pub directories: Vec<(NameBytes, Usage)>,
    /// True if there are more directories after this page.
    pub more: bool,
}

/// Lists the files below a directory that also have a hard link outside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListOuterLinks {
    /// The directory.
    pub directory: FileTarget,
    /// [`OuterLinkPage::next`] of the previous page.
    pub after: Option<NameBytes>,
}

/// One page of the reply to [`ListOuterLinks`]. It can be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OuterLinkPage {
    /// The files, in the order of their names. Each appears under one of them.
    pub links: Vec<OuterLink>,
    /// Where the next page begins; absent on the last one.
    pub next: Option<NameBytes>,
}

/// A file that has names both inside and outside of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OuterLink {
    /// The file.
    pub inode: InodeId,
    /// The full path of a name inside.
    pub name: FileName,
    /// True if the directory's [`Usage`] includes the file's bytes.
    pub is_counted: bool,
    /// The file's size.
    pub bytes: u64,
    /// The size of the blobs that the file uses, before redundancy.
    pub stored_bytes: u64,
    /// The nearest marked directory of each name outside. Equal sets mean equal grants there.
    pub marked: BTreeSet<InodeId>,
}

/// Lists the cluster's quotas, ordered by directory id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuotas {
    /// [`QuotaPage::next`] of the previous page.
    pub after: Option<InodeId>,
}

/// One page of the reply to [`ListQuotas`]. It can be empty even if more pages follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaPage {
    /// The quotas on this page.
    pub quotas: Vec<QuotaInfo>,
    /// Where the next page begins; absent on the last one.
    pub next: Option<InodeId>,
}

/// A quota, and what counts against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaInfo {
    /// The directory.
    pub inode: InodeId,
    /// The directory's full path; empty for the root.
    pub directory: NameBytes,
    /// The limits of the quota.
    pub quota: Quota,
    /// The usage of the tree, including older versions, parts, and deleted files that sessions hold
    /// open.
    pub used: QuotaAmount,
    /// The reservations of open uploads.
    pub reserved: QuotaAmount,
    /// The directory's items in the trash. They do not count against the quota.
    pub trash: QuotaAmount,
    /// The user, if this is a user's quota. Limits and usage then cover the user's other
    /// directories too.
    pub user: Option<String>,
    /// Overwritten bytes that remain stored because edited files still use other parts of their
    /// blobs. They may reach twice the quota.
    pub unused_bytes: u64,
}

/// A number of bytes and of files, the two resources that quotas limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaAmount {
    /// Stored bytes, before redundancy.
    pub bytes: u64,
    /// Files and directories.
    pub files: u64,
}

/// Requests the total and free space at a file or directory, for `statfs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowSpace {
    /// The file or directory. If it does not exist, the reply is about the whole cluster.
    pub inode: InodeId,
}

/// The reply to [`ShowSpace`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// The nearest byte quota, or the cluster's usable space if there is none.
    ///
    /// Excludes the part of the quota that the cluster or an outer quota cannot provide, so that
    /// the total minus the free space is the usage.
    pub total_bytes: u64,
    /// The free space under the tightest byte quota, or in the cluster if that is less.
    pub free_bytes: u64,
    /// The number of entries that count against the nearest file quota, or else the number of files
    /// in the cluster.
    pub files: u64,
    /// How many more files the tightest file quota allows; absent if there is no such quota.
    pub free_files: Option<u64>,
    /// True if so many storage nodes are full that writes fail, even after the trash is freed.
    pub are_nodes_full: bool,
    /// The space without any quota. Absent if it is unknown.
    pub nodes: Option<NodesSpace>,
    /// True if a new leader does not know all storage nodes yet.
    ///
    /// The sizes then follow only the quotas, and are `u64::MAX` without one.
    pub is_partial: bool,
}

/// The usable space of all storage nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesSpace {
    /// The used and the free space together.
    pub total_bytes: u64,
    /// The free space.
    pub free_bytes: u64,
}

/// Checks the recorded usage of some directories by recounting their entries.
///
/// A client repeats the request until all directories are checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckUsage {
    /// [`CheckedUsage::next`] of the previous reply.
    pub from: Option<UsageCursor>,
}

/// The reply to [`CheckUsage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedUsage {
    /// The directories whose recorded usage is wrong.
    ///
    /// A directory that takes several requests to count is left out if it changed meanwhile.
    pub wrong: Vec<InodeId>,
    /// Where the check continues; absent at its end.
    pub next: Option<UsageCursor>,
}

/// The position of a usage check within a partly counted directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageCursor {
    /// The directory.
    pub directory: InodeId,
    /// The last entry that was counted.
    pub after: NameBytes,
    /// The sums over the entries counted so far, modulo 2⁶⁴.
    pub counted: [u64; 6],
    /// The directory's recorded sums and ctime when counting began. Absent if they have changed
    /// since.
    pub recorded: Option<([u64; 6], FileTime)>,
}

impl TargetUsage {
    /// Returns by how much the target's trash exceeds the limits that `change` lowers.
    ///
    /// The cluster purges at least this much once the limits apply.
    #[must_use]
    pub fn excess_trash(&self, change: QuotaChange) -> QuotaAmount {
        let old_quotas = || self.quotas.iter().filter(|info| info.inode == self.usage.inode);
        let new_limits = Quota::default().changed(change);

        let excess = |kind| {
            let old_limit = old_quotas().filter_map(|info| info.quota.limit(kind)).min();
            let lower_limit =
                new_limits.limit(kind).filter(|limit| old_limit.is_none_or(|old| *limit < old));
            lower_limit.map_or(0, |limit| self.trash.of(kind).saturating_sub(limit))
        };
        QuotaAmount { bytes: excess(QuotaKind::Bytes), files: excess(QuotaKind::Files) }
    }
}

impl QuotaAmount {
    /// Returns the number of bytes or of files, depending on `kind`.
    #[must_use]
    pub fn of(&self, kind: QuotaKind) -> u64 {
        match kind {
            QuotaKind::Bytes => self.bytes,
            QuotaKind::Files => self.files,
        }
    }
}

impl QuotaInfo {
    /// Returns the amount that is used or reserved.
    #[must_use]
    pub fn taken(&self, kind: QuotaKind) -> u64 {
        self.used.of(kind).saturating_add(self.reserved.of(kind))
    }

    /// Returns the amount that is still free, or `None` if there is no limit of this kind.
    #[must_use]
    pub fn remaining(&self, kind: QuotaKind) -> Option<u64> {
        Some(self.quota.limit(kind)?.saturating_sub(self.taken(kind)))
    }

    /// Returns the error that any new file would get, if a limit is used up.
    ///
    /// Reservations do not count, because they are temporary.
    #[must_use]
    pub fn exhausted(self) -> Option<QuotaExcess> {
        let exhausted_limit =
            |kind| self.quota.limit(kind).filter(|limit| self.used.of(kind) >= *limit);
        let (kind, limit) =
            QuotaKind::ALL.into_iter().find_map(|kind| Some((kind, exhausted_limit(kind)?)))?;

        let used = self.used.of(kind);
        let reserved = self.reserved.of(kind);
        Some(QuotaExcess {
            inode: self.inode,
            directory: self.directory,
            kind,
            limit,
            used,
            reserved,
            // A new file is assumed to need the minimum: one byte or one entry.
            needed: 1,
        })
    }

    /// Returns the percentage that is used or reserved, for the limit that is closer to full.
    ///
    /// A limit of zero counts as 100 %.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent_of = |kind| {
            let limit = self.quota.limit(kind)?;
            if limit == 0 {
                return Some(100);
            }
            let percent = u128::from(self.taken(kind)) * 100 / u128::from(limit);
            Some(u64::try_from(percent).unwrap_or(u64::MAX))
        };

        QuotaKind::ALL.into_iter().filter_map(percent_of).max().unwrap_or(0)
    }

    /// Returns true if at least [`QUOTA_NEARLY_FULL_PERCENT`] of a limit is used or reserved.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.percent() >= QUOTA_NEARLY_FULL_PERCENT
    }

    /// Returns true if `unused_bytes` exceeds three quarters of its allowance.
    ///
    /// These bytes were overwritten, but remain stored because files use other parts of their
    /// blobs. The allowance is a multiple of the byte quota.
    #[must_use]
    pub fn is_wasteful(&self) -> bool {
        let Some(limit) = self.quota.bytes else { return false };
        let allowance = u128::from(limit) * u128::from(crate::limit::UNUSED_QUOTAS_MAX);
        4 * u128::from(self.unused_bytes) > 3 * allowance
    }
}

impl Space {
    /// Returns a [partial](Space::is_partial) space without quotas, for this number of files.
    #[must_use]
    pub fn partial(files: u64) -> Space {
        Space {
            total_bytes: u64::MAX,
            free_bytes: u64::MAX,
            files,
            free_files: None,
            are_nodes_full: false,
            nodes: None,
            is_partial: true,
        }
    }

    /// Completes a partial space with that of the storage nodes.
    #[must_use]
    pub fn with_nodes(self, nodes: NodesSpace) -> Space {
        let has_quota = self.total_bytes < u64::MAX;
        let space = if has_quota {
            self.with_free_at_most(nodes.free_bytes)
        } else {
            let free_bytes = self.free_bytes.min(nodes.free_bytes);
            Space { total_bytes: nodes.total_bytes, free_bytes, ..self }
        };

        Space { nodes: Some(nodes), is_partial: false, ..space }
    }

    /// Returns this space, reduced to what `quotas` allow. The nearest quota must come first.
    #[must_use]
    pub fn within(self, quotas: &[QuotaInfo]) -> Space {
        let least_free = |kind| quotas.iter().filter_map(|quota| quota.remaining(kind)).min();
        let nearest_file_quota = quotas.iter().find(|info| info.quota.files.is_some());
        let nearest_byte_quota = quotas.iter().find_map(|info| {
            Some(Space {
                total_bytes: info.quota.bytes?,
                free_bytes: info.remaining(QuotaKind::Bytes)?,
                ..self
            })
        });

        // The usage comes from the nearest quota of its kind. The free amounts come from the
        // tightest one.
        let free_bytes = least_free(QuotaKind::Bytes).unwrap_or(u64::MAX).min(self.free_bytes);
        Space {
            files: nearest_file_quota.map_or(self.files, |info| info.taken(QuotaKind::Files)),
            free_files: least_free(QuotaKind::Files),
            ..nearest_byte_quota.unwrap_or(self).with_free_at_most(free_bytes)
        }
    }

    /// Limits the free space, and reduces the total by as much, so that the usage stays the same.
    fn with_free_at_most(self, free_bytes_max: u64) -> Space {
        let shortfall = self.free_bytes.saturating_sub(free_bytes_max);
        // Keep one block: `df` hides a file system of size zero, and the CSI driver takes that size
        // for an outage.
        let total_bytes_min = self.total_bytes.min(u64::from(BLOCK_BYTES));

        Space {
            total_bytes: self.total_bytes.saturating_sub(shortfall).max(total_bytes_min),
            free_bytes: self.free_bytes - shortfall,
            ..self
        }
    }
}
