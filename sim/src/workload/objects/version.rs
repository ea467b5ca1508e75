//! The versions and delete markers of the versioned bucket. Each stays readable by its id until a user deletes it.
//!
//! No user deletes the newest known version of a key. So a deletion never changes what a read without an id returns.

use super::key::Key;
use super::{ObjectUsers, VERSIONS_ARE_KEPT};
use crate::check::oracle::ContentId;
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_client::{Client, ClientError};
use dfs_core::wire::metadata::{BucketRefusal, ObjectVersion};
use std::collections::BTreeMap;

/// The acknowledged versions whose deletion has not begun, oldest first.
#[derive(Default)]
pub struct KnownVersions(BTreeMap<ObjectVersion, (Key, ContentId)>);

impl KnownVersions {
    pub fn add(&mut self, key: &Key, version: Option<ObjectVersion>, content: ContentId) {
        self.0.extend(version.map(|version| (version, (key.clone(), content))));
    }

    fn pick(&self, random: &mut Random) -> Option<ObjectVersion> {
        random.pick(&Vec::from_iter(self.0.keys().copied())).copied()
    }

    /// Removes a version, unless it is the newest one of its key.
    fn take_older(&mut self, version: ObjectVersion) -> Option<Key> {
        let (key, _) = self.0.get(&version)?;
        self.0.range(version..).skip(1).find(|(_, (newer, _))| newer.name == key.name)?;
        self.0.remove(&version).map(|(key, _)| key)
    }
}

/// Returns true if an error says that a version does not exist.
pub fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::NotFound { .. }) || error.bucket_refusal() == Some(&BucketRefusal::NoSuchVersion)
}

impl ObjectUsers<'_> {
    pub(super) async fn check_versions(&self, client: &Client) -> Verdict {
        let versions = Vec::from_iter(self.versions.borrow().0.keys().copied());
        for version in versions {
            self.check_version(client, version).await?;
        }
        Ok(())
    }

    pub(super) async fn check_some_version(&self, client: &Client, random: &mut Random) -> Verdict {
        let Some(version) = self.versions.borrow().pick(random) else { return Ok(()) };
        self.check_version(client, version).await
    }

    async fn check_version(&self, client: &Client, version: ObjectVersion) -> Verdict {
        let Some((key, content)) = self.versions.borrow().0.get(&version).cloned() else { return Ok(()) };
        let wrong = |what| Failure::correctness(VERSIONS_ARE_KEPT, format!("version {version} of {} {what}", key.name));
        let opened = client.objects().open(&key.opening(Some(version))).await;
        if opened.as_ref().is_err_and(is_missing) {
            let is_promised = self.versions.borrow().0.contains_key(&version);
            return if is_promised { Err(wrong("is gone").into()) } else { Ok(()) };
        }
        let Some(object) = self.settle("s3-open", &key.name, opened)? else { return Ok(()) };
        if self.read(client, &key, &object).await?.is_some_and(|found| found != content) {
            return Err(wrong("has another content").into());
        }
        self.shared.tally.checked(VERSIONS_ARE_KEPT, 1);
        Ok(())
    }

    pub(super) async fn delete_old_version(&self, client: &Client, random: &mut Random) -> Verdict {
        let Some(version) = self.versions.borrow().pick(random) else { return Ok(()) };
        let Some(key) = self.versions.borrow_mut().take_older(version) else { return Ok(()) };
        let deleted = client.objects().delete(&[key.deletion(Some(version))], false).await;
        let is_acknowledged = self.settle("s3-delete-version", &key.name, deleted)?.is_some();
        if is_acknowledged && client.objects().open(&key.opening(Some(version))).await.is_ok() {
            let detail = format!("version {version} of {} is there after its deletion", key.name);
            return Err(Failure::correctness(VERSIONS_ARE_KEPT, detail).into());
        }
        Ok(())
    }
}
