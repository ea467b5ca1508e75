//! Edits settings, without ever undoing another client's edit.
//!
//! Each change carries the value on which it is based, and the leader refuses it with
//! [`Refusal::SettingChanged`] if the setting has another value by then. An edit that can simply be
//! applied to the new value is retried. Otherwise the user has to look again.
//!
//! A leader of release 0.4.0 cannot compare settings, and gets the plain change.

use crate::files::client::Client;
use crate::files::error::{ClientError, Subject};
use crate::files::tree::snapshot::{SnapshotError, Snapshots};
use dfs_core::limit::OVERLOAD_BACKOFF;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::class::ClassPreference;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    BucketChange, BucketDetails, ChangeBucket, ChangeUser, EditSetting, FileTarget, LifecycleRule,
    NewSetting, Quota, QuotaChange, SetBucketLimit, SetClass, SetQuota, SetSnapshotSchedule,
    SettingDigest, SnapshotSchedule,
};
use tokio::time::sleep;

/// The operations that edit settings. See [`Client::edits`].
///
/// Each fails with [`Refusal::SettingChanged`] if the setting is no longer as it was `seen`, and
/// otherwise as the plain change does.
#[derive(Clone, Copy, Debug)]
pub struct SettingEdits<'c>(&'c Client);

impl Client {
    /// Returns the operations that change a setting on the basis of its earlier value.
    #[must_use]
    pub fn edits(&self) -> SettingEdits<'_> {
        SettingEdits(self)
    }
}

impl SettingEdits<'_> {
    /// Changes one setting of a bucket. Its other settings may differ from `seen`.
    pub async fn bucket(
        self,
        seen: &BucketDetails,
        change: BucketChange,
    ) -> Result<(), ClientError> {
        change.check_text().map_err(|refusal| ClientError::Refused(refusal.into()))?;
        self.replace_in_bucket(seen, change).await
    }

    /// Adds a lifecycle rule to a bucket, under an unused id that replaces the rule's own.
    ///
    /// Retries while other clients change the rules.
    pub async fn add_lifecycle_rule(
        self,
        bucket: InodeId,
        rule: &LifecycleRule,
    ) -> Result<(), ClientError> {
        let new_rules = BucketChange::Lifecycle(vec![rule.clone()]);
        new_rules.check_text().map_err(|refusal| ClientError::Refused(refusal.into()))?;

        self.edit_lifecycle(bucket, |rules| {
            let mut ids = (1..).map(|number| format!("rule-{number}"));
            let id = ids.find(|id| rules.iter().all(|rule| rule.id != *id)).unwrap_or_default();
            rules.push(LifecycleRule { id, ..rule.clone() });
            Ok(())
        })
        .await
    }

    /// Removes a lifecycle rule from a bucket. Retries while other clients change other rules.
    pub async fn remove_lifecycle_rule(
        self,
        bucket: InodeId,
        seen: &LifecycleRule,
    ) -> Result<(), ClientError> {
        self.edit_lifecycle(bucket, |rules| {
            let position = rules.iter().position(|rule| rule == seen);
            rules.remove(position.ok_or(Refusal::SettingChanged)?);
            Ok(())
        })
        .await
    }

    /// Changes the quota of a directory.
    pub async fn quota(
        self,
        target: FileTarget,
        seen: Quota,
        change: QuotaChange,
    ) -> Result<(), ClientError> {
        let change = NewSetting::Quota(SetQuota { target: target.clone(), change });
        self.send(SettingDigest::of(&seen), change, Subject::File(&target)).await
    }

    /// Sets the class of disks of a directory. With `None`, it inherits the class.
    pub async fn class(
        self,
        target: FileTarget,
        seen: ClassPreference,
        class: Option<ClassPreference>,
    ) -> Result<(), ClientError> {
        let change = NewSetting::Class(SetClass { target: target.clone(), class });
        self.send(SettingDigest::of(&seen), change, Subject::File(&target)).await
    }

    /// Changes the settings of a user whose quota was `seen`.
    pub async fn user_quota(self, seen: Quota, change: ChangeUser) -> Result<(), ClientError> {
        self.send(SettingDigest::of(&seen), NewSetting::UserQuota(change), Subject::Cluster).await
    }

    /// Sets how many buckets a user may own.
    pub async fn bucket_limit(
        self,
        user: &str,
        seen: u32,
        buckets: u32,
    ) -> Result<(), ClientError> {
        let change = NewSetting::BucketLimit(SetBucketLimit { user: user.to_owned(), buckets });
        self.send(SettingDigest::of(&seen), change, Subject::Cluster).await
    }

    /// Reads a bucket's lifecycle rules, edits them and writes them back, until no one interferes.
    async fn edit_lifecycle(
        self,
        bucket: InodeId,
        edit: impl Fn(&mut Vec<LifecycleRule>) -> Result<(), Refusal>,
    ) -> Result<(), ClientError> {
        let context = &self.0.context;
        let stopwatch = context.world.scope.stopwatch();
        let mut conflicts = 0;

        loop {
            let seen = self.0.buckets().show(bucket).await?;
            let mut rules = seen.settings.lifecycle.clone();
            edit(&mut rules).map_err(ClientError::Refused)?;

            match self.replace_in_bucket(&seen, BucketChange::Lifecycle(rules)).await {
                Err(ClientError::Refused(Refusal::SettingChanged))
                    if stopwatch.elapsed() < context.settings.operation_timeout => {}
                result => return result,
            }

            conflicts += 1;
            sleep(OVERLOAD_BACKOFF.after(conflicts, context.world.entropy.number())).await;
        }
    }

    async fn replace_in_bucket(
        self,
        BucketDetails { info, settings, acl }: &BucketDetails,
        change: BucketChange,
    ) -> Result<(), ClientError> {
        let seen = SettingDigest::of_bucket(&change, info, settings, acl);
        let change = NewSetting::Bucket(ChangeBucket { bucket: info.directory, change });
        self.send(seen, change, Subject::Cluster).await
    }

    /// Sends a change that is based on the value with the digest `seen`.
    pub(super) async fn send(
        self,
        seen: SettingDigest,
        change: NewSetting,
        subject: Subject<'_>,
    ) -> Result<(), ClientError> {
        let context = &self.0.context;
        let edit = EditSetting { seen, change };
        match context.give_rights(&edit, subject).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => {}
            result => return result,
        }

        match &edit.change {
            NewSetting::Bucket(change) => context.give_rights(change, subject).await.map(drop),
            NewSetting::Schedule(change) => context.ask_once(change, subject).await,
            NewSetting::Quota(change) => context.ask_once(change, subject).await.map(drop),
            NewSetting::Class(change) => context.ask_once(change, subject).await.map(drop),
            NewSetting::UserQuota(change) => context.ask_once(change, subject).await.map(drop),
            NewSetting::BucketLimit(change) => context.ask_once(change, subject).await,
        }
    }
}

impl Snapshots {
    /// Replaces the schedule, unless it is no longer as it was `seen`.
    ///
    /// # Errors
    /// [`Refusal::SettingChanged`], and the errors of [`Snapshots::set_schedule`].
    pub async fn edit_schedule(
        &self,
        seen: SnapshotSchedule,
        schedule: SnapshotSchedule,
    ) -> Result<(), SnapshotError> {
        let change =
            NewSetting::Schedule(SetSnapshotSchedule { directory: self.target(), schedule });
        match self.ask_when_ready(EditSetting { seen: SettingDigest::of(&seen), change }).await {
            Err(SnapshotError::Request(ClientError::Refused(Refusal::UnknownMethod))) => {}
            result => return result,
        }

        // A confirmation can have been open for a long time, so at least compare here.
        if self.schedule().await? != seen {
            return Err(ClientError::Refused(Refusal::SettingChanged).into());
        }
        self.set_schedule(schedule).await
    }
}
