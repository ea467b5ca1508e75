//! Finds the steps of a preparation that open data to many, delete data, or cannot be undone.

use super::{PreparationStep, SetupAction};
use crate::model::{ANONYMOUS, BucketChange, EVERYONE, Locking, Principal, SetupItem, Versioning};

/// Why a step needs special care.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SetupWarning {
    #[error("this gives access to anybody who can reach a gateway, without a key")]
    Anonymous,
    #[error("this gives access to all users of this site")]
    Everyone,
    #[error("these rules can delete objects and older versions once the bucket is writable")]
    Lifecycle,
    #[error("object lock cannot be turned off, and retained versions continue to use space")]
    Locking,
    #[error("new versions get a shorter or different retention than before, or none")]
    WeakerRetention,
    #[error("versioning cannot be turned off, and it prevents edits and moves")]
    Versioning,
    #[error("the bucket stops keeping a version of each replaced or deleted object")]
    Suspension,
    #[error("this replaces a setting that was made at this site")]
    OwnSetting,
}

impl PreparationStep {
    /// Returns the step's most serious warning, if it has any.
    #[must_use]
    pub fn warning(&self) -> Option<SetupWarning> {
        let old_item = match &self.action {
            SetupAction::Withdraw => return None,
            SetupAction::Add | SetupAction::Restore => None,
            SetupAction::Replace(old_item) => Some(&**old_item),
        };
        let principals = self.item.principals();
        let names_group = |group: &str| principals.contains(&Principal::Group(group.to_owned()));
        let replaces_own_setting = old_item.is_some_and(|old_item| {
            old_item.directory().is_some() && self.prepared_before.as_ref() != Some(old_item)
        });

        match (old_item.and_then(bucket_setting), bucket_setting(&self.item)) {
            _ if names_group(ANONYMOUS) => Some(SetupWarning::Anonymous),
            _ if names_group(EVERYONE) => Some(SetupWarning::Everyone),
            (_, Some(BucketChange::Lifecycle(_))) => Some(SetupWarning::Lifecycle),
            (Some(BucketChange::Locking(old)), Some(BucketChange::Locking(new)))
                if !extends(*old, *new) =>
            {
                Some(SetupWarning::WeakerRetention)
            }
            (_, Some(BucketChange::Locking(_))) => Some(SetupWarning::Locking),
            (Some(_), Some(BucketChange::Versioning(Versioning::Suspended))) => {
                Some(SetupWarning::Suspension)
            }
            (_, Some(BucketChange::Versioning(_))) => Some(SetupWarning::Versioning),
            _ => replaces_own_setting.then_some(SetupWarning::OwnSetting),
        }
    }
}

fn bucket_setting(item: &SetupItem) -> Option<&BucketChange> {
    let SetupItem::BucketSetting { setting, .. } = item else { return None };
    Some(setting)
}

/// Returns true if `new` retains versions in the same mode as `old`, and at least as long.
fn extends(old: Locking, new: Locking) -> bool {
    old.default.is_none_or(|(old_mode, old_period)| {
        new.default
            .is_some_and(|(mode, period)| mode == old_mode && period.days() >= old_period.days())
    })
}
