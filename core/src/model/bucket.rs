//! Buckets: top-level directories that the S3 gateway serves, with their settings.

use super::{ChangedGrant, Principal, RetentionMode, Rights};
use crate::id::InodeId;
use crate::limit::{BUCKET_NAME_BYTES, LIFECYCLE_RULES_MAX};
use crate::name::{FileName, NameBytes};
use crate::time::{FileTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// The name of a bucket and of its directory. It follows the naming rules of Amazon S3, so it is also a part of a host name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BucketName(String);

/// Error: a text is not the name of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a bucket name has 3 to 63 lower-case letters, digits, hyphens and dots, and each part begins and ends with a letter or digit"
)]
pub struct InvalidBucketName;

impl TryFrom<String> for BucketName {
    type Error = InvalidBucketName;

    fn try_from(text: String) -> Result<BucketName, InvalidBucketName> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = |it: &str| !it.is_empty() && it.trim_matches('-') == it && it.bytes().all(is_allowed);
        let is_valid = BUCKET_NAME_BYTES.contains(&text.len()) && text.split('.').all(is_label);
        if is_valid && text.parse::<Ipv4Addr>().is_err() { Ok(BucketName(text)) } else { Err(InvalidBucketName) }
    }
}

impl FromStr for BucketName {
    type Err = InvalidBucketName;

    fn from_str(text: &str) -> Result<BucketName, InvalidBucketName> {
        text.to_owned().try_into()
    }
}

impl BucketName {
    /// Splits the whole name of a file into a bucket and a key, if it can be that of an object.
    #[must_use]
    pub fn split(name: &crate::name::FileName) -> Option<(BucketName, &str)> {
        let (top, key) = str::from_utf8(name.as_bytes()).ok()?.split_once('/')?;
        Some((top.parse().ok()?, key))
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the whole name of the bucket's directory.
    #[must_use]
    pub fn directory(&self) -> FileName {
        FileName::new(self.as_str()).expect("a bucket name is a valid file name")
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Describes a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketInfo {
    /// Its directory. Requests name the bucket by this id, so none can reach a later bucket with the same name.
    pub directory: InodeId,
    /// Its name.
    pub name: BucketName,
    /// The user for whom it counts.
    pub owner: String,
    /// When it was created or adopted.
    pub created: FileTime,
    /// Whether it keeps versions.
    pub versioning: Versioning,
    /// Present if its objects can be locked. That cannot be undone.
    pub locking: Option<Locking>,
}

/// Whether a bucket keeps the objects that are deleted or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    /// It has never kept any. A bucket cannot return to this state.
    Off,
    /// Each new object is a version with an id of its own.
    Enabled,
    /// Each new object replaces the null version. Other versions stay.
    Suspended,
}

/// The object lock of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locking {
    /// The retention of each new object that comes without one, by any interface.
    pub default: Option<(RetentionMode, RetentionPeriod)>,
}

/// The length of a default retention. It is at least one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionPeriod {
    /// This many days.
    Days(u32),
    /// This many years of 365 days, with a further day for each four.
    Years(u32),
}

impl RetentionPeriod {
    /// Returns the length in days.
    #[must_use]
    pub fn days(self) -> u64 {
        match self {
            RetentionPeriod::Days(days) => days.into(),
            RetentionPeriod::Years(years) => u64::from(years) * 365 + u64::from(years.div_ceil(4)),
        }
    }
}

/// The settings of a bucket that few requests need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// What expires, and when.
    pub lifecycle: Vec<LifecycleRule>,
    /// Which web pages may use the bucket. The first rule that fits applies.
    pub cors: Vec<CorsRule>,
    /// The tags of the bucket itself.
    pub tags: BTreeMap<String, String>,
    /// The text of the policy, if there is one.
    pub policy: Option<String>,
}

/// Lets objects, older versions and unfinished multipart uploads expire. Days are counted in cluster time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleRule {
    /// The name of the rule.
    pub id: String,
    /// False if the rule has no effect.
    pub is_enabled: bool,
    /// The objects that it applies to.
    pub filter: ObjectFilter,
    /// When current objects are deleted. With versioning, they become older versions.
    pub expiry: Option<ObjectExpiry>,
    /// True if a delete marker is removed when its key has no other version. A rule with an `expiry` does that too.
    pub removes_lone_markers: bool,
    /// The days after which a version is deleted, from when it stopped being the latest one.
    pub older_version_days: Option<u32>,
    /// This many of the newest older versions stay nevertheless.
    pub older_versions_kept: Option<u8>,
    /// The days after which an unfinished multipart upload is aborted, from its start.
    pub multipart_days: Option<u32>,
}

/// Selects objects. All conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFilter {
    /// The key begins with this text.
    pub prefix: String,
    /// The object has these tags.
    pub tags: BTreeMap<String, String>,
    /// The object has more bytes than this.
    pub larger_than: Option<u64>,
    /// The object has fewer bytes than this.
    pub smaller_than: Option<u64>,
    /// True if the prefix was given without a filter, as in the first version of the S3 API. Clients expect the same form back.
    pub is_bare_prefix: bool,
}

/// When an object expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectExpiry {
    /// This many days after its last commit.
    Days(u32),
    /// From this time on, by the clock of the leader.
    Date(WallTime),
}

/// Allows cross-origin requests (Fetch Standard, section 3.2). Only gateways interpret the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    /// The name of the rule.
    pub id: Option<String>,
    /// The origins. Each can have one `*`.
    pub origins: Vec<String>,
    /// The HTTP methods.
    pub methods: Vec<String>,
    /// The request headers. Each can have one `*`.
    pub headers: Vec<String>,
    /// The response headers that scripts may read.
    pub exposed_headers: Vec<String>,
    /// For how long a browser may keep the result of a preflight request, in seconds.
    pub max_age_seconds: Option<u32>,
}

/// The rights that users and groups have on the directory of a bucket, apart from its policy.
pub type BucketAcl = BTreeMap<Principal, Rights>;

/// A bucket policy, with the grants that it stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPolicy {
    /// The document, which is only stored.
    pub text: String,
    /// At most [`POLICY_GRANTS_MAX`](crate::limit::POLICY_GRANTS_MAX) grants.
    pub grants: Vec<PolicyGrant>,
}

/// One grant of a [`BucketPolicy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyGrant {
    /// A directory in the bucket, which is created if necessary; absent for the bucket itself.
    pub below: Option<FileName>,
    /// Who gets the rights.
    pub principal: Principal,
    /// What the grant allows.
    pub rights: Rights,
}

/// Creates a bucket with a new directory, on which its owner gets all rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateBucket {
    /// The name.
    pub name: BucketName,
    /// The owner; the caller if absent. Only an administrator can name another user.
    pub owner: Option<String>,
    /// True if an existing directory becomes the bucket. That needs `manage` on it.
    pub adopts: bool,
    /// True if the bucket gets versioning and object lock.
    pub has_locking: bool,
    /// Further grants.
    pub acl: BucketAcl,
}

/// Removes a bucket, and aborts its multipart uploads. Needs `manage` on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveBucket {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// If true, the directory stays with its files, and the bucket must never have had versioning. If false, the bucket must be
    /// empty.
    pub keeps_files: bool,
}

/// Changes one setting of a bucket. Needs `manage` on it. Returns the grants that have changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBucket {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// The new setting.
    pub change: BucketChange,
}

/// The result of [`ChangeBucket`].
pub type ChangedGrants = Vec<(Principal, ChangedGrant)>;

/// A new value for one setting of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketChange {
    /// Enables or suspends versioning.
    Versioning(Versioning),
    /// Enables object lock, or changes its default. Versioning must be enabled.
    Locking(Locking),
    /// Replaces the lifecycle rules.
    Lifecycle(Vec<LifecycleRule>),
    /// Replaces the CORS rules.
    Cors(Vec<CorsRule>),
    /// Replaces the tags.
    Tags(BTreeMap<String, String>),
    /// Replaces the grants on the directory, except those of the policy. The owner keeps all rights.
    Acl(BucketAcl),
    /// Withdraws the rights that the last policy has added, and adds those of this one.
    Policy(Option<BucketPolicy>),
}

impl fmt::Display for BucketChange {
    /// Shows the name of the setting.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BucketChange::Versioning(_) => "versioning",
            BucketChange::Locking(_) => "object lock",
            BucketChange::Lifecycle(_) => "lifecycle rules",
            BucketChange::Cors(_) => "CORS rules",
            BucketChange::Tags(_) => "tags",
            BucketChange::Acl(_) => "ACL",
            BucketChange::Policy(_) => "policy",
        })
    }
}

/// Sets how many buckets a user may own. Existing buckets stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBucketLimit {
    /// A user that was added.
    pub user: String,
    /// The number of buckets.
    pub buckets: u32,
}

/// Why a request about a bucket, an object or an access key is refused. Kept results contain this type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BucketRefusal {
    /// The directory is gone, or is no bucket.
    #[error("there is no such bucket")]
    NoSuchBucket,
    /// A bucket, a directory or a file has the name.
    #[error("a bucket, directory or file with this name already exists")]
    NameTaken,
    /// The owner in the request already has a bucket with this name.
    #[error("this bucket already exists")]
    AlreadyOwned,
    /// The user has as many buckets as it may have.
    #[error("{user} may own {limit} buckets; an admin can raise this limit")]
    TooManyBuckets {
        /// The name of the user.
        user: String,
        /// Its limit.
        limit: u32,
    },
    /// The bucket has files, directories, versions, or too many multipart uploads to abort at once.
    #[error("the bucket is not empty")]
    NotEmpty,
    /// The directory of a bucket cannot be moved, replaced or removed like others.
    #[error("this directory is a bucket; remove the bucket first")]
    IsBucket,
    /// A bucket with versioning allows no edit, append, link or move, and only regular files.
    #[error("the bucket keeps versions, so its files can only be created, replaced and deleted")]
    Sealed,
    /// Versioning cannot be enabled while files in the bucket have several names.
    #[error("files in the bucket have hard links, so it cannot keep versions")]
    HasHardLinks,
    /// The change does not fit the versioning or the object lock of the bucket.
    #[error("object lock needs versioning, and neither can be turned off")]
    WrongState,
    /// The bucket has no object lock.
    #[error("the bucket has no object lock")]
    NoLocking,
    /// A retention or a legal hold protects the version.
    #[error("the object is locked by a retention or a legal hold")]
    Locked,
    /// The key has no version with this id.
    #[error("there is no such version")]
    NoSuchVersion,
    /// The version is a delete marker.
    #[error("this version is a delete marker")]
    IsMarker,
    /// The object is not as the condition of the request says.
    #[error("the object does not meet the condition of the request")]
    ConditionFailed,
    /// The multipart upload was completed or aborted, or never existed.
    #[error("there is no such multipart upload")]
    NoSuchUpload,
    /// A listed part does not exist, or has another ETag. Also for a part number that is out of range.
    #[error("part {0} does not exist, or has another ETag")]
    InvalidPart(u16),
    /// The parts are not listed in ascending order.
    #[error("the parts are not in ascending order")]
    PartOrder,
    /// A part other than the last one is smaller than [`PART_BYTES_MIN`](crate::limit::PART_BYTES_MIN).
    #[error("part {0} is too small")]
    PartTooSmall(u16),
    /// A bucket can have [`LIFECYCLE_RULES_MAX`] lifecycle rules, and settings of a limited size.
    #[error("the settings of the bucket are too large; it can have {LIFECYCLE_RULES_MAX} lifecycle rules")]
    SettingsTooLarge,
    /// The access key does not exist, or was revoked.
    #[error("there is no such access key")]
    NoSuchAccessKey,
    /// Another access key has this id.
    #[error("an access key with this id already exists")]
    AccessKeyExists,
    /// The user has [`ACCESS_KEYS_PER_USER_MAX`](crate::limit::ACCESS_KEYS_PER_USER_MAX) keys.
    #[error("this user has too many access keys; revoke one first")]
    TooManyAccessKeys,
    /// The access key was made with another secret of the cluster, which a recovery has lost.
    #[error("the access key is from before a recovery; an admin must import the cluster's secret")]
    SecretLost,
    /// For one key of several: the caller lacks a right on it.
    #[error("access denied")]
    Denied,
    /// For one key of several: an older version cannot become the current one, because a file or directory is in its way.
    #[error("the key {0} conflicts with a file or directory on its path")]
    Conflict(NameBytes),
    /// For one key of several: the quota has no room for another delete marker.
    #[error("the quota has no room for a delete marker")]
    NoSpace,
    /// The name is [`HOMES`](super::HOMES), or was in use for something that the caller did not own.
    #[error(
        "this name is reserved, because others have used it or will; choose another, or ask an admin to create the bucket"
    )]
    NameReserved,
    /// The user may not enable object lock, or the bucket allows no retention of this length.
    #[error("{}; an admin can change that with `dfs-cli users set --object-lock`", match days {
        0 => "object lock needs a permission that the user lacks".to_owned(),
        days => format!("a retention in this bucket can last {days} days at most"),
    })]
    LockNotAllowed {
        /// The longest retention that is allowed.
        days: u32,
    },
    /// The removed buckets of the user have more in the trash than its quota. That lasts until the items expire or are purged.
    #[error("the removed buckets of this user have more in the trash than its quota allows")]
    RemovedBucketsFull,
}
