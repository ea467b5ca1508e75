//! Stores a local file of any type in a cluster.

use crate::Transfer;
use crate::contents::{StoredFile, equals_local};
use crate::entry::{EntryAttributes, FileNode, Node};
use crate::inherited_group::InheritedGroups;
use crate::local::attribute;
use crate::observer::{Event, Outcome};
use crate::preservation::{Preservation, remove_bits};
use crate::side::{ClusterSide, Side};
use crate::{scan, stamp, stored};
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind, of_upload};
use dfs_client::local_file::{Links, blocking, to_read};
use dfs_client::report::Omissions;
use dfs_client::{
    Client, ClientError, FileInfo, FileName, FileSource, Preserve, Replace, Resume, Source,
    UploadRequest,
};
use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES};
use dfs_core::model::EntryKind;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{FileType, ListEntry};
use dfs_transport::world::World;
use rustix::io::Errno;
use std::io::Cursor;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The options for uploading files to a cluster.
#[derive(Clone, Copy, Debug)]
pub struct UploadOptions {
    /// The chunk size. A copy from a cluster keeps its source's chunk size instead.
    pub chunk_size: Option<ChunkSize>,
    /// The number of replicas of each chunk.
    pub replication: Option<u8>,
    /// Whether files are replaced.
    pub replace: Replace,
    /// Whether interrupted uploads are resumed.
    pub resume: Resume,
}

impl Default for UploadOptions {
    fn default() -> UploadOptions {
        UploadOptions {
            chunk_size: None,
            replication: None,
            replace: Replace::Any,
            resume: Resume::SameTime,
        }
    }
}

/// The memory budget that all uploads share, in blocks of [`BLOCK_BYTES`].
#[derive(Debug)]
pub struct UploadMemory(Semaphore);

impl Default for UploadMemory {
    fn default() -> UploadMemory {
        UploadMemory(Semaphore::new(CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize))
    }
}

impl UploadMemory {
    /// Waits for the memory that the upload of a file of `size` bytes needs.
    pub async fn reserve(
        &self,
        size: u64,
        chunk_size: ChunkSize,
        parallel: usize,
    ) -> SemaphorePermit<'_> {
        // Budget for the chunks in flight plus two more, but not for more than the whole file.
        let window_bytes = u64::from(chunk_size.bytes()).saturating_mul(parallel as u64 + 2);
        let bytes = size.min(window_bytes).min(CLIENT_IN_FLIGHT_BYTES as u64);
        let blocks = bytes.div_ceil(BLOCK_BYTES.into()) as u32;
        self.0.acquire_many(blocks).await.expect("the semaphore is never closed")
    }
}

/// A local file, and the request to upload it.
#[derive(Clone, Copy, Debug)]
struct LocalFile<'a> {
    /// The file's name in the cluster, its attributes and the upload options.
    request: &'a UploadRequest<'a>,
    /// The size in bytes, or `None` if it is not known in advance.
    size: Option<u64>,
    /// The local path.
    path: &'a Path,
    /// Whether `path` may be a symbolic link.
    links: Links,
    /// The file as the scan found it.
    node: &'a FileNode,
}

impl LocalFile<'_> {
    /// Returns the cluster's file of the requested name, if it is readable and equal.
    ///
    /// Compares the contents. Only an upload that may replace files goes by the size and the
    /// times, as `sync` does, unless `request.resume` is [`Resume::AnyTime`].
    async fn find_same(&self, world: &World, client: &Client) -> Result<Option<FileInfo>, Failure> {
        let LocalFile { request, size, path, links, node } = *self;
        let Some(size) = size else { return Ok(None) };
        let file = match client.tree().stat(request.name.clone()).await {
            Ok(file) => file,
            Err(ClientError::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // S3 does not serve the bytes of an unfinished file, so such a file is never up to date.
        let is_regular = file.attributes.file_type == FileType::Regular;
        if file.size != size || !is_regular || *file.is_unfinished {
            return Ok(None);
        }

        // A file without data has no chunks, so the cluster does not keep its chunk size.
        let chunk_size_differs =
            file.stored_bytes > 0 && request.chunk_size.is_some_and(|size| size != file.chunk_size);
        let replication_differs =
            request.replication.is_some_and(|replication| replication != file.replication);
        // The mode and the chunk size count only if the upload may replace the file to correct them.
        let may_replace = request.replace != Replace::Never;
        if replication_differs || may_replace && (is_too_open(&file, request) || chunk_size_differs)
        {
            return Ok(None);
        }

        // Before a file gets another owner, make sure that it has the source's bytes.
        let owner = request.attributes.owner;
        let changes_owner = owner.is_some() && owner != file.attributes.owner;
        let has_same_time = file.attributes.modified == request.attributes.modified;
        let may_hide_change = has_same_time && stamp::may_hide_change(node, &file.clone().into());
        let compares_contents =
            !may_replace || request.resume == Resume::AnyTime || changes_owner || may_hide_change;
        let is_same = if compares_contents {
            equals_local(world, StoredFile { client, info: &file }, path, links).await?
        } else {
            has_same_time
        };
        if !is_same {
            return Ok(None);
        }
        if may_replace && may_hide_change && size > 0 {
            stamp::set_stored(client.tree(), &file, node).await;
        }

        // The local file may be the last complete copy, so do not call a lost one up to date.
        if client.is_readable(&file).await? {
            Ok(Some(file))
        } else if may_replace {
            Ok(None)
        } else {
            let message = format!("{} already exists, but cannot be read", request.name);
            Err(Failure::already_exists(message)
                .hint("its data is lost or on offline nodes; replace it with --overwrite"))
        }
    }
}

/// Uploads the local files of one command, with their attributes.
#[derive(Clone, Copy)]
pub struct Uploader<'a> {
    /// Tasks, clocks and entropy.
    pub world: &'a World,
    /// The client of the target cluster.
    pub client: &'a Client,
    /// Decides which attributes the files get.
    pub preservation: &'a Preservation,
    /// The groups that the target's directories pass on.
    pub groups: &'a InheritedGroups,
    /// Whether symbolic links are followed, or uploaded as links.
    pub links: Links,
    /// True if a file is not sent again when the cluster has an equal one under its name.
    pub skips_equal_files: bool,
}

impl std::fmt::Debug for Uploader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.preservation.fmt(f)
    }
}

/// A local file that the cluster now has.
#[derive(Debug)]
pub struct UploadedFile {
    /// The file in the cluster, before its extended attributes were set.
    pub file: FileInfo,
    /// Whether the file was copied, updated or unchanged.
    pub outcome: Outcome,
    /// The attributes that were left out.
    pub omissions: Omissions,
}

impl Uploader<'_> {
    /// Uploads one file of any type. Its attributes replace those in `request`.
    ///
    /// # Errors
    /// `path` is a directory or cannot be read, or the cluster refuses the file or an attribute.
    pub async fn upload_path(
        &self,
        path: &Path,
        request: UploadRequest<'_>,
    ) -> Result<UploadedFile, Failure> {
        let owned_path = path.to_owned();
        let links = self.links;
        let inspect = move || {
            let metadata = match links {
                Links::Followed => owned_path.metadata(),
                Links::Refused => owned_path.symlink_metadata(),
            };
            scan::node(&owned_path, &metadata?, links)
        };

        match blocking(self.world, inspect).await? {
            Ok(Node::File(node)) => self.upload(path, &node, None, request).await,
            Ok(_) => Err(Failure::local_file("read", path, &Errno::ISDIR.into())),
            Err(cause) => Err(Failure::local_file("read", path, &cause)),
        }
    }

    /// Uploads the file at `path`, which a scan described as `node`.
    ///
    /// `target` is the file that it replaces, if a scan has found one.
    pub(crate) async fn upload(
        &self,
        path: &Path,
        node: &FileNode,
        target: Option<&FileNode>,
        request: UploadRequest<'_>,
    ) -> Result<UploadedFile, Failure> {
        let Uploader { world, client, preservation, groups, links, .. } = *self;

        // Take a regular file's attributes from the descriptor that also delivers its bytes.
        let mut source = None;
        let attributes = if node.attributes.file_type == FileType::Regular {
            let source = source.insert(open_scanned_file(world, path, links).await?);
            let result = source.inspect(attribute::read).await;
            result.map_err(Failure::cannot("read", path))?
        } else {
            node.entry_attributes()
        };

        let withheld_bits = match target {
            Some(old) => preservation.withheld_bits(&attributes, &old.entry_attributes()),
            None => {
                Box::pin(groups.withheld_bits(client, &request.name, &attributes, preservation))
                    .await?
            }
        };
        let mut initial = preservation.initial(&attributes);
        remove_bits(&mut initial, withheld_bits);
        let request = UploadRequest {
            attributes: initial.over(node.attributes),
            preserve: preservation.existing(),
            ..request
        };

        let is_reusable = |file: &FileInfo| stored::may_complete(file, &attributes, preservation);
        let (file, mut outcome) = match source {
            Some(source) => self.upload_regular(path, node, source, request, is_reusable).await?,
            None => self.upload_special(path, request, is_reusable).await?,
        };

        if outcome == Outcome::Copied {
            stored::complete_new(client.tree(), &file, &attributes, preservation).await?;
        } else if stored::complete(client.tree(), &file, &attributes, preservation).await? {
            outcome = Outcome::Updated;
        }

        let mut omissions = preservation.omissions(&attributes, None);
        omissions.owners |= u64::from(withheld_bits != 0);
        Ok(UploadedFile { file, outcome, omissions })
    }

    /// Uploads the bytes of a regular file, unless the cluster has an equal, reusable one.
    async fn upload_regular(
        &self,
        path: &Path,
        node: &FileNode,
        source: FileSource,
        request: UploadRequest<'_>,
        is_reusable: impl Fn(&FileInfo) -> bool,
    ) -> Result<(FileInfo, Outcome), Failure> {
        let Uploader { world, client, links, skips_equal_files, .. } = *self;
        let local = LocalFile { request: &request, size: source.size(), path, links, node };

        // Look for an equal file before an upload that could replace it. Any other upload fails at
        // once if the name is taken, so it can do the lookup afterwards. That saves a request for
        // each new file.
        if skips_equal_files
            && request.replace != Replace::Never
            && let Some(file) = local.find_same(world, client).await?.filter(&is_reusable)
        {
            return Ok((file, Outcome::Unchanged));
        }

        let failure = match client.upload(source, request.clone()).await {
            Ok(file) => return Ok((file, Outcome::Copied)),
            Err(error @ ClientError::NameExists { .. }) => of_upload(error, &request.name),
            Err(error) => return Err(of_upload(error, &request.name)),
        };

        match local.find_same(world, client).await {
            Ok(Some(file)) if is_reusable(&file) => Ok((file, Outcome::Unchanged)),
            // A user who may not read the file learns only that it exists.
            Err(other) if other.kind != FailureKind::Denied => Err(other),
            _ => Err(failure),
        }
    }

    /// Uploads a symbolic link, a named pipe, a socket or a device node.
    async fn upload_special(
        &self,
        path: &Path,
        request: UploadRequest<'_>,
        is_reusable: impl Fn(&FileInfo) -> bool,
    ) -> Result<(FileInfo, Outcome), Failure> {
        // A link's content is its target. The other types have no content.
        let content = if request.attributes.file_type == FileType::Symlink {
            let owned_path = path.to_owned();
            let target = blocking(self.world, move || owned_path.read_link()).await?;
            let target = target.map_err(Failure::cannot("read", path))?;
            Bytes::from(target.into_os_string().into_vec())
        } else {
            Bytes::new()
        };

        if self.skips_equal_files
            && let Some(file) = find_same_special(self.client, &content, &request).await?
            && is_reusable(&file)
        {
            return Ok((file, Outcome::Unchanged));
        }

        let name = request.name.clone();
        let result = self.client.upload(content, UploadRequest { progress: &(), ..request }).await;
        result.map(|file| (file, Outcome::Copied)).map_err(|error| of_upload(error, &name))
    }
}

impl Transfer<'_> {
    /// Deletes the entries that keep a new file or directory from being created at `name`.
    ///
    /// An obstacle is a file where a directory is needed, or a directory where the new file goes.
    /// Returns true if a retry may succeed. Only an upload that may replace files does this. A
    /// mirror's plan already removes obstacles.
    pub(crate) async fn remove_obstacles(
        &self,
        to: &ClusterSide,
        name: &FileName,
        kind: EntryKind,
    ) -> bool {
        let is_upload = matches!(self.source, Side::Local(_));
        if !is_upload
            || self.options.is_mirror()
            || self.options.uploading.replace == Replace::Never
        {
            return false;
        }

        // Check each path from the target's root down to `name` itself.
        let tree = to.client.tree();
        let bytes = name.as_bytes();
        let component_ends = (to.prefix.without_slash().len()..=bytes.len())
            .filter(|end| matches!(bytes.get(*end), None | Some(b'/')));
        for path in component_ends.filter_map(|end| FileName::new(&bytes[..end]).ok()) {
            let is_new_file = path == *name && kind == EntryKind::File;
            match tree.find(path.clone()).await {
                // A file is where a directory is needed. Ignore a failed deletion: a concurrent
                // upload may have deleted it, and otherwise the retry reports it.
                Ok(Some(ListEntry::File(file))) if !is_new_file => {
                    drop(tree.delete(path, Some(file.inode)).await)
                }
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

/// Returns true if replacing `file` is the only way to remove permissions that its source lacks.
fn is_too_open(file: &FileInfo, request: &UploadRequest<'_>) -> bool {
    request.preserve == Preserve::Nothing
        && request.attributes.mode.is_some()
        && EntryAttributes::from(file).allows_more_than(&request.attributes.into())
}

/// Returns the cluster's symbolic link or special file, if it already equals the local one.
///
/// Always compares the content, because it is short or empty.
async fn find_same_special(
    client: &Client,
    content: &Bytes,
    request: &UploadRequest<'_>,
) -> Result<Option<FileInfo>, ClientError> {
    let file = match client.tree().stat(request.name.clone()).await {
        Err(ClientError::NotFound { .. }) => return Ok(None),
        result => result?,
    };

    if file.attributes.file_type != request.attributes.file_type
        || file.size != content.len() as u64
    {
        return Ok(None);
    }

    // The mode counts only if the upload may replace the file to correct it.
    if is_too_open(&file, request) && request.replace != Replace::Never {
        return Ok(None);
    }

    let is_same = content.is_empty()
        || client.verified_prefix(&file, Cursor::new(content.clone())).await? == file.size
            && client.is_readable(&file).await?;
    Ok(is_same.then_some(file))
}

/// Opens a local file that the scan found.
///
/// Unless links are followed, fails if a symbolic link has replaced the file since the scan.
async fn open_scanned_file(
    world: &World,
    path: &Path,
    links: Links,
) -> Result<FileSource, Failure> {
    let result = FileSource::open_with(&world.scope, path, to_read(links)).await;
    result.map_err(|cause| match Errno::from_io_error(&cause) {
        Some(Errno::LOOP) => Failure::local("a symbolic link has replaced it"),
        _ => Failure::local_file("read", path, &cause),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use std::time::Duration;
    use tokio::time::timeout;

    /// If a symbolic link or a pipe replaces a file after the scan, opening the file fails. It
    /// neither follows the link nor blocks on the pipe.
    #[tokio::test]
    async fn a_link_or_a_pipe_that_came_to_a_files_place_is_neither_followed_nor_waited_for() {
        let world = World::production("test");
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let link = directory.path().join("link");
        let pipe = directory.path().join("pipe");
        std::fs::write(&file, "x").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();

        open_scanned_file(&world, &file, Links::Refused).await.unwrap();
        let failure = open_scanned_file(&world, &link, Links::Refused).await.unwrap_err();
        assert!(
            failure.kind == FailureKind::LocalFile && failure.message.contains("a symbolic link"),
            "{failure}"
        );

        let opened =
            timeout(Duration::from_secs(10), open_scanned_file(&world, &pipe, Links::Refused))
                .await;
        let failure = opened.expect("nobody waits for a writer").unwrap_err();
        assert!(failure.message.contains("is not a regular file"), "{failure}");

        open_scanned_file(&world, &link, Links::Followed).await.unwrap();
    }
}
