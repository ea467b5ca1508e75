//! Executes [`EditSetting`]: compares the setting, and then runs the command that changes it.

use super::command::{Command, Proposal};
use super::entry::Entry;
use crate::access::Access;
use crate::bucket::setting;
use crate::cluster::request;
use crate::inode::bucket;
use crate::snapshot::root;
use crate::state::{BUCKET_SETTINGS, QUOTAS, ROOTS, Transaction, USERS};
use crate::table::{MetadataError, StateReader};
use crate::tree::class;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangeBucket, EditSetting, NewSetting, SettingDigest};
use dfs_core::wire::metadata::Once;

/// Returns the command that makes the change without a comparison.
pub(super) fn command(change: &NewSetting) -> Command {
    match change.clone() {
        NewSetting::Bucket(request) => Command::ChangeBucket(request),
        NewSetting::Schedule(request) => Command::SetSnapshotSchedule(request),
        NewSetting::Quota(request) => Command::SetQuota(request),
        NewSetting::Class(request) => Command::SetClass(request),
        NewSetting::UserQuota(request) => Command::ChangeUser(request),
        NewSetting::BucketLimit(request) => Command::SetBucketLimit(request),
    }
}

/// Makes the change, with the same checks and events as its own command.
pub(super) fn execute(
    tx: &mut Transaction<'_>,
    edit: &EditSetting,
    entry: &Entry,
) -> Result<(), MetadataError> {
    check_unchanged(&tx.state, edit)?;
    Entry { command: command(&edit.change), ..entry.clone() }.authorize_and_run(tx).map(drop)
}

/// Compares a setting outside the log, for a cluster whose format level lacks [`EditSetting`].
///
/// # Errors
/// [`Refusal::SettingChanged`], or the caller lacks a right. A retry of an executed request passes.
pub fn check_setting_edit(
    access: &Access<'_>,
    once: &Once<EditSetting>,
) -> Result<(), MetadataError> {
    if request::was_executed(access.view, once.key)? {
        return Ok(());
    }

    Proposal::from(once.clone()).check(access)?;
    check_unchanged(access.view, &once.request)
}

fn check_unchanged(view: &dyn StateReader, edit: &EditSetting) -> Result<(), MetadataError> {
    let user = |name: &String| {
        let record = USERS.get(view, name.clone())?;
        record.ok_or_else(|| MetadataError::from(Refusal::UnknownUser { user: name.clone() }))
    };

    let current = match &edit.change {
        NewSetting::Bucket(ChangeBucket { bucket: id, change }) => {
            let info = bucket::existing(view, *id)?;
            let record = BUCKET_SETTINGS.get(view, *id)?.unwrap_or_default();
            let acl = setting::acl(view, *id, &record)?;
            SettingDigest::of_bucket(change, &info, &record.settings, &acl)
        }
        NewSetting::Schedule(request) => {
            let record = ROOTS.get(view, root::directory(view, &request.directory)?)?;
            SettingDigest::of(&record.map_or_default(|record| record.schedule))
        }
        NewSetting::Quota(request) => {
            let quota = QUOTAS.get(view, root::directory(view, &request.target)?)?;
            SettingDigest::of(&quota.unwrap_or_default())
        }
        NewSetting::Class(request) => SettingDigest::of(&class::show(view, &request.target)?),
        NewSetting::UserQuota(request) => SettingDigest::of(&user(&request.name)?.settings.quota),
        NewSetting::BucketLimit(request) => SettingDigest::of(&user(&request.user)?.buckets_max),
    };
    (current == edit.seen).ok_or(Refusal::SettingChanged.into())
}
