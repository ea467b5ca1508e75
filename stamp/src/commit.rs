//! Finds the git commit of the sources.
//!
//! The commit is read from git's files, so a build does not need git.

use std::fs;
use std::path::{Path, PathBuf};

/// Number of hexadecimal digits of the git commit id that become part of the version.
const COMMIT_DIGITS: usize = 10;

/// The git commit that is checked out, and the files from which it was read.
#[derive(Default)]
pub struct Found {
    /// The first [`COMMIT_DIGITS`] digits of the commit id. `None` if the sources are not in a git work tree.
    pub commit: Option<String>,
    /// Files of git that were read. A new commit changes at least one of them.
    pub read: Vec<PathBuf>,
}

/// Finds the commit that is checked out in the git work tree at `root`.
pub fn commit(root: &Path) -> Found {
    let mut found = Found::default();
    found.commit = find(root, &mut found.read).map(|id| id[..COMMIT_DIGITS.min(id.len())].to_owned());
    found
}

fn find(root: &Path, read: &mut Vec<PathBuf>) -> Option<String> {
    let mut text = |path: PathBuf| {
        let text = fs::read_to_string(&path).ok().map(|text| text.trim().to_owned());
        if text.is_some() {
            read.push(path);
        }
        text
    };
    // In a linked work tree `.git` is a file that names the directory.
    let directory = match text(root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir:")?.trim()),
        None => root.join(".git"),
    };
    let shared = text(directory.join("commondir")).map_or_else(|| directory.clone(), |path| directory.join(path));
    // A commit on a packed reference changes none of the other files, but adds a line to this one.
    text(directory.join("logs/HEAD"));
    let head = text(directory.join("HEAD"))?;
    let Some(reference) = head.strip_prefix("ref:").map(str::trim) else {
        return is_commit(&head).then_some(head);
    };
    for place in [&directory, &shared] {
        if let Some(id) = text(place.join(reference)).filter(|id| is_commit(id)) {
            return Some(id);
        }
    }
    let packed = text(shared.join("packed-refs"))?;
    let named = packed.lines().filter_map(|line| line.split_once(' ')).find(|(_, name)| *name == reference);
    named.map(|(id, _)| id.to_owned()).filter(|id| is_commit(id))
}

fn is_commit(text: &str) -> bool {
    text.len() >= COMMIT_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
