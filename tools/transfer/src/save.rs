//! Restores files of any type at local paths.

use crate::entry::EntryAttributes;
use crate::local::part_file::{Kept, Leftovers, PartFile, new_file_mode};
use crate::local::{attribute, hard_link, link, special_file};
use crate::observer::{Outcome, SaveObserver, Transferred};
use crate::preservation::Preservation;
use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{Links, blocking, directory_of, to_read};
use dfs_client::report::Omissions;
use dfs_client::{
    Client, DownloadRequest, FileReader, LocalCopy, LostRange, NameBytes, Preserve, Progress,
};
use dfs_core::types::range::ByteRange;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileInfo, FileMode, FileType};
use dfs_transport::world::World;
use rustix::fs::CWD;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const GROUP_AND_OTHER_READ: u32 = 0o044;

/// The options that say how files are restored.
#[derive(Clone, Copy, Debug, Default)]
pub struct SaveOptions {
    /// Start over and ignore any partial download.
    pub no_resume: bool,
    /// Do not restore modification times and permissions; new files get the current time and
    /// default permissions.
    pub no_preserve: bool,
    /// Also restore symbolic links that point outside of the directory.
    pub all_links: bool,
    /// Also restore set-ID bits, device nodes, and an archive's `security.*` and `trusted.*`.
    pub privileged: bool,
}

impl SaveOptions {
    /// Returns the permissions to restore for a file or directory, if any.
    pub(crate) fn mode(self, stored: Option<FileMode>) -> Option<FileMode> {
        if self.no_preserve {
            return None;
        }
        if self.privileged { stored } else { stored.map(FileMode::without_set_id) }
    }

    /// Returns the modification time to restore for a file or directory, if any.
    fn modified(self, attributes: FileAttributes) -> Option<FileTime> {
        if self.no_preserve { None } else { Some(attributes.modified) }
    }
}

/// Returns true if the group or others may read the file at `path`, although `mode` denies it.
fn is_more_open(path: &Path, mode: FileMode) -> bool {
    let Ok(metadata) = path.symlink_metadata() else { return false };
    // With an ACL, the group bits are its mask.
    metadata.is_file()
        && metadata.mode() & !u32::from(mode) & GROUP_AND_OTHER_READ != 0
        && attribute::read_at(path, &metadata, Links::Refused)
            .is_ok_and(|attributes| attributes.acl().is_none())
}

/// Saves the files that one command downloads.
#[derive(Clone)]
pub struct Saver<'a> {
    world: &'a World,
    client: &'a Client,
    pub(crate) options: SaveOptions,
    /// False if the caller makes the new names durable.
    pub(crate) syncs_directories: bool,
    preservation: Preservation,
    observer: &'a dyn SaveObserver,
    kept: Kept,
    leftovers: Arc<Leftovers>,
    /// True once a file was reported as more open than its source.
    has_warned: Arc<AtomicBool>,
}

impl std::fmt::Debug for Saver<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.options.fmt(f)
    }
}

impl<'a> Saver<'a> {
    /// Creates a saver. `kept` counts the bytes of interrupted downloads.
    pub fn new(
        world: &'a World,
        client: &'a Client,
        preservation: Preservation,
        kept: &Kept,
        observer: &'a dyn SaveObserver,
    ) -> Saver<'a> {
        let options = preservation.saving().unwrap_or_default();
        Saver {
            world,
            client,
            options,
            syncs_directories: true,
            preservation,
            observer,
            kept: kept.clone(),
            leftovers: Arc::default(),
            has_warned: Arc::default(),
        }
    }

    /// Returns the attributes of `file` that [`Saver::save`] leaves out.
    #[must_use]
    pub fn omissions(&self, file: &FileInfo) -> Omissions {
        self.preservation.omissions(&file.into(), None)
    }

    /// Returns the reason why [`Saver::save`] would skip a file, or `None` if it would not.
    pub(crate) async fn skips(
        &self,
        file: &FileInfo,
        relative_path: &Path,
    ) -> Result<Option<Outcome>, Failure> {
        Ok(match file.attributes.file_type {
            FileType::Symlink if !self.options.all_links => {
                let target = self.read_link(file).await?;
                if link::stays_inside(relative_path, &target) {
                    None
                } else {
                    Some(Outcome::SkippedLink)
                }
            }
            FileType::CharacterDevice(_) | FileType::BlockDevice(_) if !self.options.privileged => {
                Some(Outcome::SkippedDevice)
            }
            _ => None,
        })
    }

    /// Restores a file of any type at the local path `out`.
    ///
    /// `relative_path` is the file's path within the downloaded directory.
    pub async fn save(
        &self,
        file: &FileInfo,
        out: &Path,
        relative_path: &Path,
        request: DownloadRequest,
        progress: &dyn Progress,
    ) -> Result<Transferred, Failure> {
        match file.attributes.file_type {
            FileType::Regular => {
                let transferred = self.save_regular(file, out, request, progress).await?;
                self.check_mode(file, out).await?;
                Ok(transferred)
            }
            FileType::Symlink => self.save_link(file, out, relative_path).await,
            FileType::CharacterDevice(_) | FileType::BlockDevice(_) if !self.options.privileged => {
                Ok(Outcome::SkippedDevice.into())
            }
            _ => self.save_special(file, out).await,
        }
    }

    /// Reports the first saved file whose file system ignored or refused a private mode.
    async fn check_mode(&self, file: &FileInfo, out: &Path) -> Result<(), Failure> {
        let Some(mode) = self.options.mode(file.attributes.mode) else { return Ok(()) };
        let is_public = u32::from(mode) & GROUP_AND_OTHER_READ == GROUP_AND_OTHER_READ;
        if is_public || self.has_warned.load(Ordering::Relaxed) {
            return Ok(());
        }

        let path = out.to_owned();
        if blocking(self.world, move || is_more_open(&path, mode)).await?
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            self.observer.too_open(out);
        }
        Ok(())
    }

    /// Downloads a regular file to the local path `out`.
    ///
    /// Resumes an interrupted download, and skips a file that is up to date.
    async fn save_regular(
        &self,
        file: &FileInfo,
        out: &Path,
        request: DownloadRequest,
        progress: &dyn Progress,
    ) -> Result<Transferred, Failure> {
        // A byte range is never resumed.
        if self.options.no_resume || request.range.is_some() {
            let part = self.with_attributes(file, PartFile::create(out, &self.world.entropy)?);
            let offset = 0;
            return download_file(self.world, self.client, file, part, offset, request, progress)
                .await;
        }

        if self.reuse_local_copy(file, out).await? {
            return Ok(Outcome::Unchanged.into());
        }

        // Open the hidden file for the partial download, which an interrupted run may have left.
        let target = out.to_owned();
        let source = file.clone();
        let entropy = self.world.entropy.clone();
        let leftovers = Arc::clone(&self.leftovers);
        let kept = self.kept.clone();
        let open = move || {
            let part = PartFile::resume(&target, &source, &leftovers, &kept, &entropy)?;
            let partial_copy = part.written().map_err(Failure::cannot("read", &target))?;
            Ok::<_, Failure>((part, partial_copy))
        };
        let (part, partial_copy) = blocking(self.world, open).await??;
        let part = self.with_attributes(file, part);

        // Resume after the bytes that match the cluster's checksums.
        let resumed_bytes = match partial_copy {
            Some(partial_copy) => self.matching_bytes(file, partial_copy).await?,
            None => 0,
        };
        if resumed_bytes > 0 {
            self.observer.resuming(file, resumed_bytes);
        }

        download_file(self.world, self.client, file, part, resumed_bytes, request, progress).await
    }

    /// Returns true if `out` already has the bytes of `file`, and then corrects its attributes.
    async fn reuse_local_copy(&self, file: &FileInfo, out: &Path) -> Result<bool, Failure> {
        let to_failure = |cause: io::Error| Failure::local_file("change", out, &cause);
        let target = out.to_owned();
        let size = file.size;
        let Some((copy, local_time)) =
            blocking(self.world, move || open_of_size(&target, size)).await?
        else {
            return Ok(false);
        };
        if self.matching_bytes(file, copy.try_clone().map_err(to_failure)?).await? != file.size {
            return Ok(false);
        }

        let source = EntryAttributes::from(file);
        let preservation = self.preservation.clone();
        let update = move || -> io::Result<bool> {
            let current = attribute::read(&copy)?;
            let attributes = preservation.of_existing(&source, &current);

            // Do not reuse a file that has just changed, or whose other names would change too.
            let affects_other_names =
                copy.metadata()?.nlink() > 1 && attributes.changes_more_than_time(&current);
            if affects_other_names
                || current.modified != Some(local_time)
                || preservation.cannot_close(&current, &attributes)
            {
                return Ok(false);
            }

            attribute::write(&copy, &attributes, preservation.copies_everything())?;
            Ok(true)
        };
        blocking(self.world, update).await?.map_err(to_failure)
    }

    /// Returns the path that a symbolic link contains.
    async fn read_link(&self, file: &FileInfo) -> Result<PathBuf, Failure> {
        if file.size > link::TARGET_BYTES_MAX {
            return Err(Failure::refused("the path in this symbolic link is too long"));
        }

        let mut reader = self.client.download(file, &DownloadRequest::default())?;
        let mut content = Vec::new();
        while let Some(bytes) = reader.next().await? {
            content.extend_from_slice(&bytes);
        }
        Ok(link::target(content))
    }

    /// Restores a symbolic link at `out`. By default, skips a link that leaves the tree.
    async fn save_link(
        &self,
        file: &FileInfo,
        out: &Path,
        relative_path: &Path,
    ) -> Result<Transferred, Failure> {
        let target = self.read_link(file).await?;
        if !self.options.all_links && !link::stays_inside(relative_path, &target) {
            return Ok(Outcome::SkippedLink.into());
        }

        let path = out.to_owned();
        let temporary = self.temporary(out);
        let modified = self.options.modified(file.attributes);
        let result =
            blocking(self.world, move || link::replace(&path, &temporary, &target, modified))
                .await?;
        let is_new = result.map_err(Failure::cannot("write", out))?;

        self.update_attributes(file, out).await?;
        Ok(if is_new { Outcome::Copied } else { Outcome::Unchanged }.into())
    }

    /// Creates a named pipe, a socket or a device node at the local path `out`.
    async fn save_special(&self, file: &FileInfo, out: &Path) -> Result<Transferred, Failure> {
        let path = out.to_owned();
        let temporary = self.temporary(out);
        let file_type = file.attributes.file_type;
        let mode = self.preservation.initial(&file.into()).mode.unwrap_or_else(new_file_mode);
        let modified = self.options.modified(file.attributes);

        let result = blocking(self.world, move || {
            special_file::replace(&path, &temporary, file_type, mode, modified)
        })
        .await?;
        let is_new = result.map_err(Failure::cannot("create", out))?;

        self.update_attributes(file, out).await?;
        Ok(if is_new { Outcome::Copied } else { Outcome::Unchanged }.into())
    }

    /// Sets the remaining attributes of the symbolic link or special file at `out`.
    async fn update_attributes(&self, file: &FileInfo, out: &Path) -> Result<(), Failure> {
        let has_mode = file.attributes.file_type != FileType::Symlink;
        if self.preservation.existing() == Preserve::Nothing && !has_mode {
            return Ok(());
        }

        let path = out.to_owned();
        let file_type = file.attributes.file_type;
        let source = EntryAttributes::from(file);
        let preservation = self.preservation.clone();
        let update = move || {
            let entry = attribute::open(CWD, &path, file_type)?;
            let attributes = preservation.of_existing(&source, &attribute::read(&entry)?);
            attribute::write(&entry, &attributes, preservation.copies_everything())
        };
        blocking(self.world, update).await?.map_err(Failure::cannot("change", out))
    }

    /// Returns an unused name next to `out`, for a link or a special file that is then renamed.
    fn temporary(&self, out: &Path) -> PathBuf {
        directory_of(out).join(format!(".{:016x}.link", self.world.entropy.number()))
    }

    /// Sets the attributes that a partial download gets when it is complete.
    fn with_attributes(&self, file: &FileInfo, mut part: PartFile) -> PartFile {
        part.set_source(file.into(), self.preservation.clone());
        part.syncs_directory = self.syncs_directories;
        part
    }

    /// Returns how many bytes at the beginning of a local copy match the file in the cluster.
    async fn matching_bytes(&self, file: &FileInfo, copy: File) -> Result<u64, Failure> {
        let progress = self.observer.checking(file);
        progress.started(None);
        Ok(self.client.verified_prefix(file, MeasuredReader { file: copy, progress }).await?)
    }

    /// Makes `path` a hard link to the local file `first`.
    ///
    /// Returns `None` if `path` must be saved as a separate file, for example because the local
    /// file system has no hard links.
    pub(crate) async fn link(
        &self,
        first: &Path,
        path: &Path,
        relative_path: &Path,
    ) -> Option<Outcome> {
        let first = first.to_owned();
        let temporary = self.temporary(path);
        let path = path.to_owned();
        let relative_path = relative_path.to_owned();
        let all_links = self.options.all_links;
        let preservation = self.preservation.clone();

        let link = move || {
            // Check a symbolic link again: from this directory, its target may be outside the tree.
            if !all_links
                && first
                    .read_link()
                    .is_ok_and(|target| !link::stays_inside(&relative_path, &target))
            {
                return None;
            }

            // A replaced file would get the owner and the permissions of `first`.
            let metadata = first.symlink_metadata().ok()?;
            if let Ok(old) = path.symlink_metadata()
                && old.is_file()
                && old.ino() != metadata.ino()
            {
                let new = attribute::read_at(&first, &metadata, Links::Refused).ok()?;
                let old = attribute::read_at(&path, &old, Links::Refused).ok()?;
                if !preservation.may_link(&new, &old) {
                    return None;
                }
            }
            hard_link::replace(&path, &temporary, &first).ok()
        };

        let is_new = blocking(self.world, link).await.ok()??;
        Some(if is_new { Outcome::Linked } else { Outcome::Unchanged })
    }
}

/// A local file that reports progress while it is read.
struct MeasuredReader {
    file: File,
    progress: Box<dyn Progress>,
}

impl Read for MeasuredReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).inspect(|bytes| self.progress.advanced(*bytes as u64))
    }
}

impl LocalCopy for MeasuredReader {
    fn skip_hole(&mut self, max: u64) -> io::Result<u64> {
        self.file.skip_hole(max)
    }
}

/// Appends all bytes from `reader` to a regular file, and preserves holes.
///
/// `out` is the path that the file will get. Returns the ranges that a salvage filled with zeros.
async fn write_sparse(
    world: &World,
    mut reader: FileReader,
    mut file: File,
    progress: &dyn Progress,
    out: &Path,
) -> Result<Vec<LostRange>, Failure> {
    progress.started(Some(reader.remaining()));
    while reader.remaining() > 0 {
        // Each iteration writes either a hole or a piece of data.
        let hole_bytes = reader.skip_hole().await?;
        let bytes =
            if hole_bytes == 0 { reader.next().await?.unwrap_or_default() } else { Bytes::new() };
        let length = hole_bytes + bytes.len() as u64;

        // The existing file may be the only complete copy.
        if !reader.lost_ranges().is_empty() && out.symlink_metadata().is_ok() {
            let message = format!(
                "{} exists, and a salvaged file never replaces one",
                NameBytes::from(out.as_os_str())
            );
            return Err(Failure::already_exists(message)
                .hint("choose another local path, or move that file away"));
        }

        let write = move || {
            if hole_bytes > 0 {
                let end = file.stream_position()? + hole_bytes;
                file.set_len(end)?;
                file.seek(SeekFrom::Start(end))?;
            }
            file.write_all(&bytes).map(|()| file)
        };
        let result = blocking(world, write).await?;
        file = result.map_err(Failure::cannot("write", out))?;
        progress.advanced(length);
    }
    Ok(reader.lost_ranges().to_vec())
}

/// Opens a regular file of exactly `size` bytes, and also returns its modification time.
///
/// Returns `None` for any other file, and for an empty one.
fn open_of_size(path: &Path, size: u64) -> Option<(File, FileTime)> {
    let is_regular = path.symlink_metadata().is_ok_and(|metadata| metadata.is_file());
    if !is_regular {
        return None;
    }

    let file = to_read(Links::Refused).open(path).ok()?;
    let metadata = file.metadata().ok()?;
    let modified = metadata.modified().ok()?.into();
    if size > 0 && metadata.len() == size { Some((file, modified)) } else { None }
}

/// Downloads a file into the hidden file `part`, and renames that to its target.
///
/// The download starts at `offset`, so `part` must already have the correct bytes before that.
pub async fn download_file(
    world: &World,
    client: &Client,
    file: &FileInfo,
    mut part: PartFile,
    offset: u64,
    mut request: DownloadRequest,
    progress: &dyn Progress,
) -> Result<Transferred, Failure> {
    let out = part.target().to_owned();
    let to_failure = |cause: &io::Error| Failure::local_file("write", &out, cause);
    let writer = part.writer_from(offset).map_err(|cause| to_failure(&cause))?;

    let is_range = request.range.is_some();
    if offset > 0 {
        request.range = Some(ByteRange::From { first: offset, last: None });
    }
    let is_already_complete = offset > 0 && offset >= file.size;
    let lost = if is_already_complete {
        Vec::new()
    } else {
        write_sparse(world, client.download(file, &request)?, writer, progress, &out).await?
    };

    if is_range || !lost.is_empty() {
        part.omit_time();
    }
    blocking(world, move || part.finish()).await?.map_err(|cause| to_failure(&cause))?;
    Ok(Transferred { outcome: Outcome::Copied, resumed_bytes: offset, lost })
}

/// Writes all bytes from `reader` to `writer`. `to_failure` converts write errors.
pub async fn write_all(
    world: &World,
    mut reader: FileReader,
    mut writer: impl Write + Send + 'static,
    progress: &dyn Progress,
    to_failure: impl Fn(&io::Error) -> Failure,
) -> Result<Transferred, Failure> {
    progress.started(Some(reader.remaining()));
    while let Some(bytes) = reader.next().await? {
        let length = bytes.len() as u64;
        let write = move || writer.write_all(&bytes).map(|()| writer);
        writer = blocking(world, write).await?.map_err(|cause| to_failure(&cause))?;
        progress.advanced(length);
    }

    blocking(world, move || writer.flush()).await?.map_err(|cause| to_failure(&cause))?;
    Ok(Transferred { lost: reader.lost_ranges().to_vec(), ..Outcome::Copied.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_kept_a_wider_mode_is_noticed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        attribute::set_mode(file.as_file(), 0o755).unwrap();

        assert!(is_more_open(file.path(), 0o640.into()));
        assert!(!is_more_open(file.path(), 0o644.into()));
    }
}
