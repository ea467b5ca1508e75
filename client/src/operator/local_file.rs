//! Local files: atomic replacement, locks, and opening files that other programs may replace.

use crate::operator::failure::Failure;
use dfs_core::types::time::FileTime;
use dfs_transport::world::World;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, utimensat};
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Returns the process's umask(2).
///
/// Call this before any thread starts. Reading the umask changes it briefly, which would affect
/// files that other threads create.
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
        Some(parent) if !parent.is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes a directory's entries durable, if its file system supports that.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    sync(&File::open(directory)?)
}

/// Durably renames a temporary file within its directory, or removes it if that fails.
pub fn rename_durably(temporary: &Path, path: &Path) -> io::Result<()> {
    if let Err(error) = std::fs::rename(temporary, path) {
        let _ = std::fs::remove_file(temporary);
        return Err(error);
    }

    sync_directory(directory_of(path))
}

/// Sets a file's modification time without opening it or following a symbolic link.
///
/// Ignores errors, because the user may lack the permission, or the file system may not support it.
pub fn set_modified_at(path: &Path, modified: FileTime) {
    let _ = utimensat(CWD, path, &modification_timestamps(modified), AtFlags::SYMLINK_NOFOLLOW);
}

/// Returns the argument with which utimensat(2) sets only the modification time.
#[must_use]
pub fn modification_timestamps(FileTime(nanoseconds): FileTime) -> Timestamps {
    const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

    Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec {
            tv_sec: nanoseconds.div_euclid(NANOSECONDS_PER_SECOND),
            tv_nsec: nanoseconds.rem_euclid(NANOSECONDS_PER_SECOND),
        },
    }
}

/// Makes an open file durable.
///
/// Does nothing for files that do not support syncing, such as pipes, terminals and some
/// directories.
pub fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(cause)
            if matches!(Errno::from_io_error(&cause), Some(Errno::INVAL | Errno::NOTSUP)) =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Maximum number of symbolic links that [`is_stream`] follows, as in Linux (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// Returns true if a path leads to a stream, which a download writes to but never replaces.
///
/// A stream is a device, a named pipe, a socket, or a process's open file, such as `/dev/stdout`.
pub fn is_stream(path: &Path) -> bool {
    // Follow links one at a time, to notice a path that passes through `/proc`.
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(directory) = directory_of(&path).canonicalize() else { return false };
        if directory.starts_with("/proc") {
            return true;
        }

        // An error means that the path is not a link, so its own file type decides.
        match path.read_link() {
            Ok(target) => path = directory.join(target),
            Err(_) => {
                return path
                    .metadata()
                    .is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir());
            }
        }
    }

    false
}

/// Opens a stream (see [`is_stream`]) for writing.
///
/// Opening a named pipe waits for its reader. If the stream is redirected to a regular file, writes
/// append to it.
pub fn open_stream(path: &Path) -> io::Result<File> {
    let is_file = path.metadata()?.is_file();
    File::options().write(true).append(is_file).open(path)
}

/// Returns true if a path leads to this process's standard output.
pub fn is_stdout(path: &Path) -> bool {
    let Ok(metadata) = path.metadata() else { return false };
    let Ok(stdout) = rustix::fs::fstat(io::stdout()) else { return false };
    metadata.dev() == stdout.st_dev
        && metadata.ino() == stdout.st_ino
        && metadata.rdev() == stdout.st_rdev
}

/// What to do if the path of a file to open is a symbolic link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Open the file that the symbolic link points to.
    Followed,
    /// Fail if the path is a symbolic link.
    Refused,
}

/// Returns options that open a file for reading, without blocking on a named pipe.
pub fn to_read(links: Links) -> OpenOptions {
    let flags = match links {
        Links::Followed => OFlags::NONBLOCK,
        Links::Refused => OFlags::NONBLOCK | OFlags::NOFOLLOW,
    };

    let mut options = OpenOptions::new();
    options.read(true).custom_flags(flags.bits().cast_signed());
    options
}

/// Tries to lock an open file exclusively.
///
/// Returns false if another process holds the lock, or if `path` no longer refers to
/// the file: the previous holder of the lock may have renamed or deleted it.
pub fn try_lock(file: &File, path: &Path) -> bool {
    file.try_lock().is_ok() && is_named(file, path)
}

/// Returns true if `path` still refers to this open file.
pub fn is_named(file: &File, path: &Path) -> bool {
    let Ok(open_file) = file.metadata() else { return false };
    let Ok(file_at_path) = path.symlink_metadata() else { return false };
    open_file.dev() == file_at_path.dev() && open_file.ino() == file_at_path.ino()
}

/// Replaces a small file atomically and durably.
///
/// `mode` is the file's new permissions. Blocks the thread.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");

    let write = || {
        // Remove any temporary file that an interrupted run left behind.
        match std::fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;

        std::fs::rename(&temporary, path)?;
        sync_directory(directory_of(path))
    };
    write().map_err(Failure::cannot("write", path))
}

/// Runs blocking work on another thread. Fails if the command is stopped first.
pub async fn blocking<T: Send + 'static>(
    world: &World,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    world.scope.blocking(work).await.map_err(|_| Failure::other("the command was stopped"))
}

/// Decodes a path from fstab(5) or the mount table.
///
/// A backslash with three octal digits stands for one byte.
#[must_use]
pub fn unescape_mount_path(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = field {
        if *first == b'\\'
            && let Some(byte) = rest.get(..3).and_then(parse_octal)
        {
            bytes.push(byte);
            field = &rest[3..];
        } else {
            bytes.push(*first);
            field = rest;
        }
    }

    OsString::from_vec(bytes).into()
}

fn parse_octal(digits: &[u8]) -> Option<u8> {
    u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::names;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn streams_are_recognised_through_links() {
        let directory = tempfile::tempdir().unwrap();
        // Creates the symbolic link `name` in the directory, and returns the link's path.
        let link = |name: &str, to: &Path| {
            std::os::unix::fs::symlink(to, directory.path().join(name)).unwrap();
            directory.path().join(name)
        };
        let file = directory.path().join("file");
        let missing_file = directory.path().join("none");
        std::fs::write(&file, "x").unwrap();

        // A descriptor under `/proc` is a stream even if it refers to a regular file, as a
        // redirected standard output does.
        let open_file = File::open(&file).unwrap();
        let descriptor = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&open_file));
        let first = link("first", Path::new(&descriptor));
        for stream in
            [Path::new("/dev/null"), Path::new(&descriptor), &first, &link("second", &first)]
        {
            assert!(is_stream(stream), "{}", stream.display());
        }

        open_stream(Path::new(&descriptor)).unwrap().write_all(b"y").unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"xy", "what a log already contains is kept");

        // Regular files, directories, missing paths and broken links are not streams.
        let link_loop = link("circle", &directory.path().join("circle"));
        for other in [
            &file,
            &missing_file,
            directory.path(),
            &link("third", &file),
            &link("dangling", &missing_file),
            &link_loop,
        ] {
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
