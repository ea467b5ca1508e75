//! `upload -r`: uploads a directory with everything below it.
//!
//! Up to [`UPLOADS_AT_ONCE`] files are uploaded at once, within [`CLIENT_IN_FLIGHT_BYTES`] of memory. Files that fail
//! are reported and the others continue, unless the cluster does not respond. Files that are already uploaded are
//! skipped, so the same command resumes an interrupted upload.

use super::super::directory;
use super::{LocalFile, explain, find_same, stopped};
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::local::local_file::{Links, to_read};
use crate::local::local_tree::{Entry, Reason, Walk};
use crate::view::output::note;
use crate::view::progress::SharedProgress;
use crate::view::transfer::{FileResult, TransferOutcome, TransferTotals, Transferred};
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileSource, Progress, Source, UploadRequest};
use dfs_core::id::FileId;
use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES, UPLOADS_AT_ONCE};
use dfs_core::name::FileName;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{FileAttributes, FileInfo, FileTarget, Replace};
use dfs_transport::world::World;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io::{self, Cursor};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio::sync::Semaphore;

/// Number of directory entries that are read at once.
const ENTRIES_AT_ONCE: usize = 256;

pub struct TreeUpload<'a> {
    pub world: &'a World,
    pub client: &'a Client,
    /// The upload request that is copied for each file. Its name is that of the target directory in the cluster.
    pub request: UploadRequest<'a>,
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
    id: Option<FileId>,
    bytes: Option<u64>,
    result: Result<Transferred, Failure>,
}

impl TreeUpload<'_> {
    pub async fn run(&self, root: &Path) -> Result<(), Failure> {
        if root.is_file() {
            let message = format!("{} is a file", root.display());
            return Err(Failure::new(Exit::LocalFile, message).hint("upload it with --file"));
        }
        let walk = Walk::begin(root, &self.request.name, self.links);
        let mut walk = Some(walk.map_err(|cause| Failure::local_file("read", root, &cause))?);
        let progress = SharedProgress::new("uploading", self.request.name.as_str(), self.quiet || self.json);
        let memory = Semaphore::new(CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize);
        let mut totals = TransferTotals::new(TransferOutcome::Uploaded, self.json);
        let (mut entries, mut uploads) = (VecDeque::new(), FuturesUnordered::new());
        loop {
            while uploads.len() < UPLOADS_AT_ONCE {
                if entries.is_empty() {
                    entries = self.next_entries(&mut walk).await?;
                }
                let Some(entry) = entries.pop_front() else { break };
                uploads.push(self.upload_entry(entry, &memory, &progress));
            }
            let Some(finished) = uploads.next().await else { break };
            let Some(EntryResult { path, name, id, bytes, result }) = finished else { continue };
            if let Err(failure) = &result {
                note(format_args!("not uploaded: {}: {}", path.display(), failure.message));
            }
            totals.add(&FileResult { name: name.as_ref(), path: Some(&path), id, bytes, result: &result });
            if let Err(failure) = result
                && failure.exit == Exit::Unavailable
            {
                return totals.conclude(&progress, Some(failure.hint(self.retry_hint)));
            }
        }
        totals.conclude(&progress, None)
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

    /// Uploads an entry of the local directory tree. Returns `None` for a directory that was created.
    async fn upload_entry(&self, entry: Entry, memory: &Semaphore, progress: &SharedProgress) -> Option<EntryResult> {
        let failed = |path, name, failure| EntryResult { path, name, id: None, bytes: None, result: Err(failure) };
        let (path, name) = match entry {
            Entry::File(path, name) => (path, name),
            Entry::Directory(path, name) => {
                let made = self.make_directory(&path, &name).await;
                return made.err().map(|failure| failed(path, Some(name), failure));
            }
            Entry::Link(path, name, target) => {
                let bytes = Some(target.as_os_str().len() as u64);
                let uploaded = self.upload_link(&path, &name, target).await;
                let id = uploaded.as_ref().ok().map(|(file, _)| file.file);
                let result = uploaded.map(|(_, outcome)| Transferred { outcome, resumed_bytes: 0 });
                return Some(EntryResult { path, name: Some(name), id, bytes, result });
            }
            Entry::Skipped(path, reason) => {
                return Some(failed(path, None, Failure::new(Exit::LocalFile, reason)));
            }
        };
        let source = match open_found(self.world, &path, self.links).await {
            Ok(source) => source,
            Err(failure) => return Some(failed(path, Some(name), failure)),
        };
        let (bytes, progress) = (source.size(), progress.file());
        let uploaded = self.upload_file(source, &path, &name, memory, &progress).await;
        let id = uploaded.as_ref().ok().map(|(file, _)| file.file);
        let result = uploaded.map(|(_, outcome)| Transferred { outcome, resumed_bytes: progress.resumed_bytes() });
        Some(EntryResult { path, name: Some(name), id, bytes, result })
    }

    /// Creates a directory with the attributes of the local directory `path`.
    async fn make_directory(&self, path: &Path, name: &FileName) -> Result<(), Failure> {
        let owned = path.to_owned();
        let read = move || {
            let metadata = owned.metadata()?;
            let (modified, mode) = (metadata.modified()?.into(), Some(metadata.mode().into()));
            Ok(FileAttributes { owner: None, modified, mode, is_link: false })
        };
        let attributes = self.world.scope.blocking(read).await.map_err(|_| stopped())?;
        let attributes = attributes.map_err(|cause: io::Error| Failure::local_file("read", path, &cause))?;
        let made = self.client.tree().make_directory(name.clone(), attributes).await;
        made.map_err(|error| directory::explain(error, name))
    }

    /// Uploads a symbolic link, which contains the path `target`, unless the same link is already stored.
    async fn upload_link(
        &self,
        path: &Path,
        name: &FileName,
        target: PathBuf,
    ) -> Result<(FileInfo, TransferOutcome), Failure> {
        let owned = path.to_owned();
        let modified = move || owned.symlink_metadata()?.modified();
        let modified = self.world.scope.blocking(modified).await.map_err(|_| stopped())?;
        let modified = modified.map_err(|cause| Failure::local_file("read", path, &cause))?.into();
        let attributes = FileAttributes { owner: None, modified, mode: None, is_link: true };
        let target = Bytes::from(target.into_os_string().into_vec());
        match self.client.tree().stat(FileTarget::Name(name.clone())).await {
            // Links are compared whatever their modification time, because they are short.
            Ok(file) if file.attributes.is_link && file.size == target.len() as u64 => {
                if self.client.verified_prefix(&file, Cursor::new(target.clone())).await? == file.size {
                    return Ok((file, TransferOutcome::Unchanged));
                }
            }
            Ok(_) | Err(ClientError::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let request = UploadRequest { name: name.clone(), attributes, progress: &(), ..self.request.clone() };
        let uploaded = self.client.upload(target, request).await;
        uploaded.map(|file| (file, TransferOutcome::Uploaded)).map_err(|error| explain(error, name))
    }

    async fn upload_file(
        &self,
        source: FileSource,
        path: &Path,
        name: &FileName,
        memory: &Semaphore,
        progress: &dyn Progress,
    ) -> Result<(FileInfo, TransferOutcome), Failure> {
        let size = source.size();
        let attributes = source.attributes().unwrap_or(self.request.attributes);
        let request = UploadRequest { name: name.clone(), attributes, progress, ..self.request.clone() };
        // `acquire_many` fails only if the semaphore is closed, which never happens.
        let _permit = memory.acquire_many(blocks(size.unwrap_or(u64::MAX), request.chunk_size, request.parallel)).await;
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

/// Opens a local file that was found in the directory tree. Unless links are followed, fails if a symbolic link has
/// replaced the file since then.
async fn open_found(world: &World, path: &Path, links: Links) -> Result<FileSource, Failure> {
    let opened = FileSource::open_with(&world.scope, path, to_read(links)).await;
    opened.map_err(|cause| match Errno::from_io_error(&cause) {
        Some(Errno::LOOP) => Failure::new(Exit::LocalFile, Reason::Link),
        _ => Failure::local_file("read", path, &cause),
    })
}

/// Returns the memory that the upload of a file needs, in blocks of [`BLOCK_BYTES`].
fn blocks(size: u64, chunk_size: ChunkSize, parallel: usize) -> u32 {
    let ahead = u64::from(chunk_size.bytes()).saturating_mul(parallel as u64 + 2);
    let bytes = size.min(ahead).min(CLIENT_IN_FLIGHT_BYTES as u64);
    u32::try_from(bytes.div_ceil(u64::from(BLOCK_BYTES))).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use std::time::Duration;
    use tokio::time::timeout;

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
        assert!(failure.exit == Exit::LocalFile && failure.message.contains("a symbolic link"), "{failure}");
        let opened = timeout(Duration::from_secs(10), open_found(&world, &pipe, Links::Refused)).await;
        let failure = opened.expect("nobody waits for a writer").unwrap_err();
        assert!(failure.message.contains("is not a regular file"), "{failure}");
        open_found(&world, &link, Links::Followed).await.unwrap();
    }
}
