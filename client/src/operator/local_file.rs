//! Local files: atomic replacement, locks, and opening files that other programs may replace.

use crate::operator::failure::Failure;
use crate::operator::failure::FailureKind;
use dfs_core::time::FileTime;
use dfs_transport::world::World;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, utimensat};
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Returns the permissions that new files of this process do not get (umask(2)). Call this before any thread starts, because the
/// system only returns the umask while changing it, which would affect files that other threads create.
pub fn umask() -> u32 {
    static UMASK: LazyLock<u32> = LazyLock::new(|| {
        let umask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
        rustix::process::umask(umask);
        umask.bits()
    });
    *UMASK
}

/// Returns the directory part of a path, or `.` if the path has none.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes the names in a directory durable, if its file system can do that.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    sync(&File::open(directory)?)
}

/// Renames a new file to its target in the same directory, durably. Removes the new file if it cannot be renamed.
pub fn rename_durably(temporary: &Path, path: &Path) -> io::Result<()> {
    std::fs::rename(temporary, path).inspect_err(|_| drop(std::fs::remove_file(temporary)))?;
    sync_directory(directory_of(path))
}

/// Sets the modification time of a file without opening it or following a link, if this user may and the file system
/// can record it.
pub fn set_modified_at(path: &Path, FileTime(nanoseconds): FileTime) {
    let omit = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    let time =
        Timespec { tv_sec: nanoseconds.div_euclid(1_000_000_000), tv_nsec: nanoseconds.rem_euclid(1_000_000_000) };
    let _ = utimensat(CWD, path, &Timestamps { last_access: omit, last_modification: time }, AtFlags::SYMLINK_NOFOLLOW);
}

/// Makes an open file durable. Does nothing for pipes, terminals and directories that cannot be synced.
pub fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(cause) if matches!(Errno::from_io_error(&cause), Some(Errno::INVAL | Errno::NOTSUP)) => Ok(()),
        synced => synced,
    }
}

/// Maximum number of symbolic links that [`is_stream`] follows, as in Linux (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// True if a path leads to a device, a named pipe or a socket, or to an open file of a process, such as `/dev/stdout`.
/// A download writes into such a file and never replaces it.
pub fn is_stream(path: &Path) -> bool {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(directory) = directory_of(&path).canonicalize() else { return false };
        if directory.starts_with("/proc") {
            return true;
        }
        match path.read_link() {
            Ok(target) => path = directory.join(target),
            Err(_) => return path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()),
        }
    }
    false
}

/// Opens a stream (see [`is_stream`]) for writing. Opening a named pipe waits for its reader. If the stream is an open
/// file of a process, what the file already contains is kept.
pub fn open_stream(path: &Path) -> io::Result<File> {
    let is_file = path.metadata()?.is_file();
    File::options().write(true).append(is_file).open(path)
}

/// True if a path leads to the file, pipe or terminal that is the standard output of this process.
pub fn is_stdout(path: &Path) -> bool {
    let (Ok(found), Ok(stdout)) = (path.metadata(), rustix::fs::fstat(std::io::stdout())) else { return false };
    (found.dev(), found.ino(), found.rdev()) == (stdout.st_dev, stdout.st_ino, stdout.st_rdev)
}

/// What to do if the path of a file to open is a symbolic link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Open the file that the symbolic link points to.
    Followed,
    /// Fail if the path is a symbolic link.
    Refused,
}

/// Returns options to open a file for reading. Opening a named pipe does not wait until a program writes to the pipe.
pub fn to_read(links: Links) -> OpenOptions {
    let flags = match links {
        Links::Followed => OFlags::NONBLOCK,
        Links::Refused => OFlags::NONBLOCK | OFlags::NOFOLLOW,
    };
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(flags.bits().cast_signed());
    options
}

/// Locks an open file exclusively. Returns false if another process holds the lock, or if `path` no longer refers to
/// the file: the previous holder of the lock may have renamed or deleted it.
pub fn try_lock(file: &File, path: &Path) -> bool {
    file.try_lock().is_ok() && is_named(file, path)
}

/// Returns true if `path` refers to this open file, and not to another one that has replaced it.
pub fn is_named(file: &File, path: &Path) -> bool {
    let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
    let is_named = || Some(identity(file.metadata().ok()?) == identity(path.symlink_metadata().ok()?));
    is_named() == Some(true)
}

/// Replaces a small file atomically and durably. `mode` is the file's new permissions. Blocks the thread.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let write = || {
        match std::fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        sync_directory(directory_of(path))
    };
    write().map_err(|cause| Failure::local_file("write", path, &cause))
}

/// Runs work that blocks on another thread. Fails if the command ends first.
pub async fn blocking<T: Send + 'static>(
    world: &World,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    world.scope.blocking(work).await.map_err(|_| Failure::new(FailureKind::Other, "the command was stopped"))
}

/// Decodes a path in fstab(5) or in the table of mounts. A backslash with three octal digits stands for one byte.
#[must_use]
pub fn unescape_mount_path(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::names;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn streams_are_recognised_through_links() {
        let directory = tempfile::tempdir().unwrap();
        let link = |name: &str, to: &Path| {
            std::os::unix::fs::symlink(to, directory.path().join(name)).unwrap();
            directory.path().join(name)
        };
        let (file, none) = (directory.path().join("file"), directory.path().join("none"));
        std::fs::write(&file, "x").unwrap();
        // Standard output may be redirected to a regular file.
        let open = File::open(&file).unwrap();
        let descriptor = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&open));
        let first = link("first", Path::new(&descriptor));
        for stream in [Path::new("/dev/null"), Path::new(&descriptor), &first, &link("second", &first)] {
            assert!(is_stream(stream), "{}", stream.display());
        }
        open_stream(Path::new(&descriptor)).unwrap().write_all(b"y").unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"xy", "what a log already contains is kept");
        let circle = link("circle", &directory.path().join("circle"));
        for other in [&file, &none, directory.path(), &link("third", &file), &link("dangling", &none), &circle] {
            assert!(!is_stream(other), "{}", other.display());
        }
    }

    #[test]
    fn a_directory_that_cannot_be_synced_is_no_error() {
        // Directories of /proc fail with EINVAL, like those of some network file systems.
        assert!(File::open("/proc").unwrap().sync_all().is_err());
        sync_directory(Path::new("/proc")).unwrap();
    }

    #[test]
    fn a_replaced_file_has_the_mode_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        replace(&path, b"first", 0o600).unwrap();
        replace(&path, b"second", 0o600).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"second");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(directory.path()), ["key"]);
    }
}
