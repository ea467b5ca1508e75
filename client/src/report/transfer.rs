//! Reports about uploads and downloads of local files.

use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use serde::Serialize;

/// The result of uploading or downloading one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransferReport {
    /// `uploaded`, `downloaded`, `verified`, `unchanged`, `linked`, `skipped` or `failed`.
    pub outcome: &'static str,
    /// The name in the cluster.
    pub name: Option<FileName>,
    /// The local file.
    pub path: Option<String>,
    /// The inode number in the cluster.
    pub id: Option<InodeId>,
    /// The size of the file, or of the requested range.
    pub bytes: Option<u64>,
    /// Number of bytes that an interrupted run had already transferred.
    pub resumed_bytes: u64,
    /// Why the transfer failed.
    pub error: Option<String>,
}

/// The combined results of many uploads or downloads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransferTotalsReport {
    /// Number of files that were transferred or linked.
    pub done: u64,
    /// Number of files that were already at the target.
    pub unchanged: u64,
    /// Number of symbolic links and device nodes that were not created.
    pub skipped: u64,
    /// Number of files that failed.
    pub failed: u64,
    /// The total size of the transferred files.
    pub bytes: u64,
    /// Number of bytes that interrupted runs had already transferred.
    pub resumed_bytes: u64,
    /// Why not all files were tried.
    pub error: Option<String>,
}
