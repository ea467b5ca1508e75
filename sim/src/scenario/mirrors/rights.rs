//! Checks that `mirror prepare` gives a target its source's rights, and that nothing else does.
//!
//! The checks use the ordinary listings of users, grants and quotas, and not the mirror's record.

use super::site::{Direction, Site};
use super::staff::{self, STAFF};
use super::{MirrorOperator, tree};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::common_files::COLLEAGUE;
use dfs_client::InodeId;
use dfs_core::transfer::mirror::preparation::{MissingItems, PreparationOptions};
use dfs_core::wire::metadata::Principal;
use std::collections::{BTreeMap, BTreeSet};

/// Name of the guarantee that a target's rights change only when its administrator confirms that.
pub const ROUNDS_KEEP_RIGHTS: &str = "rounds-keep-rights";
/// Name of the guarantee that a prepared target has the users and rights of its source.
pub const PREPARES_RIGHTS: &str = "prepared-sites-agree";

/// The users, homes, grants, quotas and bucket settings of a mirrored tree.
#[derive(Debug, Default)]
pub struct TreeRights {
    /// The relative path of each directory.
    paths: BTreeMap<InodeId, String>,
    /// A description of each setting, by its directory. Users count as settings of the top one.
    settings: BTreeMap<InodeId, BTreeSet<String>>,
    /// True once a round may have matched directories by path, which ends their grants.
    pub(super) may_lack_grants: bool,
}

impl TreeRights {
    async fn of(site: &Site) -> Result<TreeRights, AnyError> {
        let client = site.admin();
        let mut rights = TreeRights { paths: tree::directories(site).await?, ..Default::default() };

        let mut principals = vec![Principal::Group(STAFF.to_owned())];
        for user in client.users().list().await? {
            // A user who has left the group stays at the target, but must lose its grants.
            if user.groups.iter().any(|group| group == STAFF) {
                rights.add(site.root, format!("{} with {:?}", user.name, user.settings));
                if let Some(home) = user.home {
                    rights.add(home, format!("the home of {}", user.name));
                }
            }
            if user.name.starts_with(STAFF) || user.name == COLLEAGUE {
                principals.push(Principal::User(user.name));
            }
        }

        for principal in principals {
            for grant in client.grants().of(&principal).await? {
                rights.add(grant.directory, format!("{} for the {principal}", grant.rights));
            }
        }

        let page = client.tree().quota_page(None).await?;
        assert!(page.next.is_none(), "there are too many quotas");
        for info in page.quotas.iter().filter(|info| info.user.is_none()) {
            rights.add(info.inode, format!("a quota of {}", info.quota));
        }

        if site.is_bucket().await? {
            let bucket = client.buckets().show(site.root).await?;
            let description = format!("a bucket of {}, {:?}", bucket.info.owner, bucket.settings);
            rights.add(site.root, description);
        }
        Ok(rights)
    }

    /// Adds a setting, unless its directory is deleted or outside the tree.
    fn add(&mut self, directory: InodeId, description: String) {
        if self.paths.contains_key(&directory) {
            self.settings.entry(directory).or_default().insert(description);
        }
    }

    /// Returns true if `actual` differs from a directory's settings only by grants that may end.
    fn allows_loss(&self, directory: InodeId, actual: Option<&BTreeSet<String>>) -> bool {
        let none = BTreeSet::new();
        let expected = self.settings.get(&directory).unwrap_or(&none);
        let actual = actual.unwrap_or(&none);

        self.may_lack_grants
            && actual.is_subset(expected)
            && expected.difference(actual).all(|setting| setting.contains(" for the "))
    }

    /// Describes each setting with its path, so that two sites can be compared.
    fn lines(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for (directory, settings) in &self.settings {
            let path = &self.paths[directory];
            lines.extend(settings.iter().map(|setting| format!("/{path}: {setting}")));
        }
        lines
    }
}

/// Does what `mirror prepare --keep-own --yes` does. A second plan must then be empty.
pub async fn prepare(target: &Site) -> Verdict {
    let client = target.admin();
    let options =
        PreparationOptions { missing_items: MissingItems::KeepOwn, skips_warnings: false };
    let plan = async || {
        let preparation = client.plan_preparation(Some(target.directory.clone()), options).await?;
        Ok::<_, AnyError>(preparation.ok_or("the mirror has recorded no setup")?)
    };

    let preparation = plan().await?;
    target.shared.trace.record("prepare", format_args!("{:?}", preparation.plan));
    for step in &preparation.plan.steps {
        let outcome = client.apply_preparation_step(&preparation, step).await;
        outcome
            .map_err(|error| Failure::liveness(PREPARES_RIGHTS, format!("{step:?}: {error}")))?;
    }

    match plan().await?.plan.steps.first() {
        Some(step) => Err(Failure::liveness(PREPARES_RIGHTS, format!("{step:?} remains")).into()),
        None => Ok(()),
    }
}

impl MirrorOperator<'_> {
    /// Prepares the target, and checks that its rights then follow directories that move.
    pub(super) async fn prepare_target(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        for _ in 0..self.random.within(0..=6) {
            staff::administer(source, &mut self.random).await;
        }
        self.catch_up_fully().await?;
        self.check_rights().await?;

        prepare(target).await?;
        *self.confirmed_rights = TreeRights::of(target).await?;
        self.compare_rights(PREPARES_RIGHTS).await?;

        staff::swap_directories(source.admin()).await;
        self.complete_round().await?;
        self.compare_rights(ROUNDS_KEEP_RIGHTS).await
    }

    /// Checks that each directory of the target has the settings that were last confirmed for it.
    pub(super) async fn check_rights(&self) -> Verdict {
        let target = self.direction.target;
        let rights = TreeRights::of(target).await?;

        for (directory, path) in &rights.paths {
            let actual = rights.settings.get(directory);
            let expected = self.confirmed_rights.settings.get(directory);
            if actual != expected && !self.confirmed_rights.allows_loss(*directory, actual) {
                let detail = format!("/{path} has {actual:?} instead of {expected:?}");
                return Err(Failure::correctness(ROUNDS_KEEP_RIGHTS, detail).into());
            }
        }

        target.shared.tally.checked(ROUNDS_KEEP_RIGHTS, 1);
        Ok(())
    }

    /// Checks that both sites have the same settings at the same paths.
    async fn compare_rights(&self, guarantee: &'static str) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let at_source = TreeRights::of(source).await?.lines();
        let at_target = TreeRights::of(target).await?.lines();

        source.shared.tally.checked(guarantee, 1);
        if at_source == at_target {
            return Ok(());
        }

        let missing_lines = &at_source - &at_target;
        let extra_lines = &at_target - &at_source;
        let detail = format!("the target lacks {missing_lines:?}, and also has {extra_lines:?}");
        Err(Failure::correctness(guarantee, detail).into())
    }
}
