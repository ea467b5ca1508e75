//! Changes a setting only if it still has the value that its editor saw.

use super::{
    BucketAcl, BucketChange, BucketInfo, BucketSettings, ChangeBucket, ChangeUser, SetBucketLimit,
    SetClass, SetQuota, SetSnapshotSchedule,
};
use crate::format::encoding;
use crate::types::checksum::Digest;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// Changes a setting, unless somebody else has changed it since it was read.
///
/// Needs the same rights as the change itself. Fails with
/// [`SettingChanged`](super::refusal::Refusal::SettingChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditSetting {
    /// The value on which the change is based.
    pub seen: SettingDigest,
    /// The change.
    pub change: NewSetting,
}

/// The change of an [`EditSetting`]. Each variant names the value that it is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewSetting {
    /// Compared with [`SettingDigest::of_bucket`].
    Bucket(ChangeBucket),
    /// Compared with the directory's [`SnapshotSchedule`](super::SnapshotSchedule).
    Schedule(SetSnapshotSchedule),
    /// Compared with the directory's [`Quota`](super::Quota).
    Quota(SetQuota),
    /// Compared with the class that applies to the directory, even if it is inherited.
    Class(SetClass),
    /// Compared with the user's [`Quota`](super::Quota).
    UserQuota(ChangeUser),
    /// Compared with the number of buckets that the user may own.
    BucketLimit(SetBucketLimit),
}

/// The digest of a setting's encoded value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub struct SettingDigest(Digest);

impl SettingDigest {
    /// Returns the digest of `value`.
    #[must_use]
    pub fn of(value: &impl Serialize) -> SettingDigest {
        SettingDigest(Digest::of(&encoding::encode(value)))
    }

    /// Returns the digest of the one setting of a bucket that `change` replaces.
    #[must_use]
    pub fn of_bucket(
        change: &BucketChange,
        info: &BucketInfo,
        settings: &BucketSettings,
        acl: &BucketAcl,
    ) -> SettingDigest {
        match change {
            BucketChange::Versioning(_) => SettingDigest::of(&info.versioning),
            BucketChange::Locking(_) => SettingDigest::of(&info.locking),
            BucketChange::Lifecycle(_) => SettingDigest::of(&settings.lifecycle),
            BucketChange::Cors(_) => SettingDigest::of(&settings.cors),
            BucketChange::Tags(_) => SettingDigest::of(&settings.tags),
            BucketChange::Acl(_) => SettingDigest::of(acl),
            BucketChange::Policy(_) => SettingDigest::of(&settings.policy),
            BucketChange::Encryption(_) => SettingDigest::of(&settings.encryption),
            BucketChange::PublicAccess(_) => SettingDigest::of(&info.public_access_block),
            BucketChange::OwnerEnforced(_) => SettingDigest::of(&info.is_owner_enforced),
        }
    }

    /// Returns what [`Self::of_bucket`] gives once `change` has been made.
    ///
    /// Returns `None` for an ACL, which also keeps grants that it does not list.
    #[must_use]
    pub fn of_value_after(change: &BucketChange) -> Option<SettingDigest> {
        Some(match change {
            BucketChange::Versioning(versioning) => SettingDigest::of(versioning),
            BucketChange::Locking(locking) => SettingDigest::of(&Some(locking)),
            BucketChange::Lifecycle(rules) => SettingDigest::of(rules),
            BucketChange::Cors(rules) => SettingDigest::of(rules),
            BucketChange::Tags(tags) => SettingDigest::of(tags),
            BucketChange::Acl(_) => return None,
            BucketChange::Policy(policy) => {
                SettingDigest::of(&policy.as_ref().map(|policy| &policy.text))
            }
            BucketChange::Encryption(encryption) => SettingDigest::of(encryption),
            BucketChange::PublicAccess(block) => SettingDigest::of(block),
            BucketChange::OwnerEnforced(is_enforced) => SettingDigest::of(is_enforced),
        })
    }
}
