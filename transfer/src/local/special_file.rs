//! Named pipes, sockets and device nodes. They have no bytes, and are never opened for reading or writing.

use dfs_client::local_file::{rename_durably, set_modified_at};
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileMode, FileType};
use rustix::fs::{CWD, FileType as LocalType, Mode, OFlags, mknodat};
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Returns the type that a local file has in the cluster. That of a directory is `Regular`.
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

/// Returns the arguments of mknod(2) for a special file, and `None` for regular files and symbolic links.
fn node(file_type: FileType) -> Option<(LocalType, u64)> {
    match file_type {
        FileType::Regular | FileType::Symlink => None,
        FileType::Fifo => Some((LocalType::Fifo, 0)),
        FileType::Socket => Some((LocalType::Socket, 0)),
        FileType::CharacterDevice(device) => Some((LocalType::CharacterDevice, device)),
        FileType::BlockDevice(device) => Some((LocalType::BlockDevice, device)),
    }
}

/// True if `path` is a special file of this type, and for a device node with this number.
pub fn is_at(path: &Path, wanted: FileType) -> bool {
    node(wanted).is_some() && path.symlink_metadata().is_ok_and(|found| file_type(&found) == wanted)
}

/// Fails if `path` is a special file of another type than `new`. A download never replaces such a file.
pub fn check_replaceable(path: &Path, new: FileType) -> io::Result<()> {
    match path.symlink_metadata().map(|found| file_type(&found)) {
        Ok(old) if old != new && node(old).is_some() => Err(io::Error::other("another special file has this name")),
        _ => Ok(()),
    }
}

/// Creates a special file, or replaces a file or link with it, atomically and durably. `temporary` is a name in the same
/// directory that is not in use. Returns false if the same file exists already; it then keeps its permissions. Blocks the
/// thread.
pub fn replace(
    path: &Path,
    temporary: &Path,
    file_type: FileType,
    mode: FileMode,
    modified: Option<FileTime>,
) -> io::Result<bool> {
    let set_time = |path| modified.into_iter().for_each(|modified| set_modified_at(path, modified));
    if is_at(path, file_type) {
        set_time(path);
        return Ok(false);
    }
    check_replaceable(path, file_type)?;
    let (kind, device) = node(file_type).ok_or(io::ErrorKind::InvalidInput)?;
    mknodat(CWD, temporary, kind, Mode::from_raw_mode(mode.without_set_id().into()), device)?;
    // The umask may have removed some permissions. Some file systems have fixed ones.
    let _ = set_mode(temporary, file_type, mode);
    set_time(temporary);
    rename_durably(temporary, path)?;
    Ok(true)
}

/// Changes the permissions of a file of this type. chmod(2) would follow a link that another user has put in its place.
pub fn set_mode(path: &Path, wanted: FileType, mode: FileMode) -> io::Result<()> {
    let file = File::from(rustix::fs::open(path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
    if file_type(&file.metadata()?) != wanted {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    std::fs::set_permissions(format!("/proc/self/fd/{}", file.as_raw_fd()), Permissions::from_mode(mode.into()))
}

/// Returns the attributes that a local file or directory gets in the cluster.
pub fn attributes(metadata: &Metadata) -> io::Result<FileAttributes> {
    let file_type = file_type(metadata);
    let mode = (file_type != FileType::Symlink).then(|| metadata.mode().into());
    Ok(FileAttributes { file_type, modified: metadata.modified()?.into(), accessed: None, mode, owner: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::sample::names;

    #[test]
    fn a_special_file_replaces_a_regular_one_but_no_other_special_file() {
        let directory = tempfile::tempdir().unwrap();
        let (temporary, modified) = (directory.path().join("temporary"), FileTime(1_500_000_000));
        for (name, wanted, other) in
            [("pipe", FileType::Fifo, FileType::Socket), ("socket", FileType::Socket, FileType::Fifo)]
        {
            let path = directory.path().join(name);
            std::fs::write(&path, "old").unwrap();
            let create = |file_type| replace(&path, &temporary, file_type, 0o662.into(), Some(modified));
            assert!(create(wanted).unwrap());
            assert!(!create(wanted).unwrap());
            create(other).unwrap_err();
            let found = path.symlink_metadata().unwrap();
            assert_eq!((file_type(&found), found.mode() & 0o7777), (wanted, 0o662));
            assert_eq!(FileTime::from(found.modified().unwrap()), modified);
        }
        assert_eq!(names(directory.path()), ["pipe", "socket"]);
    }

    #[test]
    fn a_device_node_is_identified_by_its_number() {
        let null = |minor| is_at(Path::new("/dev/null"), FileType::CharacterDevice(rustix::fs::makedev(1, minor)));
        assert!(null(3) && !null(5));
    }
}
