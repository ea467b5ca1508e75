//! Downloads to local files. A file appears under its name only when it is complete.
//!
//! A download is written to a hidden file next to its target. Once complete and durable, the hidden file is renamed to
//! the target. Until then, an existing target stays unchanged.
//!
//! An interrupted download leaves the hidden file if it contains at least one whole chunk. The hidden file's name
//! contains the revision of the downloaded file, so revisions are never mixed. The next run locks the hidden file, checks
//! every byte and resumes. Hidden files that may belong to another user are left alone.

use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{directory_of, is_named, sync_directory, umask};
use dfs_core::checksum::Digest;
use dfs_core::id::Revision;
use dfs_core::time::FileTime;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{FileInfo, FileMode};
use dfs_transport::world::Entropy;
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::process::geteuid;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{File, FileTimes, Metadata, OpenOptions, Permissions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const SUFFIX: &str = ".part";
/// Length of the digest of the target's name in the names of hidden files, in hexadecimal characters.
const DIGEST_CHARACTERS: usize = 12;
/// Mode of hidden files. The file that a download replaces, or its source, may be secret.
const HIDDEN_MODE: u32 = 0o600;
/// Mode of new files for which no permissions are stored.
const NEW_FILE_MODE: u32 = 0o666;
/// Maximum number of directories whose hidden files [`Leftovers`] remembers. It drops the oldest directory, and reads
/// it again when it is needed.
const DIRECTORIES_MAX: usize = 64;
/// Maximum number of hidden files of interrupted downloads that [`Leftovers`] remembers per directory. Further ones are
/// not deleted.
const LEFTOVERS_MAX: usize = 4096;

/// An unfinished download in a hidden file. If the download is interrupted, the hidden file is deleted or kept for the
/// next run.
#[derive(Debug)]
pub struct PartFile {
    temporary: PathBuf,
    target: PathBuf,
    file: File,
    /// The modification time that the complete file gets.
    modified: Option<FileTime>,
    /// The permissions that the complete file gets, unless it replaces another file. The default is that of new files.
    mode: Option<FileMode>,
    /// True if the complete file may have the set-user-ID and set-group-ID bits.
    allows_set_id: bool,
    /// Counter of kept bytes, and the minimum size in bytes to keep an interrupted download. Absent if it is never
    /// kept.
    keep: Option<(Kept, u64)>,
}

/// Number of downloaded bytes that are kept for the next run. All clones share one counter.
#[derive(Clone, Debug, Default)]
pub struct Kept(Arc<AtomicU64>);

/// Names of hidden files that earlier runs left in recently used directories, oldest directory first. Avoids reading a
/// directory again for each downloaded file.
#[derive(Debug, Default)]
pub struct Leftovers(Mutex<VecDeque<(PathBuf, Vec<OsString>)>>);

impl Kept {
    /// Adds advice on how to resume the download to a failure, if any downloaded bytes were kept.
    pub fn explain(&self, failure: Failure) -> Failure {
        match self.0.load(Ordering::Relaxed) {
            0 => failure,
            bytes => {
                let advice = format!("{} are kept; run the same command again to resume", ByteCount(bytes));
                let advice = match &failure.hint {
                    Some(hint) => format!("{hint}; {advice}"),
                    None => advice,
                };
                failure.hint(advice)
            }
        }
    }
}

impl PartFile {
    /// Creates an empty hidden file that will become `target`. If the download is interrupted, the hidden file is
    /// deleted. Blocks the thread.
    pub fn create(target: &Path, entropy: &Entropy) -> Result<PartFile, Failure> {
        let temporary = check_target(target)?.temporary(&format!("{:016x}", entropy.number()));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(HIDDEN_MODE)
            .open(&temporary)
            .map_err(|cause| Failure::local_file("write to directory", directory_of(target), &cause))?;
        Ok(PartFile::new(temporary, target, file, None))
    }

    /// Opens the hidden file that an interrupted download of this revision of `source` has left, or creates one. If another process
    /// uses the hidden file, creates one with another name, which is not kept after an interruption. Deletes the hidden
    /// files that interrupted downloads of other files or revisions to the same target have left. Blocks the thread.
    pub fn resume(
        target: &Path,
        source: &FileInfo,
        leftovers: &Leftovers,
        kept: &Kept,
        entropy: &Entropy,
    ) -> Result<PartFile, Failure> {
        let place = check_target(target)?;
        let temporary = place.temporary(&source.revision().to_string());
        leftovers.remove_others(&place, &temporary);
        match claim(&temporary) {
            Some(file) => {
                let keep = Some((kept.clone(), u64::from(source.chunk_size.bytes())));
                Ok(PartFile::new(temporary, target, file, keep))
            }
            None => PartFile::create(target, entropy),
        }
    }

    fn new(temporary: PathBuf, target: &Path, file: File, keep: Option<(Kept, u64)>) -> PartFile {
        PartFile { temporary, target: target.to_owned(), file, modified: None, mode: None, allows_set_id: false, keep }
    }

    /// Returns the path that the file gets when it is complete.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Sets the attributes that the complete file gets. A replaced file keeps its permissions.
    pub fn set_attributes(&mut self, modified: Option<FileTime>, mode: Option<FileMode>) {
        self.modified = modified;
        self.mode = mode;
    }

    /// Lets the complete file have the set-user-ID and set-group-ID bits of its source, or of the file that it replaces.
    pub fn allow_set_id(&mut self) {
        self.allows_set_id = true;
    }

    /// Returns the bytes that an earlier run has downloaded, if there are any. They may be damaged.
    pub fn written(&self) -> io::Result<Option<File>> {
        if self.keep.is_none() || self.file.metadata()?.len() == 0 {
            return Ok(None);
        }
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(0))?;
        Ok(Some(file))
    }

    /// Truncates the hidden file to `offset` bytes. Returns the file, ready for writing at its end.
    pub fn writer_from(&self, offset: u64) -> io::Result<File> {
        self.file.set_len(offset)?;
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }

    /// Makes the downloaded file durable and renames it to its target. Blocks the thread.
    ///
    /// If the disk fails, the download is not kept. The next run could still read the lost bytes from the page cache
    /// and take them for correct.
    pub fn finish(mut self) -> io::Result<()> {
        if let Err(cause) = self.file.sync_all() {
            self.keep = None;
            return Err(cause);
        }
        // After the slow part: if this process is killed before the rename, the next one must be able to open the file.
        let mode = match self.target.symlink_metadata() {
            Ok(replaced) if replaced.is_file() => take_owner(&self.file, &replaced)?,
            _ => self.mode.unwrap_or_else(new_file_mode),
        };
        let mode = if self.allows_set_id { mode } else { mode.without_set_id() };
        // Some file systems have fixed permissions.
        let _ = self.file.set_permissions(Permissions::from_mode(mode.into()));
        if let Some(modified) = self.modified {
            set_modified(&self.file, modified);
        }
        let is_own = is_named(&self.file, &self.temporary);
        if is_own {
            std::fs::rename(&self.temporary, &self.target)?;
        }
        // From now on, another program may use the hidden name.
        self.keep = None;
        self.temporary = PathBuf::new();
        if !is_own {
            return Err(io::Error::other("another program has replaced the unfinished file"));
        }
        sync_directory(directory_of(&self.target))
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        if let Some((kept, least)) = &self.keep {
            let length = self.file.metadata().map_or(0, |metadata| metadata.len());
            if length >= *least {
                kept.0.fetch_add(length, Ordering::Relaxed);
                return;
            }
        }
        let _ = std::fs::remove_file(&self.temporary);
    }
}

impl Leftovers {
    /// Deletes all hidden files of interrupted downloads to the same target except `own`, unless another process uses
    /// them.
    fn remove_others(&self, place: &HiddenNames<'_>, own: &Path) {
        let mut seen = self.0.lock();
        let known = seen.iter().position(|(directory, _)| directory == place.directory);
        let known = known.and_then(|position| seen.remove(position));
        let (directory, mut names) =
            known.unwrap_or_else(|| (place.directory.to_owned(), parts_in(place.directory, LEFTOVERS_MAX)));
        names.retain(|name| {
            let path = place.directory.join(name);
            let other = name.to_str().is_some_and(|name| place.is_leftover(name)) && path != own;
            if other && let Some(_locked) = claim(&path) {
                let _ = std::fs::remove_file(&path);
            }
            !other
        });
        if seen.len() == DIRECTORIES_MAX {
            seen.pop_front();
        }
        seen.push_back((directory, names));
    }
}

/// Returns true if this is the name of an unfinished download, in any directory.
pub fn is_unfinished(name: &str) -> bool {
    let Some(name) = name.strip_prefix('.').and_then(|name| name.strip_suffix(SUFFIX)) else { return false };
    let mut parts = name.rsplit('.');
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    // A download that cannot be resumed has a random number instead of a revision.
    let is_id = |id: &str| id.parse::<Revision>().is_ok() || !id.is_empty() && is_hex(id);
    parts.next().is_some_and(is_id)
        && parts.next().is_some_and(|digest| digest.len() == DIGEST_CHARACTERS && is_hex(digest))
}

/// Returns the names of hidden download files in a directory, at most `max`.
fn parts_in(directory: &Path, max: usize) -> Vec<OsString> {
    let names = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| name.as_bytes().ends_with(SUFFIX.as_bytes())).take(max).collect()
}

/// The directory of a download's target, and the beginning of the names of its hidden files.
struct HiddenNames<'a> {
    directory: &'a Path,
    /// Beginning of each hidden name: up to 40 characters of the target's name, and a digest of the whole name.
    prefix: String,
}

impl HiddenNames<'_> {
    fn temporary(&self, which: &str) -> PathBuf {
        self.directory.join(format!("{}{which}{SUFFIX}", self.prefix))
    }

    /// True if `name` is the hidden file of a resumable download to this target, whichever file is downloaded.
    fn is_leftover(&self, name: &str) -> bool {
        let revision = name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(SUFFIX));
        revision.is_some_and(|text| text.parse::<Revision>().is_ok_and(|revision| revision.to_string() == text))
    }
}

/// Returns the hidden names for a download target. Fails if the target cannot be a regular file, such as a directory.
fn check_target(target: &Path) -> Result<HiddenNames<'_>, Failure> {
    let Some(name) = target.file_name() else {
        return Err(Failure::new(FailureKind::LocalFile, format_args!("{} does not name a file", target.display())));
    };
    let text = target.as_os_str().as_bytes();
    if text.ends_with(b"/") || text.ends_with(b"/.") {
        let message = format!("{} can only be a directory", target.display());
        return Err(Failure::new(FailureKind::LocalFile, message).hint("name a file in it"));
    }
    if let Ok(metadata) = target.symlink_metadata() {
        if metadata.is_dir() || target.is_dir() {
            let message = format!("{} is a directory", target.display());
            return Err(Failure::new(FailureKind::LocalFile, message).hint("name a file in it"));
        }
        // A symbolic link is replaced, unless it points to a special file such as a pipe or a terminal.
        let special = |metadata: &Metadata| !metadata.is_file() && !metadata.is_symlink();
        if special(&metadata) || target.metadata().is_ok_and(|found| special(&found)) {
            let message = format!("{} is not a regular file", target.display());
            return Err(Failure::new(FailureKind::LocalFile, message).hint("write to standard output with --out -"));
        }
    }
    // The hidden name contains only part of the target's name, to stay within the length limit of the file system.
    let shown: String = name.to_string_lossy().chars().take(40).collect();
    let digest: String = Digest::of(name.as_bytes()).to_string().chars().take(DIGEST_CHARACTERS).collect();
    Ok(HiddenNames { directory: directory_of(target), prefix: format!(".{shown}.{digest}.") })
}

/// Sets the modification time of a file, if this user may and the file system can record it.
pub fn set_modified(file: &File, modified: FileTime) {
    let _ = file.set_times(FileTimes::new().set_modified(modified.into()));
}

/// Returns the permissions of a new file for which none are stored.
pub fn new_file_mode() -> FileMode {
    (NEW_FILE_MODE & !umask()).into()
}

/// Gives a complete download the owner and the group of the file that it replaces, as far as this user may. Returns the
/// mode of that file, without the rights that would pass to another user or group.
fn take_owner(file: &File, replaced: &Metadata) -> io::Result<FileMode> {
    let _ = fchown(file, None, Some(replaced.gid()));
    let _ = fchown(file, Some(replaced.uid()), None);
    let own = file.metadata()?;
    let mut mode = replaced.mode() & 0o7777;
    if own.uid() != replaced.uid() {
        mode &= !0o4000;
    }
    if own.gid() != replaced.gid() {
        // Another group gets no more than everybody.
        mode &= !0o2070 | (mode & 0o7) << 3;
    }
    Ok(mode.into())
}

/// Opens or creates a hidden file and locks it. Returns `None` if another process uses the file, or if the file may
/// belong to another user.
fn claim(path: &Path) -> Option<File> {
    let flags = i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).ok()?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(HIDDEN_MODE).custom_flags(flags);
    let file = options.open(path).ok()?;
    let opened = file.metadata().ok()?;
    let own = opened.is_file() && opened.uid() == geteuid().as_raw() && opened.nlink() == 1;
    if !own || file.try_lock().is_err() {
        return None;
    }
    // Between opening and locking, another process may have renamed the file to its target.
    is_named(&file, path).then_some(file)
}

#[cfg(test)]
mod tests;
