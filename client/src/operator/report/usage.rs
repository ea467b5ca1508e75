//! The reports about usage and quotas.

use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::{QuotaInfo, Usage};
use schemars::JsonSchema;
use serde::Serialize;

/// The usage of a directory with everything below it, or of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UsageReport {
    /// The whole name. That of a directory ends with a slash, and that of the root is `/`.
    pub name: String,
    /// The size of the blobs that the files use, without replicas. Quotas limit this number.
    pub stored_bytes: u64,
    /// The size of the files, with their holes.
    pub size_bytes: u64,
    /// Number of names of files.
    pub files: u64,
    /// Number of directories below it.
    pub directories: u64,
    /// The stored bytes of its older versions, parts and held files. Quotas count them too. Null unless it is a bucket, or has a
    /// quota or grants; `du --keepers` works for every directory.
    pub kept_bytes: Option<u64>,
    /// The bytes that its open uploads have reserved. Null in the same cases.
    pub reserved_bytes: Option<u64>,
    /// The stored bytes of its trash. Null in the same cases.
    pub trash_bytes: Option<u64>,
    /// Its own quota of stored bytes.
    pub limit_bytes: Option<u64>,
    /// Its own quota of files and directories.
    pub limit_files: Option<u64>,
}

/// A quota, and what counts against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct QuotaReport {
    /// The whole name of the directory, with a slash at the end.
    pub directory: String,
    /// The id of its inode.
    pub id: u64,
    /// Present for the quota of a user. The limits and the sums then are those of the home and all buckets of this user.
    pub user: Option<String>,
    /// The limit for the data of files, without replicas.
    pub limit_bytes: Option<u64>,
    /// The bytes that edited files keep stored without using them. They may reach twice the limit.
    pub unused_bytes: u64,
    /// The data of its files, including older versions, parts, and deleted files that mounts hold.
    pub used_bytes: u64,
    /// The bytes that unfinished uploads have reserved.
    pub reserved_bytes: u64,
    /// The limit for files and directories.
    pub limit_files: Option<u64>,
    /// Number of its files and directories.
    pub used_files: u64,
    /// Number of unfinished uploads. Each reserves one file.
    pub reserved_files: u64,
    /// The stored bytes of its deleted and replaced files. They do not count against the limit.
    pub trash_bytes: u64,
    /// How much of the fuller limit is used or reserved. It can be above 100.
    pub percent: u64,
}

impl UsageReport {
    /// Describes the usage of the file with this name, or of the directory with this prefix.
    #[must_use]
    pub fn new(name: &NameBytes, usage: &Usage) -> UsageReport {
        let Usage { files, directories, bytes, stored_bytes, quota, unnamed, .. } = *usage;
        let name = name.or_root().to_string();
        let (limit_bytes, limit_files) = (quota.bytes, quota.files);
        UsageReport {
            name,
            stored_bytes,
            size_bytes: bytes,
            files,
            directories,
            kept_bytes: unnamed.map(|it| it.kept_bytes),
            reserved_bytes: unnamed.map(|it| it.reserved_bytes),
            trash_bytes: unnamed.map(|it| it.trash_bytes),
            limit_bytes,
            limit_files,
        }
    }
}

impl From<&QuotaInfo> for QuotaReport {
    fn from(info: &QuotaInfo) -> QuotaReport {
        QuotaReport {
            directory: format!("{}/", info.directory),
            id: info.inode.0,
            user: info.user.0.clone(),
            unused_bytes: *info.unused_bytes,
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
