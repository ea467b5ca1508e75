//! Copies the versions of one bucket, and then compares both sides.

use crate::Import;
use crate::comparison::Comparison;
use crate::hidden::Search;
use crate::listing::{Listing, Version};
use crate::plan::KeyPlan;
use crate::version::Original;
use crate::walk::{KeyHistory, Walk};
use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_core::types::id::InodeId;
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::*;
use futures_util::stream::{self, TryStreamExt};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Maximum number of keys that are copied at once. The versions of a key follow each other.
const PARALLEL_KEYS_MAX: usize = 64;

/// A bucket on both sides.
pub struct Bucket<'a> {
    pub import: &'a Import<'a>,
    pub name: BucketName,
    /// The state of versioning at the source.
    pub versioning: Versioning,
    /// The bucket's directory here. Absent only in a dry run.
    pub directory: Option<InodeId>,
    /// True if objects at the source can have ACLs of their own.
    pub has_object_acls: bool,
    /// The number of objects to which each remark applies.
    pub remarks: RefCell<BTreeMap<&'static str, u64>>,
}

impl Bucket<'_> {
    /// Copies what is new. Returns true if both sides then list the same versions.
    pub async fn copy(&self) -> Result<bool, Failure> {
        let omissions = || self.import.totals.get().omissions;
        let earlier_omissions = omissions();

        let mut walk = Walk::new(self);
        walk.search = self.import.server.is_minio.get().then(|| Search::new(self));
        let comparison = RefCell::new(Comparison::new(self)?);
        let keys = stream::try_unfold(&mut walk, |walk| async move {
            Ok::<_, Failure>(walk.next().await?.map(|history| (history, walk)))
        });
        let copying = keys.try_for_each_concurrent(PARALLEL_KEYS_MAX, async |history| {
            comparison.borrow_mut().add(&history)?;
            let result = self.copy_key(&history).await;
            self.import.attempt(NameBytes::from(&self.path(&history.key)), result).map(drop)
        });
        copying.await?;
        if let Some(search) = &walk.search {
            search.report_keys().await?;
        }

        for (remark, objects) in self.remarks.take() {
            let objects = count(objects, "object", "objects");
            self.import.observer.report(&format!("note: {}: {remark} ({objects})", self.name));
        }
        // A walk that has found no difference needs no second one.
        if comparison.into_inner().finish()?.is_some()
            && !self.import.options.is_dry_run
            && let Some(keys) = self.compare().await?
            && omissions() == earlier_omissions
        {
            self.import
                .omit(&self.name, format_args!("{keys} changed during the import; run it again"));
        }

        // A gap may remain in every run, so it must not hold back the lifecycle rules.
        let is_complete = omissions() == earlier_omissions;
        if let Some(search) = walk.search {
            search.report_gaps();
        }
        Ok(is_complete)
    }

    /// Brings one key up to date. It stops at the first failure, which keeps the order of versions.
    async fn copy_key(&self, history: &KeyHistory) -> Result<(), Failure> {
        let Import { options, observer, .. } = self.import;
        let KeyHistory { originals, local, .. } = history;
        let key = &ObjectKey::new(self.directory.unwrap_or(InodeId::ROOT), &history.key)
            .map_err(|cause| Failure::refused(format_args!("the key is no file name: {cause}")))?;
        let original = |version| Original { bucket: self, key, version };

        if originals.last().is_some_and(|latest| !latest.is_latest) {
            return Err(Failure::other("the source did not list its latest version"));
        }
        if let Some(obstacle) = history.obstacle.as_ref().filter(|_| !originals.is_empty()) {
            let obstacle = NameBytes::from(obstacle);
            return Err(Failure::refused(format_args!("{obstacle} is an object, not a directory")));
        }
        if key.is_directory {
            return self.copy_directory(key, history).await;
        }

        let plan = KeyPlan::new(originals, local);
        let mut kept = Vec::from_iter(local);
        if options.deletes && !plan.surplus.is_empty() {
            self.delete(key, &plan.surplus).await?;
            kept.retain(|version| !plan.surplus.contains(version));
        }

        let mut latest = kept.pop().cloned();
        for version in plan.new {
            let mut etag = version.parsed_etag();
            if !options.is_dry_run {
                etag = original(version).copy(latest.as_ref()).await?;
            } else if version.etag.is_some() {
                original(version).describe().await?;
            }
            latest = Some(Version { etag: etag.map(|etag| etag.to_string()), ..version.clone() });

            observer.version_done();
            self.import.count(|totals| {
                totals.copied += 1;
                totals.copied_bytes += version.size;
            });
        }

        for (version, copy) in &plan.present {
            if !options.is_quick && version.etag.is_some() {
                original(version).refresh(copy).await?;
            }
            observer.version_done();
            self.import.count(|totals| totals.present += 1);
        }

        let versions = |list: &[_]| count(list.len() as u64, "version", "versions");
        let cause = match (&plan.overtaken[..], &plan.surplus[..]) {
            (all @ [_, ..], _) => {
                format!("a later write is here, so {} cannot follow", versions(all))
            }
            (_, all @ [_, ..]) if !options.deletes => {
                format!(
                    "the source no longer has {}; --delete deletes the same here",
                    versions(all)
                )
            }
            _ => return Ok(()),
        };
        Err(Failure::refused(cause))
    }

    /// Creates the directory for a key that ends with a slash.
    async fn copy_directory(&self, key: &ObjectKey, history: &KeyHistory) -> Result<(), Failure> {
        if history.originals.iter().any(|version| version.size > 0) {
            return Err(Failure::refused("a key that ends with a slash cannot have contents"));
        }
        if !history.local.is_empty() {
            return Ok(());
        }

        self.remark("a key that ends with a slash keeps no date or versions");
        if let Some(version) = history.originals.last().filter(|latest| latest.etag.is_some()) {
            let extended = Original { bucket: self, key, version }.describe().await?.extended;
            let request =
                PutDirectory { key: key.clone(), condition: Default::default(), extended };
            if !self.import.options.is_dry_run {
                self.import.client.objects().put_directory(&request).await?;
            }
        }
        Ok(())
    }

    async fn delete(&self, key: &ObjectKey, versions: &[&Version]) -> Result<(), Failure> {
        let deletions = Vec::from_iter(versions.iter().map(|version| DeleteObject {
            key: key.clone(),
            version: Some(version.local_id()),
            // An application may have replaced the null version since it was listed.
            condition: ObjectCondition {
                if_match: version.parsed_etag().map(|etag| EtagPattern::OneOf(vec![etag])),
                ..ObjectCondition::default()
            },
        }));

        if !self.import.options.is_dry_run {
            let results =
                self.import.client.objects().delete(&deletions, Governance::Bypass).await?;
            results.into_iter().try_for_each(|one| one.map(drop)).map_err(Failure::refused)?;
        }
        self.import.count(|totals| totals.deleted += versions.len() as u64);
        Ok(())
    }

    /// Lists both sides again. Returns a description of the keys that differ, if any.
    async fn compare(&self) -> Result<Option<String>, Failure> {
        let mut comparison = Comparison::new(self)?;
        let mut walk = Walk::new(self);
        while let Some(history) = walk.next().await? {
            comparison.add(&history)?;
        }

        self.remarks.take();
        comparison.finish()
    }

    /// Notes that an object was copied, but differs from its original in this way.
    pub fn remark(&self, remark: &'static str) {
        *self.remarks.borrow_mut().entry(remark).or_default() += 1;
    }

    /// Returns `BUCKET/KEY`.
    pub fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.name)
    }

    pub fn list_source(&self, prefix: &str) -> Listing<'_> {
        Listing::of_source(self.import.server, &self.name, self.versioning, prefix)
    }

    pub fn list_cluster(&self, prefix: &str) -> Listing<'_> {
        Listing::of_cluster(self.import.client, self.directory, prefix)
    }
}
