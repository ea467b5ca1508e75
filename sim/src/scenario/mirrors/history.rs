//! Checks that no round removes an object version or a nested snapshot from its target.
//!
//! The common files are edited in place, which versioning forbids. So a bucket with versioning gets
//! a mirror of its own.

use super::site::{Direction, Site, SiteClusters};
use super::tree::{self, Contents};
use super::{EQUALS_SOURCE, MirrorOperator, rights, run_round};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::world::random::Random;
use bytes::Bytes;
use dfs_client::{FileName, Promotion, Replace, TargetOptions, UploadRequest};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    BucketChange, CreateBucket, KeyItem, KeySelection, Locking, MirrorChange, RetentionMode,
    RetentionPeriod, UserSettings, Versioning,
};
use std::collections::BTreeSet;

/// Name of the guarantee that a target keeps its object versions and its nested snapshots.
pub const KEEPS_HISTORY: &str = "rounds-keep-history";

/// A description of each object version and each nested snapshot in a mirrored tree.
pub struct TreeHistory(BTreeSet<String>);

impl TreeHistory {
    pub async fn of(site: &Site) -> Result<TreeHistory, AnyError> {
        let client = site.admin();
        let mut items = BTreeSet::new();

        let mut roots = client.tree().snapshot_roots().await?;
        let prefix = site.directory.prefix();
        roots.retain(|root| root.inode != site.root && root.directory.starts_with(&prefix));
        for root in roots {
            let snapshots = client.snapshots(Some(FileName::new(&root.directory)?)).list().await?;
            for info in snapshots.iter().filter(|info| info.root == root.inode) {
                items.insert(format!("the snapshot {} ({})", info.name, info.id));
            }
        }

        if site.mirrors().show().await?.has_versions {
            let keys = KeySelection {
                bucket: site.root,
                prefix: String::new(),
                delimiter: String::new(),
                after: String::new(),
                limit: 1000,
            };
            for item in client.objects().list_versions(keys, None).await?.items {
                // Directories have no versions, and the files of an open round are not objects.
                if let KeyItem::One(object) = item
                    && !object.key.ends_with('/')
                    && !object.key.starts_with(".mirror-")
                {
                    items.insert(format!("{} {} of {} B", object.key, object.version, object.size));
                }
            }
        }
        Ok(TreeHistory(items))
    }

    /// Checks that the site still has all of this history.
    pub async fn require_kept(&self, site: &Site) -> Verdict {
        site.shared.tally.checked(KEEPS_HISTORY, self.0.len() as u64);
        match self.0.difference(&TreeHistory::of(site).await?.0).next() {
            Some(item) => {
                Err(Failure::correctness(KEEPS_HISTORY, format!("{item} is gone")).into())
            }
            None => Ok(()),
        }
    }
}

impl MirrorOperator<'_> {
    /// Mirrors a new bucket with versioning, and moves it to the other site and back.
    pub(super) async fn switch_versioned_bucket(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let name = format!("archive-{}", self.random.number());
        let directory = FileName::new(name.as_str())?;
        create_bucket(source, &name, self.random.chance(500_000)).await?;
        target.admin().tree().make_directory(directory.clone(), FileTime(1)).await?;

        let first = source.with_directory(directory.clone()).await?;
        let second = target.with_directory(directory).await?;
        // Unless it is prepared, the second site has no versioning, and can rename objects.
        let prepares = self.random.chance(500_000);
        Box::pin(self.move_bucket(&first, &second, prepares)).await?;
        Box::pin(self.move_bucket(&second, &first, prepares)).await?;

        // End the role of the demoted site.
        second.mirrors().promote(Promotion::Forced).await?;
        for site in [first, second] {
            if site.mirrors().show().await?.mirror.is_some() {
                site.mirrors().remove().await?;
            }
        }
        Ok(())
    }

    /// Lets `target` follow a changing bucket through an interrupted round, and promotes it.
    async fn move_bucket(&mut self, source: &Site, target: &Site, prepares: bool) -> Verdict {
        let options =
            TargetOptions { accepts_versions: true, needs_schedule: false, ..self.options.clone() };
        let old_history = TreeHistory::of(target).await?;
        let SiteClusters { source: source_cluster, target: target_cluster } = &mut self.clusters;
        let direction =
            Direction::add(source, target, source_cluster, target_cluster, &options).await?;

        change_objects(source, &mut self.random).await?;
        let machine = 2;
        run_round(&direction, machine, self.limits).await?;
        if prepares {
            rights::prepare(target).await?;
        }
        old_history.require_kept(target).await?;

        let history = TreeHistory::of(target).await?;
        change_objects(source, &mut self.random).await?;
        let time_limit = self.draw_round_time();
        direction.interrupt_round(time_limit, self.limits).await;
        change_objects(source, &mut self.random).await?;

        source.mirrors().change(MirrorChange::Demote).await?;
        direction.promote(self.limits).await?;
        self.clusters.swap();

        history.require_kept(target).await?;
        let original = Contents::of(source, None).await?;
        Ok(Contents::of(target, None).await?.require(&original, EQUALS_SOURCE)?)
    }
}

/// Creates a bucket with versioning, and an owner of the same name.
///
/// If `has_locking` is set, each version is retained for longer than a run lasts.
async fn create_bucket(site: &Site, name: &str, has_locking: bool) -> Verdict {
    let client = site.admin();
    let settings = UserSettings { lock_days: 1, ..UserSettings::default() };
    client.users().add_with_settings(name, None, settings).await?;

    let request = CreateBucket {
        name: name.parse()?,
        owner: Some(name.to_owned()),
        adopts: false,
        has_locking,
        acl: Default::default(),
    };
    let bucket = client.buckets().create(&request).await?;

    let change = if has_locking {
        let default = Some((RetentionMode::Compliance, RetentionPeriod::Days(1)));
        BucketChange::Locking(Locking { default })
    } else {
        BucketChange::Versioning(Versioning::Enabled)
    };
    client.buckets().change(bucket.directory, change).await?;
    Ok(())
}

/// Replaces, deletes and renames some objects. Many of these changes are refused.
async fn change_objects(site: &Site, random: &mut Random) -> Verdict {
    let client = site.admin();

    for _ in 0..random.within(4..=12) {
        let path = FileName::new(format!("{}/{}", site.directory, tree::random_path(random)))?;
        let new_path = FileName::new(format!("{}/{}", site.directory, tree::random_path(random)))?;

        let is_done = match random.index(5) {
            0 | 1 => client.tree().delete(path, None).await.is_ok(),
            2 => client.tree().move_name(path, new_path).await.is_ok(),
            _ => {
                let content = Bytes::from(vec![1; random.index(5000)]);
                let request = UploadRequest {
                    replace: Replace::Any,
                    ..UploadRequest::new(path, FileTime(7))
                };
                Box::pin(client.upload(content, request)).await.is_ok()
            }
        };
        site.shared.tally.operation("mirrored-version", if is_done { "done" } else { "refused" });
    }
    Ok(())
}
