//! Requests about usage and quotas. None of them reads the tree below a directory, except [`CheckUsage`].

use super::{FileTarget, Quota, QuotaExcess, QuotaKind};
use crate::format::Added;
use crate::id::InodeId;
use crate::limit::QUOTA_NEARLY_FULL_PERCENT;
use crate::name::NameBytes;
use crate::time::FileTime;
use serde::{Deserialize, Serialize};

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
    /// Its own quota and those above it, nearest first, as many as fit on a page.
    pub quotas: Vec<QuotaInfo>,
}

/// The sums over everything below a directory, or the figures of one file. They stop at [`u64::MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The directory or file.
    pub inode: InodeId,
    /// Number of names of files.
    pub files: u64,
    /// Number of directories below it.
    pub directories: u64,
    /// The size of the files in bytes. A file with several names counts once.
    pub bytes: u64,
    /// The size of the blobs that the files use, in bytes and before redundancy.
    pub stored_bytes: u64,
    /// The limits of the directory itself.
    pub quota: Quota,
    /// The bytes that belong to the directory, but have no name in its tree. Only a bucket, and a directory with a quota or grants, has these sums.
    pub unnamed: Added<2, Option<UnnamedUsage>>,
}

/// The stored bytes of the references without a name below a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnnamedUsage {
    /// Those of older versions, parts and held files. Quotas count them as used.
    pub kept_bytes: u64,
    /// Those that open uploads have reserved.
    pub reserved_bytes: u64,
    /// Those of the trash.
    pub trash_bytes: u64,
}

/// Lists the directories in a directory with their usage, in the order of their ids.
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

/// Lists the quotas of the cluster, in the order of the ids of their directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuotas {
    /// [`QuotaPage::next`] of the previous page.
    pub after: Option<InodeId>,
}

/// One page of the reply to [`ListQuotas`]. It can be empty although later ones are not.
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
    /// Its whole name; empty for the root.
    pub directory: NameBytes,
    /// Its limits.
    pub quota: Quota,
    /// Its tree, its older versions and parts, and the deleted files that sessions hold.
    pub used: QuotaAmount,
    /// The reservations of open uploads.
    pub reserved: QuotaAmount,
    /// Its items of the trash. They do not count against the quota.
    pub trash: QuotaAmount,
    /// If present, the quota and the usage are those of this user, and cover its other directories too.
    pub user: Added<2, Option<String>>,
    /// The unused parts of the blobs of edited files, in bytes. They may reach twice the quota.
    pub unused_bytes: Added<2, u64>,
}

/// An amount of what quotas limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaAmount {
    /// Stored bytes, before redundancy.
    pub bytes: u64,
    /// Files and directories.
    pub files: u64,
}

/// Requests the space for writes to a file or below a directory, as `statfs` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowSpace {
    /// The file or directory. If it does not exist, the reply is about the whole cluster.
    pub inode: InodeId,
}

/// The reply to [`ShowSpace`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// The nearest quota of bytes, or else the usable space of the cluster.
    pub total_bytes: u64,
    /// The least room that any quota or the cluster has.
    pub free_bytes: u64,
    /// The files and directories below the nearest quota of files, or else the files of the cluster.
    pub files: u64,
    /// The least room that any quota of files has; absent without one.
    pub free_files: Option<u64>,
    /// True if storage nodes are full, and too few others are left for a write.
    pub are_nodes_full: bool,
}

/// Compares the sums of some directories with their entries. A client repeats it until all are checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckUsage {
    /// [`CheckedUsage::next`] of the previous reply.
    pub from: Option<UsageCursor>,
}

/// The reply to [`CheckUsage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedUsage {
    /// The directories whose sums differ from their entries. One that spans several replies is left out if it has changed.
    pub wrong: Vec<InodeId>,
    /// Where the check continues; absent at its end.
    pub next: Option<UsageCursor>,
}

/// A directory whose entries are partly counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageCursor {
    /// The directory.
    pub directory: InodeId,
    /// Its last counted entry.
    pub after: NameBytes,
    /// The sums of its counted entries, modulo 2⁶⁴.
    pub counted: [u64; 6],
    /// Its recorded sums and its ctime at its first entry. Absent if they have changed since.
    pub recorded: Option<([u64; 6], FileTime)>,
}

impl QuotaAmount {
    /// Returns the bytes or the files.
    #[must_use]
    pub fn of(&self, kind: QuotaKind) -> u64 {
        match kind {
            QuotaKind::Bytes => self.bytes,
            QuotaKind::Files => self.files,
        }
    }
}

impl QuotaInfo {
    /// Returns what is used or reserved.
    #[must_use]
    pub fn taken(&self, kind: QuotaKind) -> u64 {
        self.used.of(kind).saturating_add(self.reserved.of(kind))
    }

    /// Returns what is left of a limit, if there is one.
    #[must_use]
    pub fn room(&self, kind: QuotaKind) -> Option<u64> {
        Some(self.quota.limit(kind)?.saturating_sub(self.taken(kind)))
    }

    /// Returns the refusal that any new file would get, if a limit is used up. Reservations do not count, because they are temporary.
    #[must_use]
    pub fn exhausted(self) -> Option<QuotaExcess> {
        let is_used_up = |kind| self.quota.limit(kind).filter(|limit| self.used.of(kind) >= *limit);
        let (kind, limit) = QuotaKind::ALL.into_iter().find_map(|kind| Some((kind, is_used_up(kind)?)))?;
        let (used, reserved) = (self.used.of(kind), self.reserved.of(kind));
        Some(QuotaExcess { inode: self.inode, directory: self.directory, kind, limit, used, reserved, needed: 1 })
    }

    /// Returns how much of the fuller limit is used or reserved, in percent. A limit of zero is full.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent = |kind| {
            let percent = (u128::from(self.taken(kind)) * 100).checked_div(self.quota.limit(kind)?.into());
            Some(percent.map_or(100, |percent| u64::try_from(percent).unwrap_or(u64::MAX)))
        };
        QuotaKind::ALL.into_iter().filter_map(percent).max().unwrap_or(0)
    }

    /// Returns true from [`QUOTA_NEARLY_FULL_PERCENT`] on.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.percent() >= QUOTA_NEARLY_FULL_PERCENT
    }

    /// Returns true if the unused parts of blobs have used up three quarters of their bound. Files that clients merge stay below half.
    #[must_use]
    pub fn is_wasteful(&self) -> bool {
        let bound = |limit| u128::from(limit) * u128::from(crate::limit::UNUSED_QUOTAS_MAX);
        self.quota.bytes.is_some_and(|limit| 4 * u128::from(*self.unused_bytes) > 3 * bound(limit))
    }
}

impl Space {
    /// Returns this space within these quotas, of which the nearest is first.
    #[must_use]
    pub fn within(self, quotas: &[QuotaInfo]) -> Space {
        let room = |kind| quotas.iter().filter_map(|quota| quota.room(kind)).min();
        let of_files = quotas.iter().find(|info| info.quota.files.is_some());
        Space {
            total_bytes: quotas.iter().find_map(|info| info.quota.bytes).unwrap_or(self.total_bytes),
            free_bytes: room(QuotaKind::Bytes).map_or(self.free_bytes, |room| room.min(self.free_bytes)),
            files: of_files.map_or(self.files, |info| info.taken(QuotaKind::Files)),
            free_files: room(QuotaKind::Files),
            ..self
        }
    }
}
