//! Opens and creates directories below a chosen one, without following the symbolic links in it.

use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{directory_of, sync_directory};
use rustix::fs::{Mode, OFlags, openat};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Opens the directory `below` in the directory `into`. Follows no symbolic link below `into`.
pub fn open_below(into: &Path, below: &Path) -> io::Result<File> {
    let mut directory = File::open(into)?;
    for component in below.components() {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        directory = openat(&directory, component.as_os_str(), flags, Mode::empty())?.into();
    }
    Ok(directory)
}

/// Durably creates the directory `into` with its parents, and the relative path `below` in it. The last directory gets
/// the permissions `mode`, as far as the umask permits. Symbolic links below `into` are not followed.
/// Blocks the thread.
pub fn create_directories(into: &Path, below: &Path, mode: u32) -> Result<(), Failure> {
    // Removes a `.` at the end of the path, which cannot be created.
    let into: PathBuf = into.components().collect();
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing: Vec<&Path> = into.ancestors().take_while(is_missing).collect();
    for path in missing.into_iter().rev() {
        let is_last = path == into && below.as_os_str().is_empty();
        create_directory(path, if is_last { mode } else { 0o777 }, Path::is_dir)?;
    }
    let last = into.join(below);
    let mut path = into;
    for component in below.components() {
        path.push(component);
        let mode = if path == last { mode } else { 0o777 };
        create_directory(&path, mode, |path| path.symlink_metadata().is_ok_and(|found| found.is_dir()))?;
    }
    Ok(())
}

/// Creates a directory durably. If the path exists, calls `is_acceptable` and fails if that returns false.
fn create_directory(path: &Path, mode: u32, is_acceptable: fn(&Path) -> bool) -> Result<(), Failure> {
    let made = match DirBuilder::new().mode(mode).create(path) {
        Ok(()) => sync_directory(directory_of(path)),
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => {
            if is_acceptable(path) {
                return Ok(());
            }
            let message = format!("{} is not a directory, or is a link to one", path.display());
            return Err(Failure::new(FailureKind::LocalFile, message));
        }
        Err(cause) => Err(cause),
    };
    made.map_err(|cause| Failure::local_file("create directory", path, &cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chosen_directory_is_made_with_those_above_it_and_may_be_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("a/../a/b/.");
        create_directories(&deep, Path::new("c"), 0o777).unwrap();
        assert!(directory.path().join("a/b/c").is_dir());
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("a", &link).unwrap();
        create_directories(&link, Path::new("d"), 0o777).unwrap();
        create_directories(&link.join("e/f"), Path::new(""), 0o777).unwrap();
        assert!(directory.path().join("a/d").is_dir() && directory.path().join("a/e/f").is_dir());
        std::fs::write(directory.path().join("file"), "x").unwrap();
        for wrong in ["file", "file/a"] {
            let failure = create_directories(&directory.path().join(wrong), Path::new(""), 0o777).unwrap_err();
            assert_eq!(failure.kind, FailureKind::LocalFile, "{wrong}");
        }
    }

    #[test]
    fn links_and_files_in_the_way_are_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let (into, outside) = (directory.path().join("into"), directory.path().join("outside"));
        create_directories(&into, Path::new("a/b"), 0o777).unwrap();
        create_directories(&into, Path::new("a/b"), 0o777).unwrap();
        assert!(into.join("a/b").is_dir());
        std::fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, into.join("link")).unwrap();
        std::fs::write(into.join("file"), "x").unwrap();
        for way in ["link/c", "link", "file/c"] {
            assert_eq!(
                create_directories(&into, Path::new(way), 0o777).unwrap_err().kind,
                FailureKind::LocalFile,
                "{way}"
            );
        }
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
    }
}
