//! Symbolic links. A link is stored as a file whose content is the link's target, as in Git.

use dfs_client::local_file::{rename_durably, set_modified_at};
use dfs_core::types::time::FileTime;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

/// Maximum length of a link's target in bytes (`PATH_MAX` of Linux).
pub const TARGET_BYTES_MAX: u64 = 4096;

/// Returns true if a symbolic link's target is inside the tree that contains the link.
///
/// `link` is the link's path in that tree. `..` is allowed only at the start of the target: after a
/// name, which may be another link, it could lead anywhere.
pub fn stays_inside(link: &Path, target: &Path) -> bool {
    let depth = link.components().count().saturating_sub(1);
    let mut components =
        target.components().filter(|component| *component != Component::CurDir).peekable();
    let levels_up =
        std::iter::from_fn(|| components.next_if(|component| *component == Component::ParentDir))
            .count();
    levels_up <= depth && components.all(|component| matches!(component, Component::Normal(_)))
}

/// Creates a symbolic link at `path`, atomically and durably. Replaces a file or link.
///
/// `temporary` is an unused name in the same directory. Returns false if the same link already
/// exists. Blocks the thread.
pub fn replace(
    path: &Path,
    temporary: &Path,
    target: &Path,
    modified: Option<FileTime>,
) -> io::Result<bool> {
    let already_exists =
        path.read_link().is_ok_and(|old_target| old_target.as_os_str() == target.as_os_str());
    if already_exists {
        if let Some(modified) = modified {
            set_modified_at(path, modified);
        }
        return Ok(false);
    }

    std::os::unix::fs::symlink(target, temporary)?;
    if let Some(modified) = modified {
        set_modified_at(temporary, modified);
    }
    rename_durably(temporary, path)?;
    Ok(true)
}

/// Converts the content of a stored link into the link's target.
pub fn target(content: Vec<u8>) -> PathBuf {
    OsString::from_vec(content).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_inside_if_no_step_leaves_the_tree() {
        for (link, target, inside) in [
            ("a", "b", true),
            ("a", "./b/c", true),
            ("a", "b/../c", false),
            ("a", "..", false),
            ("a/b", "..", true),
            ("a/b", "../c/d", true),
            ("a/b", "../../c", false),
            ("a/b", "../../a/c", false),
            ("a", "b/../..", false),
            ("a", "/etc/passwd", false),
        ] {
            assert_eq!(
                stays_inside(Path::new(link), Path::new(target)),
                inside,
                "{link} -> {target}"
            );
        }
    }

    #[test]
    fn a_link_replaces_files_and_keeps_its_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("link");
        let temporary = directory.path().join("temporary");
        std::fs::write(&path, "old").unwrap();
        let modified = FileTime(-1_500_000_000);

        // `replace` returns false the second time, because the same link already exists.
        for (target, is_new) in [("nowhere", true), ("nowhere", false), ("elsewhere", true)] {
            assert_eq!(
                replace(&path, &temporary, Path::new(target), Some(modified)).unwrap(),
                is_new
            );
            assert_eq!(path.read_link().unwrap(), Path::new(target));
            assert_eq!(
                FileTime::from(path.symlink_metadata().unwrap().modified().unwrap()),
                modified
            );
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
