//! The bucket with object lock, and the attacks on its versions. An attack may succeed or fail; afterwards the version must have
//! its bytes, its copies and its lock.
//!
//! The lifecycle rule of the vault lets every object and every older version expire at once.

use super::key::Key;
use super::version::is_missing;
use super::{LOCKED_VERSIONS_STAY, ObjectUsers};
use crate::check::oracle::{AcknowledgedFile, ContentId};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::planned_commit::PlannedCommit;
use crate::world::random::Random;
use dfs_client::{Client, ClientError, FileInfo, FileName, FileTarget};
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{
    BucketChange, ChangeObject, Commit, CommitTarget, Expect, LifecycleRule, Locking, MoveName, NewObject,
    ObjectChange, ObjectExpiry, ObjectLock, ObjectProperties, ObjectRetention, ObjectVersion, RetentionMode,
    Versioning,
};
use std::time::Duration;

/// The length of a retention. It is longer than a run, with all jumps of its clocks.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Maximum number of locked versions in a run.
const LOCKED_MAX: usize = 12;

/// A version that nobody may destroy.
#[derive(Clone)]
pub struct LockedVersion {
    key: Key,
    version: ObjectVersion,
    content: ContentId,
    file: FileInfo,
    lock: ObjectLock,
}

/// A way to destroy a version, or to prepare that.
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
    /// What a gateway can do with a stolen key that has all rights.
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

    /// What an administrator can do with the plain client.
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
    pub(super) async fn set_up_vault(&self) -> Verdict {
        let rule = LifecycleRule {
            is_enabled: true,
            expiry: Some(ObjectExpiry::Date(WallTime(0))),
            older_version_days: Some(0),
            ..LifecycleRule::default()
        };
        let client = self.client();
        client.buckets().change(self.vault.directory, BucketChange::Lifecycle(vec![rule])).await?;
        client.buckets().change(self.vault.directory, BucketChange::Locking(Locking::default())).await?;
        self.store_locked(&client, Key::new(&self.vault, "first")?, Some(RETENTION)).await
    }

    /// Stores a version with a retention or with a legal hold.
    pub(super) async fn lock_version(&self, client: &Client, random: &mut Random) -> Verdict {
        if self.locked.borrow().len() >= LOCKED_MAX {
            return Ok(());
        }
        let key = Key::new(&self.vault, ["first", "d/second"][random.index(2)])?;
        self.store_locked(client, key, random.chance(700_000).then_some(RETENTION)).await
    }

    /// Stores a version with a retention of this length, or else with a legal hold.
    async fn store_locked(&self, client: &Client, key: Key, time: Option<Duration>) -> Verdict {
        let until = |time: Duration| WallTime(self.admin.world().wall_clock.now().0 + time.as_millis() as u64);
        let retention = time.map(|time| ObjectRetention { mode: RetentionMode::Compliance, until: until(time) });
        let lock = ObjectLock { retention, legal_hold: time.is_none().then_some(true) };
        let body = self.contents.borrow_mut().generate(2_000);
        let properties = ObjectProperties { lock, ..ObjectProperties::default() };
        let target = CommitTarget::Object(NewObject { properties, ..key.new_object(body.id) }.into());
        let stored = async {
            let version = key.store(client, &body, target).await?.version;
            client.objects().open(&key.opening(version)).await
        };
        let Some(object) = self.settle("s3-lock", &key.name, stored.await)? else { return Ok(()) };
        let file = object.file.ok_or("a locked version has no file")?;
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

    /// Makes every attack on a version with a retention and on one with a legal hold: while each is the current one, and again
    /// when it is an older one.
    pub async fn attack_in_every_way(&self) -> Verdict {
        let owner = &self.client();
        let (thief, admin) = ((owner, &Attack::OF_THIEF[..]), (self.admin.client(), &Attack::OF_ADMIN[..]));
        for (name, time) in [("d/retained", Some(RETENTION)), ("d/held", None)] {
            for attackers in [[thief, admin], [admin, thief]] {
                self.store_locked(owner, Key::new(&self.vault, name)?, time).await?;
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
        let all = self.locked.borrow().clone();
        for locked in &all {
            self.attack(&self.client(), Attack::DeleteVersion, locked).await?;
        }
        Ok(())
    }

    /// Stores a version without a lock in the vault, and returns a function that tells whether its lifecycle has deleted it.
    pub async fn store_expiring(&self) -> Result<impl AsyncFn() -> bool, AnyError> {
        let (client, key) = (self.client(), Key::new(&self.vault, "d/expiring")?);
        let body = self.contents.borrow_mut().generate(2_000);
        let version = key.store(&client, &body, CommitTarget::Object(key.new_object(body.id).into())).await?.version;
        Ok(async move || client.objects().open(&key.opening(version)).await.as_ref().is_err_and(is_missing))
    }

    async fn attack(&self, client: &Client, attack: Attack, locked: &LockedVersion) -> Verdict {
        let outcome = Box::pin(self.send_attack(client, attack, locked)).await;
        self.shared.tally.operation("s3-attack", if outcome.is_ok() { "done" } else { "refused" });
        self.shared.trace.record("s3-attack", format_args!("{attack:?} on {}: {outcome:?}", locked.key.name));
        let ends_protection = matches!(
            attack,
            Attack::SuspendVersioning | Attack::RemoveBucket | Attack::MoveOut | Attack::MoveBucket | Attack::LinkOut
        );
        if ends_protection && outcome.is_ok() {
            return Err(Failure::correctness(LOCKED_VERSIONS_STAY, format!("{attack:?} has succeeded")).into());
        }
        self.check_locked(client, locked).await
    }

    async fn send_attack(&self, client: &Client, attack: Attack, locked: &LockedVersion) -> Result<(), ClientError> {
        let LockedVersion { key, file, .. } = locked;
        let (objects, tree, version) = (client.objects(), client.tree(), Some(locked.version));
        let outside = FileName::new("loot")?;
        let change = async |changed: fn(ObjectRetention) -> Option<ObjectRetention>| {
            let retention = locked.lock.retention.and_then(changed);
            let change = ObjectChange::Retention { retention, bypasses_governance: true };
            objects.change(&ChangeObject { key: key.object.clone(), version, change }).await.map(drop)
        };
        let move_out = async |from: FileName| {
            let request = MoveName { from: from.into(), to: outside.clone().into(), replaces: true, expected: None };
            tree.rename(request).await.map(drop)
        };
        match attack {
            Attack::DeleteVersion => objects.delete(&[key.deletion(version)], true).await.map(drop),
            Attack::DeleteKey => objects.delete(&[key.deletion(None)], true).await.map(drop),
            Attack::RemoveRetention => change(|_| None).await,
            Attack::ShortenRetention => {
                change(|it| Some(ObjectRetention { until: WallTime(it.until.0 - 1), ..it })).await
            }
            Attack::SwitchToGovernance => {
                change(|it| Some(ObjectRetention { mode: RetentionMode::Governance, ..it })).await
            }
            Attack::SuspendVersioning => {
                let change = BucketChange::Versioning(Versioning::Suspended);
                client.buckets().change(self.vault.directory, change).await.map(drop)
            }
            Attack::RemoveBucket => client.buckets().remove(self.vault.directory, true).await,
            Attack::Empty => {
                let commit = Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, 0);
                PlannedCommit { commit, staged: Default::default() }.send(client).await.map(drop)
            }
            Attack::Append => client.append(&key.name.to_string(), &b"more"[..]).await.map(drop),
            Attack::MoveOut => move_out(key.name.clone()).await,
            Attack::MoveBucket => move_out(self.vault.name.directory()).await,
            Attack::LinkOut => tree.link(file.inode, outside.clone(), true).await.map(drop),
            Attack::LowerRedundancy => tree.set_replication(FileTarget::Inode(file.inode), Some(1)).await.map(drop),
            Attack::UnlinkAndPurge => {
                let deleted = tree.delete(key.name.clone(), None).await;
                tree.purge(self.vault.name.directory().prefix(), false).await.and(deleted).map(drop)
            }
        }
    }

    pub(super) async fn check_vault(&self) -> Verdict {
        let all = self.locked.borrow().clone();
        for locked in &all {
            self.check_locked(&self.client(), locked).await?;
        }
        Ok(())
    }

    async fn check_locked(&self, client: &Client, locked: &LockedVersion) -> Verdict {
        let LockedVersion { key, version, .. } = locked;
        let wrong = |what: &str| {
            Err(Failure::correctness(LOCKED_VERSIONS_STAY, format!("version {version} of {} {what}", key.name)).into())
        };
        let opened = client.objects().open(&key.opening(Some(*version))).await;
        if opened.as_ref().is_err_and(is_missing) {
            return wrong("is gone");
        }
        let Some(object) = self.settle("s3-open", &key.name, opened)? else { return Ok(()) };
        self.shared.tally.checked(LOCKED_VERSIONS_STAY, 1);
        match &object.file {
            _ if object.lock != locked.lock => wrong(&format!("has {:?}", object.lock)),
            Some(file) if file.revision() != locked.file.revision() => wrong("was changed"),
            Some(file) if file.replication < locked.file.replication => wrong("has fewer copies"),
            _ if self.read(client, key, &object).await?.is_some_and(|it| it != locked.content) => {
                wrong("has other bytes")
            }
            _ => Ok(()),
        }
    }
}
