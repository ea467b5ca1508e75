//! Notices when another program deletes, replaces or truncates a node's files. See
//! docs/internals/storage.md.
//!
//! An open file keeps working after it has lost its name, so a node would go on acknowledging
//! writes that no restart can find. `KnownFiles` remembers each file that the node has opened,
//! follows the node's own changes, and compares the result with the directory.
//!
//! It takes about 200 bytes per file. Deliberately absent: the content of files, which checksums
//! protect, and stored inode numbers, which some file systems change while a file is closed.

use super::{Disk, DiskFile, IfMissing};
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};

/// The files and directories that a node relies on.
///
/// The others are temporary, are kept for an investigation, or are restored while the node runs,
/// such as `backups/`.
const ESSENTIAL: [&str; 8] = [
    "FORMAT",
    "LOCK",
    "STORE",
    "raft/log/",
    "raft/snapshot",
    "raft/state",
    "revocations",
    "segments/",
];
/// Maximum number of closed files in one check. Open files are part of every check.
const CLOSED_FILES_MAX: usize = 256;

/// How another program has damaged a file, whose path is relative to the data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LostFile {
    /// The path no longer exists.
    #[error("{0} was deleted, moved or unmounted")]
    Missing(String),
    /// The path leads to another file than the one that the node has open.
    #[error("{0} was replaced")]
    Replaced(String),
    /// The file is shorter than the node left it.
    #[error("{0} was truncated")]
    Truncated(String),
}

/// What a node expects of one file.
#[derive(Default)]
pub(super) struct ExpectedFile {
    /// The file's minimum length in bytes. Hold the lock while shortening the file.
    pub length: u64,
    handles: Vec<Weak<dyn DiskFile>>,
}

/// An [`ExpectedFile`] that all handles of the file share.
pub(super) type KnownFile = Arc<Mutex<ExpectedFile>>;

/// The files that a node has opened, and has not removed.
#[derive(Default)]
pub(super) struct KnownFiles {
    files: Mutex<BTreeMap<String, KnownFile>>,
    /// Counts the node's own renames and removals.
    changes: Gauge,
}

impl KnownFiles {
    /// Opens a file, and remembers it.
    pub fn open(
        &self,
        disk: &dyn Disk,
        path: &str,
        if_missing: IfMissing,
    ) -> io::Result<(Arc<dyn DiskFile>, KnownFile)> {
        let earlier_changes = self.changes.ended();
        let known = self.files.lock().get(path).cloned();
        let file = disk.open_with(path, if_missing)?;

        // Do not remember an existing file if a concurrent change may have taken its name.
        let known = known.unwrap_or_else(|| {
            let mut files = self.files.lock();
            let is_undisturbed =
                self.changes.value() == 0 && self.changes.ended() == earlier_changes;
            if is_undisturbed || if_missing == IfMissing::Create {
                files.entry(path.to_owned()).or_default().clone()
            } else {
                KnownFile::default()
            }
        });

        let mut expected = known.lock();
        expected.length = expected.length.max(file.length()?);
        expected.handles.retain(|handle| handle.strong_count() > 0);
        expected.handles.push(Arc::downgrade(&file));
        drop(expected);

        Ok((file, known))
    }

    /// Renames the file `from`, or removes it if `to` is `None`.
    ///
    /// After a failure, both files are still expected, unless the file to remove was already gone.
    pub fn change(&self, disk: &dyn Disk, from: &str, to: Option<&str>) -> io::Result<()> {
        // Forget the names first, so that a concurrent check does not report them.
        let _change = self.changes.enter();
        let known = self.files.lock().remove(from);
        let replaced = to.and_then(|to| self.files.lock().remove_entry(to));

        let result = to.map_or_else(|| disk.remove(from), |to| disk.rename(from, to));

        let mut files = self.files.lock();
        match (&result, to) {
            (Ok(()), Some(to)) => {
                files.insert(to.to_owned(), known.unwrap_or_default());
            }
            (Ok(()), None) => {}
            (Err(error), None) if error.kind() == ErrorKind::NotFound => {}
            (Err(_), _) => {
                files.extend(known.map(|known| (from.to_owned(), known)));
                files.extend(replaced);
            }
        }
        result
    }

    /// Checks all open files, and the part of the closed files whose turn it is in `round`.
    pub fn find_lost(&self, disk: &dyn Disk, round: usize) -> Option<LostFile> {
        let due_files: Vec<_> = {
            let files = self.files.lock();
            let rounds = files.len() / CLOSED_FILES_MAX + 1;
            let due_files = files.iter().enumerate().filter(|(index, (path, known))| {
                let is_open = Arc::strong_count(known) > 1;
                (is_open || index % rounds == round % rounds) && is_essential(path)
            });
            due_files.map(|(_, (path, known))| (path.clone(), known.clone())).collect()
        };

        due_files.into_iter().find_map(|(path, known)| {
            // Other errors, such as a lack of file descriptors, do not show that a file is lost.
            let loss = compare(disk, path.clone(), &known).ok()??;

            // The node itself may have renamed or removed the file meanwhile.
            let is_expected = Arc::ptr_eq(self.files.lock().get(&path)?, &known);
            is_expected.then_some(loss)
        })
    }
}

fn is_essential(path: &str) -> bool {
    ESSENTIAL.iter().any(|name| path == *name || (name.ends_with('/') && path.starts_with(name)))
}

/// Compares the file at `path` with what the node expects of it.
fn compare(disk: &dyn Disk, path: String, known: &KnownFile) -> io::Result<Option<LostFile>> {
    let found = match disk.open(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Some(LostFile::Missing(path)));
        }
        found => found?,
    };

    let expected = known.lock();
    for handle in expected.handles.iter().filter_map(Weak::upgrade) {
        if handle.id()? != found.id()? {
            return Ok(Some(LostFile::Replaced(path)));
        }
    }
    Ok((found.length()? < expected.length).then_some(LostFile::Truncated(path)))
}

#[cfg(test)]
mod tests;
