//! The records of buckets, of the versions and multipart uploads in them, and of access keys.

use super::MarkedDirectories;
use crate::id::InodeId;
use crate::model::{
    AccessKeyInfo, BucketSettings, ChecksumKind, Digests, KeySecret, MultipartId, ObjectLock, ObjectProperties,
    Principal, PrivateKey, ReferenceRole, Rights,
};
use crate::name::NameBytes;
use crate::time::{ClusterTime, FileTime};
use crate::token::TokenSecret;
use serde::{Deserialize, Serialize};

/// The settings of a bucket. It is stored only if there are any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsRecord {
    /// The settings.
    pub settings: BucketSettings,
    /// What its policy has granted.
    pub granted: Vec<PolicyRights>,
}

/// One grant of a bucket policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRights {
    /// The directory. It may be gone.
    pub directory: InodeId,
    /// Who has the rights.
    pub principal: Principal,
    /// The rights that the policy names.
    pub wanted: Rights,
    /// Those of them that the grant lacked. They go with the policy.
    pub added: Rights,
}

/// What last had a top-level name that was removed or moved away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerName {
    /// A file, or a directory that was no bucket.
    Ownerless,
    /// A bucket.
    Bucket {
        /// Its owner.
        owner: String,
        /// Its place among the former buckets of that owner.
        slot: u64,
    },
}

/// What the version of a file has as an object. An edit clears all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecord {
    /// True if it was stored while versioning was enabled. Otherwise it is the null version of its key.
    pub has_id: bool,
    /// Its digests, if a gateway has computed them.
    pub digests: Option<Digests>,
    /// The multipart upload that has created it, and the number of its parts.
    pub upload: Option<(MultipartId, u16)>,
    /// Its protection.
    pub lock: ObjectLock,
    /// When its retention was set, and for how many milliseconds of cluster time that lasts at least.
    pub retained: (ClusterTime, u64),
}

/// An older version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVersion {
    /// True if it is the null version of its key.
    pub is_null: bool,
    /// When the file stopped being the current one, or when the marker was created.
    pub since: ClusterTime,
    /// What it is.
    pub item: KeptItem,
}

/// What a [`KeptVersion`] is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptItem {
    /// A file, whose place is [`InodePlace::Kept`](super::InodePlace::Kept).
    File(InodeId),
    /// A delete marker.
    Marker {
        /// When it was created, by the clock of the caller.
        created: FileTime,
        /// The name of that caller.
        user: String,
        /// The directories to which it is charged, as one held file.
        marked: MarkedDirectories,
    },
}

/// The object that an older version or a part belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptAs {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// The key in it.
    pub key: NameBytes,
    /// Which version or part the file is.
    pub role: ReferenceRole,
}

/// How far the older versions and parts from level 1 are indexed. Each field is the key of the last row that is done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexProgress {
    /// In the table of versions.
    pub version: Vec<u8>,
    /// In the table of multipart uploads.
    pub multipart: Vec<u8>,
}

/// An open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartRecord {
    /// The user who has started it.
    pub user: String,
    /// When that was, by the clock of the caller.
    pub started: FileTime,
    /// The same in cluster time.
    pub started_at: ClusterTime,
    /// When it got its last part, or was started.
    pub progress: ClusterTime,
    /// What the object gets.
    pub properties: ObjectProperties,
    /// The checksum that the object gets, if any.
    pub checksum: Option<ChecksumKind>,
    /// The directories to which it is charged, as one held file.
    pub marked: MarkedDirectories,
}

/// An access key. The record shows nothing of its secret to somebody who lacks that of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRecord {
    /// The key.
    pub info: AccessKeyInfo,
    /// Identifies the secret of the cluster with which it was made.
    pub fingerprint: u64,
    /// The encrypted secret of an imported key; empty for others.
    pub encrypted: Vec<u8>,
}

/// The secrets of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRecord {
    /// The keys of storage nodes are derived from this one.
    pub tokens: TokenSecret,
    /// The secrets of access keys are derived from this one.
    pub keys: KeySecret,
    /// The key with which the cluster signs certificates, if it does.
    pub issuer: Option<PrivateKey>,
}
