//! Reports about uploads and downloads of local files.

use derive_more::AddAssign;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use schemars::JsonSchema;
use serde::Serialize;

/// The result of uploading or downloading one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TransferReport {
    /// `uploaded`, `downloaded`, `verified`, `unchanged` (the file was already there), `linked` (a
    /// hard link to another name in the directory), `skipped` (a device node, or a symbolic link
    /// that points outside the directory), `salvaged` (see `lost_ranges`) or `failed`.
    pub outcome: &'static str,
    /// The name in the cluster.
    #[schemars(with = "Option<String>")]
    pub name: Option<FileName>,
    /// The local file, escaped like a name; null for standard input and with `--verify-only`.
    pub path: Option<String>,
    /// The inode number in the cluster.
    #[schemars(with = "Option<u64>")]
    pub id: Option<InodeId>,
    /// The size of the file, or of the requested range.
    pub bytes: Option<u64>,
    /// Number of bytes that an interrupted run had already transferred.
    pub resumed_bytes: u64,
    /// The ranges for which `--salvage` saved zeros, in file order.
    pub lost_ranges: Vec<LostRangeReport>,
    /// Why the transfer failed.
    pub error: Option<String>,
}

/// Consecutive bytes of a file that could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LostRangeReport {
    /// The offset of the first byte in the cluster's file.
    pub offset: u64,
    /// Number of bytes.
    pub length: u64,
    /// True if a storage node that did not respond may still have these bytes.
    pub offline: bool,
}

/// The combined results of many uploads or downloads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TransferTotalsReport {
    /// Number of files that were transferred or linked.
    pub done: u64,
    /// Number of files that were already at the target.
    pub unchanged: u64,
    /// Number of symbolic links and device nodes that were not created.
    pub skipped: u64,
    /// Number of files that `--salvage` saved with zeros. `done` and `bytes` exclude them.
    pub salvaged: u64,
    /// Number of files that failed.
    pub failed: u64,
    /// The total size of the transferred files. Linked files add nothing to it.
    pub bytes: u64,
    /// Number of bytes that interrupted runs had already transferred.
    pub resumed_bytes: u64,
    /// The attributes that were not copied.
    pub left_out: Omissions,
    /// The error that stopped the command before it had tried all files.
    pub error: Option<String>,
}

/// The attributes that a copy left out. Each field counts files and directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema, AddAssign)]
pub struct Omissions {
    /// Entries whose owner or group differs from the source.
    pub owners: u64,
    /// Entries without the access ACL or the default ACL of their source.
    pub acls: u64,
    /// Entries without the `user.*` attributes of their source.
    pub extended_attributes: u64,
    /// Entries without the set-ID bits, `security.*` or `trusted.*` attributes of their source.
    pub privileges: u64,
    /// Existing directories that remain more permissive than their source.
    pub directory_modes: u64,
    /// Entries with extended attributes that no option can preserve, such as NFSv4 ACLs.
    pub unsupported: u64,
    /// Names that are hard links in the source, but separate files in the target.
    pub hard_links: u64,
}
