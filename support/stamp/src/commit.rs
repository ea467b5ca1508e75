//! Finds the git commit of the sources.
//!
//! The commit is read from git's files, so a build does not need git.

use std::fs;
use std::path::{Path, PathBuf};

/// Number of hexadecimal digits of the git commit id that become part of the version.
const COMMIT_DIGITS: usize = 10;

/// The git commit that is checked out, and the files from which it was read.
#[derive(Default)]
pub struct Head {
    /// The first [`COMMIT_DIGITS`] digits of the commit id. `None` outside a git work tree.
    pub commit: Option<String>,
    /// The git files that were read. A new commit changes at least one of them.
    pub read: Vec<PathBuf>,
}

/// Finds the commit that is checked out in the git work tree at `root`.
pub fn commit(root: &Path) -> Head {
    let mut files_read = Vec::new();
    let commit =
        resolve_head(root, &mut files_read).map(|id| id[..COMMIT_DIGITS.min(id.len())].to_owned());
    Head { commit, read: files_read }
}

/// Resolves `HEAD` to a full commit id, and adds each file that it reads to `files_read`.
fn resolve_head(root: &Path, files_read: &mut Vec<PathBuf>) -> Option<String> {
    let mut read_file = |path: PathBuf| -> Option<String> {
        let text = fs::read_to_string(&path).ok()?;
        files_read.push(path);
        Some(text.trim().to_owned())
    };

    // In a linked work tree, `.git` is a file that points to the git directory.
    let git_directory = match read_file(root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir:")?.trim()),
        None => root.join(".git"),
    };
    let common_directory = match read_file(git_directory.join("commondir")) {
        Some(path) => git_directory.join(path),
        None => git_directory.clone(),
    };

    // Read the reflog only to track it. A commit on a packed reference changes none of the other
    // tracked files.
    read_file(git_directory.join("logs/HEAD"));

    let head = read_file(git_directory.join("HEAD"))?;
    let Some(reference) = head.strip_prefix("ref:").map(str::trim) else {
        // A detached `HEAD` contains the commit id itself.
        return is_commit(&head).then_some(head);
    };

    // A reference is either a file of its own, or a line in `packed-refs`.
    for directory in [&git_directory, &common_directory] {
        if let Some(id) = read_file(directory.join(reference))
            && is_commit(&id)
        {
            return Some(id);
        }
    }

    let packed_refs = read_file(common_directory.join("packed-refs"))?;
    let (id, _) = packed_refs
        .lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(_, name)| *name == reference)?;
    if is_commit(id) { Some(id.to_owned()) } else { None }
}

fn is_commit(text: &str) -> bool {
    text.len() >= COMMIT_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
