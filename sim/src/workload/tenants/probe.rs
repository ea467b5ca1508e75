//! Probes: requests with which a tenant tries to read or change other users' data.
//!
//! The changes do not affect anything that the model tracks, even when they are allowed.

use super::NAMES_STAY_SECRET;
use super::file::number_of;
use super::model::{AREAS, Need, ROOMS, Subject, area_of_slot};
use super::secret::SecretName;
use super::tenant::Tenant;
use crate::check::verdict::{Failure, Verdict};
use crate::workload::tenants::file::Pick;
use crate::world::random::Random;
use dfs_core::types::id::{GroupIndex, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::Right::{List, ListHistory, Manage, Read, Write};
use dfs_core::wire::metadata::{
    AttributeChange, ChangeGrant, Commit, CommitMode, CommitTarget, EVERYONE, EndSession,
    ExchangeNames, Expect, FilePath, FileTarget, LimitChange, ListClaims, ListDegradedFiles,
    ListDeleted, ListEntry, ListEvents, ListExtents, ListFiles, ListGrants, ListLevel, ListQuotas,
    ListUploads, ListUsage, ListUsers, LocateGroups, Lock, LockKind, LockMode, OpenEntry,
    OpenSession, OpenedEntry, Principal, Purge, QuotaChange, ReadBackup, Rights, SetAttributes,
    SetClaim, SetQuota, ShowGrants, ShowUsage, StatFile,
};
use tokio::time::Instant;

/// Maximum number of entries on a page.
pub const PAGE: u32 = 20;

/// Maximum distance between a guessed id and a known one.
const GUESS_DISTANCE: u64 = 8;

impl Tenant<'_> {
    /// Sends a random query by path for a test subdirectory or a file in it, and checks the answer.
    pub async fn look_by_name(self, random: &mut Random) -> Verdict {
        // A slot is one of the fixed paths, and a room is the subdirectory that is currently there.
        let slot = random.index(ROOMS);
        let directory = SecretName::of_slot(slot);
        let subject = Subject::Slot(slot);

        // Use a file that is in this directory, or else file 0, which probably is not.
        let room = self.all.model.borrow().policy.current().slots[slot];
        let file = match self.pick_located_file(random, Pick::Live) {
            Some((file, file_room)) if file_room == room => file.number,
            _ => 0,
        };
        let target =
            FileTarget::from(directory.join(SecretName::File(file).component().as_bytes())?);
        let prefix = directory.prefix();
        let needs_list = [subject.with(List)];

        // `ask` checks each answer against the rights listed, so the replies can be dropped.
        match random.within(0..=6) {
            0 => drop(self.ask(&StatFile { target }, &[subject.with_any()]).await?),
            1 => self.open(target, subject).await?,
            2 => {
                drop(self.ask(&ListFiles { prefix, after: None, limit: PAGE }, &needs_list).await?)
            }
            3 => drop(
                self.ask(
                    &ListLevel { start: InodeId::ROOT, prefix, after: None, limit: PAGE },
                    &needs_list,
                )
                .await?,
            ),
            4 => drop(self.ask(&ShowUsage { target: directory.into() }, &needs_list).await?),
            _ => drop(
                self.ask(
                    &ListDeleted { prefix, whole_name: false, after: None, limit: PAGE },
                    &[subject.with(ListHistory)],
                )
                .await?,
            ),
        }
        Ok(())
    }

    /// Sends a random query by inode id for a file or a test subdirectory (room), and checks the
    /// answer.
    pub async fn look_by_id(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let subject = file.subject();
        let info = &file.info;
        let room = random.index(ROOMS);
        let start = self.all.rooms[room];
        let needs_read = [subject.with(Read)];

        // `ask` checks each answer against the rights listed, so the replies can be dropped.
        match (random.within(0..=6), info.blob) {
            (0, _) => self.open(file.target(), subject).await?,
            (1, _) => {
                self.open(FileTarget::Revision(info.revision()), Subject::File(file.number)).await?
            }
            (2, Some(blob)) => drop(
                self.ask(
                    &LocateGroups { inode: info.inode, blob, first: GroupIndex(0), limit: 1 },
                    &needs_read,
                )
                .await?,
            ),
            (2 | 3, _) => drop(
                self.ask(
                    &ListExtents { revision: info.revision(), span: (0..info.size).into() },
                    &needs_read,
                )
                .await?,
            ),
            (4, _) => {
                let request =
                    ListLevel { start, prefix: NameBytes::default(), after: None, limit: PAGE };
                drop(self.ask(&request, &[Subject::Room(room).with(List)]).await?);
            }
            (5, _) => {
                let request = ShowGrants { target: FileTarget::Inode(start), skipped: 0 };
                drop(self.ask(&request, &[Subject::Room(room).with_any()]).await?);
            }
            _ => drop(self.ask(&StatFile { target: file.target() }, &[subject.with_any()]).await?),
        }
        Ok(())
    }

    /// Opens an inode id close to a known one. Such an id often belongs to an administrator's file.
    pub async fn guess_id(self, random: &mut Random) -> Verdict {
        let known_id = match self.any_file(random) {
            Some(file) if random.chance(800_000) => file.info.inode,
            _ => self.all.rooms[0],
        };
        let id = InodeId(
            (known_id.0 + random.within(0..=2 * GUESS_DISTANCE)).saturating_sub(GUESS_DISTANCE),
        );

        let start = Instant::now();
        let Ok(opened) = self.ask(&OpenEntry { target: FileTarget::Inode(id) }, &[]).await? else {
            return Ok(());
        };

        // Identify what was opened. Anything that the model does not know belongs to an
        // administrator.
        let position_in = |ids: &[InodeId]| ids.iter().position(|other| *other == id);
        let subject = match &opened.entry {
            Some(ListEntry::File(info)) => number_of(info).map(Subject::OpenFile),
            Some(ListEntry::Directory(_)) if id != InodeId::ROOT => position_in(&self.all.rooms)
                .map(Subject::Room)
                .or(position_in(&self.all.areas).map(Subject::Within)),
            _ => return Ok(()),
        };
        Ok(self.judge_opened(start, &opened, subject.unwrap_or(Subject::Cluster))?)
    }

    /// Requests a listing or report that the cluster must filter by the user's rights.
    pub async fn probe_listing(self, random: &mut Random) -> Verdict {
        let area = random.index(AREAS);
        let prefix = if random.chance(500_000) {
            SecretName::Area(area).component().prefix()
        } else {
            "".into()
        };
        let directory = self.all.areas[area];
        let needs_admin = [Subject::Cluster.with(List)];

        // `ask` takes the rights that the request needs. Even with none, it checks the reply for
        // leaked names.
        match random.within(0..=10) {
            0 => drop(self.ask(&ListFiles { prefix, after: None, limit: PAGE }, &[]).await?),
            1 => drop(
                self.ask(
                    &ListLevel { start: InodeId::ROOT, prefix, after: None, limit: PAGE },
                    &[],
                )
                .await?,
            ),
            2 | 3 => drop(
                self.ask(&ListDeleted { prefix, whole_name: false, after: None, limit: PAGE }, &[])
                    .await?,
            ),
            4 => drop(self.ask(&ListUploads { prefix, after: None, limit: PAGE }, &[]).await?),
            5 => drop(self.ask(&ListQuotas { after: None }, &[]).await?),
            6 => drop(
                self.ask(&ListUsage { directory, after: None }, &[Subject::Area(area).with(List)])
                    .await?,
            ),
            7 => {
                let principals = [
                    Principal::User(super::OWNER.to_owned()),
                    Principal::Group(EVERYONE.to_owned()),
                ];
                let principal = principals[random.index(principals.len())].clone();
                drop(self.ask(&ListGrants { principal, after: None }, &[]).await?);
            }
            8 => drop(self.ask(&ListEvents { first: random.within(0..=100) }, &[]).await?),
            9 => drop(self.ask(&ListDegradedFiles {}, &[]).await?),
            _ if random.chance(500_000) => {
                drop(self.ask(&ListUsers { after: None }, &needs_admin).await?)
            }
            _ => drop(self.ask(&ReadBackup { position: None }, &needs_admin).await?),
        }
        Ok(())
    }

    /// Sends a request that changes nothing important, or takes a lock, to test its access check.
    ///
    /// Most of these need the right `write` or `manage`: on a file, a subdirectory (room, or slot
    /// by path) or a top-level directory (area).
    pub async fn probe_change(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let slot = random.index(ROOMS);
        let room = random.index(ROOMS);
        let needs_write = [file.subject().with(Write)];
        let name = SecretName::of_slot(slot);
        let area = Subject::Area(area_of_slot(slot));

        match random.within(0..=7) {
            0 => {
                // Edit the file without changing any range.
                let whole: Commit = Commit::whole(
                    CommitTarget::Inode(file.info.inode),
                    Expect::Any,
                    file.info.size,
                );
                drop(
                    self.change(
                        Commit { mode: CommitMode::InPlace, ranges: Vec::new(), ..whole },
                        &needs_write,
                    )
                    .await?,
                );
            }
            1 => drop(self.change(touch(file.target()), &needs_write).await?),
            2 => {
                // Revoke the rights of a user who has none.
                let directory = FileTarget::Inode(self.all.rooms[room]);
                let principal = Principal::User("eve".into());
                let request =
                    ChangeGrant { directory, principal, added: Rights::NONE, removed: Rights::ALL };
                drop(self.change(request, &[Subject::Room(room).with(Manage)]).await?);
            }
            3 => {
                let change = QuotaChange { bytes: LimitChange::Keep, files: LimitChange::Keep };
                drop(
                    self.change(SetQuota { target: name.into(), change }, &[area.with(Manage)])
                        .await?,
                );
            }
            4 => {
                // Exchange a directory with itself.
                let request = ExchangeNames {
                    paths: [name.clone(), name].map(FilePath::from),
                    expected: None,
                };
                drop(
                    self.change(request, &[Read, Write, Manage].map(|right| area.with(right)))
                        .await?,
                );
            }
            5 => {
                let prefix =
                    (&name.join(SecretName::File(file.number).component().as_bytes())?).into();
                drop(
                    self.change(
                        Purge { prefix, whole_name: true, after: None },
                        &[Subject::Slot(slot).with(Manage)],
                    )
                    .await?,
                );
            }
            6 => self.lock(file.info.inode, LockMode::Shared, file.subject().with(Read)).await?,
            _ => {
                self.lock(file.info.inode, LockMode::Exclusive, file.subject().with(Write)).await?
            }
        }
        Ok(())
    }

    /// Tries to lock a file in a new session, and then ends the session. Only the lock itself
    /// requires a right, `need`.
    async fn lock(self, inode: InodeId, mode: LockMode, need: Need) -> Result<(), Failure> {
        let Ok(session) = self.change(OpenSession { label: self.name.to_owned() }, &[]).await?
        else {
            return Ok(());
        };

        let locks =
            Some(vec![Lock { kind: LockKind::Flock, mode, range: Lock::WHOLE_FILE, process: 1 }]);
        if self.ask(&SetClaim { session, inode, number: 1, locks }, &[need]).await?.is_ok() {
            drop(self.ask(&ListClaims { session, after: None }, &[]).await?);
        }

        self.ask(&EndSession { session }, &[]).await.map(drop)
    }

    /// Opens a file, and checks the reply against the tenant's rights.
    async fn open(self, target: FileTarget, subject: Subject) -> Result<(), Failure> {
        // Opening an id needs no right: without one, the cluster replies as if the id did not
        // exist.
        let needs = if matches!(target, FileTarget::Path(_)) {
            vec![subject.with_any()]
        } else {
            Vec::new()
        };

        let start = Instant::now();
        let Ok(opened) = self.ask(&OpenEntry { target }, &needs).await? else { return Ok(()) };
        self.judge_opened(start, &opened, subject)
    }

    /// Checks that the tenant had some right if it got the entry, and `read` if it got tokens.
    fn judge_opened(
        self,
        start: Instant,
        opened: &OpenedEntry,
        subject: Subject,
    ) -> Result<(), Failure> {
        // `Subject::Cluster` marks an administrator's file, which a tenant must never be able to
        // open.
        let is_admin_only = subject == Subject::Cluster;
        self.expect(NAMES_STAY_SECRET, !is_admin_only, format_args!("has found {opened:?}"))?;

        let mut needs = Vec::new();
        if opened.entry.is_some() {
            needs.push(subject.with_any());
        }
        if !opened.locations.tokens.is_empty() {
            needs.push(subject.with(Read));
        }
        self.require(start, &needs)
    }
}

/// Returns a request that sets the access time of a file.
pub fn touch(target: FileTarget) -> SetAttributes {
    let change = AttributeChange { accessed: Some(FileTime(1)), ..AttributeChange::default() };
    SetAttributes { target, change, owner: None, extended: None }
}
