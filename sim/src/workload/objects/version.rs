//! Checks that each version and delete marker stays readable until a user deletes it.
//!
//! Users never delete a key's newest known version, so deleting a version never changes the result
//! of a read without a version id.

use super::key::Key;
use super::{ObjectUsers, VERSIONS_ARE_KEPT};
use crate::check::oracle::ContentId;
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_client::{Client, ClientError};
use dfs_core::model::Governance;
use dfs_core::wire::metadata::{BucketRefusal, ObjectVersion};
use std::collections::BTreeMap;

/// The acknowledged versions whose deletion has not begun, oldest first.
#[derive(Default)]
pub struct KnownVersions(BTreeMap<ObjectVersion, (Key, ContentId)>);

impl KnownVersions {
    /// Records an acknowledged write. `version` is `None` in a bucket without versioning.
    pub fn add(&mut self, key: &Key, version: Option<ObjectVersion>, content: ContentId) {
        if let Some(version) = version {
            self.0.insert(version, (key.clone(), content));
        }
    }

    fn pick(&self, random: &mut Random) -> Option<ObjectVersion> {
        let versions: Vec<_> = self.0.keys().copied().collect();
        random.pick(&versions).copied()
    }

    /// Removes a version and returns its key, unless it is that key's newest version.
    fn take_older(&mut self, version: ObjectVersion) -> Option<Key> {
        let (key, _) = self.0.get(&version)?;
        let has_newer_version =
            self.0.range(version..).skip(1).any(|(_, (other_key, _))| other_key.name == key.name);
        if !has_newer_version {
            return None;
        }

        self.0.remove(&version).map(|(key, _)| key)
    }
}

/// Returns true if an error says that a version does not exist.
pub fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::NotFound { .. })
        || error.bucket_refusal() == Some(&BucketRefusal::NoSuchVersion)
}

impl ObjectUsers<'_> {
    pub(super) async fn check_versions(&self, client: &Client) -> Verdict {
        let versions: Vec<_> = self.versions.borrow().0.keys().copied().collect();
        for version in versions {
            self.check_version(client, version).await?;
        }
        Ok(())
    }

    pub(super) async fn check_some_version(&self, client: &Client, random: &mut Random) -> Verdict {
        let Some(version) = self.versions.borrow().pick(random) else { return Ok(()) };
        self.check_version(client, version).await
    }

    /// Checks that a known version exists and has its original content.
    async fn check_version(&self, client: &Client, version: ObjectVersion) -> Verdict {
        let Some((key, content)) = self.versions.borrow().0.get(&version).cloned() else {
            return Ok(());
        };
        let failure = |problem| {
            Failure::correctness(
                VERSIONS_ARE_KEPT,
                format!("version {version} of {} {problem}", key.name),
            )
        };

        let result = client.objects().open(&key.open_request(Some(version))).await;
        if result.as_ref().is_err_and(is_missing) {
            // Another user may have started to delete the version during the request.
            let must_exist = self.versions.borrow().0.contains_key(&version);
            return if must_exist { Err(failure("is gone").into()) } else { Ok(()) };
        }

        let Some(object) = self.record_result("s3-open", &key.name, result)? else { return Ok(()) };
        if self.read(client, &key, &object).await?.is_some_and(|actual| actual != content) {
            return Err(failure("has the wrong content").into());
        }

        self.shared.tally.checked(VERSIONS_ARE_KEPT, 1);
        Ok(())
    }

    /// Deletes a random version unless it is its key's newest, and checks that it is gone.
    pub(super) async fn delete_old_version(&self, client: &Client, random: &mut Random) -> Verdict {
        let Some(version) = self.versions.borrow().pick(random) else { return Ok(()) };
        let Some(key) = self.versions.borrow_mut().take_older(version) else { return Ok(()) };

        let result =
            client.objects().delete(&[key.deletion(Some(version))], Governance::Enforce).await;
        let result = result.and_then(|mut results| {
            results.remove(0).map_err(|refusal| ClientError::Refused(refusal.into()))
        });
        let is_acknowledged = self.record_result("s3-delete-version", &key.name, result)?.is_some();
        if is_acknowledged && client.objects().open(&key.open_request(Some(version))).await.is_ok()
        {
            let detail =
                format!("version {version} of {} still exists after its deletion", key.name);
            return Err(Failure::correctness(VERSIONS_ARE_KEPT, detail).into());
        }
        Ok(())
    }
}
