//! Downloads to local files. A file appears under its name only when it is complete.
//!
//! A download is written to a hidden file next to its target. Once complete and durable, the hidden file is renamed to
//! the target. Until then, an existing target stays unchanged.
//!
//! An interrupted download leaves the hidden file if it contains at least one whole chunk. The hidden file's name
//! contains the version of the downloaded file, so versions are never mixed. The next run locks the hidden file, checks
//! every byte and resumes. Hidden files that may belong to another user are left alone.

use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::local::local_file::{directory_of, is_named, sync_directory, umask};
use dfs_core::checksum::Digest;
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

    /// Opens the hidden file that an interrupted download of `version` has left, or creates one. If another process
    /// uses the hidden file, creates one with another name, which is not kept after an interruption. Deletes the hidden
    /// files that interrupted downloads of other files or versions to the same target have left. Blocks the thread.
    pub fn resume(
        target: &Path,
        version: &FileInfo,
        leftovers: &Leftovers,
        kept: &Kept,
        entropy: &Entropy,
    ) -> Result<PartFile, Failure> {
        let place = check_target(target)?;
        let temporary = place.temporary(&version.file.to_string());
        leftovers.remove_others(&place, &temporary);
        match claim(&temporary) {
            Some(file) => {
                let keep = Some((kept.clone(), u64::from(version.chunk_size.bytes())));
                Ok(PartFile::new(temporary, target, file, keep))
            }
            None => PartFile::create(target, entropy),
        }
    }

    fn new(temporary: PathBuf, target: &Path, file: File, keep: Option<(Kept, u64)>) -> PartFile {
        PartFile { temporary, target: target.to_owned(), file, modified: None, mode: None, keep }
    }

    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Sets the attributes that the complete file gets. A replaced file keeps its permissions.
    pub fn set_attributes(&mut self, modified: Option<FileTime>, mode: Option<FileMode>) {
        self.modified = modified;
        self.mode = mode;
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
        match self.target.symlink_metadata() {
            Ok(replaced) if replaced.is_file() => take_owner_and_mode(&self.file, &replaced)?,
            // Some file systems have fixed permissions.
            _ => {
                let mode = self.mode.map_or(NEW_FILE_MODE & !umask(), u32::from);
                let _ = self.file.set_permissions(Permissions::from_mode(mode));
            }
        }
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
    let is_version = parts.next().is_some_and(|version| !version.is_empty() && is_hex(version));
    is_version && parts.next().is_some_and(|digest| digest.len() == DIGEST_CHARACTERS && is_hex(digest))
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
        let version = name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(SUFFIX));
        version.is_some_and(|version| version.parse::<u64>().is_ok_and(|id| id.to_string() == version))
    }
}

/// Returns the hidden names for a download target. Fails if the target cannot be a regular file, such as a directory.
fn check_target(target: &Path) -> Result<HiddenNames<'_>, Failure> {
    let Some(name) = target.file_name() else {
        return Err(Failure::new(Exit::LocalFile, format_args!("{} does not name a file", target.display())));
    };
    let text = target.as_os_str().as_bytes();
    if text.ends_with(b"/") || text.ends_with(b"/.") {
        let message = format!("{} can only be a directory", target.display());
        return Err(Failure::new(Exit::LocalFile, message).hint("name a file in it"));
    }
    if let Ok(metadata) = target.symlink_metadata() {
        if metadata.is_dir() || target.is_dir() {
            let message = format!("{} is a directory", target.display());
            return Err(Failure::new(Exit::LocalFile, message).hint("name a file in it"));
        }
        // A symbolic link is replaced, unless it points to a special file such as a pipe or a terminal.
        let special = |metadata: &Metadata| !metadata.is_file() && !metadata.is_symlink();
        if special(&metadata) || target.metadata().is_ok_and(|found| special(&found)) {
            let message = format!("{} is not a regular file", target.display());
            return Err(Failure::new(Exit::LocalFile, message).hint("write to standard output with --out -"));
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

/// Gives a complete download the owner, the group and the mode of the file that it replaces, as far as this user may.
fn take_owner_and_mode(file: &File, replaced: &Metadata) -> io::Result<()> {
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
    if own.mode() & 0o7777 != mode {
        let _ = file.set_permissions(Permissions::from_mode(mode));
    }
    Ok(())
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
mod tests {
    use super::*;
    use crate::local::local_file::tests::names;
    use dfs_core::id::FileId;
    use dfs_core::name::FileName;
    use dfs_core::time::WallTime;
    use dfs_core::unit::ChunkSize;
    use dfs_transport::world::World;
    use std::io::{Read, Write};

    #[tokio::test]
    async fn a_file_appears_whole_by_rename() {
        let entropy = World::production("test").entropy;
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        std::fs::write(&target, "old").unwrap();
        let part = PartFile::create(&target, &entropy).unwrap();
        part.writer_from(0).unwrap().write_all(b"new").unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"old");
        part.finish().unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"new");
        assert_eq!(names(directory.path()), ["out"]);
    }

    #[tokio::test]
    async fn a_replaced_file_keeps_its_mode() {
        let entropy = World::production("test").entropy;
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        std::fs::write(&target, "secret").unwrap();
        std::fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
        let part = PartFile::create(&target, &entropy).unwrap();
        assert_eq!(part.file.metadata().unwrap().mode() & 0o777, 0o600, "nobody else can read what arrives");
        part.finish().unwrap();
        assert_eq!(target.metadata().unwrap().mode() & 0o777, 0o640);
    }

    #[tokio::test]
    async fn a_file_that_is_given_up_leaves_nothing() {
        let entropy = World::production("test").entropy;
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        std::fs::write(&target, "old").unwrap();
        let part = PartFile::create(&target, &entropy).unwrap();
        part.writer_from(0).unwrap().write_all(b"ne").unwrap();
        assert_eq!(names(directory.path()).len(), 2);
        drop(part);
        assert_eq!(names(directory.path()), ["out"]);
        assert_eq!(std::fs::read(&target).unwrap(), b"old");
    }

    #[tokio::test]
    async fn what_is_not_a_file_is_never_replaced() {
        let entropy = World::production("test").entropy;
        let directory = tempfile::tempdir().unwrap();
        let refused = |path: &Path| PartFile::create(path, &entropy).unwrap_err();
        assert!(refused(directory.path()).message.contains("is a directory"));
        for new in ["new/", "new/."] {
            let refusal = refused(&directory.path().join(new));
            assert_eq!(refusal.hint.as_deref(), Some("name a file in it"), "{new}");
        }
        assert!(names(directory.path()).is_empty());
        assert!(refused(Path::new("/dev/null")).hint.unwrap().contains("--out -"));
        assert_eq!(refused(&directory.path().join("none/out")).exit, Exit::LocalFile);
        let link = |name: &str, to: &str| {
            let link = directory.path().join(name);
            std::os::unix::fs::symlink(to, &link).unwrap();
            link
        };
        assert!(refused(&link("special", "/dev/null")).hint.unwrap().contains("--out -"));
        for (name, to) in [("dangling", "none"), ("regular", "file")] {
            std::fs::write(directory.path().join("file"), "x").unwrap();
            drop(PartFile::create(&link(name, to), &entropy).unwrap());
        }
    }

    fn version(id: u64) -> FileInfo {
        FileInfo {
            extended: Default::default(),
            lineage: Default::default(),
            stored_bytes: 0,
            file: FileId(id),
            name: FileName::new("out").unwrap(),
            size: 200_000,
            chunk_size: ChunkSize::try_from(65_536_u64).unwrap(),
            replication: 3,
            attributes: WallTime(0).into(),
            extents: 0,
        }
    }

    /// Resumes the download of a version. Returns the hidden file and the bytes that it already contains.
    fn resume(target: &Path, id: u64, kept: &Kept) -> (PartFile, Vec<u8>) {
        let entropy = World::production("test").entropy;
        let part = PartFile::resume(target, &version(id), &Leftovers::default(), kept, &entropy).unwrap();
        let mut bytes = Vec::new();
        if let Some(mut file) = part.written().unwrap() {
            file.read_to_end(&mut bytes).unwrap();
        }
        (part, bytes)
    }

    /// Ends an unfinished download. Unlocks the hidden file explicitly: a process that another test starts at this moment
    /// has a copy of each open file, and with it the lock, until it runs its program.
    fn interrupt(part: PartFile) {
        part.file.unlock().unwrap();
        drop(part);
    }

    #[tokio::test]
    async fn what_was_cut_off_stays_for_the_same_version_and_target_only() {
        let directory = tempfile::tempdir().unwrap();
        let (target, other) = (directory.path().join("out"), directory.path().join("other"));
        let kept = Kept::default();
        let (part, bytes) = resume(&target, 7, &kept);
        assert!(bytes.is_empty());
        part.writer_from(0).unwrap().write_all(&[7; 100_000]).unwrap();
        interrupt(part);
        let failure = kept.explain(Failure::interrupted());
        assert!(failure.hint.unwrap().contains("97.6 KiB are kept"));
        assert_eq!(names(directory.path()).len(), 1);

        let (part, bytes) = resume(&target, 7, &kept);
        assert_eq!(bytes, [7; 100_000]);
        let mut writer = part.writer_from(65_536).unwrap();
        writer.write_all(&[8; 10]).unwrap();
        drop(writer);
        interrupt(part);
        assert!(resume(&other, 7, &kept).1.is_empty(), "another target");
        let (part, bytes) = resume(&target, 7, &kept);
        assert_eq!(bytes, [&[7; 65_536][..], &[8; 10]].concat());
        part.finish().unwrap();
        assert_eq!(names(directory.path()), ["out"]);
        assert!(resume(&target, 7, &kept).1.is_empty(), "it has become the target");
    }

    #[tokio::test]
    async fn what_is_left_of_another_version_is_removed_and_a_bit_of_a_chunk_does_not_stay() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        let kept = Kept::default();
        let (part, _) = resume(&target, 7, &kept);
        part.writer_from(0).unwrap().write_all(&[7; 65_536]).unwrap();
        interrupt(part);
        let (part, bytes) = resume(&target, 8, &kept);
        assert!(bytes.is_empty());
        assert_eq!(names(directory.path()).len(), 1, "that of the version 7 is gone");
        part.writer_from(0).unwrap().write_all(&[8; 65_535]).unwrap();
        interrupt(part);
        assert!(names(directory.path()).is_empty());
    }

    #[tokio::test]
    async fn another_file_under_the_hidden_name_never_becomes_the_target() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        let (part, _) = resume(&target, 7, &Kept::default());
        part.writer_from(0).unwrap().write_all(&[7; 200_000]).unwrap();
        let hidden = part.temporary.clone();
        std::fs::write(directory.path().join("other"), "other").unwrap();
        std::fs::rename(directory.path().join("other"), &hidden).unwrap();
        part.finish().unwrap_err();
        assert!(!target.exists());
        assert_eq!(std::fs::read(&hidden).unwrap(), b"other");
        assert!(is_unfinished(hidden.file_name().unwrap().to_str().unwrap()));
        for name in ["a.part", ".part", ".a.part", ".a.7.part", ".a.0123456789ab.part", ".a.0123456789ab.x.part", "out"]
        {
            assert!(!is_unfinished(name), "{name}");
        }
    }

    #[tokio::test]
    async fn what_did_not_reach_the_disk_is_not_kept_although_it_can_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        std::fs::write(&target, "old").unwrap();
        let kept = Kept::default();
        let (mut part, _) = resume(&target, 7, &kept);
        part.writer_from(0).unwrap().write_all(&[7; 200_000]).unwrap();
        // A file opened with O_PATH has a length but cannot be synced.
        let flags = i32::try_from(OFlags::PATH.bits()).unwrap();
        part.file = OpenOptions::new().read(true).custom_flags(flags).open(&part.temporary).unwrap();
        part.finish().unwrap_err();
        assert_eq!(names(directory.path()), ["out"]);
        assert_eq!(std::fs::read(&target).unwrap(), b"old");
        assert_eq!(kept.explain(Failure::interrupted()).hint, None);
    }

    #[tokio::test]
    async fn what_is_remembered_of_directories_is_bounded_and_looked_up_again() {
        let root = tempfile::tempdir().unwrap();
        let (leftovers, kept) = (Leftovers::default(), Kept::default());
        let entropy = World::production("test").entropy;
        let target = |number: usize| root.path().join(number.to_string()).join("out");
        let begin = |number: usize, id| PartFile::resume(&target(number), &version(id), &leftovers, &kept, &entropy);
        for number in 0..=DIRECTORIES_MAX {
            std::fs::create_dir(root.path().join(number.to_string())).unwrap();
            let part = begin(number, 7).unwrap();
            part.writer_from(0).unwrap().write_all(&[7; 65_536]).unwrap();
            interrupt(part);
        }
        assert_eq!(leftovers.0.lock().len(), DIRECTORIES_MAX);
        // The first directory was dropped from the list. It is read again, so the hidden file in it is found.
        drop(begin(0, 8).unwrap());
        assert!(names(&root.path().join("0")).is_empty());
        assert_eq!(leftovers.0.lock().len(), DIRECTORIES_MAX);
        std::fs::write(root.path().join("1/a.part"), "").unwrap();
        std::fs::write(root.path().join("1/b.part"), "").unwrap();
        assert_eq!(parts_in(&root.path().join("1"), 2).len(), 2);
    }

    #[tokio::test]
    async fn a_file_that_somebody_else_is_at_or_has_put_there_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("out");
        let kept = Kept::default();
        let (first, _) = resume(&target, 7, &kept);
        first.writer_from(0).unwrap().write_all(&[1; 70_000]).unwrap();
        let (second, bytes) = resume(&target, 7, &kept);
        assert!(bytes.is_empty());
        assert_ne!(first.temporary, second.temporary);
        let temporary = first.temporary.clone();
        drop((first, second));
        std::fs::remove_file(&temporary).unwrap();

        let precious = directory.path().join("precious");
        std::fs::write(&precious, "precious").unwrap();
        std::os::unix::fs::symlink(&precious, &temporary).unwrap();
        let (third, _) = resume(&target, 7, &kept);
        assert_ne!(third.temporary, temporary);
        std::fs::remove_file(&temporary).unwrap();
        std::fs::hard_link(&precious, &temporary).unwrap();
        let (fourth, _) = resume(&target, 7, &kept);
        assert_ne!(fourth.temporary, temporary);
        drop((third, fourth));
        assert_eq!(std::fs::read(&precious).unwrap(), b"precious");
    }
}
