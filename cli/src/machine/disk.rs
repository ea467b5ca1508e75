//! Checks and prepares the directories for new nodes.
//!
//! A prepared directory has the file `NEW`. It permits its node to start without data, so an empty mount point is never taken for a new disk.
//! The node renames it to `NODE` when the cluster has accepted it.

use super::privileges::{Privileges, user_name};
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::local::local_file;
use dfs_core::id::{ClusterId, NodeName};
use rustix::fs::{Access, AtFlags, CWD, accessat, major, minor};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

const NEW: &str = "NEW";
const LABEL: &str = "NODE";
/// What a directory without data may contain. The last is left by an interrupted write of the one before.
const IGNORED: [&str; 3] = ["lost+found", NEW, "NEW.new"];

/// Returns true if a node may start in this directory without data.
pub fn is_new(directory: &Path) -> bool {
    directory.join(NEW).exists()
}

/// Returns true if a node has used this directory, or may begin to.
pub fn is_labelled(directory: &Path) -> bool {
    is_new(directory) || directory.join(LABEL).exists()
}

/// Ends the permission to start without data.
pub fn settle(directory: &Path) -> io::Result<()> {
    fs::rename(directory.join(NEW), directory.join(LABEL))?;
    local_file::sync_directory(directory)
}

/// Returns the absolute path without links. The directory need not exist, but its parent must.
pub fn resolve(path: &Path, privileges: Privileges) -> Result<PathBuf, Failure> {
    let resolve = || match (path.canonicalize(), path.file_name()) {
        (Err(cause), Some(name)) if cause.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            Ok(local_file::directory_of(path).canonicalize()?.join(name))
        }
        (found, _) => found,
    };
    let found = privileges.as_caller(|| resolve().map_err(|cause| Failure::local_file("find", path, &cause)))?;
    match found.to_str() {
        Some(_) => Ok(found),
        None => Err(Failure::new(Exit::Usage, format_args!("the path {} is not valid UTF-8", found.display()))),
    }
}

/// Checks that the service could use a [resolved](resolve) directory, and that it has no data. Changes nothing.
pub fn check_empty(path: &Path, privileges: Privileges) -> Result<(), Failure> {
    let (shown, service) = (path.display(), user_name(privileges.owner.user));
    let parent = local_file::directory_of(path);
    if accessat(CWD, parent, Access::EXEC_OK, AtFlags::EACCESS).is_err() {
        return Err(Failure::new(
            Exit::LocalFile,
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
                Exit::LocalFile,
                format_args!("{shown} belongs to the user {}", user_name(found.uid())),
            )
            .hint(format_args!("choose another directory, or run: chown {service} {shown}")));
        }
        let names = fs::read_dir(path).map_err(|cause| Failure::local_file("read", path, &cause))?.flatten();
        let Some(other) = names.map(|entry| entry.file_name()).find(|name| IGNORED.iter().all(|known| name != known))
        else {
            return writable(path);
        };
        let content = fs::read_to_string(path.join(LABEL))
            .map_or_else(|_| other.display().to_string(), |label| format!("the data of {}", label.trim()));
        Err(Failure::new(Exit::AlreadyExists, format_args!("{shown} is not empty: it has {content}"))
            .hint("choose an empty directory; nothing was deleted"))
    })
}

/// Fails if a new directory is inside another one, or on the same disk unless that `is_allowed`. Copies on one disk are lost together.
pub fn check_apart(new: &[PathBuf], present: &[PathBuf], is_allowed: bool) -> Result<(), Failure> {
    for (place, one) in new.iter().enumerate() {
        for other in new[..place].iter().chain(present) {
            let both = format!("{} and {}", other.display(), one.display());
            if one.starts_with(other) || other.starts_with(one) {
                return Err(Failure::new(Exit::Usage, format_args!("{both} overlap")).hint("give each disk once"));
            }
            // A directory without a label is the mount point of a disk that is missing.
            let is_there = new.contains(other) || is_labelled(other);
            if !is_allowed && is_there && !disks_of(one).is_disjoint(&disks_of(other)) {
                return Err(Failure::new(Exit::Usage, format_args!("{both} are on the same disk"))
                    .hint("check that the disks are mounted; for a trial, add --same-disk"));
            }
        }
    }
    Ok(())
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

/// Gives a checked directory to the service, and lets `node` start in it.
pub fn prepare(path: &Path, privileges: Privileges, node: NodeName, cluster: ClusterId) -> Result<(), Failure> {
    let give = || {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(cause) if cause.kind() != ErrorKind::AlreadyExists => return Err(cause),
            _ => local_file::sync_directory(local_file::directory_of(path))?,
        }
        let directory = local_file::to_read(local_file::Links::Refused).open(path)?;
        match directory.metadata()?.uid() == privileges.owner.user {
            true => Ok(()),
            false => fchown(&directory, Some(privileges.owner.user), Some(privileges.owner.group)),
        }
    };
    privileges.as_caller(|| give().map_err(|cause| Failure::local_file("prepare", path, &cause)))?;
    write_label(&path.join(NEW), node, cluster)
}

/// Labels a directory that has got the data of `node` in another way.
pub fn label(path: &Path, node: NodeName, cluster: ClusterId) -> Result<(), Failure> {
    write_label(&path.join(LABEL), node, cluster)
}

fn write_label(file: &Path, node: NodeName, cluster: ClusterId) -> Result<(), Failure> {
    local_file::replace(file, format!("{node} of the cluster {cluster}\n").as_bytes(), 0o644)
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
