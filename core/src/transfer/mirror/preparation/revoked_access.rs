//! Decides whether `mirror prepare` gave access that the source has since revoked.
//!
//! Access that a target granted by itself does not count, because an administrator may keep it
//! with `--keep-own`.

use super::{Items, PreparationFacts, by_key, granted_groups, is_same, rights_in, source_items};
use crate::model::{BucketChange, EVERYONE, PolicyGrant, Rights, SetupItem, SetupKey};
use crate::types::id::InodeId;

/// Returns true if a prepared item gives access to the tree that the source no longer gives.
#[must_use]
pub fn keeps_revoked_access(root: InodeId, facts: &PreparationFacts) -> bool {
    let source = &source_items(root, &facts.source);
    let target = &by_key(facts.target.iter().cloned());
    let groups = granted_groups(source);
    let is_enabled = |items: &Items, user: &str| {
        items.contains_key(&SetupKey::User(user.to_owned()))
            && !items.contains_key(&SetupKey::Disabled(user.to_owned()))
    };

    by_key(facts.prepared.iter().cloned()).iter().any(|(key, item)| {
        let Some(current_item) = target.get(key) else { return false };

        match key {
            SetupKey::Grant(..) => {
                let surplus = item.rights().without(rights_in(source, key));
                !(surplus & current_item.rights()).is_empty()
            }
            SetupKey::Membership { user, group } => {
                !source.contains_key(key) && groups.contains(group) && is_enabled(target, user)
            }
            // A user who has left the source keeps only the rights of `everyone` by itself.
            SetupKey::User(user) => {
                let has_rights = source.contains_key(key) || groups.contains(EVERYONE);
                has_rights && !is_enabled(source, user) && is_enabled(target, user)
            }
            SetupKey::Policy(_) => {
                let source_grants = source.get(key).map_or_default(policy_grants);
                is_same(item, current_item)
                    && policy_grants(item).iter().any(|grant| exceeds(grant, source_grants))
            }
            SetupKey::Bucket(directory) => {
                let block = SetupKey::PublicAccess(*directory);
                source.contains_key(&block) && !target.contains_key(&block)
            }
            _ => false,
        }
    })
}

/// Returns the grants of a policy. Other items have none.
fn policy_grants(item: &SetupItem) -> &[PolicyGrant] {
    match item {
        SetupItem::BucketSetting { setting: BucketChange::Policy(Some(policy)), .. } => {
            &policy.grants
        }
        _ => &[],
    }
}

/// Returns true if `grant` gives a right that `others` do not give at its directory.
fn exceeds(grant: &PolicyGrant, others: &[PolicyGrant]) -> bool {
    let other_rights = others
        .iter()
        .filter(|other| other.below == grant.below && other.principal == grant.principal)
        .fold(Rights::NONE, |rights, other| rights | other.rights);

    // Two format levels derive different rights on history and locks from one policy.
    !(grant.rights & Rights::CURRENT).without(other_rights).is_empty()
}
