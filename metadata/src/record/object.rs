//! The records of buckets, of the versions and multipart uploads in them, and of access keys.

use super::{MarkedDirectories, TrashKey};
use dfs_core::format::{Added, FormatLevel};
use dfs_core::limit::BUCKET_ACCEPTANCES_MAX;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{
    AccessKeyInfo, BucketAcl, BucketSettings, ChecksumKind, Digests, Initiator, KeySecret, Maker,
    MultipartId, ObjectLock, ObjectProperties, ObjectVersion, Principal, PrivateKey, ReferenceRole,
    Rights,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{ClusterTime, FileTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A bucket's settings. The record exists only if the bucket has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsRecord {
    /// The settings.
    pub settings: BucketSettings,
    /// The grants that the bucket's policy created.
    pub granted: Vec<PolicyRights>,
    /// The policy's grants whose paths have no directory now.
    pub detached: Vec<DetachedGrant>,
    /// The rights on the bucket's directory that were granted one by one. A new ACL leaves them.
    pub granted_directly: Added<{ FormatLevel::RELEASE_0_5.0 }, BucketAcl>,
    /// True if an import has begun to fill the bucket.
    pub is_imported: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

/// A grant of a bucket policy that waits for a directory to get its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetachedGrant {
    /// The path from the root, with a trailing slash.
    pub path: NameBytes,
    /// The user or group that receives the rights.
    pub principal: Principal,
    /// The rights to grant.
    pub rights: Rights,
    /// The user who made the grant; empty for an administrator.
    pub author: String,
    /// The key that made the grant.
    pub maker: Maker,
    /// When the grant was made.
    pub made: WallTime,
    /// True if the maker was revoked before the grant was detached, and the grant was kept.
    pub outlives_maker: bool,
}

/// One grant of a bucket policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRights {
    /// The directory that the grant is on. It may no longer exist.
    pub directory: InodeId,
    /// The user or group that receives the rights.
    pub principal: Principal,
    /// The rights that the policy names.
    pub wanted: Rights,
    /// The rights in `wanted` that the principal did not have before. Removing the policy revokes
    /// them.
    #[serde(with = "dfs_core::model::withdrawal")]
    pub added: Rights,
}

/// The users whose native writes may enter a bucket that no administrator has confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnconfirmedBucket {
    /// The bucket's owner, or its last one if the directory is no longer a bucket.
    pub owner: String,
    /// At most [`BUCKET_ACCEPTANCES_MAX`] other users.
    pub accepted_by: BTreeSet<String>,
}

impl UnconfirmedBucket {
    /// Returns true if the user knows that the directory is this bucket.
    #[must_use]
    pub fn admits(&self, user: &str) -> bool {
        self.owner == user || self.accepted_by.contains(user)
    }

    /// Adds a user. Returns false if the list is full.
    pub fn accept(&mut self, user: String) -> bool {
        let has_space = self.accepted_by.len() < BUCKET_ACCEPTANCES_MAX;
        if has_space {
            self.accepted_by.insert(user);
        }
        has_space
    }
}

/// The previous use of a top-level name that was removed or renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerName {
    /// A file, or a directory that was not a bucket.
    Ownerless,
    /// A bucket.
    Bucket {
        /// The bucket's owner.
        owner: String,
        /// The bucket's position among the owner's former buckets.
        slot: u64,
    },
}

/// The S3 metadata of a file version. Editing the file clears it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecord {
    /// True if the version was stored while versioning was enabled. Otherwise it is its key's null
    /// version.
    pub has_id: bool,
    /// The object's digests, if a gateway computed them.
    pub digests: Option<Digests>,
    /// The multipart upload that created the object, and its number of parts.
    pub upload: Option<(MultipartId, u16)>,
    /// The retention and the legal hold.
    pub lock: ObjectLock,
    /// When the retention was set, and its minimum length in milliseconds of cluster time.
    pub retained: (ClusterTime, u64),
    /// For an imported version, its age when it was stored here, in milliseconds.
    pub import_age_ms: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<u64>>,
}

/// An older version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVersion {
    /// True if this is the null version of its key.
    pub is_null: bool,
    /// When the file stopped being the current one, or when the marker was created.
    pub since: ClusterTime,
    /// The file or the delete marker.
    pub item: KeptItem,
    /// The trash item that lists the file's removed name, unless it has left the trash since.
    pub removal: Option<TrashKey>,
    /// The number of the key's next newer row, if there is one.
    pub newer: Option<CommitNumber>,
    /// The number of the key's next older row, if there is one.
    pub older: Option<CommitNumber>,
    /// Who replaced or deleted the file, or added the marker.
    pub by: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<Initiator>>,
    /// If an import wrote this row, the age that the marker or the file's successor had by then.
    pub import_age_ms: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<u64>>,
}

/// The content of a [`KeptVersion`]: a file or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptItem {
    /// A file, whose place is [`InodePlace::Kept`](super::InodePlace::Kept).
    File(InodeId),
    /// A delete marker.
    Marker {
        /// When the marker was created, by the caller's clock.
        created: FileTime,
        /// The user who created the marker.
        user: String,
        /// The directories in whose quotas the marker counts as one file.
        marked: MarkedDirectories,
    },
}

/// The object that an older version or a part belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptAs {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// The object's key within the bucket.
    pub key: NameBytes,
    /// Which version or part the file is.
    pub role: ReferenceRole,
}

/// An open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartRecord {
    /// The user who started the upload.
    pub user: String,
    /// The start time, by the caller's clock.
    pub started: FileTime,
    /// The start time, in cluster time.
    pub started_at: ClusterTime,
    /// When the latest part arrived, or the start time if there are no parts.
    pub progress: ClusterTime,
    /// The properties that the completed object will have.
    pub properties: ObjectProperties,
    /// The kind of checksum that the completed object will have, if any.
    pub checksum: Option<ChecksumKind>,
    /// The directories in whose quotas the upload counts as one file.
    pub marked: MarkedDirectories,
}

/// An access key. Its secret cannot be recovered from this record without the cluster's secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRecord {
    /// The key's public details.
    pub info: AccessKeyInfo,
    /// Identifies the cluster secret that the key was created with.
    pub fingerprint: u64,
    /// The encrypted secret of an imported key; empty for others.
    pub encrypted: Vec<u8>,
}

/// The secrets of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRecord {
    /// The secret from which the storage nodes' token keys are derived.
    pub tokens: TokenSecret,
    /// The secret from which the secrets of access keys are derived.
    pub keys: KeySecret,
    /// The issuer's private key, if the cluster signs certificates.
    pub issuer: Option<PrivateKey>,
    /// The key that wraps the stores' data keys and seals the backups, if the cluster is encrypted.
    pub wrapping_key: Option<EncryptionKey>,
}

impl KeptAs {
    /// Returns the index row for the older S3 version that the commit `created` wrote.
    ///
    /// `is_null` selects S3's null version, which is written while versioning is not enabled.
    pub fn version(
        bucket: InodeId,
        key: NameBytes,
        created: CommitNumber,
        is_null: bool,
    ) -> KeptAs {
        let version = if is_null { ObjectVersion::Null } else { ObjectVersion::Id(created) };
        KeptAs { bucket, key, role: ReferenceRole::OlderVersion(version) }
    }

    /// Returns the index row for a part of a multipart upload.
    pub fn part(bucket: InodeId, key: NameBytes, upload: MultipartId, number: u32) -> KeptAs {
        KeptAs {
            bucket,
            key,
            role: ReferenceRole::Part(upload, u16::try_from(number).unwrap_or(u16::MAX)),
        }
    }
}
