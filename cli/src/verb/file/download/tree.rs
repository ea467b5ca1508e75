//! `download -r`: downloads everything below a directory of the cluster.
//!
//! Several files are downloaded at once, with a limit on memory. Files that fail are reported and the others continue,
//! unless the cluster does not respond. Nothing is written outside the chosen local directory: names are checked, and
//! symbolic links below that directory are not followed.
//!
//! A file with several names is downloaded once, and its other names become hard links. Directories get their
//! modification times last.

use super::{Download, LocalTarget};
use crate::local::hard_link::HardLinks;
use crate::local::part_file::set_modified;
use crate::view::progress::{SharedProgress, TreeSize};
use crate::view::transfer::{TransferOutcome, TransferTotals, Transferred};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{directory_of, sync_directory};
use dfs_client::{Client, ClientError, DownloadRequest, NameBytes, Progress, TransferMemory};
use dfs_core::id::Revision;
use dfs_core::limit::DOWNLOADS_AT_ONCE;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{DirectoryInfo, FileAttributes, FileInfo, FileMode, ListEntry};
use futures_util::stream::{self, Stream, StreamExt};
use rustix::fs::{Mode, OFlags, openat};
use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

impl Download<'_> {
    pub async fn tree(&self, prefix: &NameBytes, target: &LocalTarget) -> Result<(), Failure> {
        let arguments = self.arguments;
        let directory = Directory { prefix: prefix.clone() };
        let into = target.path.clone();
        let progress = SharedProgress::new(arguments.verb(), &directory.shown(), arguments.is_quiet());
        let request = DownloadRequest { memory: Some(TransferMemory::default()), ..arguments.request() };
        let mut totals = TransferTotals::new(arguments.goal(), arguments.json);
        let is_new = target.has_source_name || !into.exists();
        let listing = self.client.tree().list(&directory.prefix);
        let hard_links = HardLinks::default();
        let directories = AtomicU64::new(0);
        let files = stream::unfold(Some(listing), async |listing| {
            let mut listing = listing?;
            loop {
                let entry = match listing.next_entry().await {
                    Ok(entry) => entry?,
                    Err(error) => return Some((Err(error), None)),
                };
                // Directories are created before anything in them is downloaded.
                let created = match &entry {
                    ListEntry::Directory(found) => self.create(found, &directory, &into).await,
                    ListEntry::File(_) => return Some((Ok((entry, Ok(()))), Some(listing))),
                };
                directories.fetch_add(1, Ordering::Relaxed);
                if created.is_err() {
                    return Some((Ok((entry, created)), Some(listing)));
                }
            }
        });
        let download = async |listed| {
            let (entry, created) = listed?;
            Ok(match (entry, created) {
                (ListEntry::File(file), Ok(())) => {
                    let (progress, size) = (progress.file(), file.size);
                    let result =
                        self.one_of_many(file, &directory, &into, &hard_links, request.clone(), &progress).await;
                    progress.end(size);
                    result
                }
                (entry, created) => {
                    let done = Transferred { outcome: arguments.goal(), resumed_bytes: 0 };
                    (entry, None, created.map(|()| done))
                }
            })
        };
        let results = pin!(files.map(download).buffer_unordered(DOWNLOADS_AT_ONCE));
        let report = |entry: &ListEntry, path: Option<&Path>, result: &Result<Transferred, Failure>| {
            if let Err(failure) = result {
                progress.warn(format_args!("not {}: {}: {}", arguments.goal().word(), entry.text(), failure.message));
            }
            let (name, file) = match entry {
                ListEntry::File(file) => (&file.name, Some(file)),
                ListEntry::Directory(directory) => (&directory.name, None),
            };
            totals.add(&self.file_result(name, file, path, result));
        };
        let mut stopped = progress.counting(tree_size(self.client, prefix), report_all(results, report)).await;
        let has_directories = directories.load(Ordering::Relaxed) > 0;
        if has_directories && stopped.is_none() && !arguments.verify_only && !arguments.saving.no_preserve {
            stopped = self.restore_attributes(&directory, &into, is_new).await.err();
        }
        if totals.is_empty() && !has_directories && stopped.is_none() {
            let message = format!("there is no file below {}", directory.shown());
            stopped = Some(Failure::new(FailureKind::NotFound, message).hint("download a single file without -r"));
        }
        totals.conclude(&progress, stopped)
    }

    async fn one_of_many(
        &self,
        file: FileInfo,
        directory: &Directory,
        into: &Path,
        hard_links: &HardLinks<Revision, PathBuf>,
        request: DownloadRequest,
        progress: &dyn Progress,
    ) -> (ListEntry, Option<PathBuf>, Result<Transferred, Failure>) {
        if self.arguments.verify_only {
            let result = self.fetch(&file, None, progress).await;
            return (ListEntry::File(file), None, result);
        }
        let mut first = hard_links.first_name(file.revision(), file.links.into()).await;
        let path = match self.create_parents(directory, &file.name, into).await {
            Ok(path) => path,
            Err(failure) => return (ListEntry::File(file), None, Err(failure)),
        };
        let below = path.strip_prefix(into).unwrap_or(&path);
        if let Some(first) = first.get()
            && let Some(outcome) = self.saver.link(first, &path, below).await
        {
            return (ListEntry::File(file), Some(path), Ok(outcome.into()));
        }
        let result = self.saver.save(&file, &path, below, request, progress).await;
        if let Ok(Transferred { outcome: TransferOutcome::Downloaded | TransferOutcome::Unchanged, .. }) = result {
            first.set(path.clone());
        }
        (ListEntry::File(file), Some(path), result)
    }

    /// Creates a directory. Until its permissions are restored, this user can write to it.
    async fn create(&self, found: &DirectoryInfo, directory: &Directory, into: &Path) -> Result<(), Failure> {
        if self.arguments.verify_only {
            return Ok(());
        }
        let (into, below) = (into.to_owned(), directory.local_directory(&found.name)?);
        let stored = self.arguments.saving.mode(found.attributes);
        let create = move || {
            create_directories(&into, &below, stored.map_or(0o777, u32::from) | 0o700)?;
            // An earlier run may have restored permissions that do not allow to create files.
            if below.file_name().is_some()
                && let Ok(directory) = open_below(&into, &below)
                && let Ok(mode) = directory.metadata().map(|found| found.mode())
                && mode & 0o700 != 0o700
            {
                set_mode(&directory, (mode | 0o700).into());
            }
            Ok(())
        };
        self.blocking(create).await?
    }

    /// Restores the modification times and permissions of all directories. This is done last, because files that are
    /// created in a directory change its modification time. Leaves the directory `into` as it is unless `is_new`.
    async fn restore_attributes(&self, directory: &Directory, into: &Path, is_new: bool) -> Result<(), Failure> {
        let mut listing = self.client.tree().list(&directory.prefix);
        while let Some(entry) = listing.next_entry().await? {
            let ListEntry::Directory(DirectoryInfo { name, attributes, is_kept: true, .. }) = entry else {
                continue;
            };
            let below = directory.local_directory(&name)?;
            if is_new || below.file_name().is_some() {
                let (into, attributes) =
                    (into.to_owned(), FileAttributes { mode: self.arguments.saving.mode(attributes), ..attributes });
                self.blocking(move || restore_directory(&into, &below, attributes)).await?;
            }
        }
        Ok(())
    }

    /// Creates the local directories that a file needs. Returns the local path of the file.
    async fn create_parents(&self, directory: &Directory, name: &FileName, into: &Path) -> Result<PathBuf, Failure> {
        let below = directory.local(name)?;
        let path = into.join(&below);
        let into = into.to_owned();
        let create = move || create_directories(&into, below.parent().unwrap_or(Path::new("")), 0o777);
        self.blocking(create).await??;
        Ok(path)
    }
}

/// Counts the files whose names begin with `prefix`. Returns `None` if they cannot be listed.
pub async fn tree_size(client: &Client, prefix: &NameBytes) -> Option<TreeSize> {
    let (mut listing, mut size) = (client.tree().list(prefix), TreeSize::default());
    while let Some(file) = listing.next().await.ok()? {
        size.add_file(file.size);
    }
    Some(size)
}

/// A file, or a directory that could not be created, with its local path and its result, or the error that ended the
/// listing. The path is absent if the file is only verified, or if its local directory cannot be created.
type ListedResult = Result<(ListEntry, Option<PathBuf>, Result<Transferred, Failure>), ClientError>;

/// Calls `report` with the result of each file. Returns the reason if some files were not tried.
async fn report_all(
    mut results: impl Stream<Item = ListedResult> + Unpin,
    mut report: impl FnMut(&ListEntry, Option<&Path>, &Result<Transferred, Failure>),
) -> Option<Failure> {
    let mut stopped = None;
    while let Some(result) = results.next().await {
        match result {
            Ok((entry, path, result)) => {
                report(&entry, path.as_deref(), &result);
                if let Err(failure) = result
                    && failure.kind == FailureKind::Unavailable
                {
                    return Some(failure);
                }
            }
            // Downloads that are in progress continue.
            Err(error) => stopped = Some(error.into()),
        }
    }
    stopped
}

/// A directory in the cluster.
#[derive(Debug)]
struct Directory {
    /// The text with which the names of all files in the directory begin. It ends with a slash, or is empty for the
    /// root.
    prefix: NameBytes,
}

impl Directory {
    fn shown(&self) -> String {
        if self.prefix.is_empty() { "/".to_owned() } else { self.prefix.to_string() }
    }

    /// Returns the path of a directory relative to the chosen local directory. The path is empty if it is that
    /// directory itself. Fails like [`Directory::local`].
    fn local_directory(&self, name: &FileName) -> Result<PathBuf, Failure> {
        if self.prefix == name.prefix() { Ok(PathBuf::new()) } else { self.local(name) }
    }

    /// Returns the path of a file relative to the chosen local directory. Fails if the path leads out of that
    /// directory.
    fn local(&self, name: &FileName) -> Result<PathBuf, Failure> {
        let outside = || Failure::new(FailureKind::Refused, "its name leads out of the local directory");
        let below = Path::new(OsStr::from_bytes(name.as_bytes().strip_prefix(&*self.prefix).ok_or_else(outside)?));
        // The check follows the path rules of the local file system, not those of the cluster.
        let plain = below.components().all(|component| matches!(component, Component::Normal(_)));
        if plain && below.file_name().is_some() { Ok(below.to_owned()) } else { Err(outside()) }
    }
}

/// Restores the modification time and the permissions of a directory, if this user may and the file system can record
/// them. Blocks the thread.
fn restore_directory(into: &Path, below: &Path, attributes: FileAttributes) {
    if let Ok(directory) = open_below(into, below) {
        attributes.mode.into_iter().for_each(|mode| set_mode(&directory, mode));
        set_modified(&directory, attributes.modified);
    }
}

/// Opens the directory `below` in the directory `into`. Follows no symbolic link below `into`.
pub fn open_below(into: &Path, below: &Path) -> io::Result<File> {
    let mut directory = File::open(into)?;
    for component in below.components() {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        directory = openat(&directory, component.as_os_str(), flags, Mode::empty())?.into();
    }
    Ok(directory)
}

/// Changes the permissions of a directory, if this user may. New entries still get the group that they had before.
fn set_mode(directory: &File, mode: FileMode) {
    const SET_GROUP_ID: u32 = 0o2000;
    if let Ok(found) = directory.metadata() {
        let mode = u32::from(mode) | found.mode() & SET_GROUP_ID;
        let _ = directory.set_permissions(Permissions::from_mode(mode));
    }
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
    use dfs_client::sample::file_info;
    use dfs_core::time::WallTime;

    fn listed(id: u64, result: Result<Transferred, Failure>) -> ListedResult {
        Ok((ListEntry::File(file_info(&format!("a/{id}"), 1)), None, result))
    }

    #[tokio::test]
    async fn only_a_cluster_that_does_not_respond_stops_the_download() {
        let fails = |id, kind| listed(id, Err(Failure::new(kind, "broken")));
        let names = |ids: &[u64]| ids.iter().map(|id| format!("a/{id}")).collect::<Vec<_>>();
        let right = |id| listed(id, Ok(Transferred { outcome: TransferOutcome::Downloaded, resumed_bytes: 0 }));
        let run = async |results: Vec<ListedResult>| {
            let mut reported = Vec::new();
            let stopped =
                report_all(stream::iter(results), |entry, _, _| reported.push(entry.text().to_string())).await;
            (reported, stopped.map(|failure| failure.kind))
        };
        assert_eq!(run(vec![fails(1, FailureKind::Integrity), right(2)]).await, (names(&[1, 2]), None));
        assert_eq!(
            run(vec![right(1), fails(2, FailureKind::Unavailable), right(3)]).await,
            (names(&[1, 2]), Some(FailureKind::Unavailable))
        );
        assert_eq!(run(vec![Err(ClientError::NoSeeds), right(2)]).await, (names(&[2]), Some(FailureKind::Refused)));
    }

    fn named(text: &str) -> Directory {
        Directory { prefix: crate::command::remote_path::tests::path(text).prefix() }
    }

    fn local(directory: &str, name: &str) -> PathBuf {
        named(directory).local(&FileName::new(name).unwrap()).unwrap()
    }

    #[test]
    fn a_name_below_a_directory_becomes_a_path_below_another() {
        assert_eq!(local("photos", "photos/2026/cat.jpg"), Path::new("2026/cat.jpg"));
        assert_eq!(local("photos/", "photos/cat.jpg"), Path::new("cat.jpg"));
        assert_eq!(local("", "a/b"), Path::new("a/b"));
        assert_eq!([named("a/photos").shown(), named("/").shown()], ["a/photos/", "/"]);
    }

    #[test]
    fn nothing_leads_out_of_the_chosen_directory() {
        let photos = named("photos");
        for other in ["photos", "photosynthesis/a", "other/photos/a"] {
            assert!(photos.local(&FileName::new(other).unwrap()).is_err(), "{other}");
        }
    }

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
    fn attributes_are_restored_only_in_the_chosen_directory() {
        let directory = tempfile::tempdir().unwrap();
        let (into, outside) = (directory.path().join("into"), directory.path().join("outside"));
        create_directories(&outside, Path::new("b"), 0o700).unwrap();
        create_directories(&into, Path::new("a/b"), 0o700).unwrap();
        std::os::unix::fs::symlink(&outside, into.join("link")).unwrap();
        let attributes = FileAttributes { mode: Some(0o1755.into()), ..WallTime(7_000).into() };
        for below in ["a/b", "link/b", "link"] {
            restore_directory(&into, Path::new(below), attributes);
        }
        let mode = |path: PathBuf| path.metadata().unwrap().mode() & 0o7777;
        assert_eq!((mode(into.join("a/b")), mode(outside.join("b"))), (0o1755, 0o700));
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
