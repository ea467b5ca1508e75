//! The reports about usage and quotas.

use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{QuotaInfo, Usage};
use schemars::JsonSchema;
use serde::Serialize;

/// The usage of a directory with everything below it, or of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UsageReport {
    /// The full path. A directory's path ends with a slash, and the root is `/`.
    #[schemars(with = "String")]
    pub name: NameBytes,
    /// The size of the blobs that the files use, before replication. Quotas limit this number.
    pub stored_bytes: u64,
    /// The size of the files, including their holes.
    pub size_bytes: u64,
    /// Number of files. Each hard link counts separately.
    pub files: u64,
    /// Number of subdirectories at any depth.
    pub directories: u64,
    /// The stored bytes of older versions, parts and deleted open files. Quotas count them too.
    ///
    /// Null unless the directory is a bucket, or has a quota or grants. `du --references` works for
    /// every directory.
    pub kept_bytes: Option<u64>,
    /// The bytes that open uploads have reserved. Null if `kept_bytes` is null.
    pub reserved_bytes: Option<u64>,
    /// The stored bytes in the directory's trash. Null if `kept_bytes` is null.
    pub trash_bytes: Option<u64>,
    /// The directory's own quota of stored bytes.
    pub limit_bytes: Option<u64>,
    /// The directory's own quota of files and directories.
    pub limit_files: Option<u64>,
}

/// A quota, and what counts against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct QuotaReport {
    /// The directory's full path, with a slash at the end.
    #[schemars(with = "String")]
    pub directory: NameBytes,
    /// The directory's inode id.
    pub id: u64,
    /// The user, if this is a user's quota.
    ///
    /// The limits and totals then cover the user's home directory and all of the user's buckets.
    pub user: Option<String>,
    /// The limit for file data, before replication.
    pub limit_bytes: Option<u64>,
    /// The stored bytes that edited files no longer use. They may reach twice the limit.
    pub unused_bytes: u64,
    /// The size of the file data, including older versions, parts, and deleted files that mounts
    /// hold open.
    pub used_bytes: u64,
    /// The bytes that unfinished uploads have reserved.
    pub reserved_bytes: u64,
    /// The limit for files and directories.
    pub limit_files: Option<u64>,
    /// Number of files and directories that count against the limit.
    pub used_files: u64,
    /// Number of unfinished uploads. Each reserves one file.
    pub reserved_files: u64,
    /// The stored bytes of deleted and replaced files. They do not count against the limit.
    pub trash_bytes: u64,
    /// The used or reserved percentage of the byte or file limit, whichever is higher.
    ///
    /// It can exceed 100.
    pub percent: u64,
}

impl UsageReport {
    /// Describes the usage of the file with this name, or of the directory with this prefix.
    #[must_use]
    pub fn new(name: &NameBytes, usage: &Usage) -> UsageReport {
        // `unnamed` totals the data that has no directory entry: older versions, uploads and the
        // trash.
        let Usage { files, directories, bytes, stored_bytes, quota, unnamed, .. } = *usage;

        UsageReport {
            name: name.or_root(),
            stored_bytes,
            size_bytes: bytes,
            files,
            directories,
            kept_bytes: unnamed.map(|totals| totals.kept_bytes),
            reserved_bytes: unnamed.map(|totals| totals.reserved_bytes),
            trash_bytes: unnamed.map(|totals| totals.trash_bytes),
            limit_bytes: quota.bytes,
            limit_files: quota.files,
        }
    }
}

impl From<&QuotaInfo> for QuotaReport {
    fn from(info: &QuotaInfo) -> QuotaReport {
        QuotaReport {
            directory: NameBytes::concat(&[&info.directory, b"/"]),
            id: info.inode.0,
            user: info.user.clone(),
            unused_bytes: info.unused_bytes,
            limit_bytes: info.quota.bytes,
            used_bytes: info.used.bytes,
            reserved_bytes: info.reserved.bytes,
            limit_files: info.quota.files,
            used_files: info.used.files,
            reserved_files: info.reserved.files,
            trash_bytes: info.trash.bytes,
            percent: info.percent(),
        }
    }
}
