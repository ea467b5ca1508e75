//! Creates, reads, moves, deletes and restores the files of tenants. The bytes of a file never change.

use super::BYTES_STAY_SECRET;
use super::model::{Need, Place, ROOMS, Subject};
use super::secret::SecretName;
use super::tenant::Tenant;
use crate::check::verdict::Verdict;
use crate::workload::checked_user::BYTES_ARE_CORRECT;
use crate::workload::content::Content;
use crate::world::random::Random;
use dfs_client::{DownloadRequest, StageRequest};
use dfs_core::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::Right::{Read, Write};
use dfs_core::wire::metadata::UploadedBytes;
use dfs_core::wire::metadata::{
    Commit, CommitTarget, DeleteFile, Expect, FileAttributes, FileInfo, FilePath, FileTarget, MakeLink, MoveName, Once,
    UploadTarget,
};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const FILE_BYTES: RangeInclusive<u64> = 500..=2_000;

/// The modification time of the file with the number zero. It identifies a file where its name is not shown.
const FIRST_MODIFIED: i64 = 1 << 61;

/// Time after which a tenant gives up a transfer. An upload would wait for minutes while the trash of its room is full.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// A file whose creation was acknowledged.
#[derive(Clone, Debug)]
pub struct StoredFile {
    pub number: usize,
    pub info: FileInfo,
    content: Content,
}

impl StoredFile {
    pub fn subject(&self) -> Subject {
        Subject::File(self.number)
    }

    pub fn target(&self) -> FileTarget {
        FileTarget::Inode(self.info.inode)
    }
}

/// Returns the number of a file, if a tenant has created it.
pub fn number_of(info: &FileInfo) -> Option<usize> {
    usize::try_from(info.attributes.modified.0.checked_sub(FIRST_MODIFIED)?).ok()
}

impl Tenant<'_> {
    /// Uploads a file. Sometimes its bytes are announced for another room than the one that gets them.
    pub async fn upload(self, random: &mut Random) -> Verdict {
        let (room, content) = (random.index(ROOMS), Content::new(random.number(), random.within(FILE_BYTES)));
        let announced = if random.chance(300_000) { random.index(ROOMS) } else { room };
        let (number, target) = self.new_file(room);
        // After a failure, the client opens an upload even for a small file. That is listed with a name of its own.
        let upload = self.all.model.borrow_mut().add_file(Place::unlinked(announced));
        let (request, began) = (StageRequest::new(UploadTarget::Create(self.path(announced, upload))), Instant::now());
        let staging = Box::pin(self.user.client().stage(content.source(), request));
        let Ok(Ok(staged)) = timeout(TRANSFER_TIMEOUT, staging).await else { return Ok(()) };
        let commit = Commit::<()>::whole(target, Expect::Absent, content.length).with_upload(staged.into_bytes());
        // Skip the check for a blob that was prepared ahead: it was granted under the rights for an earlier file.
        if !commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead) {
            self.require(began, &[Subject::Room(announced).with(Write)])?;
        }
        if let Ok(committed) = self.change(commit, &[Subject::Room(room).with(Write)]).await? {
            self.all.files.borrow_mut().push(StoredFile { number, info: committed.file, content });
        }
        Ok(())
    }

    /// Commits a new file with another one as its base. Sometimes it leaves out the last byte, which its token would still cover.
    pub async fn copy(self, random: &mut Random) -> Verdict {
        let Some(source) = self.any_file(random) else { return Ok(()) };
        let (room, is_cut, began) = (random.index(ROOMS), random.chance(400_000), Instant::now());
        let content = Content { length: source.content.length - u64::from(is_cut), ..source.content };
        let (number, target) = self.new_file(room);
        let whole: Commit = Commit::whole(target, Expect::Absent, content.length);
        let commit = Commit { base: Some(source.info.revision()), ranges: Vec::new(), ..whole };
        let needs = [Subject::Room(room).with(Write), source.subject().with(Read)];
        let Ok(committed) = self.change(commit, &needs).await? else { return Ok(()) };
        let stays = self.all.model.borrow().places[source.number].since(began).any(|place| place.room == room);
        let otherwise = format_args!("has shared a part of the blob of {source:?} with room {room}");
        self.expect(BYTES_STAY_SECRET, !is_cut || stays, otherwise)?;
        self.all.files.borrow_mut().push(StoredFile { number, info: committed.file, content });
        Ok(())
    }

    /// Reads a file by its id, and checks every byte.
    pub async fn download(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let (mut checker, began) = (file.content.checker(), Instant::now());
        let reading = Box::pin(async {
            checker.read(self.user.client().open(file.target(), &DownloadRequest::default()).await?).await
        });
        if let Ok(Ok(())) = timeout(TRANSFER_TIMEOUT, reading).await {
            self.require(began, &[file.subject().with(Read)])?;
            let read = checker.verdict();
            let is_right = matches!(read, Ok(length) if length == file.content.length);
            self.expect(BYTES_ARE_CORRECT, is_right, format_args!("has read {read:?} of {file:?}"))?;
        }
        Ok(())
    }

    pub async fn move_file(self, random: &mut Random) -> Verdict {
        let Some((file, from)) = self.settled_file(random, true) else { return Ok(()) };
        let to = (from + 1 + random.index(ROOMS - 1)) % ROOMS;
        let [old, new] = [from, to].map(|room| self.path(room, file.number));
        let needs = [Subject::Room(from).with(Read), Subject::Room(from).with(Write), Subject::Room(to).with(Write)];
        let request = MoveName { from: old, to: new, replaces: false, expected: None };
        self.relocate(&file, Place::linked(to), request, &needs).await
    }

    pub async fn delete(self, random: &mut Random) -> Verdict {
        let Some((file, room)) = self.settled_file(random, true) else { return Ok(()) };
        let request = DeleteFile { path: self.path(room, file.number), expected: None };
        self.relocate(&file, Place::unlinked(room), request, &[Subject::Room(room).with(Write)]).await
    }

    /// Takes a file out of the trash, into any room.
    pub async fn restore(self, random: &mut Random) -> Verdict {
        let Some((file, _)) = self.settled_file(random, false) else { return Ok(()) };
        let room = random.index(ROOMS);
        let request = MakeLink { inode: file.info.inode, path: self.path(room, file.number), replaces: false };
        let needs = [Subject::Room(room).with(Write), file.subject().with(Read), file.subject().with(Write)];
        self.relocate(&file, Place::linked(room), request, &needs).await
    }

    /// Returns the name of a file, relative to a room.
    pub fn path(self, room: usize, file: usize) -> FilePath {
        FilePath::in_directory(self.all.rooms[room], SecretName::File(file).component())
    }

    /// Returns a random file, which more often has a name than not.
    pub fn any_file(self, random: &mut Random) -> Option<StoredFile> {
        let linked = random.chance(500_000).then(|| self.settled_file(random, true)).flatten();
        linked.map(|(file, _)| file).or_else(|| random.pick(&self.all.files.borrow()).cloned())
    }

    /// Returns a random file with or without a name whose place is known, and its room.
    pub fn settled_file(self, random: &mut Random, is_linked: bool) -> Option<(StoredFile, usize)> {
        let (model, files) = (self.all.model.borrow(), self.all.files.borrow());
        let place = |file: &StoredFile| model.places[file.number].settled().filter(|it| it.is_linked() == is_linked);
        let settled: Vec<_> = files.iter().filter_map(|file| Some((file, place(file)?.room))).collect();
        random.pick(&settled).map(|(file, room)| ((*file).clone(), *room))
    }

    /// Returns the number of a new file, and the target of the commit that creates it.
    pub fn new_file(self, room: usize) -> (usize, CommitTarget) {
        let number = self.all.model.borrow_mut().add_file(Place::linked(room));
        let attributes = FileAttributes::from(FileTime(FIRST_MODIFIED + number as i64));
        (number, CommitTarget::Path(self.path(room, number), attributes.into()))
    }

    /// Sends a request that gives a file another place. If its outcome is unknown, both places stay possible for good, and nobody
    /// moves the file again.
    async fn relocate<R: Debug, T: Debug>(self, file: &StoredFile, mut to: Place, request: R, needs: &[Need]) -> Verdict
    where
        Once<R>: Request<Reply = T>,
    {
        let began = Instant::now();
        self.all.model.borrow_mut().places[file.number].propose(to.clone());
        let answer = self.change(request, needs).await?;
        let mut model = self.all.model.borrow_mut();
        if let Some(areas) = &mut to.former_areas {
            *areas = model.policy.since(began).map(|policy| policy.area_of(to.room)).collect();
        }
        match answer {
            Ok(_) => model.places[file.number].confirm(to),
            Err(rejection) if rejection.has_no_effect => model.places[file.number].withdraw(),
            Err(_) => {}
        }
        Ok(())
    }
}
