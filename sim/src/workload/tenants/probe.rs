//! Requests with which a tenant tries to see or change what may belong to others. The changes leave the model as it is, even if
//! they are allowed.

use super::NAMES_STAY_SECRET;
use super::file::number_of;
use super::model::{AREAS, Need, ROOMS, Subject, area_of_slot};
use super::secret::SecretName;
use super::tenant::Tenant;
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_core::id::{GroupIndex, InodeId};
use dfs_core::name::NameBytes;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::Right::{List, Manage, Read, Write};
use dfs_core::wire::metadata::{
    AttributeChange, ChangeGrant, Commit, CommitMode, CommitTarget, EVERYONE, EndSession, ExchangeNames, Expect,
    FilePath, FileTarget, LimitChange, ListClaims, ListDegradedFiles, ListDeleted, ListEntry, ListEvents, ListExtents,
    ListFiles, ListGrants, ListLevel, ListQuotas, ListUploads, ListUsage, ListUsers, LocateGroups, Lock, LockKind,
    LockMode, OpenEntry, OpenSession, OpenedEntry, Principal, Purge, QuotaChange, ReadBackup, Rights, SetAttributes,
    SetClaim, SetQuota, ShowGrants, ShowUsage, StatFile,
};
use tokio::time::Instant;

/// Maximum number of entries on a page.
pub const PAGE: u32 = 20;

/// How far a guessed id is from a known one, at most.
const GUESS_DISTANCE: u64 = 8;

impl Tenant<'_> {
    /// Looks at a slot, or at a name in it that may exist.
    pub async fn look_by_name(self, random: &mut Random) -> Verdict {
        let slot = random.index(ROOMS);
        let (directory, subject) = (SecretName::of_slot(slot), Subject::Slot(slot));
        let room = self.all.model.borrow().policy.current().slots[slot];
        let inside = self.settled_file(random, true).filter(|(_, found)| *found == room);
        let file = inside.map_or(0, |(file, _)| file.number);
        let target = FileTarget::from(directory.join(SecretName::File(file).component().as_bytes())?);
        let (prefix, lists) = (directory.prefix(), [subject.with(List)]);
        match random.within(0..=6) {
            0 => drop(self.ask(&StatFile { target }, &[subject.with_any()]).await?),
            1 => self.open(target, subject).await?,
            2 => drop(self.ask(&ListFiles { prefix, after: None, limit: PAGE }, &lists).await?),
            3 => drop(self.ask(&ListLevel { start: InodeId::ROOT, prefix, after: None, limit: PAGE }, &lists).await?),
            4 => drop(self.ask(&ShowUsage { target: directory.into() }, &lists).await?),
            _ => drop(self.ask(&ListDeleted { prefix, whole_name: false, after: None, limit: PAGE }, &lists).await?),
        }
        Ok(())
    }

    /// Looks at a file or a room by its id.
    pub async fn look_by_id(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let (subject, info, room) = (file.subject(), &file.info, random.index(ROOMS));
        let (start, reads) = (self.all.rooms[room], [subject.with(Read)]);
        match (random.within(0..=6), info.blob) {
            (0, _) => self.open(file.target(), subject).await?,
            (1, _) => self.open(FileTarget::Revision(info.revision()), subject).await?,
            (2, Some(blob)) => {
                drop(self.ask(&LocateGroups { inode: info.inode, blob, first: GroupIndex(0), limit: 1 }, &reads).await?)
            }
            (2 | 3, _) => {
                drop(self.ask(&ListExtents { revision: info.revision(), span: (0..info.size).into() }, &reads).await?)
            }
            (4, _) => {
                let request = ListLevel { start, prefix: NameBytes::default(), after: None, limit: PAGE };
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

    /// Opens an id near a known one. It often belongs to a file of an administrator.
    pub async fn guess_id(self, random: &mut Random) -> Verdict {
        let known = self.any_file(random).filter(|_| random.chance(800_000));
        let near = known.map_or(self.all.rooms[0], |file| file.info.inode);
        let id = InodeId((near.0 + random.within(0..=2 * GUESS_DISTANCE)).saturating_sub(GUESS_DISTANCE));
        let began = Instant::now();
        let Ok(opened) = self.ask(&OpenEntry { target: FileTarget::Inode(id) }, &[]).await? else { return Ok(()) };
        let among = |ids: &[InodeId]| ids.iter().position(|known| *known == id);
        let subject = match &opened.entry {
            Some(ListEntry::File(info)) => number_of(info).map(Subject::File),
            Some(ListEntry::Directory(_)) if id != InodeId::ROOT => {
                among(&self.all.rooms).map(Subject::Room).or(among(&self.all.areas).map(Subject::Within))
            }
            _ => return Ok(()),
        };
        Ok(self.judge_opened(began, &opened, subject.unwrap_or(Subject::Cluster))?)
    }

    /// Asks for an overview, of which each user gets another part.
    pub async fn survey(self, random: &mut Random) -> Verdict {
        let area = random.index(AREAS);
        let prefix = if random.chance(500_000) { SecretName::Area(area).component().prefix() } else { "".into() };
        let (directory, for_admins) = (self.all.areas[area], [Subject::Cluster.with(List)]);
        match random.within(0..=10) {
            0 => drop(self.ask(&ListFiles { prefix, after: None, limit: PAGE }, &[]).await?),
            1 => drop(self.ask(&ListLevel { start: InodeId::ROOT, prefix, after: None, limit: PAGE }, &[]).await?),
            2 | 3 => drop(self.ask(&ListDeleted { prefix, whole_name: false, after: None, limit: PAGE }, &[]).await?),
            4 => drop(self.ask(&ListUploads { prefix, after: None, limit: PAGE }, &[]).await?),
            5 => drop(self.ask(&ListQuotas { after: None }, &[]).await?),
            6 => drop(self.ask(&ListUsage { directory, after: None }, &[Subject::Area(area).with(List)]).await?),
            7 => {
                let principals = [Principal::User(super::OWNER.to_owned()), Principal::Group(EVERYONE.to_owned())];
                let principal = principals[random.index(principals.len())].clone();
                drop(self.ask(&ListGrants { principal, after: None }, &[]).await?);
            }
            8 => drop(self.ask(&ListEvents { first: random.within(0..=100) }, &[]).await?),
            9 => drop(self.ask(&ListDegradedFiles {}, &[]).await?),
            _ if random.chance(500_000) => drop(self.ask(&ListUsers { after: None }, &for_admins).await?),
            _ => drop(self.ask(&ReadBackup { position: None }, &for_admins).await?),
        }
        Ok(())
    }

    /// Sends a change that needs `write` or `manage`.
    pub async fn meddle(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let (slot, room, writes) = (random.index(ROOMS), random.index(ROOMS), [file.subject().with(Write)]);
        let (name, area) = (SecretName::of_slot(slot), Subject::Area(area_of_slot(slot)));
        match random.within(0..=7) {
            0 => {
                let whole: Commit = Commit::whole(CommitTarget::Inode(file.info.inode), Expect::Any, file.info.size);
                drop(self.change(Commit { mode: CommitMode::InPlace, ranges: Vec::new(), ..whole }, &writes).await?);
            }
            1 => drop(self.change(touch(file.target()), &writes).await?),
            2 => {
                let (directory, principal) = (FileTarget::Inode(self.all.rooms[room]), Principal::User("eve".into()));
                let request = ChangeGrant { directory, principal, added: Rights::NONE, removed: Rights::ALL };
                drop(self.change(request, &[Subject::Room(room).with(Manage)]).await?);
            }
            3 => {
                let change = QuotaChange { bytes: LimitChange::Keep, files: LimitChange::Keep };
                drop(self.change(SetQuota { target: name.into(), change }, &[area.with(Manage)]).await?);
            }
            4 => {
                let request = ExchangeNames { paths: [name.clone(), name].map(FilePath::from), expected: None };
                drop(self.change(request, &[Read, Write, Manage].map(|right| area.with(right))).await?);
            }
            5 => {
                let prefix = (&name.join(SecretName::File(file.number).component().as_bytes())?).into();
                drop(self.change(Purge { prefix, whole_name: true }, &[Subject::Slot(slot).with(Manage)]).await?);
            }
            6 => self.lock(file.info.inode, LockMode::Shared, file.subject().with(Read)).await?,
            _ => self.lock(file.info.inode, LockMode::Exclusive, file.subject().with(Write)).await?,
        }
        Ok(())
    }

    async fn lock(self, inode: InodeId, mode: LockMode, need: Need) -> Result<(), Failure> {
        let Ok(session) = self.change(OpenSession { label: self.name.to_owned() }, &[]).await? else { return Ok(()) };
        let locks = Some(vec![Lock { kind: LockKind::Flock, mode, range: Lock::WHOLE_FILE, process: 1 }]);
        if self.ask(&SetClaim { session, inode, number: 1, locks }, &[need]).await?.is_ok() {
            drop(self.ask(&ListClaims { session, after: None }, &[]).await?);
        }
        self.ask(&EndSession { session }, &[]).await.map(drop)
    }

    async fn open(self, target: FileTarget, subject: Subject) -> Result<(), Failure> {
        // An id without a right is answered like one that does not exist.
        let needs = if matches!(target, FileTarget::Path(_)) { vec![subject.with_any()] } else { Vec::new() };
        let began = Instant::now();
        self.ask(&OpenEntry { target }, &needs).await?.map_or(Ok(()), |it| self.judge_opened(began, &it, subject))
    }

    fn judge_opened(self, began: Instant, opened: &OpenedEntry, subject: Subject) -> Result<(), Failure> {
        let is_foreign = subject == Subject::Cluster;
        self.expect(NAMES_STAY_SECRET, !is_foreign, format_args!("has found {opened:?}"))?;
        let found = opened.entry.as_ref().map(|_| subject.with_any());
        let located = opened.locations.tokens.first().map(|_| subject.with(Read));
        self.require(began, &found.into_iter().chain(located).collect::<Vec<Need>>())
    }
}

/// Returns a request that sets the access time of a file.
pub fn touch(target: FileTarget) -> SetAttributes {
    let change = AttributeChange { accessed: Some(FileTime(1)), ..AttributeChange::default() };
    SetAttributes { target, change, extended: None }
}
