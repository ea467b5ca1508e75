//! Stores a local file of any type in a cluster.

use crate::Transfer;
use crate::entry::FileNode;
use crate::observer::{Event, Outcome};
use crate::side::ClusterSide;
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind, of_upload};
use dfs_client::local_file::{Links, blocking, to_read};
use dfs_client::{Client, ClientError, FileInfo, FileName, FileSource, Replace, Resume, Source, UploadRequest};
use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{FileType, ListEntry};
use dfs_transport::world::World;
use rustix::io::Errno;
use std::io::Cursor;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How files are stored in a cluster. The fields are those of [`UploadRequest`].
#[derive(Clone, Copy, Debug)]
pub struct UploadOptions {
    /// The size of chunks. A copy from a cluster keeps that of its source.
    pub chunk_size: Option<ChunkSize>,
    /// The number of copies.
    pub replication: Option<u8>,
    /// Whether files are replaced.
    pub replace: Replace,
    /// Whether interrupted uploads are resumed.
    pub resume: Resume,
}

impl Default for UploadOptions {
    fn default() -> UploadOptions {
        UploadOptions { chunk_size: None, replication: None, replace: Replace::Any, resume: Resume::SameTime }
    }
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

/// A local file, and the request to upload it.
#[derive(Clone, Copy, Debug)]
pub struct LocalFile<'a> {
    /// The request.
    pub request: &'a UploadRequest<'a>,
    /// The size in bytes, or `None` if the file states none.
    pub size: Option<u64>,
    /// Where the file is.
    pub path: &'a Path,
    /// Whether `path` may be a symbolic link.
    pub links: Links,
}

impl LocalFile<'_> {
    /// Returns the file that already has the requested name in the cluster, if it is the same as the local file. Compares
    /// the contents if `request.resume` is [`Resume::AnyTime`], otherwise the size and the modification time.
    pub async fn find_same(&self, world: &World, client: &Client) -> Result<Option<FileInfo>, Failure> {
        let LocalFile { request, size, path, links } = *self;
        let Some(size) = size else { return Ok(None) };
        let file = match client.tree().stat(request.name.clone()).await {
            Ok(file) => file,
            Err(ClientError::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (stored, wanted) = (file.attributes.mode, request.attributes.mode);
        // A file without data has no chunks, so the cluster does not keep its chunk size.
        let is_stored_differently = stored.is_some() && stored != wanted
            || file.stored_bytes > 0 && request.chunk_size.is_some_and(|size| size != file.chunk_size)
            || request.replication.is_some_and(|replication| replication != file.replication);
        let is_regular = file.attributes.file_type == FileType::Regular;
        if file.size != size || !is_regular || request.replace != Replace::Never && is_stored_differently {
            return Ok(None);
        }
        let is_same = if request.resume == Resume::AnyTime {
            let owned = path.to_owned();
            let opened = blocking(world, move || to_read(links).open(owned)).await?;
            let copy = opened.map_err(|cause| Failure::local_file("read", path, &cause))?;
            client.verified_prefix(&file, copy).await? == size
        } else {
            file.attributes.modified == request.attributes.modified
        };
        Ok(is_same.then_some(file))
    }
}

impl Transfer<'_> {
    /// Uploads the file at `path`. Unless the target was scanned, an equal file that has the name stays.
    pub(crate) async fn upload(
        &self,
        (path, found): (&Path, &FileNode),
        client: &Client,
        request: UploadRequest<'_>,
        memory: &UploadMemory,
    ) -> Result<(FileInfo, Outcome), Failure> {
        if found.attributes.file_type != FileType::Regular {
            return self.upload_special(path, client, request).await;
        }
        let (world, links) = (self.world, self.options.links);
        let parallel = client.parallel_chunks(request.parallel, request.chunk_size.unwrap_or_default());
        let _memory = memory.reserve(found.size, request.chunk_size.unwrap_or_default(), parallel).await;
        let source = open_found(world, path, links).await?;
        let attributes = source.attributes().unwrap_or(request.attributes);
        let request = UploadRequest { attributes, parallel: Some(parallel), ..request };
        let local = LocalFile { request: &request, size: source.size(), path, links };
        // Look for an equal file first only if the upload may replace it. Otherwise a taken name is refused at once, so the lookup can
        // wait until then, which saves a request for each new file.
        if !self.options.is_mirror()
            && request.replace != Replace::Never
            && let Some(file) = local.find_same(world, client).await?
        {
            return Ok((file, Outcome::Unchanged));
        }
        let error = match client.upload(source, request.clone()).await {
            Ok(file) => return Ok((file, Outcome::Copied)),
            Err(error) => error,
        };
        if let ClientError::NameExists { .. } = &error
            && let Some(file) = local.find_same(world, client).await?
        {
            return Ok((file, Outcome::Unchanged));
        }
        Err(of_upload(error, &request.name))
    }

    /// Uploads a symbolic link, a named pipe, a socket or a device node.
    async fn upload_special(
        &self,
        path: &Path,
        client: &Client,
        request: UploadRequest<'_>,
    ) -> Result<(FileInfo, Outcome), Failure> {
        let mut content = Bytes::new();
        if request.attributes.file_type == FileType::Symlink {
            let owned = path.to_owned();
            let target = blocking(self.world, move || owned.read_link()).await?;
            content =
                target.map_err(|cause| Failure::local_file("read", path, &cause))?.into_os_string().into_vec().into();
        }
        if !self.options.is_mirror()
            && let Some(file) = find_same_special(client, &content, &request).await?
        {
            return Ok((file, Outcome::Unchanged));
        }
        let name = request.name.clone();
        let uploaded = client.upload(content, UploadRequest { progress: &(), ..request }).await;
        uploaded.map(|file| (file, Outcome::Copied)).map_err(|error| of_upload(error, &name))
    }

    /// If files may be replaced, deletes the file that has the name of a new directory or of one above `name`, or the
    /// directory that has the name of a new file. Returns true if another attempt may succeed. A mirror plans this instead.
    pub(crate) async fn make_space(&self, to: &ClusterSide, name: &FileName, is_directory: bool) -> bool {
        if self.options.is_mirror() || self.options.uploading.replace == Replace::Never {
            return false;
        }
        let (tree, bytes) = (to.client.tree(), name.as_bytes());
        let ends =
            (to.prefix.without_slash().len()..=bytes.len()).filter(|end| matches!(bytes.get(*end), None | Some(b'/')));
        for above in ends.filter_map(|end| FileName::new(&bytes[..end]).ok()) {
            let is_new_file = above == *name && !is_directory;
            match tree.find(above.clone()).await {
                // Ignore a failure: the uploads of other entries may delete the same file. If the file stays, the next attempt reports that.
                Ok(Some(ListEntry::File(file))) if !is_new_file => drop(tree.delete(above, Some(file.inode)).await),
                Ok(Some(ListEntry::Directory(_))) if is_new_file => {
                    let removal = tree.delete_all(name.prefix(), |_, _| {}).await;
                    self.observer.report(Event::ReplacedDirectory(name, removal.files));
                }
                _ => {}
            }
        }
        true
    }
}

/// Like [`LocalFile::find_same`] for a file that is not regular. Its content is short or empty, so it is compared whatever its time.
async fn find_same_special(
    client: &Client,
    content: &Bytes,
    request: &UploadRequest<'_>,
) -> Result<Option<FileInfo>, ClientError> {
    let file = match client.tree().stat(request.name.clone()).await {
        Err(ClientError::NotFound { .. }) => return Ok(None),
        found => found?,
    };
    let (stored, wanted) = (file.attributes, request.attributes);
    let replaces_mode = request.replace != Replace::Never && wanted.mode.is_some() && stored.mode != wanted.mode;
    let is_same = (stored.file_type, file.size) == (wanted.file_type, content.len() as u64)
        && !replaces_mode
        && (content.is_empty() || client.verified_prefix(&file, Cursor::new(content.clone())).await? == file.size);
    Ok(is_same.then_some(file))
}

/// Opens a local file that was found in the directory tree. Unless links are followed, fails if a symbolic link has
/// replaced the file since then.
async fn open_found(world: &World, path: &Path, links: Links) -> Result<FileSource, Failure> {
    let opened = FileSource::open_with(&world.scope, path, to_read(links)).await;
    opened.map_err(|cause| match Errno::from_io_error(&cause) {
        Some(Errno::LOOP) => Failure::new(FailureKind::LocalFile, "a symbolic link has replaced it"),
        _ => Failure::local_file("read", path, &cause),
    })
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
        assert!(failure.kind == FailureKind::LocalFile && failure.message.contains("a symbolic link"), "{failure}");
        let opened = timeout(Duration::from_secs(10), open_found(&world, &pipe, Links::Refused)).await;
        let failure = opened.expect("nobody waits for a writer").unwrap_err();
        assert!(failure.message.contains("is not a regular file"), "{failure}");
        open_found(&world, &link, Links::Followed).await.unwrap();
    }
}
