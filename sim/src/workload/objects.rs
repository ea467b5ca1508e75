//! S3 users, who share keys with a mount and a plain client while their gateways get killed.
//!
//! There are three buckets. The keys of the *plain* one and of the *versioned* one are checked for
//! linearizability. The *vault* has object lock, and a thief with a valid key and an administrator
//! try to destroy its versions.
//!
//! While faults are expected, only successful replies are checked, because a failed request may
//! still take effect. The final checks run without faults, and every kind of request must succeed
//! then.

mod contents;
mod credential;
mod key;
mod late;
mod multipart;
mod vault;
mod version;

use crate::workload::Faults;
pub use contents::digests;
use dfs_core::limit::RETENTION_DAYS_MAX;
use dfs_core::wire::metadata::ChangeUser;
pub use multipart::{Ending, abort_all_uploads};
pub use vault::Attack;

use crate::check::history::History;
use crate::check::linearizability;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::{Gateway, User};
use crate::scenario::random_run::WORKS_AFTER_FAULTS;
use crate::workload::checked_user::{
    CheckedUser, OPERATION_TIMEOUT, OPERATIONS_END, SharedRecords,
};
use crate::workload::mount::Kernel;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use contents::Contents;
use dfs_client::Client;
use dfs_core::wire::metadata::{
    AcceptBucket, BucketChange, BucketInfo, CreateBucket, Signer, Versioning,
};
use futures_util::future::try_join_all;
use key::Key;
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;
use vault::LockedVersion;
use version::KnownVersions;

pub const OBJECTS_ARE_LINEARIZABLE: &str = "objects-are-linearizable";
pub const VERSIONS_ARE_KEPT: &str = "versions-are-kept";
pub const LOCKED_VERSIONS_STAY: &str = "locked-versions-stay";
pub const REVOKED_KEYS_STAY_OUT: &str = "revoked-keys-stay-out";
pub const SCOPES_HOLD: &str = "scopes-hold";
pub const PARTS_ARE_FREED: &str = "parts-are-freed";

/// The number of gateways. Each serves one user, with one request at a time.
pub const GATEWAYS: u64 = 2;

/// The user who owns the buckets. It has no certificate.
const OWNER: &str = "sam";

/// The keys that all interfaces share. The last key's directory is created and removed along with
/// it.
const KEYS: [&str; 3] = ["a", "b", "d/c"];

/// Probability that a gateway is killed in a step, in parts per million.
const KILL_PPM: u32 = 100_000;

/// Maximum time of a step, which can consist of several operations.
const STEP_TIMEOUT: Duration = OPERATION_TIMEOUT.saturating_mul(6);

/// A run's buckets, and the records needed to check the guarantees to their users.
pub struct ObjectUsers<'w> {
    /// The machine of the plain client and of the mount.
    admin: &'w User,
    shared: &'w SharedRecords,
    gateways: Vec<Rc<Gateway>>,
    /// The owner's access key.
    signer: Signer,
    /// Another key of the owner, which may only read below `plain/d/`.
    limited: Signer,
    /// The owner's keys that lack one of the finer rights.
    narrow_keys: credential::NarrowAccessKeys,
    /// The number of people who have tried to sign in.
    people: Cell<u64>,
    /// The access keys and temporary keys whose revocation was acknowledged.
    revoked: RefCell<Vec<Signer>>,
    plain: BucketInfo,
    versioned: BucketInfo,
    vault: BucketInfo,
    /// The mount of the versioned bucket. `None` before its first use and after a failure.
    mount: Mutex<Option<Kernel>>,
    /// True if injected faults may cause requests to fail.
    expects_faults: Cell<bool>,
    history: History,
    contents: RefCell<Contents>,
    versions: RefCell<KnownVersions>,
    locked: RefCell<Vec<LockedVersion>>,
}

impl<'w> ObjectUsers<'w> {
    /// Creates the owner, its access key and its buckets, and locks one version.
    ///
    /// No fault may be active.
    pub async fn start(
        admin: CheckedUser<'w>,
        gateways: &[Rc<Gateway>],
    ) -> Result<ObjectUsers<'w>, AnyError> {
        let client = admin.user.client();
        client.users().add(OWNER, None).await?;
        let bucket_limit = 3;
        client.buckets().set_limit(OWNER, bucket_limit).await?;

        let allow_locking = ChangeUser {
            name: OWNER.to_owned(),
            lock_days: Some(RETENTION_DAYS_MAX as u32),
            ..ChangeUser::default()
        };
        client.users().change(&allow_locking).await?;

        let signer = client.access_keys().create(Some(OWNER)).await?.info.signer();
        let owner_client = gateways[0].signed_by(&signer);
        let create_bucket = async |name: &str, has_locking| {
            let name = name.parse()?;
            let acl = Default::default();
            let request = CreateBucket { name, owner: None, adopts: false, has_locking, acl };
            let bucket = owner_client.buckets().create(&request).await?;

            // The administrator writes to the buckets too, with the plain client and the mount.
            let confirmation = AcceptBucket { name: bucket.name.directory(), for_everyone: true };
            client.buckets().accept(&confirmation).await?;
            Ok::<_, AnyError>(bucket)
        };

        let users = ObjectUsers {
            admin: admin.user,
            shared: admin.shared,
            gateways: gateways.to_vec(),
            signer,
            limited: credential::create_limited_key(client).await?,
            narrow_keys: credential::NarrowAccessKeys::create(client).await?,
            people: Cell::default(),
            revoked: RefCell::default(),
            plain: create_bucket("plain", false).await?,
            versioned: create_bucket("versioned", false).await?,
            vault: create_bucket("vault", true).await?,
            mount: Mutex::default(),
            expects_faults: Cell::new(false),
            history: History::new(),
            contents: RefCell::default(),
            versions: RefCell::default(),
            locked: RefCell::default(),
        };

        owner_client
            .buckets()
            .change(users.versioned.directory, BucketChange::Versioning(Versioning::Enabled))
            .await?;
        for key in &users.keys()? {
            users.begin_history(key);
        }
        users.set_up_vault().await?;
        users.set_up_provider().await?;
        Ok(users)
    }

    /// Revokes an access key and removes a person, each with a temporary key.
    pub async fn revoke_credentials(&self, random: &mut Random) -> Verdict {
        self.revoke_key(&self.gateways[0]).await?;
        self.remove_person(&self.gateways[0], random).await
    }

    /// Runs all users until `gate` stops the work.
    ///
    /// No request is in flight while the gate is closed, so a metadata recovery loses no
    /// acknowledged change. `pause` is the maximum time between two steps of a user.
    pub async fn run(
        &self,
        mut random: Random,
        gate: &WorkGate,
        pause: Duration,
        faults: Faults,
    ) -> Verdict {
        self.expects_faults.set(faults == Faults::Expected);

        // Start one user per gateway, and the administrator (`None`).
        let users = self.gateways.iter().map(Some).chain([None]).map(|gateway| {
            let mut random = random.fork();
            gate.work(async move {
                loop {
                    gate.rest(Duration::from_millis(random.within(0..=pause.as_millis() as u64)))
                        .await;
                    if gate.is_over.get() {
                        return Verdict::Ok(());
                    }

                    let step = async {
                        match gateway {
                            Some(gateway) => self.serve(gateway, &mut random).await,
                            None => {
                                self.admin
                                    .process()
                                    .run(Box::pin(self.administer(&mut random)))
                                    .await
                            }
                        }
                    };
                    let hang = |_| Failure::liveness(OPERATIONS_END, "a step of an S3 user hangs");
                    timeout(STEP_TIMEOUT, step).await.map_err(hang)??;
                }
            })
        });

        let outcome = try_join_all(users).await.map(drop);
        self.expects_faults.set(false);
        outcome
    }

    /// Makes each kind of request, reads everything, and aborts all multipart uploads.
    ///
    /// No fault may be active.
    pub async fn finish(&self, random: &mut Random) -> Verdict {
        let client = self.client();
        let keys = self.keys()?;
        for key in &keys {
            self.get(&client, key).await?;
        }

        // Use one key of the plain bucket and one of the versioned bucket.
        for key in [&keys[0], &keys[KEYS.len()]] {
            self.put_conditionally(&client, key, random).await?;
            self.upload_parts(&client, key, Ending::Complete, random).await?;
            self.copy(&client, key, &keys[1]).await?;
            self.delete(&client, key).await?;
            self.get(&client, key).await?;
        }

        self.check_versions(&client).await?;
        self.check_vault().await?;
        self.use_revoked_keys(&self.gateways[0], usize::MAX).await?;
        self.leave_scope(&self.gateways[0], random).await?;
        self.abort_uploads(&client).await?;
        // Unmount.
        self.mount.lock().await.take();

        let summary = linearizability::check(&self.history)
            .map_err(|error| Failure::correctness(OBJECTS_ARE_LINEARIZABLE, error))?;
        self.shared.tally.checked(OBJECTS_ARE_LINEARIZABLE, summary.operations);
        Ok(())
    }

    /// Runs one step through a gateway, and sometimes kills and restarts the gateway midway.
    async fn serve(&self, gateway: &Gateway, random: &mut Random) -> Verdict {
        if !random.chance(KILL_PPM) {
            return Box::pin(self.step(gateway, random)).await;
        }

        let kill_delay = Duration::from_millis(random.within(1..=60));
        let mut step = Box::pin(self.step(gateway, random));
        // A step that is still running at the kill has no result to check.
        let outcome = timeout(kill_delay, &mut step).await.unwrap_or(Ok(()));

        // Kill the gateway before dropping the step, so that the drop cannot abort the step's
        // upload.
        gateway.kill();
        drop(step);
        self.shared.tally.fault("gateway-killed");

        gateway.boot().and(outcome)
    }

    /// Runs one random S3 operation as the owner.
    async fn step(&self, gateway: &Gateway, random: &mut Random) -> Verdict {
        let client = &gateway.signed_by(&self.some_key(gateway, &self.signer, random).await?);
        let keys = self.keys()?;
        let key = &keys[random.index(keys.len())];
        let copy_source = &keys[random.index(keys.len())];

        match random.within(0..=99) {
            0..=14 => self.put(client, key, random).await,
            15..=29 => self.put_conditionally(client, key, random).await,
            30..=49 => self.get(client, key).await.map(drop),
            50..=57 => self.copy(client, copy_source, key).await,
            58..=67 => self.delete(client, key).await,
            68..=79 => {
                self.upload_parts(client, key, Ending::ALL[random.index(Ending::ALL.len())], random)
                    .await
            }
            80..=84 => self.check_some_version(client, random).await,
            85..=89 => self.delete_old_version(client, random).await,
            90..=92 => self.lock_version(client, random).await,
            93..=95 => self.attack_some_version(client, &Attack::OF_THIEF, random).await,
            96 => self.leave_scope(gateway, random).await,
            97 => self.revoke_key(gateway).await,
            98 => self.remove_person(gateway, random).await,
            _ => self.use_revoked_keys(gateway, 2).await,
        }
    }

    /// Runs one random operation as the administrator, with the plain client or the mount.
    async fn administer(&self, random: &mut Random) -> Verdict {
        let keys = self.keys()?;
        let key = &keys[random.index(keys.len())];

        match random.within(0..=99) {
            0..=14 => self.upload(key, random).await,
            15..=29 => self.download(key).await,
            30..=39 => self.unlink(key).await,
            // Pick any key of the versioned bucket except the last, because the mount does not
            // create missing directories.
            40..=69 => {
                self.use_mount(&keys[KEYS.len() + random.index(KEYS.len() - 1)], random).await
            }
            _ => self.attack_some_version(self.admin.client(), &Attack::OF_ADMIN, random).await,
        }
    }

    /// Returns a client that acts as the owner through the first gateway.
    fn client(&self) -> Client {
        self.gateways[0].signed_by(&self.signer)
    }

    /// Returns the plain bucket's keys, followed by the versioned bucket's keys.
    fn keys(&self) -> Result<Vec<Key>, AnyError> {
        [&self.plain, &self.versioned]
            .into_iter()
            .flat_map(|bucket| KEYS.map(|key| Key::new(bucket, key)))
            .collect()
    }

    /// Counts and traces the result of a request. Returns `None` if a fault can explain its error.
    fn record_result<T>(
        &self,
        operation: &'static str,
        subject: impl Display,
        result: Result<T, impl Display>,
    ) -> Result<Option<T>, AnyError> {
        self.shared.tally.operation(operation, if result.is_ok() { "done" } else { "unknown" });

        match result {
            Ok(value) => {
                self.shared.trace.record(operation, format_args!("{subject}: done"));
                Ok(Some(value))
            }
            Err(error) if self.expects_faults.get() => {
                self.shared.trace.record(
                    operation,
                    format_args!("{subject}: {}", error.to_string().replace('\n', "; ")),
                );
                Ok(None)
            }
            Err(error) => Err(Failure::liveness(
                WORKS_AFTER_FAULTS,
                format!("{operation} of {subject}: {error}"),
            )
            .into()),
        }
    }
}
