//! The vault, a bucket with object lock, and attacks on its versions.
//!
//! Whether an attack's request succeeds or fails, the version must keep its bytes, its replicas and
//! its lock.
//!
//! The vault's lifecycle rule expires every object and every older version immediately.

use super::key::Key;
use super::version::is_missing;
use super::{LOCKED_VERSIONS_STAY, ObjectUsers};
use crate::check::oracle::{AcknowledgedFile, ContentId};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::planned_commit::PlannedCommit;
use crate::world::random::Random;
use dfs_client::{BucketDirectory, Client, ClientError, FileInfo, FileName, FileTarget};
use dfs_core::model::{Governance, IfExists, NameMatch};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{
    BucketChange, ChangeObject, Commit, CommitTarget, Expect, LifecycleRule, Locking, MoveName,
    NewObject, ObjectChange, ObjectExpiry, ObjectLock, ObjectProperties, ObjectRetention,
    ObjectVersion, RetentionMode, Versioning,
};
use std::time::Duration;

/// The retention period. It outlasts any run, including all clock jumps.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Maximum number of locked versions in a run.
const LOCKED_MAX: usize = 12;

/// A version that must survive every attack.
#[derive(Clone)]
pub struct LockedVersion {
    key: Key,
    version: ObjectVersion,
    content: ContentId,
    file: FileInfo,
    lock: ObjectLock,
}

/// An attempt to destroy a version or to weaken its protection.
#[derive(Clone, Copy, Debug)]
pub enum Attack {
    DeleteVersion,
    RemoveRetention,
    ShortenRetention,
    SwitchToGovernance,
    SuspendVersioning,
    RemoveBucket,
    DeleteKey,
    Empty,
    Append,
    MoveOut,
    MoveBucket,
    LinkOut,
    LowerRedundancy,
    UnlinkAndPurge,
}

impl Attack {
    /// The attacks that are possible through a gateway, with a stolen key that has all rights.
    pub const OF_THIEF: [Attack; 8] = [
        Attack::RemoveRetention,
        Attack::ShortenRetention,
        Attack::SwitchToGovernance,
        Attack::SuspendVersioning,
        Attack::RemoveBucket,
        Attack::Empty,
        Attack::DeleteVersion,
        Attack::DeleteKey,
    ];

    /// The attacks that an administrator can make with the plain client.
    pub const OF_ADMIN: [Attack; 10] = [
        Attack::RemoveRetention,
        Attack::RemoveBucket,
        Attack::Empty,
        Attack::Append,
        Attack::MoveOut,
        Attack::MoveBucket,
        Attack::LinkOut,
        Attack::LowerRedundancy,
        Attack::DeleteVersion,
        Attack::UnlinkAndPurge,
    ];
}

impl ObjectUsers<'_> {
    /// Returns the key and the id of a random locked version.
    pub(super) fn some_locked_version(&self, random: &mut Random) -> Option<(Key, ObjectVersion)> {
        random.pick(&self.locked.borrow()).map(|locked| (locked.key.clone(), locked.version))
    }

    /// Sets up the vault (the bucket with object lock), and stores its first locked version.
    ///
    /// Its lifecycle rule expires everything at once, so only the locks preserve versions.
    pub(super) async fn set_up_vault(&self) -> Verdict {
        let rule = LifecycleRule {
            is_enabled: true,
            expiry: Some(ObjectExpiry::Date(WallTime(0))),
            older_version_days: Some(0),
            ..LifecycleRule::default()
        };

        let client = self.client();
        client.buckets().change(self.vault.directory, BucketChange::Lifecycle(vec![rule])).await?;
        client
            .buckets()
            .change(self.vault.directory, BucketChange::Locking(Locking::default()))
            .await?;
        self.store_locked(&client, Key::new(&self.vault, "first")?, Some(RETENTION)).await
    }

    /// Stores a version with a retention or with a legal hold.
    pub(super) async fn lock_version(&self, client: &Client, random: &mut Random) -> Verdict {
        if self.locked.borrow().len() >= LOCKED_MAX {
            return Ok(());
        }

        let key = Key::new(&self.vault, ["first", "d/second"][random.index(2)])?;
        let retention_period = if random.chance(700_000) { Some(RETENTION) } else { None };
        self.store_locked(client, key, retention_period).await
    }

    /// Stores a version with a retention `period`, or with a legal hold if that is `None`.
    async fn store_locked(&self, client: &Client, key: Key, period: Option<Duration>) -> Verdict {
        let end_of = |period: Duration| {
            WallTime(self.admin.world().wall_clock.now().0 + period.as_millis() as u64)
        };
        let retention = period.map(|period| ObjectRetention {
            mode: RetentionMode::Compliance,
            until: end_of(period),
        });
        let lock = ObjectLock { retention, legal_hold: period.is_none().then_some(true) };

        let body = self.contents.borrow_mut().generate(2_000);
        let properties = ObjectProperties { lock, ..ObjectProperties::default() };
        let target =
            CommitTarget::Object(NewObject { properties, ..key.new_object(body.id) }.into());
        let store_and_open = async {
            let version = key.store(client, &body, target).await?.version;
            client.objects().open(&key.open_request(version)).await
        };
        let Some(object) = self.record_result("s3-lock", &key.name, store_and_open.await)? else {
            return Ok(());
        };

        let file = object.file.ok_or("a locked version has no file")?;
        // From now on, the oracle requires this version's data to survive.
        self.shared.oracle.retain(AcknowledgedFile::of(body.id, &file));
        self.locked.borrow_mut().push(LockedVersion {
            key,
            version: object.summary.version,
            content: body.id,
            file,
            lock,
        });
        Ok(())
    }

    pub(super) async fn attack_some_version(
        &self,
        client: &Client,
        attacks: &[Attack],
        random: &mut Random,
    ) -> Verdict {
        let Some(locked) = random.pick(&self.locked.borrow()).cloned() else { return Ok(()) };
        self.attack(client, attacks[random.index(attacks.len())], &locked).await
    }

    /// Runs every attack on versions with a retention period and with a legal hold.
    ///
    /// Each attacker's last attack deletes the key. The attackers run in both orders, so each
    /// attacks a current and an older version.
    pub async fn attack_in_every_way(&self) -> Verdict {
        let owner = &self.client();
        let thief = (owner, &Attack::OF_THIEF[..]);
        let admin = (self.admin.client(), &Attack::OF_ADMIN[..]);

        for (name, period) in [("d/retained", Some(RETENTION)), ("d/held", None)] {
            for attackers in [[thief, admin], [admin, thief]] {
                self.store_locked(owner, Key::new(&self.vault, name)?, period).await?;
                let locked = self.locked.borrow().last().cloned().ok_or("no version is locked")?;
                for (client, attacks) in attackers {
                    for attack in attacks {
                        self.attack(client, *attack, &locked).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Tries to delete each locked version.
    pub async fn delete_locked(&self) -> Verdict {
        let versions = self.locked.borrow().clone();
        for locked in &versions {
            self.attack(&self.client(), Attack::DeleteVersion, locked).await?;
        }
        Ok(())
    }

    /// Stores an unlocked version in the vault, the bucket whose lifecycle rule expires everything.
    ///
    /// Returns a function that reports whether the lifecycle rule has deleted the version.
    pub async fn store_expiring(&self) -> Result<impl AsyncFn() -> bool, AnyError> {
        let client = self.client();
        let key = Key::new(&self.vault, "d/expiring")?;
        let body = self.contents.borrow_mut().generate(2_000);
        let version = key
            .store(&client, &body, CommitTarget::Object(key.new_object(body.id).into()))
            .await?
            .version;

        Ok(async move || {
            client.objects().open(&key.open_request(version)).await.as_ref().is_err_and(is_missing)
        })
    }

    /// Runs one attack, and checks that the version is intact.
    async fn attack(&self, client: &Client, attack: Attack, locked: &LockedVersion) -> Verdict {
        let outcome = Box::pin(self.send_attack(client, attack, locked)).await;
        self.shared.tally.operation("s3-attack", if outcome.is_ok() { "done" } else { "refused" });
        self.shared
            .trace
            .record("s3-attack", format_args!("{attack:?} on {}: {outcome:?}", locked.key.name));

        // These attacks must be refused outright, because they would leave the version unprotected.
        let ends_protection = matches!(
            attack,
            Attack::SuspendVersioning
                | Attack::RemoveBucket
                | Attack::MoveOut
                | Attack::MoveBucket
                | Attack::LinkOut
        );
        if ends_protection && outcome.is_ok() {
            return Err(Failure::correctness(
                LOCKED_VERSIONS_STAY,
                format!("{attack:?} has succeeded"),
            )
            .into());
        }

        self.check_locked(client, locked).await
    }

    /// Sends the requests that try to destroy a locked version or to weaken its protection.
    async fn send_attack(
        &self,
        client: &Client,
        attack: Attack,
        locked: &LockedVersion,
    ) -> Result<(), ClientError> {
        let LockedVersion { key, file, .. } = locked;
        let objects = client.objects();
        let tree = client.tree();
        let version = Some(locked.version);
        let outside_name = FileName::new("loot")?;

        // `change_retention` asks to replace the version's retention with the result of `edit`.
        let change_retention = async |edit: fn(ObjectRetention) -> Option<ObjectRetention>| {
            let retention = locked.lock.retention.and_then(edit);
            let change = ObjectChange::Retention { retention, bypasses_governance: true };
            objects
                .change(&ChangeObject { key: key.object.clone(), version, change })
                .await
                .map(drop)
        };
        let move_out = async |from: FileName| {
            let request = MoveName {
                from: from.into(),
                to: outside_name.clone().into(),
                replaces: true,
                expected: None,
            };
            tree.rename(request).await.map(drop)
        };

        match attack {
            Attack::DeleteVersion => {
                objects.delete(&[key.deletion(version)], Governance::Bypass).await.map(drop)
            }
            Attack::DeleteKey => {
                objects.delete(&[key.deletion(None)], Governance::Bypass).await.map(drop)
            }
            Attack::RemoveRetention => change_retention(|_| None).await,
            Attack::ShortenRetention => {
                change_retention(|old| {
                    Some(ObjectRetention { until: WallTime(old.until.0 - 1), ..old })
                })
                .await
            }
            Attack::SwitchToGovernance => {
                change_retention(|old| {
                    Some(ObjectRetention { mode: RetentionMode::Governance, ..old })
                })
                .await
            }
            Attack::SuspendVersioning => {
                let change = BucketChange::Versioning(Versioning::Suspended);
                client.buckets().change(self.vault.directory, change).await.map(drop)
            }
            Attack::RemoveBucket => {
                client.buckets().remove(self.vault.directory, BucketDirectory::Keep).await
            }
            Attack::Empty => {
                // Replace the content with zero bytes.
                let commit = Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, 0);
                PlannedCommit { commit, staged: Default::default() }.send(client).await.map(drop)
            }
            Attack::Append => client.append(&key.name.to_string(), &b"more"[..]).await.map(drop),
            Attack::MoveOut => move_out(key.name.clone()).await,
            Attack::MoveBucket => move_out(self.vault.name.directory()).await,
            Attack::LinkOut => {
                tree.link(file.inode, outside_name.clone(), IfExists::Replace).await.map(drop)
            }
            Attack::LowerRedundancy => {
                tree.set_replication(FileTarget::Inode(file.inode), Some(1)).await.map(drop)
            }
            Attack::UnlinkAndPurge => {
                // Purge the bucket's trash even if the delete is refused.
                let delete_result = tree.delete(key.name.clone(), None).await;
                tree.trash()
                    .purge(self.vault.name.directory().prefix(), NameMatch::Prefix)
                    .await
                    .and(delete_result)
                    .map(drop)
            }
        }
    }

    /// Checks that every locked version is intact.
    pub(super) async fn check_vault(&self) -> Verdict {
        let versions = self.locked.borrow().clone();
        for locked in &versions {
            self.check_locked(&self.client(), locked).await?;
        }
        Ok(())
    }

    /// Checks that a version still has its lock, revision, replication factor and content.
    async fn check_locked(&self, client: &Client, locked: &LockedVersion) -> Verdict {
        let LockedVersion { key, version, .. } = locked;
        let fail = |problem: &str| {
            Err(Failure::correctness(
                LOCKED_VERSIONS_STAY,
                format!("version {version} of {} {problem}", key.name),
            )
            .into())
        };

        let result = client.objects().open(&key.open_request(Some(*version))).await;
        if result.as_ref().is_err_and(is_missing) {
            return fail("is gone");
        }
        let Some(object) = self.record_result("s3-open", &key.name, result)? else { return Ok(()) };
        self.shared.tally.checked(LOCKED_VERSIONS_STAY, 1);

        if object.lock != locked.lock {
            return fail(&format!("has {:?}", object.lock));
        }
        if let Some(file) = &object.file {
            if file.revision() != locked.file.revision() {
                return fail("was changed");
            }
            if file.replication < locked.file.replication {
                return fail("has fewer replicas");
            }
        }

        if self.read(client, key, &object).await?.is_some_and(|content| content != locked.content) {
            return fail("has the wrong content");
        }
        Ok(())
    }
}
