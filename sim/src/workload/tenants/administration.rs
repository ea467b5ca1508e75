//! The administrator of the tenants: changes grants, groups, quotas and the places of rooms, and locks the guest out.
//!
//! It repeats each request with the same key until it is acknowledged. So the policy has one order of versions under all faults.

use super::model::{AREAS, Directory, Policy, ROOMS};
use super::secret::SecretName;
use super::{Crowd, GUEST, INTRUDER, LockOut, OWNER, QUOTAS_HOLD, TENANTS, Tenants, USAGE_MATCHES_LISTINGS};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::random_run::WORKS_AFTER_FAULTS;
use crate::world::random::Random;
use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use dfs_core::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AddUser, ChangeGrant, EVERYONE, ExchangeNames, FilePath, FileTarget, MakeDirectory, OBSERVERS, Once, Principal,
    Quota, QuotaAmount, Right, Rights, SetMembership, SetQuota, ShowUsage,
};
use dfs_transport::exchange::CallError;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const GROUPS: [&str; 2] = ["team", OBSERVERS];

/// Number of grants besides those of the owner. With these, a user has a given right in about half of the rooms.
const GRANTS: usize = 7;

/// The limits of a room. Tenants often reach them.
const ROOM_BYTES: RangeInclusive<u64> = 4_000..=16_000;
const ROOM_FILES: RangeInclusive<u64> = 2..=10;

/// Maximum time for a request of the administrator. It is longer than a round of faults.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(240);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Tenants<'_> {
    pub(super) async fn set_up(&mut self, random: &mut Random) -> Verdict {
        for name in TENANTS {
            self.execute(AddUser { name: name.to_owned(), home: None }).await?;
        }
        for area in 0..AREAS {
            self.areas[area] = self.make_directory(SecretName::Area(area).component()).await?;
            self.set_grant(Directory::Area(area), Principal::User(OWNER.to_owned()), Rights::ALL).await?;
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

    /// Does one random thing.
    pub(super) async fn administer(&self, random: &mut Random, rare_ppm: u32) -> Verdict {
        if random.chance(rare_ppm) {
            self.crowd(Crowd::ALL[random.index(Crowd::ALL.len())]).await?;
        }
        if random.chance(rare_ppm) {
            let how = if random.chance(500_000) { LockOut::RemoveUser } else { LockOut::RevokeKey };
            self.lock_out(how, random).await?;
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

    /// Checks that a room has not grown beyond its quota since that was set.
    pub(super) async fn check_ceiling(&self, room: usize) -> Verdict {
        let (used, ceiling) = (self.used(self.rooms[room]).await?, self.ceilings.borrow()[room]);
        self.shared.tally.checked(QUOTAS_HOLD, 1);
        if used.bytes > ceiling.bytes || used.files > ceiling.files {
            return Err(Failure::correctness(QUOTAS_HOLD, format!("room {room} has {used:?} of {ceiling:?}")).into());
        }
        Ok(())
    }

    /// Compares the usage of each area with its listing. The tenants must be idle.
    pub(super) async fn check_usage(&self) -> Verdict {
        for area in 0..AREAS {
            let mut listing = self.admin.client().tree().list(SecretName::Area(area).component().prefix());
            let mut listed = QuotaAmount { bytes: 0, files: (ROOMS / AREAS) as u64 };
            while let Some(file) = listing.next().await? {
                listed = QuotaAmount { bytes: listed.bytes + file.stored_bytes, files: listed.files + 1 };
            }
            let used = self.used(self.areas[area]).await?;
            self.shared.tally.checked(USAGE_MATCHES_LISTINGS, 1);
            if used != listed {
                let detail = format!("area {area} uses {used:?}, and its listing has {listed:?}");
                return Err(Failure::correctness(USAGE_MATCHES_LISTINGS, detail).into());
            }
        }
        Ok(())
    }

    pub(super) async fn make_directory(&self, name: FileName) -> Result<InodeId, AnyError> {
        let request = MakeDirectory { path: name.into(), attributes: FileTime(0).into(), is_exclusive: true };
        Ok(self.execute(request).await?.inode)
    }

    /// Has a change executed exactly once.
    pub(super) async fn execute<R, T>(&self, request: R) -> Result<T, AnyError>
    where
        Once<R>: Request<Reply = T>,
    {
        let request = self.insist(async || self.admin.new_key().await).await?.of(request);
        self.insist(async || self.admin.ask(&request).await.map_err(|rejection| rejection.error)).await
    }

    /// Adds or changes a grant, or revokes one if there are enough.
    async fn change_grant(&self, random: &mut Random) -> Verdict {
        let policy = self.policy();
        let others: Vec<_> = policy.grants.keys().filter(|(_, principal)| principal.name() != OWNER).collect();
        if let Some((directory, principal)) = random.pick(&others).filter(|_| others.len() >= GRANTS) {
            return self.set_grant(*directory, principal.clone(), Rights::NONE).await;
        }
        let directory = match random.index(AREAS + ROOMS) {
            area @ ..AREAS => Directory::Area(area),
            other => Directory::Room(other - AREAS),
        };
        let principal = match random.within(0..=5) {
            0 => Principal::Group(EVERYONE.to_owned()),
            1 => Principal::Group(GROUPS[random.index(GROUPS.len())].to_owned()),
            _ => Principal::User(self.other_user(random).to_owned()),
        };
        let rights = Right::ALL.into_iter().filter(|_| random.chance(600_000));
        self.set_grant(directory, principal, rights.fold(Rights::NONE, |all, right| all | right.into())).await
    }

    pub(super) async fn set_grant(&self, directory: Directory, principal: Principal, added: Rights) -> Verdict {
        let mut next = self.policy();
        next.grants.insert((directory, principal.clone()), added);
        next.grants.retain(|_, rights| !rights.is_empty());
        let directory = FileTarget::Inode(self.id_of(directory));
        self.enact(next, ChangeGrant { directory, principal, added, removed: Rights::ALL.without(added) }).await
    }

    async fn change_group(&self, random: &mut Random) -> Verdict {
        let (mut next, group, user) = (self.policy(), GROUPS[random.index(GROUPS.len())], self.other_user(random));
        let is_member = !next.members.remove(&(group, user));
        next.members.extend(is_member.then_some((group, user)));
        self.enact(next, SetMembership { group: group.to_owned(), users: vec![user.to_owned()], is_member }).await
    }

    async fn swap_rooms(&self, random: &mut Random) -> Verdict {
        let (mut next, first) = (self.policy(), random.index(ROOMS));
        let second = (first + 1 + random.index(ROOMS - 1)) % ROOMS;
        next.slots.swap(first, second);
        let paths = [first, second].map(|slot| FilePath::from(SecretName::of_slot(slot)));
        self.enact(next, ExchangeNames { paths, expected: None }).await
    }

    /// Sets the limits of a room, maybe below its usage.
    async fn change_quota(&self, room: usize, random: &mut Random) -> Verdict {
        self.check_ceiling(room).await?;
        let (bytes, files) = (random.within(ROOM_BYTES), random.within(ROOM_FILES));
        let change = Quota { bytes: Some(bytes), files: Some(files) }.into();
        self.execute(SetQuota { target: FileTarget::Inode(self.rooms[room]), change }).await?;
        let used = self.used(self.rooms[room]).await?;
        self.ceilings.borrow_mut()[room] = QuotaAmount { bytes: bytes.max(used.bytes), files: files.max(used.files) };
        Ok(())
    }

    /// Returns the guest or the intruder. No request can name a removed user.
    fn other_user(&self, random: &mut Random) -> &'static str {
        if random.chance(500_000) && self.policy().locked_out.is_none() { GUEST } else { INTRUDER }
    }

    pub(super) fn policy(&self) -> Policy {
        self.model.borrow().policy.current().clone()
    }

    /// Sends the request that changes the policy to `next`.
    pub(super) async fn enact<R: std::fmt::Debug>(&self, next: Policy, request: R) -> Verdict
    where
        Once<R>: Request,
    {
        self.shared.trace.record("policy", format_args!("{request:?}"));
        self.model.borrow_mut().policy.propose(next.clone());
        self.execute(request).await?;
        self.model.borrow_mut().policy.confirm(next);
        self.shared.trace.record("policy", format_args!("acknowledged"));
        self.shared.tally.operation("policy", "done");
        Ok(())
    }

    async fn used(&self, directory: InodeId) -> Result<QuotaAmount, AnyError> {
        let request = ShowUsage { target: FileTarget::Inode(directory) };
        let usage = self.insist(async || self.admin.ask(&request).await.map_err(|it| it.error)).await?.usage;
        Ok(QuotaAmount { bytes: usage.stored_bytes, files: usage.files + usage.directories })
    }

    /// Repeats a call until it succeeds.
    async fn insist<T>(&self, call: impl AsyncFn() -> Result<T, CallError>) -> Result<T, AnyError> {
        let began = Instant::now();
        loop {
            match call().await {
                Ok(reply) => return Ok(reply),
                Err(error) if began.elapsed() > REQUEST_TIMEOUT => {
                    let detail = format!("a request of the tenants' administrator keeps failing: {error}");
                    return Err(Failure::liveness(WORKS_AFTER_FAULTS, detail).into());
                }
                Err(error) => self.shared.trace.record("policy", format_args!("{error}")),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
