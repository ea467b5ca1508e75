//! Opens and creates directories below a root, without following symbolic links below it.

use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{directory_of, sync_directory};
use rustix::fs::{Mode, OFlags, openat};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The default permissions of a new directory, before the umask applies.
pub const NEW_DIRECTORY_MODE: u32 = 0o777;

/// Opens the directory `relative` in `root`. Follows no symbolic link below `root`.
pub fn open_below(root: &Path, relative: &Path) -> io::Result<File> {
    let mut directory = File::open(root)?;
    for component in relative.components() {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        directory = openat(&directory, component.as_os_str(), flags, Mode::empty())?.into();
    }
    Ok(directory)
}

/// Durably creates the directory `root` with its parents, and the path `relative` in it.
///
/// The last directory gets the permissions `mode`, as far as the umask permits. Symbolic links
/// below `root` are not followed. Blocks the thread.
pub fn create_directories(root: &Path, relative: &Path, mode: u32) -> Result<(), Failure> {
    // Drop a trailing `.`, which cannot be created.
    let root: PathBuf = root.components().collect();

    // Create the root. This part of the path may contain symbolic links.
    let is_missing = |path: &&Path| !path.is_empty() && !path.is_dir();
    let missing: Vec<&Path> = root.ancestors().take_while(is_missing).collect();
    for path in missing.into_iter().rev() {
        let is_last = path == root && relative.is_empty();
        create_directory(path, if is_last { mode } else { NEW_DIRECTORY_MODE }, Path::is_dir)?;
    }

    // Below the root, accept only real directories.
    let last_directory = root.join(relative);
    let mut path = root;
    for component in relative.components() {
        path.push(component);
        let mode = if path == last_directory { mode } else { NEW_DIRECTORY_MODE };
        create_directory(&path, mode, |path| {
            path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
        })?;
    }
    Ok(())
}

/// Creates a directory durably. An existing path is an error unless it `is_acceptable`.
fn create_directory(
    path: &Path,
    mode: u32,
    is_acceptable: fn(&Path) -> bool,
) -> Result<(), Failure> {
    let result = match DirBuilder::new().mode(mode).create(path) {
        Ok(()) => sync_directory(directory_of(path)),
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => {
            if is_acceptable(path) {
                return Ok(());
            }
            let message = format!(
                "{} is not a directory, or is a link to one",
                NameBytes::from(path.as_os_str())
            );
            return Err(Failure::local(message));
        }
        Err(cause) => Err(cause),
    };
    result.map_err(Failure::cannot("create directory", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    /// The root is created with its missing parents. It may be a symbolic link, but not a file.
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
            let failure = create_directories(&directory.path().join(wrong), Path::new(""), 0o777)
                .unwrap_err();
            assert_eq!(failure.kind, FailureKind::LocalFile, "{wrong}");
        }
    }

    #[test]
    fn links_and_files_in_the_way_are_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("into");
        let outside = directory.path().join("outside");
        // Creating the same directories again is not an error.
        create_directories(&root, Path::new("a/b"), 0o777).unwrap();
        create_directories(&root, Path::new("a/b"), 0o777).unwrap();
        assert!(root.join("a/b").is_dir());

        std::fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        std::fs::write(root.join("file"), "x").unwrap();
        for blocked_path in ["link/c", "link", "file/c"] {
            assert_eq!(
                create_directories(&root, Path::new(blocked_path), 0o777).unwrap_err().kind,
                FailureKind::LocalFile,
                "{blocked_path}"
            );
        }
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
    }
}
