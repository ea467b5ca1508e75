//! Plans `mirror prepare`, which gives a target the setup of its source. See
//! docs/internals/mirrors.md.
//!
//! The plan compares three sets of items: what the source has, what the target has, and what
//! earlier preparations made. The source may be hostile, so `identity` decides which of its users
//! and groups are accepted. No step removes a user. By default, nobody keeps more access than the
//! source gives: in a failback, the target's own grants include those that the source revoked.

mod identity;
mod revoked_access;
#[cfg(test)]
mod tests;
mod warning;

pub use revoked_access::keeps_revoked_access;
pub use warning::SetupWarning;

use crate::model::{
    BucketChange, BucketName, BucketPolicy, DeletedSettings, EVERYONE, Principal, Quota, Rights,
    SetupItem, SetupKey,
};
use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use crate::wire::metadata::UserInfo;
use identity::Identities;
use std::collections::{BTreeMap, BTreeSet};

/// All that a plan depends on. Directories are those of the target.
#[derive(Clone, Debug, Default)]
pub struct PreparationFacts {
    /// The source's setup, as the mirror recorded it.
    pub source: Vec<SetupItem>,
    /// False if `source` may lack items. Nothing is withdrawn then.
    pub is_complete: bool,
    /// The setup of the tree at the target.
    pub target: Vec<SetupItem>,
    /// The items that earlier preparations of this tree made.
    pub prepared: Vec<SetupItem>,
    /// The other current and former targets of the same source cluster, by their directories.
    pub related: BTreeMap<InodeId, RelatedTree>,
    /// The settings of directories that a round deleted, by the directory that has their path now.
    pub deleted: BTreeMap<InodeId, DeletedSettings>,
    /// The full paths of the directories in `source`, `target` and `deleted`.
    pub paths: BTreeMap<InodeId, NameBytes>,
    /// All users of the target, by name.
    pub users: BTreeMap<String, UserInfo>,
    /// The names of the target's administrators and removed users.
    pub reserved_names: BTreeSet<String>,
    /// The names in the target's client certificates and invitations.
    pub certified_names: BTreeSet<String>,
    /// The target's users and groups with rights outside this tree and the related ones.
    pub outside: BTreeSet<Principal>,
}

/// Another tree that the target mirrors from the same cluster.
#[derive(Clone, Debug, Default)]
pub struct RelatedTree {
    /// The source's setup of that tree; empty if its record is incomplete.
    pub source: Vec<SetupItem>,
    /// The users that preparations of that tree added.
    pub prepared_users: BTreeSet<String>,
    /// The target's users and groups with rights in that tree.
    pub grantees: BTreeSet<Principal>,
}

/// The administrator's choices for a plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct PreparationOptions {
    /// What happens to the items that the source lacks.
    pub missing_items: MissingItems,
    /// True to refuse every step that has a warning.
    pub skips_warnings: bool,
}

/// What a plan does with the items that the source lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingItems {
    /// Withdraws those that a preparation made, and the target's own that give access.
    #[default]
    Withdraw,
    /// Withdraws only those that a preparation made.
    KeepOwn,
    /// Also withdraws the target's own items that give no access, such as quotas.
    Prune,
    /// Withdraws none, and restores those of deleted directories whose paths exist again.
    Restore,
}

/// The differences between the setups of two sites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreparationPlan {
    /// The changes, in the order in which they must be made.
    pub steps: Vec<PreparationStep>,
    /// The items that must not be changed at the target.
    pub refused: Vec<(SetupItem, SetupConflict)>,
    /// The items that the source lacks, and that stay.
    pub only_here: Vec<SetupItem>,
    /// The target's own users that the steps take for the source's users of the same names.
    pub matched_users: BTreeSet<String>,
}

/// One change at the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparationStep {
    /// What happens to the item.
    pub action: SetupAction,
    /// The item. A grant has only the rights that are added or withdrawn.
    pub item: SetupItem,
    /// What earlier preparations made of this item.
    pub prepared_before: Option<SetupItem>,
    /// What counts as prepared after this step, so that a later one may withdraw it.
    pub prepared_after: Option<SetupItem>,
    /// True if the step also affects related trees, whose own plans have the same step.
    pub is_shared: bool,
}

/// What a step does with its item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetupAction {
    /// Adds an item of the source.
    Add,
    /// Replaces this item with the source's.
    Replace(Box<SetupItem>),
    /// Adds an item that the target lost when a round deleted its directory.
    Restore,
    /// Withdraws an item that the source lacks.
    Withdraw,
}

/// Why an item is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SetupConflict {
    #[error("at this site, the {0} is privileged, runs a mirror or was removed")]
    Reserved(Principal),
    #[error(
        "{0} is somebody else's name here; if it is the same user, give it the same uid and a grant in this tree"
    )]
    NameTaken(String),
    #[error("the uid or gid belongs to {0} here")]
    IdTaken(String),
    #[error("the uid or gid is reserved for the operating system")]
    SystemId,
    #[error(
        "the group {0} has different members here; if it is the same group, give it a grant in \
         this tree"
    )]
    GroupTaken(String),
    #[error("the {0} also has access outside this tree; make the change yourself if you want it")]
    RightsElsewhere(Principal),
    #[error("the source sent no details about the user {0}")]
    UnknownUser(String),
    #[error("only a top-level directory with a valid bucket name can be a bucket")]
    NotBucket,
    #[error("skipped, because {0}")]
    Skipped(SetupWarning),
}

/// Items by their keys.
type Items = BTreeMap<SetupKey, SetupItem>;

/// Builds a plan.
struct Planner<'f> {
    root: InodeId,
    facts: &'f PreparationFacts,
    options: PreparationOptions,
    source: &'f Items,
    target: &'f Items,
    prepared: &'f Items,
    /// The groups that have rights in the tree at the source.
    granted_groups: BTreeSet<String>,
    identities: Identities<'f>,
    plan: PreparationPlan,
}

impl PreparationFacts {
    /// Returns the name that a directory has as a bucket, if it can be one.
    #[must_use]
    pub fn bucket_name(&self, directory: InodeId) -> Option<BucketName> {
        str::from_utf8(self.paths.get(&directory)?).ok()?.parse().ok()
    }
}

impl PreparationPlan {
    /// Returns the directories that the steps put under a new quota, their own or their user's.
    #[must_use]
    pub fn new_limits(&self, facts: &PreparationFacts) -> Vec<(InodeId, Quota)> {
        let steps = self.steps.iter().filter(|step| step.action != SetupAction::Withdraw);
        let new_items = by_key(steps.map(|step| step.item.clone()));
        let all_items = by_key(facts.target.iter().chain(new_items.values()).cloned());

        let mut limits = Vec::new();
        for (key, item) in &all_items {
            let is_new = new_items.contains_key(key);
            match item {
                SetupItem::Quota { directory, quota } if is_new => {
                    limits.push((*directory, *quota))
                }
                SetupItem::Home { user, directory }
                | SetupItem::Bucket { directory, owner: Some(user) } => {
                    let quota = match new_items.get(&SetupKey::UserQuota(user.clone())) {
                        Some(SetupItem::UserQuota { quota, .. }) => Some(*quota),
                        _ => {
                            facts.users.get(user).filter(|_| is_new).map(|info| info.settings.quota)
                        }
                    };
                    limits.extend(quota.map(|quota| (*directory, quota)));
                }
                _ => {}
            }
        }
        limits
    }
}

/// Plans the changes that give the tree at `root` the setup of its source.
#[must_use]
pub fn plan_preparation(
    root: InodeId,
    facts: &PreparationFacts,
    options: PreparationOptions,
) -> PreparationPlan {
    let source = &source_items(root, &facts.source);
    let prepared = &by_key(facts.prepared.iter().cloned());
    // The users' records also have those who lack rights in the tree.
    let directory_items = facts.target.iter().filter(|item| item.directory().is_some()).cloned();
    let target =
        &by_key(directory_items.chain(facts.users.values().flat_map(UserInfo::setup_items)));

    let identities = Identities::new(facts, source, prepared);
    let plan = PreparationPlan::default();
    let granted_groups = granted_groups(source);
    let mut planner = Planner {
        root,
        facts,
        options,
        source,
        target,
        prepared,
        granted_groups,
        identities,
        plan,
    };

    // Withdraw first, which makes space below the limits on grants and groups.
    if facts.is_complete && options.missing_items != MissingItems::Restore {
        prepared.values().rev().for_each(|item| planner.withdraw(item));
        for item in by_key(facts.target.iter().cloned()).values().rev() {
            planner.handle_own_item(item);
        }
    }
    for (directory, settings) in &facts.deleted {
        planner.restore(*directory, settings);
    }
    for item in source.values() {
        if !planner.is_about_former_user(item) {
            planner.bring(item);
        }
    }

    planner.plan
}

fn by_key(items: impl Iterator<Item = SetupItem>) -> Items {
    let narrowed = |mut item: SetupItem| {
        if let SetupItem::Grant { principal, rights, .. } = &mut item {
            *rights = offered_rights(principal, *rights);
        }
        (item.key(), item)
    };
    items.map(narrowed).collect()
}

/// Returns the rights of a grant that a plan considers. For `anonymous`, only the current state.
///
/// A site at format level 4 stores more than it allows, and a record does not show its level.
fn offered_rights(principal: &Principal, rights: Rights) -> Rights {
    if principal.is_anonymous() { rights & Rights::CURRENT } else { rights }
}

/// Returns true for equal items, and for one policy as two format levels store it.
fn is_same(one: &SetupItem, other: &SetupItem) -> bool {
    // The leader derives the rights on history and locks from the policy's text.
    let narrowed = |item: &SetupItem| {
        let mut item = item.clone();
        if let SetupItem::BucketSetting {
            setting: BucketChange::Policy(Some(BucketPolicy { grants, .. })),
            ..
        } = &mut item
        {
            for grant in grants {
                grant.rights = grant.rights & Rights::CURRENT;
            }
        }
        item
    };
    narrowed(one) == narrowed(other)
}

/// Returns the items that the target should have. Inherited grants become grants on `root`.
fn source_items(root: InodeId, items: &[SetupItem]) -> Items {
    let mut source = by_key(items.iter().cloned());
    source.retain(|key, _| !matches!(key, SetupKey::AccessKeys(_) | SetupKey::InheritedGrant(_)));

    for item in items {
        if let SetupItem::InheritedGrant { principal, rights, .. } = item {
            let key = SetupKey::Grant(root, principal.clone());
            let rights = offered_rights(principal, *rights) | rights_in(&source, &key);
            source.insert(
                key,
                SetupItem::Grant { directory: root, principal: principal.clone(), rights },
            );
        }
    }
    source
}

fn granted_groups(items: &Items) -> BTreeSet<String> {
    let directory_items = items.values().filter(|item| item.directory().is_some());
    let group = |principal| match principal {
        Principal::Group(group) => Some(group),
        Principal::User(_) => None,
    };
    directory_items.flat_map(SetupItem::principals).filter_map(group).collect()
}

fn rights_in(items: &Items, key: &SetupKey) -> Rights {
    items.get(key).map_or(Rights::NONE, SetupItem::rights)
}

/// Returns the grant `key` with these rights, or `None` if they are empty or it is no grant.
fn grant_of(key: &SetupKey, rights: Rights) -> Option<SetupItem> {
    let SetupKey::Grant(directory, principal) = key.clone() else { return None };
    (!rights.is_empty()).then_some(SetupItem::Grant { directory, principal, rights })
}

impl Planner<'_> {
    fn add_step(
        &mut self,
        action: SetupAction,
        item: SetupItem,
        prepared_after: Option<SetupItem>,
    ) {
        let prepared_before = self.prepared.get(&item.key()).cloned();
        let is_shared = self.identities.is_shared(&item);
        let step = PreparationStep { action, item, prepared_before, prepared_after, is_shared };

        match step.warning().filter(|_| self.options.skips_warnings) {
            Some(warning) => self.plan.refused.push((step.item, SetupConflict::Skipped(warning))),
            None => self.plan.steps.push(step),
        }
    }

    /// Returns true if the item is about a user that the source disabled and the target removed.
    ///
    /// In a failback, that applies to everyone who left while this site was the source.
    fn is_about_former_user(&self, item: &SetupItem) -> bool {
        let (SetupItem::User { user, .. }
        | SetupItem::Disabled { user }
        | SetupItem::Home { user, .. }
        | SetupItem::UserQuota { user, .. }) = item
        else {
            return false;
        };

        self.source.contains_key(&SetupKey::Disabled(user.clone()))
            && self.facts.reserved_names.contains(user)
    }

    /// Plans to add or replace an item of the source, unless the target has it.
    fn bring(&mut self, source_item: &SetupItem) {
        let key = source_item.key();
        let mut action = SetupAction::Add;
        let mut item = source_item.clone();
        let mut prepared_after = Some(item.clone());

        if let SetupKey::Grant(directory, principal) = &key {
            let mut missing_rights = item.rights().without(rights_in(self.target, &key));
            if *directory == self.root {
                let inherited_key = SetupKey::InheritedGrant(principal.clone());
                missing_rights = missing_rights.without(rights_in(self.target, &inherited_key));
            }
            let missing_rights = missing_rights.completed();
            let Some(grant) = grant_of(&key, missing_rights) else { return };

            let kept_rights = rights_in(self.prepared, &key) & item.rights();
            prepared_after = grant_of(&key, kept_rights | missing_rights);
            item = grant;
        } else if let Some(old_item) = self.target.get(&key) {
            // Two users can have the same name and no uid, and still be different people.
            if let SetupItem::User { user, .. } = &item
                && let Err(conflict) = self.identities.check(&Principal::User(user.clone()))
            {
                self.plan.refused.push((item, conflict));
                return;
            }
            if is_same(old_item, &item) || matches!(item, SetupItem::Bucket { owner: None, .. }) {
                return;
            }
            // The target's own quota on the whole tree protects it from the source.
            if key == SetupKey::Quota(self.root) && self.prepared.get(&key) != Some(old_item) {
                self.plan.only_here.push(old_item.clone());
                return;
            }

            // A new value does not turn the target's own item into one that can be withdrawn.
            prepared_after = prepared_after.filter(|_| self.prepared.contains_key(&key));
            action = SetupAction::Replace(Box::new(old_item.clone()));
        }

        match self.check(&item) {
            Ok(()) => {
                self.plan.matched_users.extend(self.identities.own_users_in(&item));
                self.add_step(action, item, prepared_after);
            }
            Err(conflict) => self.plan.refused.push((item, conflict)),
        }
    }

    /// Checks that the target may get an item of the source.
    fn check(&self, item: &SetupItem) -> Result<(), SetupConflict> {
        item.principals().iter().try_for_each(|principal| self.identities.check(principal))?;
        self.identities.check_confined(item, &SetupAction::Add)?;

        match item {
            SetupItem::Bucket { directory, .. } => {
                self.facts.bucket_name(*directory).map(drop).ok_or(SetupConflict::NotBucket)
            }
            SetupItem::BucketSetting { directory, .. } => {
                let key = SetupKey::Bucket(*directory);
                if self.target.contains_key(&key) {
                    return Ok(());
                }
                self.check(self.source.get(&key).ok_or(SetupConflict::NotBucket)?)
            }
            _ => Ok(()),
        }
    }

    /// Plans to withdraw an item, if the source lacks it and nobody has changed it here.
    fn withdraw(&mut self, item: &SetupItem) {
        let key = item.key();
        if matches!(key, SetupKey::Grant(..)) {
            let source_rights = rights_in(self.source, &key);
            let surplus = item.rights().without(source_rights) & rights_in(self.target, &key);
            if let Some(grant) = grant_of(&key, surplus) {
                let prepared_after = grant_of(&key, item.rights() & source_rights);
                self.add_step(SetupAction::Withdraw, grant, prepared_after);
            }
            return;
        }
        let is_unchanged = self.target.get(&key).is_some_and(|current| is_same(current, item));
        if self.source.contains_key(&key) || !is_unchanged {
            return;
        }

        let is_possible = match item {
            SetupItem::User { user, .. } => return self.disable(user),
            // A user who has left stays disabled, and keeps its quota and home.
            SetupItem::Disabled { user }
            | SetupItem::UserQuota { user, .. }
            | SetupItem::Home { user, .. }
                if self.identities.check(&Principal::User(user.clone())).is_err() =>
            {
                return;
            }
            SetupItem::Bucket { directory, .. } => {
                !self.target.contains_key(&SetupKey::Versioning(*directory))
            }
            SetupItem::BucketSetting { setting, .. } => setting.cleared().is_some(),
            _ => true,
        };
        match self.identities.check_confined(item, &SetupAction::Withdraw) {
            Ok(()) if is_possible => self.add_step(SetupAction::Withdraw, item.clone(), None),
            Ok(()) => self.plan.only_here.push(item.clone()),
            Err(conflict) => self.plan.refused.push((item.clone(), conflict)),
        }
    }

    /// Plans to disable a user who has left. A removal would bar the name for good.
    fn disable(&mut self, user: &str) {
        let item = SetupItem::Disabled { user: user.to_owned() };
        if !self.target.contains_key(&item.key())
            && self.identities.check_confined(&item, &SetupAction::Add).is_ok()
        {
            self.add_step(SetupAction::Add, item.clone(), Some(item));
        }
    }

    /// Returns true if an item of the target would give access to the prepared tree.
    fn gives_access(&self, item: &SetupItem) -> bool {
        match item.key() {
            SetupKey::Grant(..) | SetupKey::Policy(_) => true,
            SetupKey::Membership { group, .. } => self.granted_groups.contains(&group),
            SetupKey::User(_) => self.granted_groups.contains(EVERYONE),
            _ => false,
        }
    }

    /// Lists or prunes an item of the target, if the source lacks it and no preparation made it.
    fn handle_own_item(&mut self, item: &SetupItem) {
        let key = item.key();
        let prunes = match self.options.missing_items {
            MissingItems::Withdraw => self.gives_access(item),
            MissingItems::Prune => true,
            MissingItems::KeepOwn | MissingItems::Restore => false,
        };

        match key {
            SetupKey::Grant(..) => {
                let known_rights = rights_in(self.source, &key) | rights_in(self.prepared, &key);
                match grant_of(&key, item.rights().without(known_rights)) {
                    Some(grant) if prunes => {
                        let prepared_after = self.prepared.get(&key).cloned();
                        self.add_step(SetupAction::Withdraw, grant, prepared_after);
                    }
                    grant => self.plan.only_here.extend(grant),
                }
            }
            // A grant above the tree also covers other directories, so no plan changes it.
            SetupKey::InheritedGrant(ref principal) => {
                let root_key = SetupKey::Grant(self.root, principal.clone());
                if !item.rights().without(rights_in(self.source, &root_key)).is_empty() {
                    self.plan.only_here.push(item.clone());
                }
            }
            _ if self.source.contains_key(&key) => {}
            _ if self.prepared.get(&key).is_some_and(|prepared| is_same(prepared, item)) => {}
            SetupKey::AccessKeys(_) => {}
            SetupKey::User(_) if !prunes => {}
            // The quota of a user that the source lacks is no setting of this tree.
            SetupKey::UserQuota(ref user)
                if !self.source.contains_key(&SetupKey::User(user.clone())) => {}
            // Pruning enables no user, and keeps the quota that protects the target.
            SetupKey::Disabled(_) => self.plan.only_here.push(item.clone()),
            _ if prunes && key != SetupKey::Quota(self.root) => self.withdraw(item),
            _ => self.plan.only_here.push(item.clone()),
        }
    }

    /// Plans to give `directory` the target's own settings of the deleted one at the same path.
    ///
    /// Prepared items are left out unless the administrator asks for them: the source may have
    /// reused the path for other people's files.
    fn restore(&mut self, directory: InodeId, deleted: &DeletedSettings) {
        let no_items = Items::new();
        let excluded = match self.options.missing_items {
            MissingItems::Restore => &no_items,
            MissingItems::Withdraw | MissingItems::KeepOwn | MissingItems::Prune => self.prepared,
        };
        let keeps_own_access =
            matches!(self.options.missing_items, MissingItems::KeepOwn | MissingItems::Restore);
        let mut items = Vec::new();

        for (principal, rights) in deleted.grants.iter().filter(|_| keeps_own_access) {
            let key = SetupKey::Grant(directory, principal.clone());
            let old_key = SetupKey::Grant(deleted.directory, principal.clone());
            let other_rights = rights_in(excluded, &old_key) | rights_in(self.target, &key);
            let rights = offered_rights(principal, *rights).without(other_rights);
            items.extend(grant_of(&key, rights.completed()));
        }

        let is_unset =
            |key: SetupKey| !self.target.contains_key(&key) && !self.source.contains_key(&key);
        let had_quota = deleted.quota != Quota::default()
            && !excluded.contains_key(&SetupKey::Quota(deleted.directory));
        if had_quota && is_unset(SetupKey::Quota(directory)) {
            items.push(SetupItem::Quota { directory, quota: deleted.quota });
        }
        for user in &deleted.home_of {
            let key = SetupKey::Home(user.clone());
            let home = self.facts.users.get(user).and_then(|info| info.home);
            if home == Some(deleted.directory) && !excluded.contains_key(&key) && is_unset(key) {
                items.push(SetupItem::Home { user: user.clone(), directory });
            }
        }

        for item in items {
            let names_removed_user = item.principals().iter().any(|principal| {
                matches!(principal, Principal::User(user) if self.facts.reserved_names.contains(user))
            });
            if !names_removed_user {
                let prepared_after = self.prepared.get(&item.key()).cloned();
                self.add_step(SetupAction::Restore, item, prepared_after);
            }
        }
    }
}
