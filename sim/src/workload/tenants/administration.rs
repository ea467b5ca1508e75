//! The tenants' administrator, who changes grants, groups and quotas, and swaps directories.
//!
//! It retries each request with the same request key until it is acknowledged. The policy's
//! versions therefore have a known order, even under faults.

use super::model::{AREAS, Directory, Policy, ROOMS};
use super::secret::SecretName;
use super::{
    GUEST, INTRUDER, LockOut, OWNER, QUOTAS_HOLD, TENANTS, Tenants, USAGE_MATCHES_LISTINGS,
    UploadBurst,
};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::random_run::WORKS_AFTER_FAULTS;
use crate::world::random::Random;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AddUser, ChangeGrant, EVERYONE, ExchangeNames, FilePath, FileTarget, MakeDirectory, OBSERVERS,
    Once, Principal, Quota, QuotaAmount, Right, Rights, SetMembership, SetQuota, ShowUsage,
};
use dfs_transport::exchange::CallError;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const GROUPS: [&str; 2] = ["team", OBSERVERS];

/// Number of grants in addition to the owner's. With this many, a user has any given right in about
/// half of the subdirectories.
const GRANTS: usize = 7;

/// The range of a subdirectory's byte quota. It is low enough that tenants often reach it.
const ROOM_BYTES: RangeInclusive<u64> = 4_000..=16_000;
const ROOM_FILES: RangeInclusive<u64> = 2..=10;

/// How long the administrator retries a request. It outlasts a round of faults.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(240);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Tenants<'_> {
    /// Creates the users, the top-level directories (areas), their subdirectories (rooms), and the
    /// initial quotas and grants.
    pub(super) async fn set_up(&mut self, random: &mut Random) -> Verdict {
        for name in TENANTS {
            self.execute(AddUser { name: name.to_owned(), ..AddUser::default() }).await?;
        }

        for area in 0..AREAS {
            self.areas[area] = self.make_directory(SecretName::Area(area).component()).await?;
            self.set_grant(Directory::Area(area), Principal::User(OWNER.to_owned()), Rights::ALL)
                .await?;
        }

        for room in 0..ROOMS {
            self.rooms[room] = self.make_directory(SecretName::of_slot(room)).await?;
            self.change_quota(room, random).await?;
        }

        for _ in 0..GRANTS {
            self.change_grant(random).await?;
        }
        Ok(())
    }

    /// Changes a random grant, group, directory location or quota, or checks a quota.
    ///
    /// Before that, it may start a burst of uploads or lock a user out, each with a probability of
    /// `rare_ppm` parts per million.
    pub(super) async fn administer(&self, random: &mut Random, rare_ppm: u32) -> Verdict {
        if random.chance(rare_ppm) {
            self.run_upload_burst(UploadBurst::ALL[random.index(UploadBurst::ALL.len())]).await?;
        }
        if random.chance(rare_ppm) {
            let method =
                if random.chance(500_000) { LockOut::RemoveUser } else { LockOut::RevokeKey };
            self.lock_out(method, random).await?;
        }

        let room = random.index(ROOMS);
        match random.within(0..=9) {
            0..=4 => self.change_grant(random).await,
            5 => self.change_group(random).await,
            6 => self.swap_rooms(random).await,
            7 => self.change_quota(room, random).await,
            _ => self.check_ceiling(room).await,
        }
    }

    /// Checks that the subdirectory `room` has not grown beyond its quota since the quota was set.
    pub(super) async fn check_ceiling(&self, room: usize) -> Verdict {
        let usage = self.quota_usage(self.rooms[room]).await?;
        // The ceiling is the quota, or the usage when the quota was set, whichever is higher.
        let ceiling = self.ceilings.borrow()[room];

        self.shared.tally.checked(QUOTAS_HOLD, 1);
        if usage.bytes > ceiling.bytes || usage.files > ceiling.files {
            return Err(Failure::correctness(
                QUOTAS_HOLD,
                format!("room {room} has {usage:?} of {ceiling:?}"),
            )
            .into());
        }
        Ok(())
    }

    /// Compares the usage of each top-level directory (area) with its listing. The tenants must be
    /// idle.
    pub(super) async fn check_usage(&self) -> Verdict {
        for area in 0..AREAS {
            let mut listing =
                self.admin.client().tree().list(SecretName::Area(area).component().prefix());
            // The area's subdirectories count as files too.
            let mut listing_total = QuotaAmount { bytes: 0, files: (ROOMS / AREAS) as u64 };
            while let Some(file) = listing.next().await? {
                listing_total = QuotaAmount {
                    bytes: listing_total.bytes + file.stored_bytes,
                    files: listing_total.files + 1,
                };
            }

            let usage = self.quota_usage(self.areas[area]).await?;
            self.shared.tally.checked(USAGE_MATCHES_LISTINGS, 1);
            if usage != listing_total {
                let detail =
                    format!("area {area} uses {usage:?}, and its listing has {listing_total:?}");
                return Err(Failure::correctness(USAGE_MATCHES_LISTINGS, detail).into());
            }
        }
        Ok(())
    }

    pub(super) async fn make_directory(&self, name: FileName) -> Result<InodeId, AnyError> {
        let request =
            MakeDirectory { path: name.into(), attributes: FileTime(0).into(), is_exclusive: true };
        Ok(self.execute(request).await?.inode)
    }

    /// Executes a change exactly once, retrying until it is acknowledged.
    pub(super) async fn execute<R, T>(&self, request: R) -> Result<T, AnyError>
    where
        Once<R>: Request<Reply = T>,
    {
        // Attach one idempotency key to the request, and reuse it for every retry.
        let request = self
            .retry_until_success(async || self.admin.new_request_key().await)
            .await?
            .of(request);
        self.retry_until_success(async || {
            self.admin.ask(&request).await.map_err(|rejection| rejection.error)
        })
        .await
    }

    /// Sets a random grant on a test directory, or revokes one if there are [`GRANTS`] already.
    async fn change_grant(&self, random: &mut Random) -> Verdict {
        let policy = self.policy();
        let revocable_grants: Vec<_> =
            policy.grants.keys().filter(|(_, principal)| principal.name() != OWNER).collect();
        if let Some((directory, principal)) = random.pick(&revocable_grants)
            && revocable_grants.len() >= GRANTS
        {
            return self.set_grant(*directory, principal.clone(), Rights::NONE).await;
        }

        // Pick a top-level directory (area) or a subdirectory (room).
        let directory = match random.index(AREAS + ROOMS) {
            area @ ..AREAS => Directory::Area(area),
            other => Directory::Room(other - AREAS),
        };
        let principal = match random.within(0..=5) {
            0 => Principal::Group(EVERYONE.to_owned()),
            1 => Principal::Group(GROUPS[random.index(GROUPS.len())].to_owned()),
            _ => Principal::User(self.other_user(random).to_owned()),
        };

        let mut rights = Rights::NONE;
        for right in Right::ALL {
            if random.chance(600_000) {
                rights = rights | right.into();
            }
        }

        // Drop the rights that cannot be granted without one that was not drawn.
        self.set_grant(directory, principal, rights.revoke(Rights::NONE)).await
    }

    /// Sets a principal's rights on a directory to exactly `added`.
    pub(super) async fn set_grant(
        &self,
        directory: Directory,
        principal: Principal,
        added: Rights,
    ) -> Verdict {
        let mut policy = self.policy();
        policy.grants.insert((directory, principal.clone()), added);
        policy.grants.retain(|_, rights| !rights.is_empty());

        let directory = FileTarget::Inode(self.id_of(directory));
        self.change_policy(
            policy,
            ChangeGrant { directory, principal, added, removed: Rights::ALL.without(added) },
        )
        .await
    }

    /// Toggles a random user's membership in a random group.
    async fn change_group(&self, random: &mut Random) -> Verdict {
        let mut policy = self.policy();
        let group = GROUPS[random.index(GROUPS.len())];
        let user = self.other_user(random);

        let is_member = !policy.members.remove(&(group, user));
        if is_member {
            policy.members.insert((group, user));
        }

        self.change_policy(
            policy,
            SetMembership { group: group.to_owned(), users: vec![user.to_owned()], is_member },
        )
        .await
    }

    /// Exchanges the paths (slots) of two random test subdirectories (rooms).
    async fn swap_rooms(&self, random: &mut Random) -> Verdict {
        let mut policy = self.policy();
        let first = random.index(ROOMS);
        // Pick a second slot that differs from the first.
        let second = (first + 1 + random.index(ROOMS - 1)) % ROOMS;
        policy.slots.swap(first, second);

        let paths = [first, second].map(|slot| FilePath::from(SecretName::of_slot(slot)));
        self.change_policy(policy, ExchangeNames { paths, expected: None }).await
    }

    /// Gives the subdirectory `room` a random quota, which may be below its current usage.
    async fn change_quota(&self, room: usize, random: &mut Random) -> Verdict {
        // Check the old quota one last time.
        self.check_ceiling(room).await?;

        let bytes = random.within(ROOM_BYTES);
        let files = random.within(ROOM_FILES);
        let change = Quota { bytes: Some(bytes), files: Some(files) }.into();
        self.execute(SetQuota { target: FileTarget::Inode(self.rooms[room]), change }).await?;

        // Usage that already exceeds the new quota may stay, but must not grow.
        let usage = self.quota_usage(self.rooms[room]).await?;
        self.ceilings.borrow_mut()[room] =
            QuotaAmount { bytes: bytes.max(usage.bytes), files: files.max(usage.files) };
        Ok(())
    }

    /// Picks the guest or the intruder. Once the guest is locked out, always picks the intruder,
    /// because requests cannot name a removed user.
    fn other_user(&self, random: &mut Random) -> &'static str {
        if random.chance(500_000) && self.policy().locked_out.is_none() { GUEST } else { INTRUDER }
    }

    pub(super) fn policy(&self) -> Policy {
        self.model.borrow().policy.current().clone()
    }

    /// Executes `request`, and records in the model that it changes the policy to `new_policy`.
    pub(super) async fn change_policy<R: std::fmt::Debug>(
        &self,
        new_policy: Policy,
        request: R,
    ) -> Verdict
    where
        Once<R>: Request,
    {
        self.shared.trace.record("policy", format_args!("{request:?}"));

        // Until the acknowledgement, the model accepts both the old and the new policy.
        self.model.borrow_mut().policy.propose(new_policy.clone());
        self.execute(request).await?;
        self.model.borrow_mut().policy.confirm(new_policy);

        self.shared.trace.record("policy", format_args!("acknowledged"));
        self.shared.tally.operation("policy", "done");
        Ok(())
    }

    /// Returns a directory's usage as a quota counts it.
    async fn quota_usage(&self, directory: InodeId) -> Result<QuotaAmount, AnyError> {
        let request = ShowUsage { target: FileTarget::Inode(directory) };
        let usage = self
            .retry_until_success(async || {
                self.admin.ask(&request).await.map_err(|rejection| rejection.error)
            })
            .await?
            .usage;
        Ok(QuotaAmount { bytes: usage.stored_bytes, files: usage.files + usage.directories })
    }

    /// Retries a call until it succeeds, for at most [`REQUEST_TIMEOUT`].
    async fn retry_until_success<T>(
        &self,
        call: impl AsyncFn() -> Result<T, CallError>,
    ) -> Result<T, AnyError> {
        let start = Instant::now();
        loop {
            match call().await {
                Ok(reply) => return Ok(reply),
                Err(error) if start.elapsed() > REQUEST_TIMEOUT => {
                    let detail =
                        format!("a request of the tenants' administrator keeps failing: {error}");
                    return Err(Failure::liveness(WORKS_AFTER_FAULTS, detail).into());
                }
                Err(error) => self.shared.trace.record("policy", format_args!("{error}")),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
