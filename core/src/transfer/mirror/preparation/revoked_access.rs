//! Finds the targets where `mirror prepare` gave access that the source has since revoked.
//!
//! Access that a target granted by itself does not count, because an administrator may keep it
//! with `--keep-own`.

use super::{Items, PreparationFacts, by_key, granted_groups, is_same, rights_in, source_items};
use crate::limit::LIST_PAGE_MAX;
use crate::meta::{Access, Caller, MetadataError, StateReader, all_mirrors};
use crate::model::{
    BucketChange, EVERYONE, MirrorSource, PolicyGrant, Rights, SetupItem, SetupKey,
};
use crate::types::id::InodeId;
use crate::wire::metadata::{DescribeSetup, RecordedPart, SetupCursor, ShowRecordedSetup};

/// The result of [`scan_revoked_access`].
#[derive(Clone, Debug, Default)]
pub struct RevokedAccessScan {
    /// The targets that still give access that their sources have revoked.
    pub targets: Vec<InodeId>,
    /// About how many rows the scan read.
    pub searched: u32,
}

/// Compares each prepared target with its record of the source's setup.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn scan_revoked_access(view: &dyn StateReader) -> Result<RevokedAccessScan, MetadataError> {
    let mut scan = RevokedAccessScan::default();

    for mirror in all_mirrors(view)? {
        let Some(target) = mirror.target() else { continue };
        let root = mirror.place.root;
        let access = Access::of(view, &Caller::Cluster)?;

        if let Some(facts) = scan.read_facts(&access, root, target.source)?
            && keeps_revoked_access(root, &facts)
        {
            scan.targets.push(root);
        }
    }
    Ok(scan)
}

impl RevokedAccessScan {
    /// Reads the items of a target. Returns `None` if a plan would withdraw no prepared item.
    fn read_facts(
        &mut self,
        access: &Access<'_>,
        root: InodeId,
        source: MirrorSource,
    ) -> Result<Option<PreparationFacts>, MetadataError> {
        let request = ShowRecordedSetup { root, part: RecordedPart::Version, after: None };
        let version = access.show_recorded_setup(request)?.version;
        if !version.is_some_and(|version| version.is_complete && version.source == source) {
            return Ok(None);
        }

        let prepared = self.read_record(access, root, RecordedPart::Prepared)?;
        if prepared.is_empty() {
            return Ok(None);
        }

        let mut target = Vec::new();
        let mut next_cursor = Some(SetupCursor::Start);
        while let Some(cursor) = next_cursor {
            let request = DescribeSetup { root, snapshot: None, known_stamp: None, cursor };
            let page = access.describe_setup(&request)?;

            // A full page can have skipped all of its rows.
            self.count(if page.next.is_some() { LIST_PAGE_MAX } else { page.entries.len() });
            target.extend(page.entries.into_iter().map(|entry| entry.item));
            next_cursor = page.next;
        }

        let source = self.read_record(access, root, RecordedPart::Resolved)?;
        Ok(Some(PreparationFacts { source, target, prepared, ..PreparationFacts::default() }))
    }

    /// Reads all pages of one part of a target's record.
    fn read_record(
        &mut self,
        access: &Access<'_>,
        root: InodeId,
        part: RecordedPart,
    ) -> Result<Vec<SetupItem>, MetadataError> {
        let mut items = Vec::new();
        let mut after = None;

        loop {
            let page = access.show_recorded_setup(ShowRecordedSetup { root, part, after })?;
            self.count(page.entries.len());
            items.extend(page.entries.into_iter().map(|entry| entry.item));

            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
    }

    fn count(&mut self, rows: usize) {
        self.searched = self.searched.saturating_add(rows.try_into().unwrap_or(u32::MAX));
    }
}

/// Returns true if a prepared item gives access to the tree that the source no longer gives.
pub(super) fn keeps_revoked_access(root: InodeId, facts: &PreparationFacts) -> bool {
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
