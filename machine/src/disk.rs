//! Checks and prepares the directories for new nodes.
//!
//! The service user can edit `machine.toml`, so root must not trust the paths in it. Root makes
//! that user the owner of a directory only if root named it on the command line, as a
//! [`NamedPath`], and no other account can redirect that path.

use super::directory::FILE;
use super::label::{self, DiskLabel};
use super::privileges::Privileges;
use crate::directory::MachineDirectory;
use crate::route::{ROOT, Route};
use crate::system::System;
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_core::types::unit::ByteCount;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The entries that a directory may contain and still count as empty.
///
/// An interrupted write of the label leaves `NEW.new`.
const IGNORED: [&str; 3] = ["lost+found", label::NEW, "NEW.new"];

/// The advice for a device that is given in place of a directory.
const FORMAT_ADVICE: &str = "format the disk if it is new (mkfs.xfs or mkfs.ext4, which erase it), \
                             mount it, and pass the mount point, such as /mnt/disk1";

/// Fails for a path such as `/dev/sdb`, even if there is no such device.
pub(crate) fn check_not_device(path: &Path) -> Result<(), Failure> {
    if path.starts_with("/dev") && !path.starts_with("/dev/shm") {
        let message = format!("{} is a device path, not a data directory", path.display());
        return Err(Failure::usage(message).hint(FORMAT_ADVICE));
    }
    Ok(())
}

/// Follows a path as the caller in `privileges`.
fn trace(
    path: &Path,
    privileges: Privileges,
    machine: &MachineDirectory,
) -> Result<Route, Failure> {
    privileges.as_caller(|| machine.system.trace(path).map_err(Failure::cannot("find", path)))
}

/// A path from the command line.
#[derive(Clone, Debug)]
pub struct NamedPath(PathBuf);

impl From<OsString> for NamedPath {
    fn from(argument: OsString) -> NamedPath {
        NamedPath(argument.into())
    }
}

impl NamedPath {
    /// Strips the host from `HOST:/DIRECTORY`, the form in which the cluster lists disks.
    ///
    /// Returns any other path unchanged.
    pub(crate) fn without_host(&self, host: &str) -> NamedPath {
        let directory = self.0.to_str().and_then(|text| text.strip_prefix(host)?.strip_prefix(':'));
        match directory {
            Some(directory) if directory.starts_with('/') => NamedPath(directory.into()),
            _ => self.clone(),
        }
    }

    /// Returns the path as it was given.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// A node's future data directory, and the privileges that may be used to prepare it.
///
/// The directory need not exist yet, but its parent does.
#[derive(Clone, Debug)]
pub struct NewDirectory {
    /// An absolute path without symbolic links.
    path: PathBuf,
    privileges: Privileges,
    system: Arc<dyn System>,
}

impl NewDirectory {
    /// Resolves a path from the command line, with the caller's privileges.
    ///
    /// Fails if the caller is root, and another account can redirect the path.
    pub fn named(path: &NamedPath, machine: &MachineDirectory) -> Result<NewDirectory, Failure> {
        check_not_device(path.path())?;
        let mut privileges = machine.privileges;
        let route = trace(path.path(), privileges, machine)?;
        // A symbolic link may lead to a device too.
        check_not_device(&route.path)?;
        machine.check_unprotected(&route.path)?;

        if privileges.is_root() {
            // The owner of the machine's directory gets the disk, so check that path too.
            let service_user = privileges.owner.user;
            trace(machine.root(), privileges, machine)?.check(service_user)?;
            route.check(service_user)?;
            route.check_links(ROOT)?;

            // Where the service user could still add a link, use only that user's privileges.
            if !route.weak_entries.is_empty() {
                privileges = privileges.of_owner();
            }
        }
        NewDirectory::new(route.path, privileges, machine)
    }

    /// Resolves a path that the service user could have chosen, with only that user's privileges.
    pub fn of_service(path: &Path, machine: &MachineDirectory) -> Result<NewDirectory, Failure> {
        let privileges = machine.privileges.of_owner();
        NewDirectory::new(trace(path, privileges, machine)?.path, privileges, machine)
    }

    /// Checks a resolved path. It must be UTF-8, and not have the data of an unsupported release.
    fn new(
        path: PathBuf,
        privileges: Privileges,
        machine: &MachineDirectory,
    ) -> Result<NewDirectory, Failure> {
        let system = machine.system.clone();
        if path.to_str().is_none() {
            return Err(Failure::usage(format_args!(
                "the path {} is not valid UTF-8",
                path.display()
            )));
        }

        privileges.as_caller(|| machine.check_data(&path))?;
        Ok(NewDirectory { path, privileges, system })
    }

    /// Returns the absolute path, which has no links.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the service could use the directory, and that it has no data. Changes nothing.
    pub fn check_empty(&self) -> Result<(), Failure> {
        let path = self.path();
        let path_text = self.path.display();
        let system = &*self.system;
        system.check_rights(path, self.privileges)?;

        self.privileges.as_caller(|| {
            let names = match system.list(path) {
                Err(cause) if cause.kind() == ErrorKind::NotFound => Vec::new(),
                Err(cause) if cause.kind() == ErrorKind::NotADirectory => {
                    return Err(Failure::local_file("read", path, &cause).hint(FORMAT_ADVICE));
                }
                names => names.map_err(Failure::cannot("read", path))?,
            };
            // Entries such as `lost+found` (`IGNORED`) do not count as data.
            let Some(entry) =
                names.iter().find(|name| IGNORED.iter().all(|ignored_name| name != ignored_name))
            else {
                return Ok(());
            };

            // The directory is not empty. For the error, name the node whose data it holds, or else
            // one of its entries.
            let label = DiskLabel::read(system, path).ok().flatten();
            let content = label.map_or_else(
                || entry.display().to_string(),
                |label| format!("the data of {label}"),
            );
            let restore_advice = if system.has(&path.join(FILE)) {
                advice!(
                    ". If this machine has forgotten that node, restore machine.toml from there, \
                     and run {}",
                    "certs renew --recovery-key FILE"
                )
            } else {
                advice!("")
            };
            Err(Failure::already_exists(format_args!(
                "{path_text} is not empty: it contains {content}"
            ))
            .hint(advice!("choose an empty directory; nothing was deleted{}", restore_advice)))
        })
    }

    /// Checks that the file system has space for chunks beyond the node's `reserve`.
    ///
    /// Fails if it is too small. Returns a warning if it is only full at the moment.
    pub fn check_space(&self, reserve: Option<ByteCount>) -> Result<Option<String>, Failure> {
        let file_system =
            self.system.file_system_for(&self.path).map_err(Failure::cannot("read", &self.path))?;
        file_system.space.check(&self.path, reserve)
    }

    /// Checks that the directory is separate from the other new and existing data directories.
    ///
    /// They must not overlap. Unless `same_disk` is set, they must also be on different disks,
    /// because replicas on one disk are lost together.
    pub fn check_separate(
        &self,
        new_directories: &[NewDirectory],
        existing_paths: &[PathBuf],
        same_disk: bool,
    ) -> Result<(), Failure> {
        let disks_of = |path: &Path| {
            self.system.file_system_for(path).map_or_default(|file_system| file_system.disks)
        };

        // Pair each other directory with a flag that says whether it is new.
        let new_directories = new_directories.iter().map(|other| (&other.path, true));

        for (other, is_new) in
            new_directories.chain(existing_paths.iter().map(|other| (other, false)))
        {
            let both_paths = format!("{} and {}", other.display(), self.path.display());
            if self.path.starts_with(other) || other.starts_with(&self.path) {
                return Err(Failure::usage(format_args!("{both_paths} overlap"))
                    .hint("specify each disk only once"));
            }

            // An existing node's directory counts only if it has the node's label file. Otherwise
            // its disk is not mounted, and the path leads to the disk that holds the mount point.
            let is_in_use = || is_new || label::exists(&*self.system, other);
            let shares_disk = || !disks_of(&self.path).is_disjoint(&disks_of(other));
            if !same_disk && shares_disk() && is_in_use() {
                return Err(Failure::usage(format_args!("{both_paths} are on the same disk"))
                    .hint("check that the disks are mounted; for a trial, add --same-disk"));
            }
        }
        Ok(())
    }

    /// Creates the data directory, and writes the label file that assigns it to a node.
    ///
    /// The label marks the directory as new, which allows the node to start without data.
    pub fn prepare(&self, label: DiskLabel) -> Result<(), Failure> {
        self.create()?;
        label.write_new(&*self.system, &self.path)
    }

    /// Creates the directory if needed, and makes the service user its owner.
    pub(crate) fn create(&self) -> Result<(), Failure> {
        let create_for_owner = || self.system.give(&self.path, self.privileges.owner);
        self.privileges
            .as_caller(|| create_for_owner().map_err(Failure::cannot("prepare", &self.path)))
    }
}
