//! One side of a transfer, with the operations that involve only that side.
//!
//! Paths have the form of [`Entry::path`]. No change follows a symbolic link below the root of a
//! local target.

use crate::entry::{Entry, EntryAttributes, FileIdentity, Node, parent};
use crate::inherited_group::InheritedGroups;
use crate::local::attribute;
use crate::local::directory::{NEW_DIRECTORY_MODE, create_directories, open_below};
use crate::preservation::{DirectoryGoal, Preservation, TargetDirectory, remove_bits};
use crate::{stamp, stored};
use dfs_client::failure::{Failure, FailureKind, of_directory};
use dfs_client::local_file::{Links, blocking, sync};
use dfs_client::report::Omissions;
use dfs_client::{Client, ClientError, OperationId, ParentCheck, Tree, advice};
use dfs_core::model::IfNotEmpty;
use dfs_core::model::Right;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{AttributeChange, DeleteFile, FileType, ListEntry};
use dfs_transport::world::World;
use rustix::fs::{AtFlags, CWD, unlinkat};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The permissions that the owner of a directory needs to change its entries.
const OWNER_ALL: u32 = 0o700;

/// A directory on this machine or in a cluster.
#[derive(Debug)]
pub enum Side {
    /// A directory on this machine.
    Local(LocalSide),
    /// A directory in a cluster.
    Cluster(Box<ClusterSide>),
}

/// Whether an attribute that cannot be set is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strictness {
    Strict,
    Lenient,
}

/// A local directory. Its methods block the thread.
#[derive(Clone, Debug)]
pub struct LocalSide {
    pub root: PathBuf,
}

/// A directory in a cluster.
#[derive(Debug)]
pub struct ClusterSide {
    pub client: Client,
    /// Records all changes as one operation, so `undelete -r` restores deleted files together.
    pub tree: Tree,
    /// The directory's name with a trailing slash. Empty for the cluster's root.
    pub prefix: NameBytes,
    /// The directory's name. Absent for the cluster's root.
    name: Option<FileName>,
    /// The name to show in messages.
    display_name: String,
    pub(crate) groups: InheritedGroups,
}

/// A directory in the target that is ready for its entries.
#[derive(Clone, Debug, Default)]
pub struct ReadyDirectory {
    /// The attributes to set after the last entry.
    pub remaining: EntryAttributes,
    /// The source's attributes that the directory does not get.
    pub omissions: Omissions,
}

impl Side {
    /// Returns the local directory `root`.
    pub fn local(root: impl Into<PathBuf>) -> Side {
        Side::Local(LocalSide { root: root.into() })
    }

    /// Returns the directory `name` of a cluster, or the cluster's root for `None`.
    ///
    /// Messages refer to it as `display_name`.
    #[must_use]
    pub fn cluster(
        world: &World,
        client: Client,
        name: Option<FileName>,
        display_name: String,
    ) -> Side {
        let tree = client.tree().in_operation(OperationId(world.entropy.number()));
        let prefix = name.as_ref().map_or_default(FileName::prefix);
        let groups = InheritedGroups::default();
        Side::Cluster(Box::new(ClusterSide { client, tree, prefix, name, display_name, groups }))
    }

    /// Closes the client of a cluster.
    pub async fn close(&self) {
        if let Side::Cluster(cluster) = self {
            cluster.client.close().await;
        }
    }

    /// Returns the prefix that turns an entry's path into a full name. Empty if local.
    pub(crate) fn prefix(&self) -> NameBytes {
        if let Side::Cluster(cluster) = self {
            cluster.prefix.clone()
        } else {
            NameBytes::default()
        }
    }

    /// Returns the root's attributes, or `None` if the root does not exist.
    ///
    /// Fails if the root is a file or cannot be read.
    pub(crate) async fn find_root(&self) -> Result<Option<EntryAttributes>, Failure> {
        let not_a_directory = |kind| {
            Failure::new(kind, format_args!("{self} is not a directory"))
                .hint(advice!("copy individual files with {}", "copy"))
        };

        match self {
            Side::Local(LocalSide { root }) => {
                match root
                    .read_dir()
                    .and_then(|_| attribute::read_at(root, &root.metadata()?, Links::Followed))
                {
                    Ok(attributes) => Ok(Some(attributes)),
                    Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
                    Err(cause) if cause.kind() == io::ErrorKind::NotADirectory => {
                        Err(not_a_directory(FailureKind::LocalFile))
                    }
                    Err(cause) => Err(Failure::local_file("read", root, &cause)),
                }
            }
            Side::Cluster(cluster) => {
                let ClusterSide { client, name, .. } = &**cluster;
                let Some(name) = name.clone() else {
                    // The cluster's root always exists. Send a request anyway, so that the client
                    // learns the cluster's id.
                    client.admin().who_leads().await?;
                    return Ok(Some(EntryAttributes::default()));
                };

                match client.tree().find(name).await? {
                    Some(ListEntry::Directory(directory)) => Ok(Some(directory.into())),
                    Some(ListEntry::File(_)) => Err(not_a_directory(FailureKind::AlreadyExists)),
                    None => Ok(None),
                }
            }
        }
    }

    /// Returns true if both sides are in the same cluster.
    ///
    /// [`Side::find_root`] must have succeeded for both.
    pub(crate) fn shares_cluster_with(&self, other: &Side) -> bool {
        match (self, other) {
            (Side::Cluster(one), Side::Cluster(other)) => {
                one.client.cluster_id() == other.client.cluster_id()
            }
            _ => false,
        }
    }

    /// Creates the copy of a directory with the attributes `source`, or prepares an existing one.
    pub(crate) async fn make_directory(
        &self,
        world: &World,
        path: &NameBytes,
        check: ParentCheck,
        source: &EntryAttributes,
        preservation: &Preservation,
    ) -> Result<ReadyDirectory, Failure> {
        match self {
            Side::Local(local) => {
                let local = local.clone();
                let path = path.clone();
                let source = source.clone();
                let preservation = preservation.clone();
                blocking(world, move || local.make_directory(&path, &source, &preservation)).await?
            }
            Side::Cluster(cluster) => {
                let name = cluster.name(path)?;
                let result = cluster.make_directory(world, path, check, source, preservation).await;
                result.map_err(|error| of_directory(error, &name))
            }
        }
    }

    /// Prepares the parent directory of a local entry, so that the entry can be created.
    ///
    /// A mirror makes the parent writable, and restores its permissions later. Other transfers do
    /// not know which permissions to restore, so they only create missing parents. Fails if the
    /// path passes through a symbolic link below the root.
    pub(crate) async fn prepare(
        &self,
        world: &World,
        path: &NameBytes,
        is_mirror: bool,
    ) -> Result<(), Failure> {
        let Side::Local(local) = self else { return Ok(()) };

        let local = local.clone();
        let path = path.clone();
        let prepare = move || {
            if is_mirror {
                local.prepare(&path).map(drop)
            } else {
                create_directories(
                    &local.root,
                    Path::new(OsStr::from_bytes(parent(&path))),
                    NEW_DIRECTORY_MODE,
                )
            }
        };
        blocking(world, prepare).await?
    }

    /// Sets the attributes of an entry. For a directory, `file_type` is `Regular`.
    pub(crate) async fn set_attributes(
        &self,
        world: &World,
        path: &NameBytes,
        file_type: FileType,
        attributes: EntryAttributes,
        preservation: &Preservation,
    ) -> Result<(), Failure> {
        // The default value has no attributes to set.
        if attributes == EntryAttributes::default() {
            return Ok(());
        }

        match self {
            Side::Local(local) => {
                let local = local.clone();
                let path = path.clone();
                let strictness = if preservation.copies_everything() {
                    Strictness::Strict
                } else {
                    Strictness::Lenient
                };
                blocking(world, move || {
                    local.set_attributes(&path, file_type, &attributes, strictness)
                })
                .await?
            }
            Side::Cluster(cluster) => {
                // Set the mtime. The reply shows whether anything else differs.
                let change =
                    AttributeChange { modified: attributes.modified, ..AttributeChange::default() };
                let name = cluster.name(path)?;
                let set = async {
                    let entry = cluster.tree.set_attributes(name.clone(), change, None).await?;
                    stored::set_attributes(&cluster.tree, &entry, &attributes).await
                };
                Ok(cluster.unless_only_adding(&name, preservation, set.await.map(drop)).await?)
            }
        }
    }

    /// Returns true if a scan of the directory at `path` may omit entries that the user cannot see.
    pub(crate) async fn is_partly_hidden(&self, path: &[u8]) -> Result<bool, Failure> {
        let Side::Cluster(cluster) = self else { return Ok(false) };
        Ok(cluster.tree.is_partly_hidden(&NameBytes::concat(&[&cluster.prefix, path])).await?)
    }

    /// Returns true if `path` no longer exists. Returns false if that cannot be determined.
    pub(crate) async fn is_gone(&self, world: &World, path: &NameBytes) -> bool {
        match self {
            Side::Local(local) => {
                let path = local.path(path);
                let is_gone = move || {
                    path.symlink_metadata()
                        .is_err_and(|cause| cause.kind() == io::ErrorKind::NotFound)
                };
                blocking(world, is_gone).await == Ok(true)
            }
            Side::Cluster(cluster) => match cluster.name(path) {
                Ok(name) => matches!(cluster.tree.find(name).await, Ok(None)),
                Err(_) => false,
            },
        }
    }

    /// Removes files of one directory, or one empty directory.
    ///
    /// Returns a result for each entry: true if it was removed, false if it was already gone.
    pub(crate) async fn remove(
        &self,
        world: &World,
        entries: &[Entry],
    ) -> Vec<Result<bool, Failure>> {
        let results = match self {
            Side::Local(local) => {
                let local = local.clone();
                let paths = entries.iter().map(|entry| entry.path.clone()).collect::<Vec<_>>();
                blocking(world, move || local.remove(&paths)).await.flatten()
            }
            Side::Cluster(cluster) => {
                cluster.remove(entries).await.map(|results| results.into_iter().map(Ok).collect())
            }
        };

        // A failure of the whole batch counts as a failure of each entry.
        results.unwrap_or_else(|failure| vec![Err(failure); entries.len()])
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Side::Local(local) => NameBytes::from(local.root.as_os_str()).fmt(f),
            Side::Cluster(cluster) => cluster.display_name.fmt(f),
        }
    }
}

impl ClusterSide {
    /// Returns an entry's full name in the cluster.
    pub fn name(&self, path: &NameBytes) -> Result<FileName, ClientError> {
        Ok(FileName::new(NameBytes::concat(&[&self.prefix, path]).without_slash())?)
    }

    /// Implements [`Side::make_directory`].
    async fn make_directory(
        &self,
        world: &World,
        path: &NameBytes,
        check: ParentCheck,
        source: &EntryAttributes,
        preservation: &Preservation,
    ) -> Result<ReadyDirectory, ClientError> {
        let name = self.name(path)?;
        let now = world.wall_clock.now();
        let mut initial = preservation.initial(source);
        let withheld_bits = self.groups.withheld_bits(&self.client, &name, source, preservation);
        let withheld_bits = Box::pin(withheld_bits).await?;
        remove_bits(&mut initial, withheld_bits);
        let initial = initial.over(now.into());

        let (directory, is_new) =
            match self.tree.make_new_directory(check.path(name.clone()), initial).await {
                // A request without a mode only makes an existing directory explicit.
                Err(ClientError::NameExists { .. }) => {
                    (self.tree.make_directory(check.path(name.clone()), now).await?, false)
                }
                result => (result?, true),
            };

        let mut current = EntryAttributes::from(directory.clone());
        let target = if is_new { TargetDirectory::New } else { TargetDirectory::Existing };
        let DirectoryGoal { mut attributes, omissions } =
            preservation.of_directory(path, source, &current, target);
        if is_new {
            remove_bits(&mut attributes, withheld_bits);
        }

        // Complete a new directory at once: after an interruption, it counts as an existing one.
        let first_change = if is_new && preservation.copies_everything() {
            Some(attributes.clone())
        } else {
            attributes.interim(&current)
        };
        if let Some(change) = first_change {
            let entry = ListEntry::Directory(directory);
            let outcome = stored::set_attributes(&self.tree, &entry, &change).await;
            self.unless_only_adding(&name, preservation, outcome.map(drop)).await?;
            current = change;
        }

        Ok(ReadyDirectory { remaining: preservation.remaining(attributes, &current), omissions })
    }

    /// Ignores a refusal to set attributes if the user has only `add`, whose files keep the defaults.
    ///
    /// An archive must keep all attributes, so it fails.
    async fn unless_only_adding(
        &self,
        name: &FileName,
        preservation: &Preservation,
        outcome: Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let is_denied = matches!(outcome, Err(ClientError::Refused(Refusal::AccessDenied { .. })));
        if !is_denied || preservation.copies_everything() {
            return outcome;
        }

        let rights = self.tree.find_with_rights(name.clone()).await?.rights;
        if rights.has(Right::Add) && !rights.has(Right::Write) { Ok(()) } else { outcome }
    }

    /// Deletes files with one request, or removes one directory.
    ///
    /// Returns a flag for each entry, which is false for a file that was already gone.
    async fn remove(&self, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        let mut files = Vec::new();
        for Entry { path, node } in entries {
            let name = self.name(path)?;
            let Node::File(file) = node else {
                // A directory is always the only entry, so its result is the whole answer.
                return match self.tree.remove_directory(name.clone(), IfNotEmpty::Fail, None).await
                {
                    // An implicit directory has already disappeared with its last file.
                    Ok(()) | Err(ClientError::NotFound { .. }) => Ok(vec![true]),
                    Err(error) => Err(of_directory(error, &name)),
                };
            };

            // Delete the name only if it still refers to the inode that the scan found.
            let expected =
                if let FileIdentity::Stored(inode) = file.identity() { Some(inode) } else { None };
            files.push(DeleteFile { path: name.into(), expected });
        }

        Ok(self.tree.delete_listed(files).await?)
    }
}

impl LocalSide {
    /// Returns the local path of an entry.
    pub fn path(&self, path: &NameBytes) -> PathBuf {
        self.root.join(relative(path))
    }

    /// Opens an entry's parent directory, and makes it writable.
    ///
    /// The transfer restores the permissions when it finishes the directory. Fails if the path
    /// passes through a symbolic link.
    pub fn prepare(&self, path: &NameBytes) -> Result<File, Failure> {
        self.open_parent(path).inspect(make_writable)
    }

    /// Opens an entry's parent directory, without following symbolic links below the root.
    fn open_parent(&self, path: &NameBytes) -> Result<File, Failure> {
        let parent_path = Path::new(OsStr::from_bytes(parent(path)));
        let to_failure =
            |cause| Failure::local_file("open directory", &self.root.join(parent_path), &cause);
        open_below(&self.root, parent_path).map_err(to_failure)
    }

    /// Opens an entry for its attributes. Only the root itself may be a symbolic link to it.
    fn open(&self, path: &NameBytes, file_type: FileType) -> Result<File, Failure> {
        let result = if path.is_empty() {
            attribute::open(CWD, &self.root.join("."), file_type)
        } else {
            attribute::open(self.open_parent(path)?, Path::new(base_name(path)), file_type)
        };
        result.map_err(|cause| Failure::local_file("change", &self.path(path), &cause))
    }

    /// Implements [`Side::make_directory`]. The directory's owner can then write to it.
    fn make_directory(
        &self,
        path: &NameBytes,
        source: &EntryAttributes,
        preservation: &Preservation,
    ) -> Result<ReadyDirectory, Failure> {
        let to_failure = |cause: io::Error| Failure::local_file("change", &self.path(path), &cause);
        let is_new = !self.path(path).exists();
        let mode = preservation.initial(source).mode.map_or(NEW_DIRECTORY_MODE, u32::from);
        create_directories(&self.root, relative(path), mode | OWNER_ALL)?;

        let directory = self.open(path, FileType::Regular)?;
        let mut current = attribute::read(&directory).map_err(to_failure)?;
        let target = if is_new { TargetDirectory::New } else { TargetDirectory::Existing };
        let DirectoryGoal { attributes, omissions } =
            preservation.of_directory(path, source, &current, target);

        if !is_new && let Some(interim) = attributes.interim(&current) {
            attribute::write(&directory, &interim, preservation.copies_everything())
                .map_err(to_failure)?;
            current = interim;
        }
        // An earlier run may have made the directory read-only. Without an mtime to set, it is not
        // a copy.
        if attributes.modified.is_some() {
            make_writable(&directory);
        }

        Ok(ReadyDirectory { remaining: preservation.remaining(attributes, &current), omissions })
    }

    /// Sets an entry's attributes. See [`attribute::write`].
    fn set_attributes(
        &self,
        path: &NameBytes,
        file_type: FileType,
        attributes: &EntryAttributes,
        strictness: Strictness,
    ) -> Result<(), Failure> {
        attribute::write(&self.open(path, file_type)?, attributes, strictness == Strictness::Strict)
            .map_err(|cause| Failure::local_file("change", &self.path(path), &cause))
    }

    /// Stamps a file as equal to the source that has this fingerprint.
    pub fn stamp(
        &self,
        path: &NameBytes,
        file_type: FileType,
        fingerprint: i64,
    ) -> Result<(), Failure> {
        stamp::set_local(&self.open(path, file_type)?, fingerprint)
            .map_err(|cause| Failure::local_file("change", &self.path(path), &cause))
    }

    /// Durably removes entries of one directory.
    ///
    /// Returns a result for each path: true if it was removed, false if it was already gone.
    fn remove(&self, paths: &[NameBytes]) -> Result<Vec<Result<bool, Failure>>, Failure> {
        let Some(first) = paths.first() else { return Ok(Vec::new()) };
        let directory = self.prepare(first)?;

        let remove = |path: &NameBytes| {
            let flags = if path.ends_with(b"/") { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            match unlinkat(&directory, base_name(path), flags) {
                Ok(()) => Ok(true),
                Err(Errno::NOENT) => Ok(false),
                Err(cause) => Err(Failure::local_file("delete", &self.path(path), &cause.into())),
            }
        };
        let results = paths.iter().map(remove).collect();

        sync(&directory)
            .map_err(|cause| Failure::local_file("delete", &self.path(first), &cause))?;
        Ok(results)
    }
}

/// Returns the path of an entry as a relative local path.
pub fn relative(path: &NameBytes) -> &Path {
    Path::new(OsStr::from_bytes(path.without_slash()))
}

/// Returns the last component of an entry's path.
fn base_name(path: &NameBytes) -> &OsStr {
    OsStr::from_bytes(&path.without_slash()[parent(path).len()..])
}

/// Gives the owner full access to a directory.
///
/// Ignores errors, because the change that follows then fails with a better message.
fn make_writable(directory: &File) {
    if let Ok(mode) = directory.metadata().map(|metadata| metadata.mode())
        && mode & OWNER_ALL != OWNER_ALL
    {
        let _ = attribute::set_mode(directory, mode | OWNER_ALL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preservation::Fidelity;
    use crate::sample::names;
    use crate::{Direction, SaveOptions};
    use dfs_core::types::time::FileTime;

    #[test]
    fn no_change_follows_a_link_that_has_appeared_after_the_scan() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let file = outside.path().join("file");
        std::fs::write(&file, "x").unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();

        let state = || {
            [outside.path(), &file].map(|path| {
                path.metadata().map(|metadata| (metadata.mode(), metadata.mtime())).unwrap()
            })
        };
        let side = LocalSide { root: root.path().into() };
        let before = state();
        let attributes = &EntryAttributes {
            modified: Some(FileTime(7)),
            mode: Some(0o711.into()),
            ..EntryAttributes::default()
        };

        // Every change through the link fails.
        let preservation =
            Preservation::new(Direction::Download(SaveOptions::default()), Fidelity::Plain);
        side.prepare(&"link/new".into()).unwrap_err();
        side.make_directory(&"link/new/".into(), attributes, &preservation).unwrap_err();
        side.remove(&["link/file".into()]).unwrap_err();
        side.set_attributes(
            &"link/file".into(),
            FileType::Regular,
            attributes,
            Strictness::Lenient,
        )
        .unwrap_err();
        side.set_attributes(&"link/".into(), FileType::Regular, attributes, Strictness::Lenient)
            .unwrap_err();

        assert_eq!((state(), names(outside.path())), (before, vec!["file".to_owned()]));
    }
}
