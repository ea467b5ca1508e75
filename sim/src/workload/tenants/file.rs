//! Creates, reads, moves, deletes and restores tenants' files. A file's bytes never change.

use super::BYTES_STAY_SECRET;
use super::model::{Age, Need, Place, ROOMS, Subject};
use super::secret::SecretName;
use super::tenant::Tenant;
use crate::check::verdict::Verdict;
use crate::workload::checked_user::BYTES_ARE_CORRECT;
use crate::workload::content::Content;
use crate::world::random::Random;
use dfs_client::{DownloadRequest, StageRequest};
use dfs_core::types::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::Right::{Add, Read, Write};
use dfs_core::wire::metadata::{
    Commit, CommitTarget, DeleteFile, Expect, FileAttributes, FileInfo, FilePath, FileTarget,
    MakeLink, MoveName, Once, UploadTarget, UploadedBytes,
};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const FILE_BYTES: RangeInclusive<u64> = 500..=2_000;

/// The modification time of file number zero.
///
/// Each file adds its number to this, so the time identifies the file in replies that omit its
/// name.
const FIRST_MODIFIED: i64 = 1 << 61;

/// Timeout of a tenant's transfer. Without it, an upload would wait for minutes while its
/// directory's trash is full.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// A file whose creation was acknowledged.
#[derive(Clone, Debug)]
pub struct StoredFile {
    pub number: usize,
    pub info: FileInfo,
    content: Content,
}

impl StoredFile {
    /// Returns the subject of a request that names the file by its id, as an open file is named.
    pub fn subject(&self) -> Subject {
        Subject::OpenFile(self.number)
    }

    pub fn target(&self) -> FileTarget {
        FileTarget::Inode(self.info.inode)
    }
}

/// Returns a file's number, or `None` if no tenant created the file.
pub fn number_of(info: &FileInfo) -> Option<usize> {
    // A tenant encodes the number in the modification time, as an offset from `FIRST_MODIFIED`.
    usize::try_from(info.attributes.modified.0.checked_sub(FIRST_MODIFIED)?).ok()
}

/// Which files to choose from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    Live,
    Deleted,
}

impl Tenant<'_> {
    /// Uploads a file to a random test subdirectory (room), and checks that the tenant was allowed
    /// to.
    ///
    /// Sometimes it stages the bytes for one room and commits them to another.
    pub async fn upload(self, random: &mut Random) -> Verdict {
        let room = random.index(ROOMS);
        let content = Content::new(random.number(), random.within(FILE_BYTES));
        let staging_room = if random.chance(300_000) { random.index(ROOMS) } else { room };
        let (number, target) = self.new_file(room);

        // Give the upload its own name in the model. After a failure the client opens an upload
        // even for a small file, and listings show it.
        let upload = self.all.model.borrow_mut().add_file(Place::unlinked(staging_room));
        let request = StageRequest::new(UploadTarget::Create(self.path(staging_room, upload)));
        let start = Instant::now();
        let staging = Box::pin(self.user.client().stage(content.source(), request));
        let Ok(Ok(staged)) = timeout(TRANSFER_TIMEOUT, staging).await else { return Ok(()) };

        let commit = Commit::<()>::whole(target, Expect::Absent, content.length)
            .with_upload(staged.into_bytes());
        // Successful staging requires the right to add. A preallocated blob (`is_ahead`) is exempt,
        // because it was authorized for an earlier file.
        if !commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead) {
            self.require(start, &[Subject::Room(staging_room).with(Add)])?;
        }

        if let Ok(reply) = self.change(commit, &[Subject::Room(room).with(Add)]).await? {
            self.all.files.borrow_mut().push(StoredFile { number, info: reply.file, content });
        }
        Ok(())
    }

    /// Copies a file to a random test subdirectory (room), by committing a new file on top of its
    /// revision.
    ///
    /// Sometimes the copy omits the last byte, although its read tokens would still cover that
    /// byte.
    pub async fn copy(self, random: &mut Random) -> Verdict {
        let Some(source) = self.any_file(random) else { return Ok(()) };
        let room = random.index(ROOMS);
        let is_truncated = random.chance(400_000);
        let start = Instant::now();

        let content =
            Content { length: source.content.length - u64::from(is_truncated), ..source.content };
        let (number, target) = self.new_file(room);
        let whole: Commit = Commit::whole(target, Expect::Absent, content.length);
        let commit = Commit { base: Some(source.info.revision()), ranges: Vec::new(), ..whole };
        let needs = [Subject::Room(room).with(Add), Subject::File(source.number).with(Read)];
        let Ok(reply) = self.change(commit, &needs).await? else { return Ok(()) };

        // A truncated copy may succeed only in the source's directory. Anywhere else, its read
        // tokens would expose the omitted byte.
        let may_be_same_room = self.all.model.borrow().places[source.number]
            .since(start)
            .any(|place| place.room == room);
        let violation =
            format_args!("has shared a part of the blob of {source:?} with room {room}");
        self.expect(BYTES_STAY_SECRET, !is_truncated || may_be_same_room, violation)?;

        self.all.files.borrow_mut().push(StoredFile { number, info: reply.file, content });
        Ok(())
    }

    /// Reads a file by its id, and checks every byte.
    pub async fn download(self, random: &mut Random) -> Verdict {
        let Some(file) = self.any_file(random) else { return Ok(()) };
        let mut checker = file.content.checker();

        let start = Instant::now();
        let download = Box::pin(async {
            checker
                .read(self.user.client().open(file.target(), &DownloadRequest::default()).await?)
                .await
        });
        // A failed download is fine. A successful one requires the read right and the correct
        // bytes.
        if let Ok(Ok(())) = timeout(TRANSFER_TIMEOUT, download).await {
            self.require(start, &[file.subject().with(Read)])?;
            let verdict = checker.verdict();
            let is_correct = matches!(verdict, Ok(length) if length == file.content.length);
            self.expect(
                BYTES_ARE_CORRECT,
                is_correct,
                format_args!("has read {verdict:?} of {file:?}"),
            )?;
        }
        Ok(())
    }

    /// Moves a random live file to a different test subdirectory (room).
    pub async fn move_file(self, random: &mut Random) -> Verdict {
        let Some((file, from)) = self.pick_located_file(random, Pick::Live) else { return Ok(()) };
        let to = (from + 1 + random.index(ROOMS - 1)) % ROOMS;

        let old = self.path(from, file.number);
        let new = self.path(to, file.number);
        let needs = [
            Subject::Room(from).with(Read),
            Subject::Room(from).with(Write),
            Subject::Room(to).with(Write),
        ];
        let request = MoveName { from: old, to: new, replaces: false, expected: None };
        self.relocate(&file, Place::linked(to), request, &needs).await
    }

    /// Deletes a random live file, which needs the write right on its directory (room).
    pub async fn delete(self, random: &mut Random) -> Verdict {
        let Some((file, room)) = self.pick_located_file(random, Pick::Live) else { return Ok(()) };
        self.delete_file(&file, room).await
    }

    /// Deletes a live file that is in the subdirectory `room`.
    pub async fn delete_file(self, file: &StoredFile, room: usize) -> Verdict {
        let request = DeleteFile { path: self.path(room, file.number), expected: None };
        self.relocate(file, Place::deleted(room), request, &[Subject::Room(room).with(Write)]).await
    }

    /// Restores a file from the trash into a random test subdirectory (room).
    pub async fn restore(self, random: &mut Random) -> Verdict {
        let Some((file, _)) = self.pick_located_file(random, Pick::Deleted) else { return Ok(()) };
        let room = random.index(ROOMS);

        let request = MakeLink {
            inode: file.info.inode,
            path: self.path(room, file.number),
            replaces: false,
        };
        let source = Subject::Trashed(file.number);
        let needs = [Subject::Room(room).with(Write), source.with(Read), source.with(Write)];
        self.relocate(&file, Place::linked(room), request, &needs).await
    }

    /// Returns the path of file number `file` in the test subdirectory number `room`.
    pub fn path(self, room: usize, file: usize) -> FilePath {
        FilePath::in_directory(self.all.rooms[room], SecretName::File(file).component())
    }

    /// Picks a random file, preferring files that are not deleted.
    pub fn any_file(self, random: &mut Random) -> Option<StoredFile> {
        if random.chance(500_000)
            && let Some((file, _)) = self.pick_located_file(random, Pick::Live)
        {
            return Some(file);
        }
        random.pick(&self.all.files.borrow()).cloned()
    }

    /// Picks a random file whose location is certain, and returns it with its directory's index.
    pub fn pick_located_file(self, random: &mut Random, pick: Pick) -> Option<(StoredFile, usize)> {
        let model = self.all.model.borrow();
        let files = self.all.files.borrow();

        let mut candidates = Vec::new();
        for file in files.iter() {
            if let Some(place) = model.places[file.number].settled()
                && place.is_linked() == (pick == Pick::Live)
            {
                candidates.push((file, place.room));
            }
        }

        random.pick(&candidates).map(|(file, room)| ((*file).clone(), *room))
    }

    /// Adds a file in the subdirectory `room` to the model. Returns its number and the commit
    /// target that creates it.
    pub fn new_file(self, room: usize) -> (usize, CommitTarget) {
        let number = self.all.model.borrow_mut().add_file(Place::linked(room));
        let attributes = FileAttributes::from(FileTime(FIRST_MODIFIED + number as i64));
        (number, CommitTarget::Path(self.path(room, number), attributes.into()))
    }

    /// Sends a request that moves, deletes or restores a file, and updates the model.
    ///
    /// If the outcome is unknown, both locations remain possible forever, and no tenant moves the
    /// file again.
    async fn relocate<R: Debug, T: Debug>(
        self,
        file: &StoredFile,
        mut to: Place,
        request: R,
        needs: &[Need],
    ) -> Verdict
    where
        Once<R>: Request<Reply = T>,
    {
        let start = Instant::now();
        self.all.model.borrow_mut().places[file.number].propose(to.clone());
        let answer = self.change(request, needs).await?;

        let mut model = self.all.model.borrow_mut();
        // For a deletion, record every parent (area) that the file's directory may have had during
        // the request.
        if let Some(areas) = &mut to.former_areas {
            *areas = model.policy.since(start).map(|policy| policy.area_of(to.room)).collect();
            to.age = Age::Deleted(Some(Instant::now()));
        }

        match answer {
            Ok(_) => model.places[file.number].confirm(to),
            Err(rejection) if rejection.has_no_effect => model.places[file.number].withdraw(),
            Err(_) => {}
        }
        Ok(())
    }
}
