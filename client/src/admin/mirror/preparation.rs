//! Gathers the facts for `mirror prepare`, and makes the changes of its plan.
//!
//! It never contacts the source. Each change is an ordinary request of the administrator, with the
//! usual checks and events.

use super::setup::recorded_setup;
use crate::admin::access::MembershipChange;
use crate::admin::deletion::Deletion;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::preparation::{
    PreparationFacts, PreparationOptions, PreparationPlan, PreparationStep, RelatedTree,
    SetupAction, plan_preparation,
};
use dfs_core::types::id::{InodeId, Role};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    BucketAcl, ChangeBucket, ChangeUser, ClearHome, CreateBucket, Credential, DescribeSetup,
    FileTarget, InvitationInfo, InvitedRole, NewSetting, OutsideRight, Quota, QuotaChange,
    RecordPrepared, RecordedPart, RemoveBucket, Revoked, SetBucketOwner, SettingDigest,
    SetupCursor, SetupEntry, SetupItem, UserSettings,
};

/// A plan for a current or former target. Later rounds do not change it.
#[derive(Clone, Debug)]
pub struct Preparation {
    /// The target.
    pub root: InodeId,
    /// What the plan is based on.
    pub facts: PreparationFacts,
    /// The plan.
    pub plan: PreparationPlan,
}

/// Returns the full path of `below` in the tree at `top`. `None` means the cluster's root for
/// `top`, and `top` itself for `below`.
fn full_path(top: Option<&FileName>, below: Option<&[u8]>) -> NameBytes {
    let parts: Vec<&[u8]> = top.map(FileName::as_bytes).into_iter().chain(below).collect();
    parts.join(&b'/').as_slice().into()
}

/// Returns the change of a quota that a step makes.
fn quota_change(action: &SetupAction, quota: Quota) -> QuotaChange {
    if *action == SetupAction::Withdraw { Quota::default().into() } else { quota.into() }
}

/// Returns the request for a step that changes the settings of an existing user.
fn user_change(PreparationStep { action, item, .. }: &PreparationStep) -> Option<ChangeUser> {
    let of = |user: &String| ChangeUser { name: user.clone(), ..ChangeUser::default() };

    match item {
        SetupItem::User { user, owner } if *action != SetupAction::Add => {
            Some(ChangeUser { owner: Some(*owner), ..of(user) })
        }
        SetupItem::Disabled { user } => {
            Some(ChangeUser { is_disabled: Some(*action != SetupAction::Withdraw), ..of(user) })
        }
        SetupItem::UserQuota { user, quota } => {
            Some(ChangeUser { quota: quota_change(action, *quota), ..of(user) })
        }
        SetupItem::Home { user, directory } if *action != SetupAction::Withdraw => {
            Some(ChangeUser { home: Some(*directory), ..of(user) })
        }
        _ => None,
    }
}

impl Client {
    /// Compares a directory's setup with the one that its mirror recorded of the source.
    ///
    /// Returns `None` if the mirror has recorded nothing.
    ///
    /// # Errors
    /// This client is not an administrator.
    pub async fn plan_preparation(
        &self,
        directory: Option<FileName>,
        options: PreparationOptions,
    ) -> Result<Option<Preparation>, ClientError> {
        let mirrors = self.mirrors(directory.clone());
        let status = mirrors.show().await?;
        let root = status.place.root;
        let top = directory.as_ref();
        let mut facts = PreparationFacts::default();

        // Ignore the record of an earlier source.
        let mut record = recorded_setup(self.tree(), root, RecordedPart::Resolved).await?;
        let version = record
            .version
            .filter(|version| status.target().is_none_or(|target| target.source == version.source));
        match version {
            Some(version) => facts.is_complete = version.is_complete,
            None => record.entries.clear(),
        }

        for settings in mirrors.deleted_settings().await? {
            let path = full_path(top, Some(&settings.path[..]));
            if let Some(entry) = self.tree().find(FileName::new(path.clone())?).await? {
                facts.paths.insert(entry.inode(), path);
                facts.deleted.insert(entry.inode(), settings);
            }
        }
        if version.is_none() && facts.deleted.is_empty() {
            return Ok(None);
        }

        for related_root in record.related_roots {
            facts.related.insert(related_root, self.related_tree(related_root).await?);
        }

        let mut own_entries = Vec::new();
        let mut next_cursor = Some(SetupCursor::Start);
        while let Some(cursor) = next_cursor {
            let request = DescribeSetup { root, snapshot: None, known_stamp: None, cursor };
            let page = self.context.ask_cluster(&request).await?;
            own_entries.extend(page.entries);
            for OutsideRight { principal, target } in page.outside {
                match target.and_then(|target| facts.related.get_mut(&target)) {
                    Some(tree) => tree.grantees.insert(principal),
                    None => facts.outside.insert(principal),
                };
            }
            next_cursor = page.next;
        }

        facts.paths.insert(root, full_path(top, None));
        for SetupEntry { item, path } in record.entries.iter().chain(&own_entries) {
            if let Some(directory) = item.directory() {
                facts
                    .paths
                    .insert(directory, full_path(top, path.as_ref().map(FileName::as_bytes)));
            }
        }
        facts.source = record.entries.into_iter().map(|entry| entry.item).collect();
        facts.target = own_entries.into_iter().map(|entry| entry.item).collect();

        facts.prepared = self.prepared_items(root).await?;
        self.read_names(&mut facts).await?;

        Ok(Some(Preparation { root, plan: plan_preparation(root, &facts, options), facts }))
    }

    /// Reads what is stored about another target of the same source. Leaves its grantees empty.
    async fn related_tree(&self, root: InodeId) -> Result<RelatedTree, ClientError> {
        let mut tree = RelatedTree::default();

        let record = recorded_setup(self.tree(), root, RecordedPart::AsSent).await?;
        if record.version.is_some_and(|version| version.is_complete) {
            tree.source = record.entries.into_iter().map(|entry| entry.item).collect();
        }
        for item in self.prepared_items(root).await? {
            if let SetupItem::User { user, .. } = item {
                tree.prepared_users.insert(user);
            }
        }
        Ok(tree)
    }

    async fn prepared_items(&self, root: InodeId) -> Result<Vec<SetupItem>, ClientError> {
        let record = recorded_setup(self.tree(), root, RecordedPart::Prepared).await?;
        Ok(record.entries.into_iter().map(|entry| entry.item).collect())
    }

    /// Adds all names that this cluster uses or has used to `facts`.
    async fn read_names(&self, facts: &mut PreparationFacts) -> Result<(), ClientError> {
        for user in self.users().list().await? {
            facts.users.insert(user.name.clone(), user);
        }

        facts.reserved_names.insert(self.identity().name.clone());
        // Include invitations, and the keys that the cluster has seen but did not certify itself.
        for info in self.admin().credentials().await? {
            match info.credential {
                Credential::UserKey(_, holder) if holder.role == Role::Admin => {
                    facts.reserved_names.insert(holder.name);
                }
                Credential::UserKey(_, holder) if holder.role == Role::Client => {
                    facts.certified_names.insert(holder.name);
                }
                Credential::Invitation(InvitationInfo {
                    role: InvitedRole::Admin(name), ..
                }) => {
                    facts.reserved_names.insert(name);
                }
                Credential::Invitation(InvitationInfo {
                    role: InvitedRole::User(name), ..
                }) => {
                    facts.certified_names.insert(name);
                }
                _ => {}
            }
        }
        for revocation in self.admin().revocations().await? {
            if let Revoked::User(user) = revocation {
                facts.reserved_names.insert(user);
            }
        }
        Ok(())
    }

    /// Returns what the quotas of a plan would delete from the trash.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn deletions_by_preparation(
        &self,
        preparation: &Preparation,
    ) -> Result<Vec<Deletion>, ClientError> {
        self.deletions_by_quotas(preparation.plan.new_limits(&preparation.facts)).await
    }

    /// Makes one change of a plan. After an interruption, a new plan has the remaining ones.
    ///
    /// # Errors
    /// The cluster refuses the change. If it refuses a new user, the name may be somebody else's
    /// by now, so the later steps must not run.
    pub async fn apply_preparation_step(
        &self,
        preparation: &Preparation,
        step: &PreparationStep,
    ) -> Result<(), ClientError> {
        let root = preparation.root;

        // Remember an item before it is added, and forget it after it is withdrawn. So no
        // interruption leaves a right that is never offered for withdrawal.
        if step.action != SetupAction::Add {
            self.change_setup(preparation, step).await?;
            return self.record_prepared(root, step, step.prepared_after.as_ref()).await;
        }

        self.record_prepared(root, step, step.prepared_after.as_ref()).await?;
        let outcome = self.change_setup(preparation, step).await;
        if outcome.as_ref().is_err_and(|error| error.kind() != ErrorKind::Unavailable) {
            self.record_prepared(root, step, step.prepared_before.as_ref()).await?;
        }
        outcome
    }

    /// Stores what counts as prepared of a step's item, unless the step does not change that.
    async fn record_prepared(
        &self,
        root: InodeId,
        step: &PreparationStep,
        prepared: Option<&SetupItem>,
    ) -> Result<(), ClientError> {
        if step.prepared_before == step.prepared_after {
            return Ok(());
        }

        // Level 4 stores only broad rights. A plan narrows those of `anonymous` again.
        let mut item = prepared.unwrap_or(&step.item).clone();
        if let SetupItem::Grant { principal, rights, .. } = &mut item
            && principal.is_anonymous()
        {
            *rights = rights.broadened();
        }

        let request = RecordPrepared { root, item, is_prepared: prepared.is_some() };
        self.context.ask_cluster_once(&request).await
    }

    /// Sends the request that makes a step's change.
    async fn change_setup(
        &self,
        preparation: &Preparation,
        step: &PreparationStep,
    ) -> Result<(), ClientError> {
        // The plan can have waited long for its confirmation, so compare what it replaces.
        let seen_item = match &step.action {
            SetupAction::Replace(old_item) => Some(&**old_item),
            SetupAction::Withdraw => Some(&step.item),
            _ => None,
        };
        if let Some(change) = user_change(step) {
            return match seen_item {
                Some(SetupItem::UserQuota { quota, .. }) => {
                    self.edits().user_quota(*quota, change).await
                }
                _ => self.users().change(&change).await.map(drop),
            };
        }

        let context = &self.context;
        let is_withdrawal = step.action == SetupAction::Withdraw;
        let malformed = || ClientError::Refused(Refusal::Malformed);

        match step.item.clone() {
            SetupItem::User { user, owner } => {
                let settings = UserSettings { owner, ..UserSettings::default() };
                self.users().add_with_settings(&user, None, settings).await
            }
            SetupItem::Home { user, directory } if is_withdrawal => {
                context.ask_cluster_once(&ClearHome { user, directory }).await
            }
            SetupItem::Membership { user, group } => {
                let membership =
                    if is_withdrawal { MembershipChange::Remove } else { MembershipChange::Add };
                self.users().set_membership(&group, &[user], membership).await.map(drop)
            }
            SetupItem::Grant { directory, principal, rights } if is_withdrawal => {
                let rights = if principal.is_anonymous() { rights.broadened() } else { rights };
                self.grants()
                    .revoke(FileTarget::Inode(directory), principal, rights)
                    .await
                    .map(drop)
            }
            SetupItem::Grant { directory, principal, rights } => {
                self.grants().grant(FileTarget::Inode(directory), principal, rights).await.map(drop)
            }
            SetupItem::Quota { directory, quota } => {
                let change = quota_change(&step.action, quota);
                let seen = match seen_item {
                    Some(SetupItem::Quota { quota, .. }) => *quota,
                    _ => Quota::default(),
                };
                self.edits().quota(FileTarget::Inode(directory), seen, change).await
            }
            SetupItem::Bucket { directory, .. } if is_withdrawal => {
                let request = RemoveBucket { bucket: directory, keeps_files: true };
                context.ask_cluster_once(&request).await
            }
            SetupItem::Bucket { directory, owner: Some(owner) }
                if step.action != SetupAction::Add =>
            {
                let request = SetBucketOwner { bucket: directory, owner };
                context.ask_cluster_once(&request).await.map(drop)
            }
            SetupItem::Bucket { directory, owner } => {
                // This request names its directory by path, which may have changed since the plan.
                let name = preparation.facts.bucket_name(directory).ok_or_else(malformed)?;
                let entry = self.tree().find(name.directory()).await?;
                if entry.is_none_or(|entry| entry.inode() != directory) {
                    return Err(ClientError::Refused(Refusal::DirectoryGone));
                }

                let request = CreateBucket {
                    name,
                    owner,
                    adopts: true,
                    has_locking: false,
                    acl: BucketAcl::new(),
                };
                context.ask_cluster_once(&request).await.map(drop)
            }
            SetupItem::BucketSetting { directory, setting } => {
                let change =
                    if is_withdrawal { setting.cleared().ok_or_else(malformed)? } else { setting };
                let seen = match seen_item {
                    Some(SetupItem::BucketSetting { setting, .. }) => Some(setting.clone()),
                    _ => change.cleared(),
                };

                let request = ChangeBucket { bucket: directory, change };
                match seen.as_ref().and_then(SettingDigest::of_value_after) {
                    Some(seen) => {
                        self.edits().send(seen, NewSetting::Bucket(request), Subject::Cluster).await
                    }
                    None => context.give_rights(&request, Subject::Cluster).await.map(drop),
                }
            }
            _ => Err(malformed()),
        }
    }
}
