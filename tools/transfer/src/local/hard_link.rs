//! Preserves hard links in uploads and downloads.
//!
//! A file is transferred under its first name, and its other names are linked to that.

use crate::local::special_file::{check_replaceable, file_type};
use dfs_client::local_file::rename_durably;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Maximum number of files that [`HardLinks`] remembers. Each takes a few hundred bytes.
const FILES_MAX: usize = 1_000_000;

/// Identifies a local file.
///
/// The size and the modification time distinguish it from a later file that reuses the inode
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalInode {
    pub device: u64,
    pub number: u64,
    size: u64,
    modified_seconds: i64,
    modified_nanoseconds: i64,
}

impl LocalInode {
    pub fn of(metadata: &Metadata) -> LocalInode {
        LocalInode {
            device: metadata.dev(),
            number: metadata.ino(),
            size: metadata.len(),
            modified_seconds: metadata.mtime(),
            modified_nanoseconds: metadata.mtime_nsec(),
        }
    }

    /// True if `path` is a name of this file. Blocks the thread.
    pub fn is_at(self, path: &Path) -> bool {
        path.symlink_metadata().is_ok_and(|metadata| LocalInode::of(&metadata) == self)
    }
}

/// Tracks files with several names until the transfer has seen all of their names.
///
/// `K` identifies a source file, and `V` is the location of its copy. A file that also has names
/// outside the tree stays here until the transfer ends.
#[derive(Debug)]
pub struct HardLinks<K, V> {
    files: RefCell<BTreeMap<K, SharedFile<V>>>,
    files_max: usize,
    /// True if a file could not be tracked because `files` was full.
    is_exceeded: Cell<bool>,
}

#[derive(Debug)]
struct SharedFile<V> {
    unseen_names: u64,
    /// The location of the file's copy. Locked while one of its names is transferred.
    first: Arc<Mutex<Option<V>>>,
}

/// A guard for the location to which an earlier name of a file was copied.
///
/// The transfers of the file's other names wait until this guard is dropped.
#[derive(Debug)]
pub struct FirstName<V>(Option<OwnedMutexGuard<Option<V>>>);

impl<K, V> Default for HardLinks<K, V> {
    fn default() -> Self {
        HardLinks { files: RefCell::default(), files_max: FILES_MAX, is_exceeded: Cell::new(false) }
    }
}

impl<K: Ord, V> HardLinks<K, V> {
    /// Registers one of the `links` hard links of `file`, before that name is transferred.
    ///
    /// Returns a guard that says where an earlier name was copied to, so that this one can link to
    /// it.
    ///
    /// Waits while another name of the same file is being transferred.
    pub async fn first_name(&self, file: K, links: u64) -> FirstName<V> {
        match self.count(file, links) {
            Some(first) => FirstName(Some(first.lock_owned().await)),
            None => FirstName(None),
        }
    }

    /// Returns the limit on remembered files, if it was exceeded.
    pub fn exceeded_limit(&self) -> Option<usize> {
        if self.is_exceeded.get() { Some(self.files_max) } else { None }
    }

    /// Counts one of the `links` hard links of `file` as seen.
    ///
    /// Returns `first`, the shared slot that records where the file's first name was copied to.
    ///
    /// Returns `None` if the file has only one name, or if too many files are tracked.
    fn count(&self, file: K, links: u64) -> Option<Arc<Mutex<Option<V>>>> {
        let mut files = self.files.borrow_mut();
        let is_full = files.len() >= self.files_max;
        match files.entry(file) {
            // This is the file's last name, so stop tracking the file.
            Entry::Occupied(entry) if entry.get().unseen_names == 1 => Some(entry.remove().first),
            Entry::Occupied(mut entry) => {
                entry.get_mut().unseen_names -= 1;
                Some(Arc::clone(&entry.get().first))
            }
            Entry::Vacant(_) if links < 2 => None,
            Entry::Vacant(_) if is_full => {
                self.is_exceeded.set(true);
                None
            }
            Entry::Vacant(entry) => {
                let file =
                    entry.insert(SharedFile { unseen_names: links - 1, first: Arc::default() });
                Some(Arc::clone(&file.first))
            }
        }
    }
}

impl<V> FirstName<V> {
    /// Returns the location of the file's copy, if an earlier name was transferred.
    pub fn get(&self) -> Option<&V> {
        self.0.as_ref()?.as_ref()
    }

    /// Records the location of the file's copy, so that later names can link to it.
    pub fn set(&mut self, location: V) {
        // An untracked file, such as one with a single name, has no slot to fill.
        if let Some(first) = &mut self.0 {
            **first = Some(location);
        }
    }
}

/// Makes `path` a hard link to the file `first`, atomically and durably.
///
/// `temporary` is an unused name in the same directory. Returns false if `path` already is such a
/// link. Blocks the thread.
pub fn replace(path: &Path, temporary: &Path, first: &Path) -> io::Result<bool> {
    let metadata = first.symlink_metadata()?;
    if LocalInode::of(&metadata).is_at(path) {
        return Ok(false);
    }

    check_replaceable(path, file_type(&metadata))?;
    std::fs::hard_link(first, temporary)?;
    rename_durably(temporary, path)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::names;
    use futures_util::FutureExt;
    use std::pin::pin;

    /// A file's later hard links wait until its first one is copied. After the last one, the file
    /// is no longer tracked.
    #[tokio::test]
    async fn further_names_wait_for_the_first_and_the_last_forgets_the_file() {
        let links = HardLinks::default();
        // `first_name(7, 3)` registers one of file 7's three names. It returns a lock on the path
        // of the file's copy, which `set` records.
        let mut first = links.first_name(7, 3).await;
        assert_eq!(first.get(), None);
        let mut second = pin!(links.first_name(7, 3));
        assert!(second.as_mut().now_or_never().is_none());

        first.set("a");
        drop(first);
        assert_eq!(second.await.get(), Some(&"a"));
        assert_eq!(links.first_name(7, 3).await.get(), Some(&"a"));

        // File 8 has only one name, so it is never tracked.
        links.first_name(8, 1).await.set("b");
        assert!(links.files.borrow().is_empty());
    }

    #[tokio::test]
    async fn the_next_name_is_transferred_if_the_first_has_failed() {
        let links = HardLinks::<u64, &str>::default();
        let file = 7;
        let name_count = 2;

        // The first name's copy fails: its guard is dropped without recording a location.
        drop(links.first_name(file, name_count).await);
        assert_eq!(links.first_name(file, name_count).await.get(), None);
    }

    #[tokio::test]
    async fn files_beyond_the_limit_are_not_remembered() {
        let links = HardLinks { files_max: 1, ..HardLinks::default() };
        // Files 7 and 8 have 2 names each. `set` records where the first name was copied to, but
        // only file 7 fits the limit.
        links.first_name(7, 2).await.set("a");
        links.first_name(8, 2).await.set("b");

        assert_eq!(links.first_name(8, 2).await.get(), None);
        assert_eq!(links.first_name(7, 2).await.get(), Some(&"a"));
    }

    #[test]
    fn a_hard_link_replaces_a_file_but_no_directory() {
        let directory = tempfile::tempdir().unwrap();
        let first = directory.path().join("a");
        let path = directory.path().join("b");
        let other = directory.path().join("c");
        let temporary = directory.path().join("temporary");
        std::fs::write(&first, "new").unwrap();
        std::fs::write(&path, "old").unwrap();
        std::fs::create_dir(&other).unwrap();

        // `replace` returns whether it changed anything. The second call finds the link in place.
        assert!(replace(&path, &temporary, &first).unwrap());
        assert!(!replace(&path, &temporary, &first).unwrap());
        replace(&other, &temporary, &first).unwrap_err();
        assert_eq!(first.metadata().unwrap().nlink(), 2);
        assert_eq!(names(directory.path()), ["a", "b", "c"]);
    }
}
