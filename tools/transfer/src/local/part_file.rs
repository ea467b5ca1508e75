//! Downloads to local files. A file appears under its name only when it is complete.
//!
//! A download is written to a hidden file next to its target. Once complete and durable, the hidden
//! file is renamed to the target. Until then, an existing target stays unchanged.
//!
//! An interrupted download leaves the hidden file if it contains at least one whole chunk. The
//! hidden file's name contains the revision of the downloaded file, so revisions are never mixed.
//! The next run locks the hidden file, checks every byte and resumes. Hidden files that may belong
//! to another user are left alone.

use crate::entry::EntryAttributes;
use crate::local::attribute;
use crate::preservation::{Direction, Fidelity, Preservation};
use crate::save::SaveOptions;
use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{Links, directory_of, is_named, sync_directory, umask};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::Revision;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{FileInfo, FileMode};
use dfs_transport::world::Entropy;
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::process::geteuid;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const SUFFIX: &str = ".part";
/// Number of hexadecimal digits of the target name's digest in a hidden file's name.
const DIGEST_CHARACTERS: usize = 12;
/// Maximum number of characters of the target's name in a hidden file's name.
const NAME_CHARACTERS_MAX: usize = 40;
/// The mode of unfinished downloads: private, because the finished file may be private too.
const HIDDEN_MODE: u32 = 0o600;
/// The mode of a new file if the cluster has no permissions for it.
const NEW_FILE_MODE: u32 = 0o666;
/// Maximum number of directories that [`Leftovers`] caches.
///
/// The least recently used directory is evicted, and read again when it is needed.
const DIRECTORIES_MAX: usize = 64;
/// Maximum number of hidden files that [`Leftovers`] caches per directory.
///
/// Files beyond this limit are not cleaned up.
const LEFTOVERS_MAX: usize = 4096;

/// An unfinished download in a hidden file.
///
/// Dropping it deletes the hidden file, unless the next run can resume from it.
#[derive(Debug)]
pub struct PartFile {
    /// The path of the hidden file.
    temporary: PathBuf,
    target: PathBuf,
    file: File,
    /// The attributes of the file in the cluster.
    source: EntryAttributes,
    /// Decides which of them the complete file gets.
    preservation: Preservation,
    /// When to keep the hidden file after an interruption. Absent if it is never kept.
    keep: Option<KeepPolicy>,
    /// False if the caller syncs the directory, once for many files.
    pub(crate) syncs_directory: bool,
}

/// Decides whether an interrupted download is kept for the next run.
#[derive(Debug)]
struct KeepPolicy {
    /// A shorter hidden file is deleted.
    bytes_min: u64,
    /// Counts the hidden file's bytes if it is kept.
    counter: Kept,
}

/// Number of downloaded bytes that are kept for the next run. All clones share one counter.
#[derive(Clone, Debug, Default)]
pub struct Kept(Arc<AtomicU64>);

/// A cache of the hidden files that earlier runs left in each directory.
///
/// It avoids reading a directory again for each downloaded file. The least recently used directory
/// comes first.
#[derive(Debug, Default)]
pub struct Leftovers(Mutex<VecDeque<(PathBuf, Vec<OsString>)>>);

impl Kept {
    /// Adds a hint about resuming to `failure`, if partial downloads were left on disk.
    ///
    /// `self` counts the bytes of those downloads.
    pub fn explain(&self, failure: Failure) -> Failure {
        let bytes = self.0.load(Ordering::Relaxed);
        if bytes == 0 {
            return failure;
        }

        let advice =
            format!("{} were kept; run the same command again to resume", ByteCount(bytes));
        failure.add_hint(advice)
    }
}

impl PartFile {
    /// Creates an empty hidden file that will become `target`.
    ///
    /// If the download is interrupted, the hidden file is deleted. Blocks the thread.
    pub fn create(target: &Path, entropy: &Entropy) -> Result<PartFile, Failure> {
        let temporary = check_target(target)?.temporary(&format!("{:016x}", entropy.number()));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(HIDDEN_MODE)
            .open(&temporary)
            .map_err(|cause| {
                Failure::local_file("write to directory", directory_of(target), &cause)
            })?;
        Ok(PartFile::new(temporary, target, file, None))
    }

    /// Opens or creates the hidden file for a resumable download of this revision of `source`.
    ///
    /// Deletes the target's partial downloads (`leftovers`) of other revisions. If this download is
    /// interrupted, its bytes are added to the counter `kept`. Blocks the thread.
    pub fn resume(
        target: &Path,
        source: &FileInfo,
        leftovers: &Leftovers,
        kept: &Kept,
        entropy: &Entropy,
    ) -> Result<PartFile, Failure> {
        let hidden_names = check_target(target)?;
        let temporary = hidden_names.temporary(&source.revision().to_string());
        leftovers.remove_others(&hidden_names, &temporary);

        // `claim` opens and locks the file.
        match claim(&temporary) {
            Some(file) => {
                // After an interruption, keep the file only if it has at least one whole chunk.
                let keep = Some(KeepPolicy {
                    bytes_min: u64::from(source.chunk_size.bytes()),
                    counter: kept.clone(),
                });
                Ok(PartFile::new(temporary, target, file, keep))
            }
            // The file is in use or not ours, so download to a new one that cannot be resumed.
            None => PartFile::create(target, entropy),
        }
    }

    fn new(temporary: PathBuf, target: &Path, file: File, keep: Option<KeepPolicy>) -> PartFile {
        PartFile {
            temporary,
            target: target.to_owned(),
            file,
            source: EntryAttributes::default(),
            preservation: Preservation::new(
                Direction::Download(SaveOptions::default()),
                Fidelity::Plain,
            ),
            keep,
            syncs_directory: true,
        }
    }

    /// Returns the path that the file gets when it is complete.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Lets the complete file get the attributes of `source` that `preservation` selects.
    pub(crate) fn set_source(&mut self, source: EntryAttributes, preservation: Preservation) {
        self.source = source;
        self.preservation = preservation;
    }

    /// Leaves the complete file with the current time, because it is not a copy of its source.
    ///
    /// With the source's size and time, `sync` would take it for up to date.
    pub(crate) fn omit_time(&mut self) {
        self.source.modified = None;
    }

    /// Opens the unverified bytes that an earlier run downloaded, if there are any.
    pub fn written(&self) -> io::Result<Option<File>> {
        // `keep` is `None` for a download that cannot be resumed.
        if self.keep.is_none() || self.file.metadata()?.len() == 0 {
            return Ok(None);
        }

        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(0))?;
        Ok(Some(file))
    }

    /// Returns the path of the hidden file.
    #[must_use]
    pub fn hidden_path(&self) -> &Path {
        &self.temporary
    }

    /// Truncates the hidden file to `offset` bytes, and returns a handle for appending.
    pub fn writer_from(&self, offset: u64) -> io::Result<File> {
        self.file.set_len(offset)?;
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }

    /// Makes the downloaded file durable and renames it to its target. Blocks the thread.
    ///
    /// If the fsync fails, the hidden file is deleted. Otherwise the next run could read the lost
    /// bytes from the page cache and mistake them for durable.
    pub fn finish(mut self) -> io::Result<()> {
        if let Err(cause) = self.file.sync_all() {
            // Without a `keep` policy, `drop` deletes the file.
            self.keep = None;
            return Err(cause);
        }

        // Set the owner and the mode only after the slow fsync. If this process is killed between
        // here and the rename, the next run may lack the permission to resume.
        if let Err(cause) = self.set_attributes() {
            self.keep = None;
            return Err(cause);
        }

        // Rename only if the hidden name still refers to our file.
        let is_own = is_named(&self.file, &self.temporary);
        if is_own {
            std::fs::rename(&self.temporary, &self.target)?;
        }

        // Keep `drop` from deleting the hidden name, which another program may use from now on.
        self.keep = None;
        self.temporary = PathBuf::new();
        if !is_own {
            return Err(io::Error::other("another program replaced the unfinished file"));
        }
        if self.syncs_directory { sync_directory(directory_of(&self.target)) } else { Ok(()) }
    }

    /// Gives the hidden file its final attributes, which depend on the file that it replaces.
    fn set_attributes(&self) -> io::Result<()> {
        let PartFile { file, target, source, preservation, .. } = self;
        let is_archive = preservation.copies_everything();

        let attributes = match target.symlink_metadata() {
            Ok(metadata) if metadata.is_file() => {
                // Try to keep the old owner, unless the source's replaces it. Use two calls:
                // changing the group may be permitted where changing the user is not.
                if !is_archive || source.owner.is_none() {
                    let _ = fchown(file, None, Some(metadata.gid()));
                    let _ = fchown(file, Some(metadata.uid()), None);
                }

                let old = attribute::read_at(target, &metadata, Links::Refused)?;
                preservation.of_replacement(source, &old, &attribute::read(file)?)
            }
            _ => {
                // Start from the permissions that a file gets if its source has none.
                let mut current = attribute::read(file)?;
                current.set_acl(&current.permissions().acl.with_mode(new_file_mode()));
                preservation.of_new(source, &current)
            }
        };
        attribute::write(file, &attributes, is_archive)
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        // Keep a partial download that is long enough for the next run to resume.
        if let Some(KeepPolicy { bytes_min, counter }) = &self.keep {
            let length = self.file.metadata().map_or(0, |metadata| metadata.len());
            if length >= *bytes_min {
                counter.0.fetch_add(length, Ordering::Relaxed);
                return;
            }
        }

        let _ = std::fs::remove_file(&self.temporary);
    }
}

impl Leftovers {
    /// Deletes a target's old partial downloads, except `own` and any that another process uses.
    fn remove_others(&self, hidden_names: &HiddenNames<'_>, own: &Path) {
        // Take the directory's list of partial downloads from the LRU cache, or read it from disk.
        let mut cache = self.0.lock();
        let position = cache.iter().position(|(directory, _)| directory == hidden_names.directory);
        let (directory, mut names) = match position.and_then(|position| cache.remove(position)) {
            Some(entry) => entry,
            None => {
                (hidden_names.directory.to_owned(), parts_in(hidden_names.directory, LEFTOVERS_MAX))
            }
        };

        names.retain(|name| {
            let path = hidden_names.directory.join(name);
            let is_obsolete =
                name.to_str().is_some_and(|name| hidden_names.is_leftover(name)) && path != own;
            // `claim` locks the file, and fails if another process uses it.
            if is_obsolete && let Some(_lock) = claim(&path) {
                let _ = std::fs::remove_file(&path);
            }
            !is_obsolete
        });

        // Put the directory back as the most recently used one.
        if cache.len() == DIRECTORIES_MAX {
            cache.pop_front();
        }
        cache.push_back((directory, names));
    }
}

/// Returns true if `name` looks like a hidden download file: `.NAME.DIGEST.ID.part`.
pub fn is_unfinished(name: &str) -> bool {
    let Some(name) = name.strip_circumfix('.', SUFFIX) else {
        return false;
    };

    let mut parts = name.rsplit('.');
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    // A download that cannot be resumed has a random number instead of a revision.
    let is_id = |id: &str| id.parse::<Revision>().is_ok() || !id.is_empty() && is_hex(id);
    parts.next().is_some_and(is_id)
        && parts.next().is_some_and(|digest| digest.len() == DIGEST_CHARACTERS && is_hex(digest))
}

/// Returns the names of hidden download files in a directory, at most `max`.
fn parts_in(directory: &Path, max: usize) -> Vec<OsString> {
    let names =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| name.as_bytes().ends_with(SUFFIX.as_bytes())).take(max).collect()
}

/// Builds and recognises the names of the hidden files for one download target.
struct HiddenNames<'a> {
    directory: &'a Path,
    /// The start of each hidden name: the shortened target name, and its full name's digest.
    prefix: String,
}

impl HiddenNames<'_> {
    /// Returns the path of the hidden file with this `id`: a revision or a random number.
    fn temporary(&self, id: &str) -> PathBuf {
        self.directory.join(format!("{}{id}{SUFFIX}", self.prefix))
    }

    /// Returns true if `name` is the hidden file of any resumable download to this target.
    fn is_leftover(&self, name: &str) -> bool {
        let revision = name.strip_circumfix(&self.prefix, SUFFIX);
        // The revision must be spelled exactly as a download would write it.
        revision.is_some_and(|text| {
            text.parse::<Revision>().is_ok_and(|revision| revision.to_string() == text)
        })
    }
}

/// Checks a download's target path, and returns the naming scheme for its temporary files.
///
/// Fails if a regular file cannot be put there, for example because it is a directory.
fn check_target(target: &Path) -> Result<HiddenNames<'_>, Failure> {
    let Some(name) = target.file_name() else {
        return Err(Failure::local(format_args!(
            "{} does not name a file",
            NameBytes::from(target.as_os_str())
        )));
    };
    let text = target.as_os_str().as_bytes();
    if text.ends_with(b"/") || text.ends_with(b"/.") {
        let message = format!("{} can only be a directory", NameBytes::from(target.as_os_str()));
        return Err(Failure::local(message).hint("specify a file in it"));
    }

    if let Ok(metadata) = target.symlink_metadata() {
        if metadata.is_dir() || target.is_dir() {
            let message = format!("{} is a directory", NameBytes::from(target.as_os_str()));
            return Err(Failure::local(message).hint("specify a file in it"));
        }

        // A symbolic link is replaced, unless it points to a special file such as a pipe or a
        // terminal.
        let is_special = |metadata: &Metadata| !metadata.is_file() && !metadata.is_symlink();
        if is_special(&metadata)
            || target.metadata().is_ok_and(|destination| is_special(&destination))
        {
            let message = format!("{} is not a regular file", NameBytes::from(target.as_os_str()));
            return Err(Failure::local(message).hint("write to standard output with --out -"));
        }
    }

    // Shorten the target's name, so that the hidden name fits the file system's length limit.
    let short_name: String = name.to_string_lossy().chars().take(NAME_CHARACTERS_MAX).collect();
    let digest: String =
        Digest::of(name.as_bytes()).to_string().chars().take(DIGEST_CHARACTERS).collect();
    Ok(HiddenNames { directory: directory_of(target), prefix: format!(".{short_name}.{digest}.") })
}

/// Returns the default permissions of a new file: 0666 without the bits of the umask.
pub fn new_file_mode() -> FileMode {
    (NEW_FILE_MODE & !umask()).into()
}

/// Opens or creates the hidden file of a partial download, and locks it.
///
/// Returns `None` if another process uses the file, or if it may belong to another user.
fn claim(path: &Path) -> Option<File> {
    let flags = i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).ok()?;
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(HIDDEN_MODE)
        .custom_flags(flags);
    let file = options.open(path).ok()?;

    let metadata = file.metadata().ok()?;
    let is_own =
        metadata.is_file() && metadata.uid() == geteuid().as_raw() && metadata.nlink() == 1;
    if !is_own || file.try_lock().is_err() {
        return None;
    }

    // Check the name again: another process may have renamed the file before we locked it.
    if is_named(&file, path) { Some(file) } else { None }
}

#[cfg(test)]
mod tests;
