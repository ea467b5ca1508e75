//! Symbolic links. A link is stored as a file whose content is the link's target, as in Git.

use dfs_client::local_file::{rename_durably, set_modified_at};
use dfs_core::time::FileTime;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

/// Maximum length of a link's target in bytes (`PATH_MAX` of Linux).
pub const TARGET_BYTES_MAX: u64 = 4096;

/// True if the target of a symbolic link is in the directory tree that contains the link. `link` is the path of the link
/// in that tree. `..` is allowed only at the beginning of the target: after a name, which may be another link, it could
/// lead anywhere.
pub fn stays_inside(link: &Path, target: &Path) -> bool {
    let depth = link.components().count().saturating_sub(1);
    let mut rest = target.components().filter(|component| *component != Component::CurDir).peekable();
    let ups = std::iter::from_fn(|| rest.next_if(|component| *component == Component::ParentDir)).count();
    ups <= depth && rest.all(|component| matches!(component, Component::Normal(_)))
}

/// Creates a symbolic link, or replaces a file or link with it, atomically and durably. `temporary` is a name in the
/// same directory that is not in use. Returns false if the same link exists already. Blocks the thread.
pub fn replace(path: &Path, temporary: &Path, target: &Path, modified: Option<FileTime>) -> io::Result<bool> {
    let is_same = path.read_link().is_ok_and(|found| found == target);
    let written = if is_same { path } else { temporary };
    if !is_same {
        std::os::unix::fs::symlink(target, temporary)?;
    }
    if let Some(modified) = modified {
        set_modified_at(written, modified);
    }
    if is_same {
        return Ok(false);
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
            assert_eq!(stays_inside(Path::new(link), Path::new(target)), inside, "{link} -> {target}");
        }
    }

    #[test]
    fn a_link_replaces_files_and_keeps_its_time() {
        let directory = tempfile::tempdir().unwrap();
        let (path, temporary) = (directory.path().join("link"), directory.path().join("temporary"));
        std::fs::write(&path, "old").unwrap();
        let modified = FileTime(-1_500_000_000);
        for (target, is_new) in [("nowhere", true), ("nowhere", false), ("elsewhere", true)] {
            assert_eq!(replace(&path, &temporary, Path::new(target), Some(modified)).unwrap(), is_new);
            assert_eq!(path.read_link().unwrap(), Path::new(target));
            assert_eq!(FileTime::from(path.symlink_metadata().unwrap().modified().unwrap()), modified);
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
