//! `upload -r`: uploads a directory with everything below it.
//!
//! Up to [`UPLOADS_AT_ONCE`] files are uploaded at once, within [`CLIENT_IN_FLIGHT_BYTES`] of memory. Files that fail
//! are reported and the others continue, unless the cluster does not respond. Files that are already uploaded are
//! skipped, so the same command resumes an interrupted upload.
//!
//! A file with several names is uploaded once, and its other names become hard links. A directory gets its modification
//! time last, because each new entry changes it.

use super::super::directory;
use super::{LocalFile, explain, find_same, stopped};
use crate::local::hard_link::{HardLinks, LocalInode};
use crate::local::local_tree::{Entry, FoundFile, Reason, Walk};
use crate::view::progress::{SharedProgress, TreeSize};
use crate::view::table::count;
use crate::view::transfer::{FileResult, TransferOutcome, TransferTotals, Transferred};
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{Links, to_read};
use dfs_client::{Client, ClientError, FileSource, Progress, Replace, Source, UploadRequest};
use dfs_core::id::InodeId;
use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES, UPLOADS_AT_ONCE};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{AttributeChange, FileAttributes, FileInfo, FileTarget, FileType, ListEntry};
use dfs_transport::world::World;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustix::io::Errno;
use std::cell::Cell;
use std::collections::VecDeque;
use std::io::Cursor;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of directory entries that are read at once.
const ENTRIES_AT_ONCE: usize = 256;

pub struct TreeUpload<'a> {
    pub world: &'a World,
    pub client: &'a Client,
    /// The upload request that is copied for each file. Its name is that of the target directory in the cluster.
    pub request: UploadRequest<'a>,
    /// That name for messages.
    pub shown: &'a str,
    /// Whether to upload symbolic links, or what they point to.
    pub links: Links,
    pub json: bool,
    pub quiet: bool,
    /// Advice that is printed if the upload stops early.
    pub retry_hint: &'static str,
}

/// The result for one entry of the local directory tree. The name in the cluster is absent for skipped entries.
struct EntryResult {
    path: PathBuf,
    name: Option<FileName>,
    id: Option<InodeId>,
    bytes: Option<u64>,
    result: Result<Transferred, Failure>,
}

/// What the uploads of all entries share.
struct Shared {
    progress: SharedProgress,
    memory: UploadMemory,
    hard_links: HardLinks<LocalInode, FileInfo>,
}

/// The memory that many uploads share, in blocks of [`BLOCK_BYTES`].
#[derive(Debug)]
pub struct UploadMemory(Semaphore);

impl Default for UploadMemory {
    fn default() -> UploadMemory {
        UploadMemory(Semaphore::new(CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize))
    }
}

impl UploadMemory {
    /// Waits for the memory that the upload of a file of `size` bytes needs.
    pub async fn reserve(&self, size: u64, chunk_size: ChunkSize, parallel: usize) -> SemaphorePermit<'_> {
        let ahead = u64::from(chunk_size.bytes()).saturating_mul(parallel as u64 + 2);
        let bytes = size.min(ahead).min(CLIENT_IN_FLIGHT_BYTES as u64);
        self.0.acquire_many(bytes.div_ceil(BLOCK_BYTES.into()) as u32).await.expect("the semaphore is never closed")
    }
}

/// A directory whose entries are being uploaded. Each job that changes it holds a reference, and so does the walk until
/// it leaves the directory. When the last reference is gone, the directory gets its modification time.
struct OpenDirectory {
    path: PathBuf,
    name: FileName,
    attributes: FileAttributes,
    /// Its inode in the cluster, once it was created.
    inode: Cell<Option<InodeId>>,
}

enum Job {
    Upload(FoundFile),
    Skip(PathBuf, Reason),
    MakeDirectory(Rc<OpenDirectory>),
    /// Does nothing but hold the walk's reference to a directory that it has left.
    LeaveDirectory,
    SetDirectoryTime(OpenDirectory),
}

impl EntryResult {
    fn failed(path: PathBuf, name: Option<FileName>, failure: Failure) -> EntryResult {
        EntryResult { path, name, id: None, bytes: None, result: Err(failure) }
    }
}

impl TreeUpload<'_> {
    pub async fn run(&self, root: &Path) -> Result<(), Failure> {
        if root.is_file() {
            let message = format!("{} is a file", root.display());
            return Err(Failure::new(FailureKind::LocalFile, message).hint("upload it without -r"));
        }
        let walk = Walk::begin(root, &self.request.name, self.links);
        let walk = walk.map_err(|cause| Failure::local_file("read", root, &cause))?;
        let progress = SharedProgress::new("uploading", self.shown, self.quiet || self.json);
        let shared = Shared { progress, memory: UploadMemory::default(), hard_links: HardLinks::default() };
        shared.progress.counting(self.measure(root), self.upload_all(walk, &shared)).await
    }

    /// Counts the files of the local directory tree.
    async fn measure(&self, root: &Path) -> Option<TreeSize> {
        let (mut walk, mut size) = (Some(Walk::begin(root, &self.request.name, self.links).ok()?), TreeSize::default());
        while walk.is_some() {
            for entry in self.next_entries(&mut walk).await.ok()? {
                if let Entry::File(found) = entry {
                    size.add_file(found.size);
                }
            }
        }
        Some(size)
    }

    async fn upload_all(&self, walk: Walk, shared: &Shared) -> Result<(), Failure> {
        let mut walk = Some(walk);
        let mut totals = TransferTotals::new(TransferOutcome::Uploaded, self.json);
        let (mut entries, mut open, mut jobs) = (VecDeque::new(), Vec::new(), FuturesUnordered::new());
        loop {
            while jobs.len() < UPLOADS_AT_ONCE {
                if entries.is_empty() {
                    entries = self.next_entries(&mut walk).await?;
                }
                let Some(entry) = entries.pop_front() else { break };
                let (job, changed) = plan(entry, &mut open);
                jobs.push(self.perform(job, changed, shared));
            }
            let Some((finished, changed)) = jobs.next().await else { break };
            for directory in changed.into_iter().filter_map(Rc::into_inner) {
                jobs.push(self.perform(Job::SetDirectoryTime(directory), Vec::new(), shared));
            }
            let Some(EntryResult { path, name, id, bytes, result }) = finished else { continue };
            if let Err(failure) = &result {
                shared.progress.warn(format_args!("not uploaded: {}: {}", path.display(), failure.message));
            }
            totals.add(&FileResult { name: name.as_ref(), path: Some(&path), id, bytes, result: &result });
            if let Err(failure) = result
                && failure.kind == FailureKind::Unavailable
            {
                return totals.conclude(&shared.progress, Some(failure.hint(self.retry_hint)));
            }
        }
        totals.conclude(&shared.progress, None)
    }

    /// Reads more entries of the local directory tree. `walk` becomes `None` after the last entry.
    async fn next_entries(&self, walk: &mut Option<Walk>) -> Result<VecDeque<Entry>, Failure> {
        let Some(mut walking) = walk.take() else { return Ok(VecDeque::new()) };
        let read = move || {
            let entries = walking.next_entries(ENTRIES_AT_ONCE);
            (walking, entries)
        };
        let (walking, entries) = self.world.scope.blocking(read).await.map_err(|_| stopped())?;
        *walk = Some(walking).filter(|_| !entries.is_empty());
        Ok(entries.into())
    }

    /// Performs a job, and gives back the directories that it changes. Directories have a result only if they fail.
    async fn perform(
        &self,
        job: Job,
        changed: Vec<Rc<OpenDirectory>>,
        shared: &Shared,
    ) -> (Option<EntryResult>, Vec<Rc<OpenDirectory>>) {
        let failed = |OpenDirectory { path, name, .. }: &OpenDirectory, error| {
            EntryResult::failed(path.clone(), Some(name.clone()), directory::explain(error, name))
        };
        let result = match job {
            Job::Upload(found) => Some(self.upload_or_link(found, shared).await),
            Job::Skip(path, reason) => {
                Some(EntryResult::failed(path, None, Failure::new(FailureKind::LocalFile, reason)))
            }
            Job::MakeDirectory(directory) => {
                let make =
                    async || self.client.tree().make_directory(directory.name.clone(), directory.attributes).await;
                let mut made = make().await;
                if matches!(made, Err(ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameConflict)))
                    && self.make_room(&directory.name, true, shared).await
                {
                    made = make().await;
                }
                made.map(|info| directory.inode.set(Some(info.inode))).err().map(|error| failed(&directory, error))
            }
            Job::LeaveDirectory => None,
            Job::SetDirectoryTime(directory) => {
                self.set_time(&directory).await.err().map(|error| failed(&directory, error))
            }
        };
        (result, changed)
    }

    async fn set_time(&self, directory: &OpenDirectory) -> Result<(), ClientError> {
        let Some(inode) = directory.inode.get() else { return Ok(()) };
        let change = AttributeChange { modified: Some(directory.attributes.modified), ..AttributeChange::default() };
        self.client.tree().set_attributes(FileTarget::Inode(inode), change, None).await.map(drop)
    }

    /// Uploads a file of any type, or links to the file that was uploaded for another of its names.
    async fn upload_or_link(&self, found: FoundFile, shared: &Shared) -> EntryResult {
        let mut first = shared.hard_links.first_name(found.inode, found.links).await;
        let (progress, mut bytes) = (shared.progress.file(), None);
        let mut store = async || {
            if let Some(file) = first.get()
                && let Some(outcome) = self.link(file, &found.name).await?
            {
                return Ok((file.clone(), outcome));
            }
            let (file, outcome) = if found.attributes.file_type == FileType::Regular {
                let source = open_found(self.world, &found.path, self.links).await?;
                bytes = source.size();
                self.upload_file(source, &found.path, &found.name, &shared.memory, &progress).await?
            } else {
                self.upload_special(&found).await?
            };
            // Another file may have taken the name since the directory was read.
            let (inode, path) = (found.inode, found.path.clone());
            if found.links > 1 && self.world.scope.blocking(move || inode.is_at(&path)).await.map_err(|_| stopped())? {
                first.set(file.clone());
            }
            Ok::<_, Failure>((file, outcome))
        };
        let mut stored = store().await;
        if stored.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.make_room(&found.name, false, shared).await
        {
            stored = store().await;
        }
        progress.end(found.size);
        let (id, bytes) = stored.as_ref().map_or((None, bytes), |(file, _)| (Some(file.inode), Some(file.size)));
        let result = stored.map(|(_, outcome)| Transferred { outcome, resumed_bytes: progress.resumed_bytes() });
        EntryResult { path: found.path, name: Some(found.name), id, bytes, result }
    }

    /// With `--overwrite`, deletes the file that has the name of a new directory or of one above `name`, or the directory
    /// that has the name of a new file. Returns true if another attempt may succeed.
    async fn make_room(&self, name: &FileName, is_directory: bool, shared: &Shared) -> bool {
        if self.request.replace == Replace::Never {
            return false;
        }
        let (tree, bytes) = (self.client.tree(), name.as_bytes());
        let ends = (self.request.name.as_bytes().len()..=bytes.len())
            .filter(|end| matches!(bytes.get(*end), None | Some(b'/')));
        for above in ends.filter_map(|end| FileName::new(&bytes[..end]).ok()) {
            let is_new_file = above == *name && !is_directory;
            match tree.find(above.clone()).await {
                // The uploads of other entries may delete the same file. If it stays, the next attempt says so.
                Ok(Some(ListEntry::File(file))) if !is_new_file => drop(tree.delete(above, Some(file.inode)).await),
                Ok(Some(ListEntry::Directory(_))) if is_new_file => {
                    let removal = tree.delete_all(name.prefix(), |_, _| {}).await;
                    let files = count(removal.files, "file", "files");
                    shared
                        .progress
                        .warn(format_args!("deleted the directory {name} with {files}, because it is a file now"));
                }
                _ => {}
            }
        }
        true
    }

    /// Gives a stored file another name. Returns `None` if the name must be treated as a file of its own.
    async fn link(&self, file: &FileInfo, name: &FileName) -> Result<Option<TransferOutcome>, Failure> {
        let replaces = self.request.replace != Replace::Never;
        match self.client.tree().find(name.clone()).await? {
            Some(entry) if entry.inode() == file.inode => return Ok(Some(TransferOutcome::Unchanged)),
            // The name may belong to a copy with the same bytes.
            Some(_) if !replaces => return Ok(None),
            _ => {}
        }
        match self.client.tree().link(file.inode, name.clone(), replaces).await {
            Ok(_) => Ok(Some(TransferOutcome::Linked)),
            Err(ClientError::NotFound { .. } | ClientError::Refused(Refusal::TooManyLinks | Refusal::CrossesMark)) => {
                Ok(None)
            }
            Err(error) => Err(explain(error, name)),
        }
    }

    /// Uploads a symbolic link, a named pipe, a socket or a device node, unless the same one is already stored.
    async fn upload_special(&self, found: &FoundFile) -> Result<(FileInfo, TransferOutcome), Failure> {
        let FoundFile { name, attributes, .. } = found;
        let target = Bytes::copy_from_slice(found.target.as_os_str().as_bytes());
        let replaces_mode =
            |stored| self.request.replace != Replace::Never && attributes.mode.is_some_and(|mode| stored != Some(mode));
        match self.client.tree().stat(name.clone()).await {
            // These files are compared whatever their modification time, because they are short or empty.
            Ok(file) if file.attributes.file_type == attributes.file_type && file.size == target.len() as u64 => {
                let is_same = target.is_empty()
                    || self.client.verified_prefix(&file, Cursor::new(target.clone())).await? == file.size;
                if is_same && !replaces_mode(file.attributes.mode) {
                    return Ok((file, TransferOutcome::Unchanged));
                }
            }
            Ok(_) | Err(ClientError::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let request =
            UploadRequest { name: name.clone(), attributes: *attributes, progress: &(), ..self.request.clone() };
        let uploaded = self.client.upload(target, request).await;
        uploaded.map(|file| (file, TransferOutcome::Uploaded)).map_err(|error| explain(error, name))
    }

    async fn upload_file(
        &self,
        source: FileSource,
        path: &Path,
        name: &FileName,
        memory: &UploadMemory,
        progress: &dyn Progress,
    ) -> Result<(FileInfo, TransferOutcome), Failure> {
        let size = source.size();
        let attributes = source.attributes().unwrap_or(self.request.attributes);
        let request = UploadRequest { name: name.clone(), attributes, progress, ..self.request.clone() };
        let _permit = memory.reserve(size.unwrap_or(u64::MAX), request.chunk_size, request.parallel).await;
        let local = LocalFile { request: &request, size, path, links: self.links };
        // Without --overwrite, the cluster refuses the upload if the file exists.
        if request.replace != Replace::Never
            && let Some(file) = find_same(self.world, self.client, &local).await?
        {
            return Ok((file, TransferOutcome::Unchanged));
        }
        let error = match self.client.upload(source, request.clone()).await {
            Ok(file) => return Ok((file, TransferOutcome::Uploaded)),
            Err(error) => error,
        };
        if let ClientError::NameExists { .. } = &error
            && let Some(file) = find_same(self.world, self.client, &local).await?
        {
            return Ok((file, TransferOutcome::Unchanged));
        }
        Err(explain(error, name))
    }
}

/// Returns the job for the next entry of the walk, and the directories that the job changes. `open` has the directories
/// from the root down to the entry.
fn plan(entry: Entry, open: &mut Vec<Rc<OpenDirectory>>) -> (Job, Vec<Rc<OpenDirectory>>) {
    let mut changed = Vec::from_iter(open.last().cloned());
    let job = match entry {
        Entry::File(found) => Job::Upload(found),
        Entry::Skipped(path, reason) => Job::Skip(path, reason),
        Entry::Directory(path, name, attributes) => {
            let directory = Rc::new(OpenDirectory { path, name, attributes, inode: Cell::new(None) });
            open.push(Rc::clone(&directory));
            changed.push(Rc::clone(&directory));
            Job::MakeDirectory(directory)
        }
        Entry::End => {
            open.pop();
            Job::LeaveDirectory
        }
    };
    (job, changed)
}

/// Opens a local file that was found in the directory tree. Unless links are followed, fails if a symbolic link has
/// replaced the file since then.
pub async fn open_found(world: &World, path: &Path, links: Links) -> Result<FileSource, Failure> {
    let opened = FileSource::open_with(&world.scope, path, to_read(links)).await;
    opened.map_err(|cause| match Errno::from_io_error(&cause) {
        Some(Errno::LOOP) => Failure::new(FailureKind::LocalFile, Reason::Link),
        _ => Failure::local_file("read", path, &cause),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use std::time::Duration;
    use tokio::time::timeout;

    #[test]
    fn a_directory_gets_its_time_after_all_jobs_that_change_it() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("d")).unwrap();
        std::fs::write(root.path().join("d/file"), "x").unwrap();
        // The jobs: make p, make p/d, upload p/d/file, leave p/d, leave p.
        let complete_after = |order: [usize; 5]| {
            let walk = Walk::begin(root.path(), &FileName::new("p").unwrap(), Links::Refused).unwrap();
            let mut open = Vec::new();
            let mut jobs: Vec<_> = walk.map(|entry| plan(entry, &mut open).1).collect();
            order.map(|job| {
                let complete = std::mem::take(&mut jobs[job]).into_iter().filter_map(Rc::into_inner);
                complete.map(|directory| directory.name.to_string()).collect::<Vec<_>>().join(" ")
            })
        };
        assert_eq!(complete_after([0, 1, 2, 3, 4]), ["", "", "", "p/d", "p"]);
        assert_eq!(complete_after([4, 3, 0, 1, 2]), ["", "", "", "p", "p/d"]);
        assert_eq!(complete_after([4, 3, 2, 0, 1]), ["", "", "", "", "p p/d"]);
    }

    #[tokio::test]
    async fn a_link_or_a_pipe_that_came_to_a_files_place_is_neither_followed_nor_waited_for() {
        let world = World::production("test");
        let directory = tempfile::tempdir().unwrap();
        let (file, link, pipe) =
            (directory.path().join("file"), directory.path().join("link"), directory.path().join("pipe"));
        std::fs::write(&file, "x").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        open_found(&world, &file, Links::Refused).await.unwrap();
        let failure = open_found(&world, &link, Links::Refused).await.unwrap_err();
        assert!(failure.kind == FailureKind::LocalFile && failure.message.contains("a symbolic link"), "{failure}");
        let opened = timeout(Duration::from_secs(10), open_found(&world, &pipe, Links::Refused)).await;
        let failure = opened.expect("nobody waits for a writer").unwrap_err();
        assert!(failure.message.contains("is not a regular file"), "{failure}");
        open_found(&world, &link, Links::Followed).await.unwrap();
    }
}
