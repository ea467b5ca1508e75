//! Checks and prepares the directories for new nodes.
//!
//! The user of the service can change `machine.toml`. So root gives that user only a directory that root has named: a [`NamedPath`].

use super::directory::FILE;
use super::label::{self, DiskLabel};
use super::privileges::{Privileges, user_name};
use super::space::DiskSpace;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file;
use dfs_core::unit::ByteCount;
use rustix::fs::{Access, AtFlags, CWD, accessat, major, minor};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// What a directory without data may contain. The last is left by an interrupted write of the one before.
const IGNORED: [&str; 3] = ["lost+found", label::NEW, "NEW.new"];
/// Chunks and backups are not encrypted, so only the service may enter a data directory.
const MODE: u32 = 0o700;

/// A path from the command line.
#[derive(Clone, Debug)]
pub struct NamedPath(PathBuf);

impl From<OsString> for NamedPath {
    fn from(argument: OsString) -> NamedPath {
        NamedPath(argument.into())
    }
}

impl NamedPath {
    /// Returns the path as it was given.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// A directory for a node, with the privileges that may be used on it. It need not exist, but its parent does.
#[derive(Clone, Debug)]
pub struct NewDirectory {
    /// Absolute, and without links.
    path: PathBuf,
    privileges: Privileges,
}

impl NewDirectory {
    /// Finds a directory that the caller has named, with the privileges of the caller.
    pub fn named(path: &NamedPath, privileges: Privileges) -> Result<NewDirectory, Failure> {
        NewDirectory::resolve(path.path(), privileges)
    }

    /// Finds any other directory, with the privileges of the service.
    pub fn of_service(path: &Path, privileges: Privileges) -> Result<NewDirectory, Failure> {
        NewDirectory::resolve(path, privileges.of_owner())
    }

    fn resolve(path: &Path, privileges: Privileges) -> Result<NewDirectory, Failure> {
        let resolve = || match (path.canonicalize(), path.file_name()) {
            (Err(cause), Some(name))
                if cause.kind() == ErrorKind::NotFound && !path.with_file_name(name).is_symlink() =>
            {
                Ok(local_file::directory_of(path).canonicalize()?.join(name))
            }
            (found, _) => found,
        };
        let path = privileges.as_caller(|| resolve().map_err(|cause| Failure::local_file("find", path, &cause)))?;
        match path.to_str() {
            Some(_) => Ok(NewDirectory { path, privileges }),
            None => {
                Err(Failure::new(FailureKind::Usage, format_args!("the path {} is not valid UTF-8", path.display())))
            }
        }
    }

    /// Returns the absolute path, which has no links.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the service could use the directory, and that it has no data. Changes nothing.
    pub fn check_empty(&self) -> Result<(), Failure> {
        let (path, privileges) = (self.path(), self.privileges);
        let (shown, service) = (path.display(), user_name(privileges.owner.user));
        let parent = local_file::directory_of(path);
        if accessat(CWD, parent, Access::EXEC_OK, AtFlags::EACCESS).is_err() {
            return Err(Failure::new(
                FailureKind::LocalFile,
                format_args!("the user {service} cannot enter {}", parent.display()),
            )
            .hint("choose another directory, or let that user pass those above it with chmod o+x"));
        }
        privileges.as_caller(|| {
            let writable = |path: &Path| {
                accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS)
                    .map_err(|cause| Failure::local_file("write to", path, &cause.into()))
            };
            let Ok(found) = path.metadata() else { return writable(parent) };
            // Root owns the top directory of a new file system.
            if found.uid() != privileges.owner.user && !(found.uid() == 0 && privileges.is_root()) {
                return Err(Failure::new(
                    FailureKind::LocalFile,
                    format_args!("{shown} belongs to the user {}", user_name(found.uid())),
                )
                .hint(format_args!("choose another directory, or run: chown {service} {shown}")));
            }
            let names = fs::read_dir(path).map_err(|cause| Failure::local_file("read", path, &cause))?.flatten();
            let Some(other) =
                names.map(|entry| entry.file_name()).find(|name| IGNORED.iter().all(|known| name != known))
            else {
                return writable(path);
            };
            let content = DiskLabel::read(path)
                .ok()
                .flatten()
                .map_or_else(|| other.display().to_string(), |label| format!("the data of {label}"));
            let restore = if path.join(FILE).exists() {
                ". If this machine has forgotten that node, restore machine.toml from there, and run `dfs-cli certs renew --recovery-key FILE`"
            } else { "" };
            Err(Failure::new(FailureKind::AlreadyExists, format_args!("{shown} is not empty: it has {content}"))
                .hint(format_args!("choose an empty directory; nothing was deleted{restore}")))
        })
    }

    /// Fails if a node with this `reserve` could never store a chunk in the file system. Returns a warning if it cannot now.
    pub fn check_space(&self, reserve: Option<ByteCount>) -> Result<Option<String>, Failure> {
        let existing = if self.path.exists() { self.path() } else { local_file::directory_of(&self.path) };
        let space = DiskSpace::of(existing).map_err(|cause| Failure::local_file("read", existing, &cause))?;
        space.check(&self.path, reserve)
    }

    /// Fails if the directory is inside another one, or on the same disk unless `same_disk` allows that. Copies on one disk are lost together.
    pub fn check_apart(&self, new: &[NewDirectory], present: &[PathBuf], same_disk: bool) -> Result<(), Failure> {
        let new = new.iter().map(|other| (&other.path, true));
        for (other, is_new) in new.chain(present.iter().map(|other| (other, false))) {
            let both = format!("{} and {}", other.display(), self.path.display());
            if self.path.starts_with(other) || other.starts_with(&self.path) {
                return Err(
                    Failure::new(FailureKind::Usage, format_args!("{both} overlap")).hint("give each disk once")
                );
            }
            // A directory without a label is the mount point of a disk that is missing.
            if !same_disk && !disks_of(&self.path).is_disjoint(&disks_of(other)) && (is_new || label::exists(other)) {
                return Err(Failure::new(FailureKind::Usage, format_args!("{both} are on the same disk"))
                    .hint("check that the disks are mounted; for a trial, add --same-disk"));
            }
        }
        Ok(())
    }

    /// Gives a checked directory to the service, and lets the node of the `label` start in it.
    pub fn prepare(&self, label: DiskLabel) -> Result<(), Failure> {
        let (path, owner) = (self.path(), self.privileges.owner);
        let give = || {
            match DirBuilder::new().mode(MODE).create(path) {
                Err(cause) if cause.kind() != ErrorKind::AlreadyExists => return Err(cause),
                _ => local_file::sync_directory(local_file::directory_of(path))?,
            }
            let directory = local_file::to_read(local_file::Links::Refused).open(path)?;
            if directory.metadata()?.uid() != owner.user {
                fchown(&directory, Some(owner.user), Some(owner.group))?;
            }
            directory.set_permissions(Permissions::from_mode(MODE))
        };
        self.privileges.as_caller(|| give().map_err(|cause| Failure::local_file("prepare", path, &cause)))?;
        label.write_new(path)
    }
}

/// Returns the whole disks below a directory or its parent. A file system without a block device counts as a disk.
fn disks_of(path: &Path) -> BTreeSet<PathBuf> {
    let Ok(found) = path.metadata().or_else(|_| local_file::directory_of(path).metadata()) else {
        return BTreeSet::new();
    };
    whole_disks(Path::new(&format!("/sys/dev/block/{}:{}", major(found.dev()), minor(found.dev()))))
}

/// Follows partitions, and the devices below logical volumes, RAID and encryption (Documentation/ABI/stable/sysfs-block in Linux).
fn whole_disks(device: &Path) -> BTreeSet<PathBuf> {
    let device = device.canonicalize().unwrap_or_else(|_| device.to_owned());
    if device.join("partition").exists() {
        return whole_disks(local_file::directory_of(&device));
    }
    let below = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    let below: BTreeSet<PathBuf> = below.flat_map(|entry| whole_disks(&entry.path())).collect();
    if below.is_empty() { [device].into() } else { below }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_and_volumes_lead_to_their_disks() {
        let root = tempfile::tempdir().unwrap();
        let device = |name: &str| root.path().canonicalize().unwrap().join(name);
        for partition in ["sda/sda1", "sda/sda2", "sdb/sdb1"] {
            fs::create_dir_all(device(partition)).unwrap();
            fs::write(device(partition).join("partition"), "1").unwrap();
        }
        fs::create_dir_all(device("dm-0/slaves")).unwrap();
        symlink(device("sda/sda2"), device("dm-0/slaves/sda2")).unwrap();
        symlink(device("sdb/sdb1"), device("dm-0/slaves/sdb1")).unwrap();
        assert_eq!(whole_disks(&device("sda/sda1")), [device("sda")].into());
        assert_eq!(whole_disks(&device("dm-0")), [device("sda"), device("sdb")].into());
        assert_eq!(whole_disks(&device("0:42")), [device("0:42")].into());
    }
}
