//! The *setup* of a mirrored tree: its users, groups, grants, quotas and buckets. See
//! docs/internals/mirrors.md.
//!
//! A target keeps a record of its source's setup. The record is only data: no permission check
//! reads it.

use super::{BucketChange, FileOwner, MirrorSource, Principal, Quota, Rights};
use crate::format::encoding;
use crate::limit::{SETUP_ENTRY_BYTES_MAX, SETUP_ENTRY_OVERHEAD_BYTES};
use crate::types::checksum::Digest;
use crate::types::id::{CommitNumber, InodeId, SnapshotId};
use crate::types::name::FileName;
use serde::{Deserialize, Serialize};

/// One item of a tree's setup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum SetupItem {
    /// The user exists, and has this uid and gid.
    User { user: String, owner: Option<FileOwner> },
    /// The user is disabled.
    Disabled { user: String },
    /// The user has a quota for its home and its buckets.
    UserQuota { user: String, quota: Quota },
    /// The user has access keys. Their ids and secrets are not part of a setup.
    AccessKeys { user: String },
    /// The user is a member of the group.
    Membership { user: String, group: String },
    /// The directory is the user's home.
    Home { user: String, directory: InodeId },
    /// A grant on the directory, without the rights that a bucket policy added.
    Grant { directory: InodeId, principal: Principal, rights: Rights },
    /// The rights that the tree's top directory inherits from the grants above it.
    InheritedGrant { directory: InodeId, principal: Principal, rights: Rights },
    /// The directory has a quota.
    Quota { directory: InodeId, quota: Quota },
    /// The directory is a bucket. The owner is absent if it is an administrator, or was removed.
    Bucket { directory: InodeId, owner: Option<String> },
    /// A bucket setting that differs from its default. The ACL consists of grants instead.
    BucketSetting { directory: InodeId, setting: BucketChange },
}

/// Identifies an item regardless of its value. An item sorts after the items that it depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[allow(missing_docs, reason = "see `SetupItem` and `BucketChange`")]
pub enum SetupKey {
    User(String),
    Disabled(String),
    AccessKeys(String),
    Membership { user: String, group: String },
    Home(String),
    UserQuota(String),
    Grant(InodeId, Principal),
    InheritedGrant(Principal),
    Quota(InodeId),
    Bucket(InodeId),
    Versioning(InodeId),
    Locking(InodeId),
    Lifecycle(InodeId),
    Cors(InodeId),
    Tags(InodeId),
    Acl(InodeId),
    Policy(InodeId),
    Encryption(InodeId),
    PublicAccess(InodeId),
    OwnerEnforced(InodeId),
}

/// An item, with the path of its directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupEntry {
    /// The item.
    pub item: SetupItem,
    /// The path below the tree's top directory; absent for that directory, or if the item has none.
    pub path: Option<FileName>,
}

/// Says which state of its source's setup a target has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupVersion {
    /// The source.
    pub source: MirrorSource,
    /// The source's stamp. Without one, the next round reads the setup again.
    pub stamp: Option<CommitNumber>,
    /// False while the record is outdated or being updated, and if the setup exceeds the limits.
    pub is_complete: bool,
}

/// Updates a target's record of its source's setup. Only the mirror's user and administrators can.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSetup {
    /// The target.
    pub root: InodeId,
    /// The snapshot that the paths refer to. It must be the target's checkpoint.
    pub snapshot: SnapshotId,
    /// The ids of the items to delete.
    pub removed: Vec<u128>,
    /// The new and changed entries, with the source's inode ids.
    pub entries: Vec<SetupEntry>,
    /// The version after this update.
    pub version: SetupVersion,
}

/// Remembers or forgets that `mirror prepare` made an item. Only administrators can do this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPrepared {
    /// The current or former target.
    pub root: InodeId,
    /// The item.
    pub item: SetupItem,
    /// False to forget the item.
    pub is_prepared: bool,
}

impl SetupItem {
    /// Returns the item's key.
    #[must_use]
    pub fn key(&self) -> SetupKey {
        match self {
            SetupItem::User { user, .. } => SetupKey::User(user.clone()),
            SetupItem::Disabled { user } => SetupKey::Disabled(user.clone()),
            SetupItem::UserQuota { user, .. } => SetupKey::UserQuota(user.clone()),
            SetupItem::AccessKeys { user } => SetupKey::AccessKeys(user.clone()),
            SetupItem::Membership { user, group } => {
                SetupKey::Membership { user: user.clone(), group: group.clone() }
            }
            SetupItem::Home { user, .. } => SetupKey::Home(user.clone()),
            SetupItem::Grant { directory, principal, .. } => {
                SetupKey::Grant(*directory, principal.clone())
            }
            SetupItem::InheritedGrant { principal, .. } => {
                SetupKey::InheritedGrant(principal.clone())
            }
            SetupItem::Quota { directory, .. } => SetupKey::Quota(*directory),
            SetupItem::Bucket { directory, .. } => SetupKey::Bucket(*directory),
            SetupItem::BucketSetting { directory, setting } => match setting {
                BucketChange::Versioning(_) => SetupKey::Versioning(*directory),
                BucketChange::Locking(_) => SetupKey::Locking(*directory),
                BucketChange::Lifecycle(_) => SetupKey::Lifecycle(*directory),
                BucketChange::Cors(_) => SetupKey::Cors(*directory),
                BucketChange::Tags(_) => SetupKey::Tags(*directory),
                BucketChange::Acl(_) => SetupKey::Acl(*directory),
                BucketChange::Policy(_) => SetupKey::Policy(*directory),
                BucketChange::Encryption(_) => SetupKey::Encryption(*directory),
                BucketChange::PublicAccess(_) => SetupKey::PublicAccess(*directory),
                BucketChange::OwnerEnforced(_) => SetupKey::OwnerEnforced(*directory),
            },
        }
    }

    /// Returns the id under which the item is stored: the first half of its key's SHA-256 digest.
    #[must_use]
    pub fn id(&self) -> u128 {
        let digest = Digest::of(&encoding::encode(&self.key()));
        u128::from_be_bytes(*digest.0.first_chunk().expect("a digest has 32 bytes"))
    }

    /// Returns the directory that the item is about, if any.
    #[must_use]
    pub fn directory(&self) -> Option<InodeId> {
        self.clone().directory_mut().copied()
    }

    /// Returns the item's directory, so that another cluster's id can be replaced.
    pub fn directory_mut(&mut self) -> Option<&mut InodeId> {
        match self {
            SetupItem::Home { directory, .. }
            | SetupItem::Grant { directory, .. }
            | SetupItem::InheritedGrant { directory, .. }
            | SetupItem::Quota { directory, .. }
            | SetupItem::Bucket { directory, .. }
            | SetupItem::BucketSetting { directory, .. } => Some(directory),
            SetupItem::User { .. }
            | SetupItem::Disabled { .. }
            | SetupItem::UserQuota { .. }
            | SetupItem::AccessKeys { .. }
            | SetupItem::Membership { .. } => None,
        }
    }

    /// Returns all users and groups that the item names.
    #[must_use]
    pub fn principals(&self) -> Vec<Principal> {
        match self {
            SetupItem::User { user, .. }
            | SetupItem::Disabled { user }
            | SetupItem::UserQuota { user, .. }
            | SetupItem::AccessKeys { user }
            | SetupItem::Home { user, .. }
            | SetupItem::Bucket { owner: Some(user), .. } => vec![Principal::User(user.clone())],
            SetupItem::Membership { user, group } => {
                vec![Principal::User(user.clone()), Principal::Group(group.clone())]
            }
            SetupItem::Grant { principal, .. } | SetupItem::InheritedGrant { principal, .. } => {
                vec![principal.clone()]
            }
            SetupItem::BucketSetting { setting: BucketChange::Policy(Some(policy)), .. } => {
                policy.grants.iter().map(|grant| grant.principal.clone()).collect()
            }
            SetupItem::Quota { .. }
            | SetupItem::Bucket { .. }
            | SetupItem::BucketSetting { .. } => Vec::new(),
        }
    }

    /// Returns the rights of a grant. Other items have none.
    #[must_use]
    pub fn rights(&self) -> Rights {
        match self {
            SetupItem::Grant { rights, .. } | SetupItem::InheritedGrant { rights, .. } => *rights,
            _ => Rights::NONE,
        }
    }
}

impl SetupEntry {
    /// Returns the number of bytes that the entry counts against the limits of a setup.
    #[must_use]
    pub fn bytes(&self) -> usize {
        encoding::size(self) + SETUP_ENTRY_OVERHEAD_BYTES
    }

    /// Returns true if the entry may be recorded. Its user and group names are then safe to print.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        // An empty value would remove a setting that the target made itself.
        let has_valid_value = match &self.item {
            SetupItem::Quota { quota, .. } | SetupItem::UserQuota { quota, .. } => {
                *quota != Quota::default()
            }
            SetupItem::BucketSetting { setting: BucketChange::Acl(_), .. } => false,
            SetupItem::BucketSetting { setting, .. } => setting.cleared().as_ref() != Some(setting),
            _ => true,
        };

        has_valid_value
            && self.bytes() <= SETUP_ENTRY_BYTES_MAX
            && self.item.principals().iter().all(|principal| Principal::is_name(principal.name()))
    }
}
