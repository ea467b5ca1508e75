//! Decides whether a source's user or group is the target's one of the same name.
//!
//! An accepted user or group can get grants in the tree. Its settings and members change only if
//! it has no rights anywhere else, except in mirrored trees whose own records have that change too.

use super::{Items, PreparationFacts, RelatedTree, SetupAction, SetupConflict, by_key};
use crate::model::{
    ADMINISTRATORS, ANONYMOUS, EVERYONE, FileOwner, OBSERVERS, Principal, Quota, SNAPSHOTTERS,
    SetupItem, SetupKey, TARGET_USER_PREFIX,
};
use std::collections::{BTreeMap, BTreeSet};

/// The uid and gid of root, and the value that chown(2) takes for "unchanged".
const SYSTEM_IDS: [u32; 2] = [0, u32::MAX];

/// The verdicts on the users and groups of a source.
pub(super) struct Identities<'f> {
    facts: &'f PreparationFacts,
    prepared: &'f Items,
    /// The target's users and groups that have a grant in or above the tree.
    grantees: BTreeSet<Principal>,
    /// The verdict on each user of the source.
    users: BTreeMap<&'f str, Result<(), SetupConflict>>,
    /// The target's groups with a member that they lack at the source.
    foreign_groups: BTreeSet<&'f str>,
    related: Vec<RelatedRecord<'f>>,
}

/// An index of a [`RelatedTree`].
struct RelatedRecord<'f> {
    grantees: &'f BTreeSet<Principal>,
    source: Items,
    /// The users and groups that `source` names.
    principals: BTreeSet<Principal>,
}

impl<'f> RelatedRecord<'f> {
    fn new(tree: &'f RelatedTree) -> Self {
        RelatedRecord {
            grantees: &tree.grantees,
            source: by_key(tree.source.iter().cloned()),
            principals: tree.source.iter().flat_map(SetupItem::principals).collect(),
        }
    }

    /// Returns true if this record describes `subject` as it would be after the change.
    fn agrees(&self, subject: &Principal, item: &SetupItem, action: &SetupAction) -> bool {
        let is_consistent = match item {
            SetupItem::Bucket { .. } => true,
            SetupItem::Home { .. } => !self.source.contains_key(&item.key()),
            _ if *action == SetupAction::Withdraw => !self.source.contains_key(&item.key()),
            _ => self.source.get(&item.key()) == Some(item),
        };
        is_consistent && self.principals.contains(subject)
    }
}

/// Returns true for the groups whose members have rights in the whole cluster.
fn is_privileged(group: &str) -> bool {
    [SNAPSHOTTERS, OBSERVERS, ADMINISTRATORS].contains(&group)
}

impl<'f> Identities<'f> {
    pub fn new(facts: &'f PreparationFacts, source: &'f Items, prepared: &'f Items) -> Self {
        let directory_items = facts.target.iter().filter(|item| item.directory().is_some());
        let mut identities = Identities {
            facts,
            prepared,
            grantees: directory_items.flat_map(SetupItem::principals).collect(),
            users: BTreeMap::new(),
            foreign_groups: BTreeSet::new(),
            related: facts.related.values().map(RelatedRecord::new).collect(),
        };

        // The source may reuse only the uids of its own users that have no rights elsewhere.
        let mut uid_holders = BTreeMap::new();
        let mut gid_holders = BTreeMap::new();
        for user in facts.users.values() {
            let Some(owner) = user.settings.owner else { continue };
            let principal = Principal::User(user.name.clone());
            if identities.is_from_source(&user.name)
                && !identities.has_rights_elsewhere(&principal)
                && identities.related_to(&principal).is_empty()
            {
                continue;
            }

            uid_holders.insert(owner.user, &user.name);
            // Users share gids such as 100, but not that of a private group.
            if owner.group == owner.user {
                gid_holders.insert(owner.group, &user.name);
            }
        }

        for item in source.values() {
            let SetupItem::User { user, owner } = item else { continue };
            let mut verdict = identities.check_name(user, *owner);

            let old_owner = facts.users.get(user).and_then(|info| info.settings.owner);
            if let Some(ids) = owner
                && *owner != old_owner
                && verdict.is_ok()
            {
                if SYSTEM_IDS.contains(&ids.user) || SYSTEM_IDS.contains(&ids.group) {
                    verdict = Err(SetupConflict::SystemId);
                } else if let Some(holder) =
                    [uid_holders.get(&ids.user), gid_holders.get(&ids.group)]
                        .into_iter()
                        .flatten()
                        .find(|holder| holder.as_str() != user.as_str())
                {
                    verdict = Err(SetupConflict::IdTaken((*holder).clone()));
                }
            }
            identities.users.insert(user.as_str(), verdict);
        }

        for (user, info) in &facts.users {
            let is_accepted = identities.users.get(user.as_str()) == Some(&Ok(()));
            for group in &info.groups {
                let key = SetupKey::Membership { user: user.clone(), group: group.clone() };
                let is_expected =
                    prepared.contains_key(&key) || (is_accepted && source.contains_key(&key));
                if !is_expected {
                    identities.foreign_groups.insert(group.as_str());
                }
            }
        }
        identities
    }

    /// Returns true if a preparation made the user, for any tree of this source.
    fn is_from_source(&self, user: &str) -> bool {
        // Compare the uid too: somebody else may have taken the name after an interruption.
        let owner = self.facts.users.get(user).and_then(|info| info.settings.owner);
        let item = SetupItem::User { user: user.to_owned(), owner };
        self.prepared.get(&item.key()) == Some(&item)
            || self.facts.related.values().any(|tree| tree.prepared_users.contains(user))
    }

    /// Checks that a name is free at the target, or belongs to the same user.
    fn check_name(&self, user: &str, owner: Option<FileOwner>) -> Result<(), SetupConflict> {
        let principal = Principal::User(user.to_owned());
        let info = self.facts.users.get(user);
        let is_mirror = user.starts_with(TARGET_USER_PREFIX)
            || info.is_some_and(|info| info.settings.is_mirror);
        if is_mirror || self.facts.reserved_names.contains(user) {
            return Err(SetupConflict::Reserved(principal));
        }

        let is_acceptable = match info {
            Some(_) if self.is_from_source(user) => true,
            Some(info) => {
                let uses_tree = info
                    .principals()
                    .any(|own| own.name() != EVERYONE && self.grantees.contains(&own));
                let uid = |owner: Option<FileOwner>| owner.map(|owner| owner.user);
                uid(info.settings.owner) == uid(owner) && (owner.is_some() || uses_tree)
            }
            // A name can have certificates and grants without having been added as a user.
            None => {
                let is_used = self.facts.outside.contains(&principal)
                    || !self.related_to(&principal).is_empty()
                    || self.facts.certified_names.contains(user);
                !is_used || self.grantees.contains(&principal)
            }
        };
        is_acceptable.ok_or_else(|| SetupConflict::NameTaken(user.to_owned()))
    }

    /// Checks that a user or group of the source may get rights in the tree.
    pub fn check(&self, principal: &Principal) -> Result<(), SetupConflict> {
        match principal {
            Principal::User(user) => match self.users.get(user.as_str()) {
                Some(verdict) => verdict.clone(),
                None => Err(SetupConflict::UnknownUser(user.clone())),
            },
            Principal::Group(group) if is_privileged(group) => {
                Err(SetupConflict::Reserved(principal.clone()))
            }
            Principal::Group(group) => {
                let is_taken = self.foreign_groups.contains(group.as_str())
                    && !self.grantees.contains(principal);
                if is_taken { Err(SetupConflict::GroupTaken(group.clone())) } else { Ok(()) }
            }
        }
    }

    /// Checks that a change affects only this tree, and related trees whose records have it too.
    pub fn check_confined(
        &self,
        item: &SetupItem,
        action: &SetupAction,
    ) -> Result<(), SetupConflict> {
        let Some(subject) = self.subject_of(item) else { return Ok(()) };
        let records = self.related_to(&subject);
        let is_agreed = records.iter().all(|record| record.agrees(&subject, item, action));

        (is_agreed && !self.has_rights_elsewhere(&subject))
            .ok_or(SetupConflict::RightsElsewhere(subject))
    }

    /// Returns true if a change of the item also affects a related tree.
    pub fn is_shared(&self, item: &SetupItem) -> bool {
        item.directory().is_none()
            && self.subject_of(item).is_some_and(|subject| !self.related_to(&subject).is_empty())
    }

    /// Returns the user or group that an item changes wherever it has rights.
    fn subject_of(&self, item: &SetupItem) -> Option<Principal> {
        let has_quota = |user: &String| {
            self.facts.users.get(user).is_some_and(|info| info.settings.quota != Quota::default())
        };

        Some(match item {
            SetupItem::Membership { group, .. } => Principal::Group(group.clone()),
            // A user that was prepared for another tree can get its first home in this one.
            SetupItem::Home { user, .. }
                if self.is_from_source(user)
                    && self.facts.users.get(user).is_some_and(|info| info.home.is_none()) =>
            {
                return None;
            }
            SetupItem::User { user, .. }
            | SetupItem::Disabled { user }
            | SetupItem::UserQuota { user, .. }
            | SetupItem::Home { user, .. } => Principal::User(user.clone()),
            // A bucket could use up the quota of its owner's home.
            SetupItem::Bucket { owner: Some(user), .. }
                if !self.is_from_source(user) && has_quota(user) =>
            {
                Principal::User(user.clone())
            }
            _ => return None,
        })
    }

    /// Returns `subject`, and the groups through which it has rights at the target.
    fn with_groups(&self, subject: &Principal) -> Vec<Principal> {
        let mut principals = vec![subject.clone()];
        let Principal::User(user) = subject else { return principals };

        let info = self.facts.users.get(user);
        if let Some(info) = info {
            principals.extend(info.groups.iter().cloned().map(Principal::Group));
        }
        // The source's users got the rights of everyone only because a preparation added them.
        let exists = info.is_some() || self.facts.certified_names.contains(user);
        if exists && !self.is_from_source(user) {
            principals.push(Principal::Group(EVERYONE.to_owned()));
        }
        principals
    }

    /// Returns the related trees in which a user or group has rights.
    fn related_to(&self, subject: &Principal) -> Vec<&RelatedRecord<'f>> {
        let principals = self.with_groups(subject);
        self.related
            .iter()
            .filter(|record| principals.iter().any(|principal| record.grantees.contains(principal)))
            .collect()
    }

    /// Returns true if a user or group has rights outside this tree and the related ones.
    fn has_rights_elsewhere(&self, subject: &Principal) -> bool {
        let is_cluster_wide = match subject {
            Principal::Group(group) => [EVERYONE, ANONYMOUS].contains(&group.as_str()),
            Principal::User(user) => {
                let creates_buckets =
                    self.facts.users.get(user).is_some_and(|info| info.buckets_max > 0);
                self.facts.reserved_names.contains(user)
                    || (creates_buckets && !self.is_from_source(user))
            }
        };

        is_cluster_wide
            || self.with_groups(subject).iter().any(|principal| {
                self.facts.outside.contains(principal)
                    || matches!(principal, Principal::Group(group) if is_privileged(group))
            })
    }

    /// Returns the users in an item that the target added itself.
    pub fn own_users_in(&self, item: &SetupItem) -> Vec<String> {
        let users = item.principals().into_iter().filter_map(|principal| match principal {
            Principal::User(user) => Some(user),
            Principal::Group(_) => None,
        });
        users
            .filter(|user| self.facts.users.contains_key(user) && !self.is_from_source(user))
            .collect()
    }
}
