//! Requests about buckets, objects and access keys that change nothing, or that the leader has to complete.

use super::{
    AccessKeyId, AccessKeyInfo, AccessSecret, BucketAcl, BucketInfo, BucketName, BucketSettings, ChecksumKind,
    CorsRule, Digests, ExtendedAttributes, FileInfo, ForwardRequest, GroupPage, Multipart, MultipartId, ObjectKey,
    ObjectLock, ObjectVersion, PartInfo, Rights, Signer,
};
use crate::format::Added;
use crate::id::InodeId;
use crate::limit::AWAITED_CHANGE_AGE_MAX_MS;
use crate::position::LeadershipId;
use crate::refusal::Refusal;
use crate::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};

/// A request of a gateway for one of its users. The leader looks the key up each time. The reply is that of the inner request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeSigned {
    /// Whose rights the request has.
    pub signer: Signer,
    /// The request.
    pub request: ForwardRequest,
}

/// Like [`ServeSigned`], for a change whose S3 client was still waiting after the leader's clock showed `seen`.
///
/// A client that has given up may have written a newer value since, through another gateway. The change must not undo that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeAwaited {
    /// The last time that the gateway has got from a leader, with [`Refusal::Late`]. The default if it has got none.
    pub seen: LeaderTime,
    /// The change.
    pub signed: ServeSigned,
}

/// A reading of the clock of one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderTime {
    /// The term of that leader.
    pub leadership: LeadershipId,
    /// The cluster time by its clock.
    pub time: ClusterTime,
}

impl LeaderTime {
    /// Checks that this reading is recent. One from another leadership is never recent: cluster time stands still between two leaders.
    ///
    /// # Errors
    /// [`Refusal::Late`].
    pub fn check_recent(self, now: LeaderTime) -> Result<(), Refusal> {
        let age = now.time.0.checked_sub(self.time.0).filter(|_| self.leadership == now.leadership);
        if age.is_some_and(|age| age <= AWAITED_CHANGE_AGE_MAX_MS) { Ok(()) } else { Err(Refusal::Late { now }) }
    }
}

/// Creates or imports an access key. Users can create their own; all else needs an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAccessKey {
    /// The id, usually from [`AccessKeyId::from_random`].
    pub id: AccessKeyId,
    /// A user that was added; the caller if absent.
    pub user: Option<String>,
    /// The secret of a key from another system.
    pub imported: Option<AccessSecret>,
}

/// An access key with its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The key.
    pub info: AccessKeyInfo,
    /// Its secret.
    pub secret: AccessSecret,
}

/// Requests one access key with its secret, for a gateway that checks a signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchAccessKey {
    /// The key.
    pub id: AccessKeyId,
}

/// Lists the next access keys, by user and id. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAccessKeys {
    /// Whose keys are listed. If absent, an administrator gets all, and a user gets its own.
    pub user: Option<String>,
    /// The user and the id of the last key on the page before.
    pub after: Option<(String, AccessKeyId)>,
}

/// Requests the secret of the cluster from which those of access keys are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportKeySecret {}

/// Looks up a bucket by its name. Through a gateway it needs no right, because the names of buckets are public in S3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindBucket {
    /// The name.
    pub name: BucketName,
}

/// The reply to [`FindBucket`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundBucket {
    /// The bucket.
    pub info: BucketInfo,
    /// The rights of the caller on its directory.
    pub rights: Rights,
    /// The part of [`BucketDetails::acl`] for the groups `anonymous` and `everyone`.
    pub public: BucketAcl,
    /// Its CORS rules. Browsers ask for them without a key.
    pub cors: Vec<CorsRule>,
    /// True if the caller has no right to list the bucket, but a grant on a directory in it.
    pub has_grant_below: Added<2, bool>,
}

/// Requests all settings of a bucket. Needs `manage` on it.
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
    /// Its settings.
    pub settings: BucketSettings,
    /// The grants on its directory, without the rights that the policy has added.
    pub acl: BucketAcl,
}

/// Lists the next buckets that the caller owns, by name. An administrator gets all. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBuckets {
    /// Lists only names after this text.
    pub after: Option<String>,
}

/// Looks up a version of an object. Needs `read`.
///
/// Fails with [`NotFound`](crate::refusal::Refusal::NotFound) if the key has no version at all, or with
/// [`NoSuchVersion`](super::BucketRefusal::NoSuchVersion).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenObject {
    /// The key.
    pub key: ObjectKey,
    /// The version; the latest one if absent.
    pub version: Option<ObjectVersion>,
    /// Which parts are described.
    pub parts: PartRange,
    /// True if the bytes will be read. A file with a single group of chunks then comes with their locations.
    pub locates: bool,
}

/// Selects consecutive parts. The default selects none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRange {
    /// Only parts with higher numbers.
    pub after: u16,
    /// Their maximum number, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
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
    /// The protection of the version.
    pub lock: ObjectLock,
    /// The file that has the bytes; absent for a directory or a delete marker. It has no extended attributes here.
    pub file: Option<FileInfo>,
    /// The number of parts; zero unless a multipart upload has created these very bytes under this key.
    pub part_count: u16,
    /// The requested parts.
    pub parts: Vec<PartInfo>,
    /// As in [`OpenedEntry`](super::OpenedEntry).
    pub locations: GroupPage,
}

/// Describes a version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectSummary {
    /// The key. That of a directory ends with a slash.
    pub key: String,
    /// The id of the version.
    pub version: ObjectVersion,
    /// True if the key has no later version.
    pub is_latest: bool,
    /// The time of the last commit, by any interface.
    pub modified: FileTime,
    /// The user who has made that commit.
    pub user: String,
    /// The size in bytes.
    pub size: u64,
    /// The digests; absent for a delete marker.
    pub digests: Option<Digests>,
}

/// Selects the keys of a listing. Needs `list` on the directory of the prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySelection {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// Only keys that begin with this text.
    pub prefix: String,
    /// Keys that have this text after the prefix are listed as one common prefix, up to and with it. Empty for none.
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
    /// All keys that begin with this text.
    Prefix(String),
}

/// One page of a listing, in the bytewise order of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage<T> {
    /// The owner of the bucket.
    pub owner: String,
    /// The items. There can be fewer than requested, and even none, although more follow.
    pub items: Vec<KeyItem<T>>,
    /// True if more items may follow.
    pub more: bool,
    /// If present, the next page begins after this key and not after the last item. The page has passed over many files that are no
    /// objects.
    pub passed: Option<String>,
    /// The first file that the page has skipped because it is no object: a link or a special file, or a name that is not UTF-8.
    pub hidden: Added<2, Option<crate::name::NameBytes>>,
}

/// Lists the current objects. Symbolic links, special files and names that are not UTF-8 are no objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListObjects {
    /// The keys.
    pub keys: KeySelection,
}

/// Lists all versions and delete markers. Those of one key are listed latest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListVersions {
    /// The keys.
    pub keys: KeySelection,
    /// If present, the listing begins with the versions of `keys.after` that are older than this one.
    pub after: Option<ObjectVersion>,
}

/// Lists the open multipart uploads. Those of one key are listed oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListMultiparts {
    /// The keys.
    pub keys: KeySelection,
    /// If present, the listing begins with the uploads of `keys.after` that are newer than this one.
    pub after: Option<MultipartId>,
}

/// Describes an open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultipartInfo {
    /// The key of the object that it creates.
    pub key: String,
    /// Its id.
    pub id: MultipartId,
    /// The user who has started it.
    pub user: String,
    /// When it was started.
    pub started: FileTime,
    /// The checksum that the object gets, if any.
    pub checksum: Option<ChecksumKind>,
}

/// Describes an open multipart upload, and lists its parts. Needs `write`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListParts {
    /// The upload.
    pub upload: Multipart,
    /// Which parts are listed.
    pub parts: PartRange,
}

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

    #[test]
    fn only_a_recent_reading_of_the_same_leader_admits_a_change() {
        let at = |leadership, time| LeaderTime { leadership: LeadershipId(leadership), time: ClusterTime(time) };
        let now = at(7, 9000);
        assert_eq!([at(7, 4000), now].map(|seen| seen.check_recent(now)), [Ok(()), Ok(())]);
        for seen in [at(7, 3999), at(7, 9001), at(6, 9000), LeaderTime::default()] {
            assert_eq!(seen.check_recent(now), Err(Refusal::Late { now }), "{seen:?}");
        }
    }
}
