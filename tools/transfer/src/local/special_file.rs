//! Named pipes, sockets and device nodes. They have no bytes, and are never opened for reading or
//! writing.

use crate::local::attribute;
use dfs_client::local_file::{rename_durably, set_modified_at};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileMode, FileType};
use rustix::fs::{CWD, FileType as LocalType, Mode, mknodat};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the type that a local file gets in the cluster. A directory counts as `Regular`.
pub fn file_type(metadata: &Metadata) -> FileType {
    match LocalType::from_raw_mode(metadata.mode()) {
        LocalType::Symlink => FileType::Symlink,
        LocalType::Fifo => FileType::Fifo,
        LocalType::Socket => FileType::Socket,
        LocalType::CharacterDevice => FileType::CharacterDevice(metadata.rdev()),
        LocalType::BlockDevice => FileType::BlockDevice(metadata.rdev()),
        LocalType::RegularFile | LocalType::Directory | LocalType::Unknown => FileType::Regular,
    }
}

/// Returns the type and device number for mknod(2), or `None` if the file is not special.
fn mknod_arguments(file_type: FileType) -> Option<(LocalType, u64)> {
    match file_type {
        FileType::Regular | FileType::Symlink => None,
        FileType::Fifo => Some((LocalType::Fifo, 0)),
        FileType::Socket => Some((LocalType::Socket, 0)),
        FileType::CharacterDevice(device) => Some((LocalType::CharacterDevice, device)),
        FileType::BlockDevice(device) => Some((LocalType::BlockDevice, device)),
    }
}

/// Returns true if `path` is a special file of this type. Device numbers must match too.
pub fn is_at(path: &Path, expected_type: FileType) -> bool {
    is_special(expected_type)
        && path.symlink_metadata().is_ok_and(|metadata| file_type(&metadata) == expected_type)
}

fn is_special(file_type: FileType) -> bool {
    mknod_arguments(file_type).is_some()
}

/// Fails if `path` is a special file whose type differs from `new`.
///
/// A download never replaces such a file.
pub fn check_replaceable(path: &Path, new: FileType) -> io::Result<()> {
    match path.symlink_metadata().map(|metadata| file_type(&metadata)) {
        Ok(old) if old != new && is_special(old) => {
            Err(io::Error::other("another special file has this name"))
        }
        _ => Ok(()),
    }
}

/// Creates a special file at `path`, atomically and durably. Replaces a file or link.
///
/// `temporary` is an unused name in the same directory. Returns false if the same file already
/// exists; it then keeps its permissions. Blocks the thread.
pub fn replace(
    path: &Path,
    temporary: &Path,
    file_type: FileType,
    mode: FileMode,
    modified: Option<FileTime>,
) -> io::Result<bool> {
    let set_time = |path: &Path| {
        if let Some(modified) = modified {
            set_modified_at(path, modified);
        }
    };

    if is_at(path, file_type) {
        set_time(path);
        return Ok(false);
    }

    check_replaceable(path, file_type)?;
    let (kind, device) = mknod_arguments(file_type).ok_or(io::ErrorKind::InvalidInput)?;
    mknodat(CWD, temporary, kind, Mode::from_raw_mode(mode.without_set_id().into()), device)?;

    // Restore the permissions that the umask removed. Ignore a failure: some file systems have
    // fixed permissions.
    let _ = attribute::open(CWD, temporary, file_type)
        .and_then(|file| attribute::set_mode(&file, mode.into()));
    set_time(temporary);

    rename_durably(temporary, path)?;
    Ok(true)
}

/// Returns the type, mtime and mode that stat(2) shows. [`attribute::read`] also considers ACLs.
pub fn attributes(metadata: &Metadata) -> io::Result<FileAttributes> {
    let file_type = file_type(metadata);
    // The permissions of a symbolic link have no meaning.
    let mode = if file_type == FileType::Symlink { None } else { Some(metadata.mode().into()) };
    Ok(FileAttributes {
        file_type,
        modified: metadata.modified()?.into(),
        accessed: None,
        mode,
        owner: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::names;

    #[test]
    fn a_special_file_replaces_a_regular_one_but_no_other_special_file() {
        let directory = tempfile::tempdir().unwrap();
        let temporary = directory.path().join("temporary");
        let modified = FileTime(1_500_000_000);

        for (name, own_type, other_type) in [
            ("pipe", FileType::Fifo, FileType::Socket),
            ("socket", FileType::Socket, FileType::Fifo),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, "old").unwrap();
            let create =
                |file_type| replace(&path, &temporary, file_type, 0o662.into(), Some(modified));
            // The first call replaces the regular file, and the second finds nothing to change.
            assert!(create(own_type).unwrap());
            assert!(!create(own_type).unwrap());
            create(other_type).unwrap_err();

            let metadata = path.symlink_metadata().unwrap();
            assert_eq!((file_type(&metadata), metadata.mode() & 0o7777), (own_type, 0o662));
            assert_eq!(FileTime::from(metadata.modified().unwrap()), modified);
        }
        assert_eq!(names(directory.path()), ["pipe", "socket"]);
    }

    #[test]
    fn a_device_node_is_identified_by_its_number() {
        // `/dev/null` has the major number 1 and the minor number 3.
        let null = |minor| {
            is_at(Path::new("/dev/null"), FileType::CharacterDevice(rustix::fs::makedev(1, minor)))
        };
        assert!(null(3) && !null(5));
    }
}
