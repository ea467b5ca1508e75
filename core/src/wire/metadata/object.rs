//! Requests about buckets, objects and access keys.
//!
//! These requests are either read-only, or are completed by the leader before they enter the Raft
//! log.

use super::{
    AccessKeyId, AccessKeyInfo, AccessSecret, BucketAcl, BucketInfo, BucketName, BucketSettings,
    ChecksumKind, CorsRule, Digests, ExtendedAttributes, FileInfo, ForwardRequest, GroupPage,
    KeyScope, LifecycleRule, Multipart, MultipartId, ObjectKey, ObjectLock, ObjectVersion,
    PartInfo, Rights, SessionToken, Signer,
};
use crate::format::{Added, FormatLevel};
use crate::limit::AWAITED_CHANGE_AGE_MAX_MS;
use crate::model::refusal::Refusal;
use crate::types::id::InodeId;
use crate::types::position::LeaderTime;
use crate::types::time::FileTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A request that a gateway sends on behalf of an S3 user.
///
/// The leader looks up the access key each time. The gateway receives the reply to the inner
/// request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeSigned {
    /// The signer of the S3 request, whose rights apply.
    pub signer: Signer,
    /// For a change that must be refused if it arrives late: the latest leader time that the gateway
    /// received in a [`Refusal::Late`], or the default if none.
    ///
    /// The gateway confirms that its S3 client was still waiting at that time. A client that timed
    /// out may have written a newer value through another gateway, and a delayed change must not
    /// overwrite that value.
    pub seen: Option<LeaderTime>,
    /// The inner request.
    pub request: ForwardRequest,
}

impl LeaderTime {
    /// Checks that this timestamp is from the current leader's term, and is recent.
    ///
    /// The age of a timestamp from another term is unknown, because cluster time stops while there
    /// is no leader.
    ///
    /// # Errors
    /// [`Refusal::Late`], with the current time for the sender's next attempt.
    pub fn check_recent(self, now: LeaderTime) -> Result<(), Refusal> {
        let age_ms = now.time.0.checked_sub(self.time.0);
        let is_recent = age_ms.is_some_and(|age_ms| age_ms <= AWAITED_CHANGE_AGE_MAX_MS);
        (self.leadership == now.leadership && is_recent).ok_or(Refusal::Late { now })
    }
}

/// Creates or imports an access key.
///
/// Users can create their own keys. Importing a key, or creating one for another user, needs an
/// administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAccessKey {
    /// The id, usually from [`AccessKeyId::from_random`].
    pub id: AccessKeyId,
    /// The registered user who gets the key. Defaults to the caller.
    pub user: Option<String>,
    /// The secret, if the key is imported from another system.
    pub imported: Option<AccessSecret>,
    /// The limits of the key.
    pub limits: KeyLimits,
}

/// The limits of a new access key. By default it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLimits {
    /// The time after which the key expires.
    pub lifetime: Option<Duration>,
    /// The paths to which the key is limited.
    pub scope: Option<KeyScope>,
}

/// An access key with its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The public details of the key.
    pub info: AccessKeyInfo,
    /// The secret with which S3 requests are signed.
    pub secret: AccessSecret,
    /// The session token of a temporary key.
    pub token: Option<Box<SessionToken>>,
}

impl AccessKey {
    /// Returns the identity of requests that are signed with this key.
    #[must_use]
    pub fn signer(&self) -> Signer {
        self.token.clone().map_or_else(|| self.info.signer(), Signer::Temporary)
    }
}

/// Requests one access key with its secret, for a gateway that checks a signature.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FetchAccessKey {
    /// The access key with this id.
    Stored(AccessKeyId),
    /// The temporary key with this token.
    Temporary(Box<SessionToken>),
}

/// Lists a page of access keys, ordered by user and id. An empty page ends the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAccessKeys {
    /// The user whose keys are listed. If absent, administrators get all keys, and other users get
    /// their own.
    pub user: Option<String>,
    /// The user and the id of the last key on the previous page.
    pub after: Option<(String, AccessKeyId)>,
}

/// Requests the cluster's master secret, from which the secrets of access keys are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportKeySecret {}

/// Looks up a bucket by its name.
///
/// A request through a gateway needs no rights, because bucket names are public in S3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindBucket {
    /// The name of the bucket.
    pub name: BucketName,
}

/// The reply to [`FindBucket`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundBucket {
    /// The bucket.
    pub info: BucketInfo,
    /// The caller's rights on the bucket's directory.
    pub rights: Rights,
    /// The rights that the groups `anonymous` and `everyone` have in the whole bucket.
    pub public: BucketAcl,
    /// The bucket's CORS rules. They are included because browsers send preflight requests without
    /// an access key.
    pub cors: Vec<CorsRule>,
    /// The lifecycle rules that expire current objects. Empty unless a gateway asks.
    pub expiry_rules: Vec<LifecycleRule>,
    /// True if the caller may not list the bucket, but may have access to something in it.
    pub has_grant_below: bool,
    /// True if the cluster encrypts its data disks.
    pub is_encrypted: bool,
    /// True if the caller must [accept](crate::model::AcceptBucket) the bucket before it writes.
    pub is_unaccepted: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
    /// True if an import has begun to fill the bucket.
    pub is_imported: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
    /// True if its directory has the [attribute](crate::model::DROP_SLASHES_ATTRIBUTE) for that.
    pub drops_leading_slashes: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

/// Requests all settings of a bucket. Needs the `manage` right on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowBucket {
    /// The directory of the bucket.
    pub bucket: InodeId,
}

/// The reply to [`ShowBucket`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDetails {
    /// The bucket.
    pub info: BucketInfo,
    /// The bucket's settings.
    pub settings: BucketSettings,
    /// The grants on the bucket's directory, excluding the rights that come from the bucket policy.
    pub acl: BucketAcl,
}

/// Lists a page of the caller's buckets, ordered by name. An empty page ends the list.
///
/// An administrator gets all buckets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBuckets {
    /// Lists only names after this text.
    pub after: Option<String>,
}

/// Looks up a version of an object. Needs the `read` right.
///
/// Fails with [`NotFound`](crate::model::refusal::Refusal::NotFound) if the key has no version at all, or
/// with [`NoSuchVersion`](super::BucketRefusal::NoSuchVersion).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenObject {
    /// The object's key.
    pub key: ObjectKey,
    /// The version; the latest one if absent.
    pub version: Option<ObjectVersion>,
    /// The parts to describe in the reply.
    pub parts: PartRange,
    /// True if the caller will read the data. The reply then locates the chunks, if the file has
    /// only one group.
    pub locates: bool,
}

/// Selects consecutive parts. The default selects none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRange {
    /// Selects only parts with a higher number than this.
    pub after: u16,
    /// The maximum number of parts, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u16,
}

/// The reply to [`OpenObject`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedObject {
    /// The version, which may be a delete marker.
    pub summary: ObjectSummary,
    /// The bucket as it is now.
    pub bucket: BucketInfo,
    /// The headers, user metadata and tags.
    pub extended: ExtendedAttributes,
    /// The object lock of the version.
    pub lock: ObjectLock,
    /// The file with the data, without its extended attributes. Absent for a directory or a delete
    /// marker.
    pub file: Option<FileInfo>,
    /// The number of parts. Zero unless a multipart upload to this key created the object's current
    /// data.
    pub part_count: u16,
    /// The requested parts.
    pub parts: Vec<PartInfo>,
    /// The locations of the object's chunks, if requested and if it is a single group of chunks.
    pub locations: GroupPage,
}

/// Describes a version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectSummary {
    /// The object's key. A directory's key ends with a slash.
    pub key: String,
    /// The id of the version.
    pub version: ObjectVersion,
    /// True if the key has no later version.
    pub is_latest: bool,
    /// The time of the last commit, by any interface.
    pub modified: FileTime,
    /// The user who made the last commit.
    pub user: String,
    /// The size in bytes.
    pub size: u64,
    /// The digests; absent for a delete marker.
    pub digests: Option<Digests>,
    /// Who replaced or deleted an older version, or added a delete marker, unless at level 4.
    pub ended_by: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<super::Initiator>>,
    /// True if an import stored the version or marker, and it was not edited or moved since.
    pub is_imported: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

/// Selects the keys of a listing. Needs the `list` right on the directory of the prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySelection {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// Only keys that begin with this text.
    pub prefix: String,
    /// Groups keys as in S3, unless it is empty.
    ///
    /// Keys that contain the delimiter after `prefix` are listed as one common prefix, up to and
    /// including the delimiter.
    pub delimiter: String,
    /// Only keys and common prefixes after this text. Empty for all.
    pub after: String,
    /// Maximum number of items on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// An item of a listing of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyItem<T> {
    /// An object, a version or an upload.
    One(T),
    /// A common prefix, which stands for all keys that begin with it.
    Prefix(String),
}

/// One page of a listing, in the bytewise order of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage<T> {
    /// The owner of the bucket.
    pub owner: String,
    /// The items. A page can be short, or even empty, although more items follow.
    pub items: Vec<KeyItem<T>>,
    /// True if more items may follow.
    pub more: bool,
    /// If present, the next page begins after this key, instead of after the last item.
    ///
    /// This happens when the page skipped many files that are not objects.
    pub passed: Option<String>,
    /// The first file that the page skipped because it is not an object. See [`ListObjects`].
    pub hidden: Option<crate::types::name::NameBytes>,
}

/// Lists the current objects.
///
/// Symbolic links, special files and files whose names are not UTF-8 do not count as objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListObjects {
    /// The keys to list.
    pub keys: KeySelection,
}

/// Lists all versions and delete markers. The versions of each key are listed newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListVersions {
    /// The keys to list.
    pub keys: KeySelection,
    /// If present, the listing begins with the versions of `keys.after` that are older than this
    /// one.
    pub after: Option<ObjectVersion>,
}

/// Lists the open multipart uploads. The uploads of each key are listed oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListMultiparts {
    /// The keys to list.
    pub keys: KeySelection,
    /// If present, the listing begins with the uploads of `keys.after` that are newer than this
    /// one.
    pub after: Option<MultipartId>,
}

/// Describes an open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartInfo {
    /// The key of the object that the upload creates.
    pub key: String,
    /// The id of the upload.
    pub id: MultipartId,
    /// The user who started the upload.
    pub user: String,
    /// When the upload was started.
    pub started: FileTime,
    /// The kind of checksum that the object will have, if any.
    pub checksum: Option<ChecksumKind>,
}

/// Describes an open multipart upload, and lists its parts. Needs the `write` right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListParts {
    /// The upload.
    pub upload: Multipart,
    /// Which parts are listed.
    pub parts: PartRange,
}

/// Requests the MAC of a multipart upload's id, which a gateway gives to an anonymous uploader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignMultipart(pub MultipartId);

/// Requests the rights that the public groups have on an object, whether or not it exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowPublicRights(pub ObjectKey);

/// The reply to [`ListParts`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartPage {
    /// The upload.
    pub upload: MultipartInfo,
    /// The parts, by number.
    pub parts: Vec<PartInfo>,
    /// True if more parts follow.
    pub more: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::position::LeadershipId;
    use crate::types::time::ClusterTime;

    /// A gateway's change is accepted only with a recent timestamp from the current leader.
    #[test]
    fn only_a_recent_reading_of_the_same_leader_admits_a_change() {
        let at = |leadership, time| LeaderTime {
            leadership: LeadershipId(leadership),
            time: ClusterTime(time),
        };
        let now = at(7, 9000);

        // A reading may be up to 5,000 ms old.
        assert_eq!([at(7, 4000), now].map(|seen| seen.check_recent(now)), [Ok(()), Ok(())]);

        // Refuse readings that are too old, from the future, from another leader, or unset.
        for seen in [at(7, 3999), at(7, 9001), at(6, 9000), LeaderTime::default()] {
            assert_eq!(seen.check_recent(now), Err(Refusal::Late { now }), "{seen:?}");
        }
    }
}
