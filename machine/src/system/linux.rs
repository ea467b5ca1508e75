//! The real operating system.

use super::{FileSystem, Lock, LockKind, NodeProcess, System};
use crate::file::MachineNode;
use crate::heartbeat::HeartbeatReceiver;
use crate::label::DiskLabel;
use crate::privileges::{Owner, Privileges, user_name};
use crate::probe::DiskCondition;
use crate::route::Route;
use crate::space::DiskSpace;
use dfs_client::failure::Failure;
use dfs_client::local_file::{self, directory_of, sync_directory};
use dfs_client::{PROGRAM, ShellCommand, advice};
use dfs_core::types::unit::ByteCount;
use dfs_transport::identity::{Identity, IdentityError};
use dfs_transport::small_file;
use futures_util::future::BoxFuture;
use rustix::fs::{Access, AtFlags, CWD, accessat, major, minor};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Chunks and backups are not encrypted, so only the service may enter a data directory.
const DATA_MODE: u32 = 0o700;

/// The operating system on which this process runs.
#[derive(Clone, Copy, Debug)]
pub struct Linux;

impl System for Linux {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        small_file::read(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        match (path.canonicalize(), path.file_name()) {
            // If only the last component is missing, resolve its parent. A dangling link remains an
            // error.
            (Err(cause), Some(name))
                if cause.kind() == ErrorKind::NotFound
                    && !path.with_file_name(name).is_symlink() =>
            {
                Ok(directory_of(path).canonicalize()?.join(name))
            }
            (outcome, _) => outcome,
        }
    }

    fn trace(&self, path: &Path) -> io::Result<Route> {
        // Fail for a dangling link.
        self.resolve(path)?;
        Route::trace(&std::path::absolute(path)?)
    }

    fn replace(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure> {
        local_file::replace(path, bytes, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to).and_then(|()| sync_directory(directory_of(to)))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).and_then(|()| sync_directory(directory_of(path)))
    }

    fn try_lock(&self, path: &Path, kind: LockKind) -> io::Result<Option<Lock>> {
        let mut options = local_file::to_read(local_file::Links::Refused);
        let file = options.append(true).create(true).open(path)?;
        let outcome = match kind {
            LockKind::Shared => file.try_lock_shared(),
            LockKind::Exclusive => file.try_lock(),
        };

        match outcome {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(cause)) => Err(cause),
        }
    }

    fn identity(
        &self,
        authority: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Identity, IdentityError> {
        Identity::load(authority, certificate, key)
    }

    fn file_system(&self, directory: &Path) -> io::Result<FileSystem> {
        let device = directory.metadata()?.dev();
        let statistics = rustix::fs::statvfs(directory)?;
        let size = ByteCount(statistics.f_blocks.saturating_mul(statistics.f_frsize));
        let free = ByteCount(statistics.f_bavail.saturating_mul(statistics.f_frsize));

        let disks =
            whole_disks(Path::new(&format!("/sys/dev/block/{}:{}", major(device), minor(device))));
        let class = dfs_nodes::detect_disk_class(directory);
        Ok(FileSystem { device, space: DiskSpace { size, free }, disks, class })
    }

    /// Checks that the service user (`privileges.owner`) can reach the directory `path`, and that
    /// the user who runs this command can create it or write to it.
    fn check_rights(&self, path: &Path, privileges: Privileges) -> Result<(), Failure> {
        let path_text = path.display();
        let parent = directory_of(path);
        let service_user = user_name(privileges.owner.user);

        if accessat(CWD, parent, Access::EXEC_OK, AtFlags::EACCESS).is_err() {
            return Err(Failure::local(format!(
                "the user {service_user} cannot enter {}",
                parent.display()
            ))
            .hint(
                "choose another directory, or let that user traverse its parent directories with \
                 chmod o+x",
            ));
        }

        let check_writable = |path: &Path| {
            accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS)
                .map_err(|cause| Failure::local_file("write to", path, &cause.into()))
        };
        privileges.as_caller(|| match path.metadata().map(|metadata| metadata.uid()) {
            // The directory does not exist yet, so it will be created in its parent.
            Err(_) => check_writable(parent),
            // Root may also give away a directory of its own, such as the top directory of a new
            // file system.
            Ok(user) if user == privileges.owner.user || user == 0 && privileges.is_root() => {
                check_writable(path)
            }
            Ok(user) => {
                Err(Failure::local(format!("{path_text} belongs to the user {}", user_name(user)))
                    .hint(advice!(
                        "choose another directory, or run: {:#}",
                        ShellCommand::new("chown").operand(&service_user).local_path(path)
                    )))
            }
        })
    }

    /// Creates the directory `path` if needed, and makes it private to `owner`.
    fn give(&self, path: &Path, owner: Owner) -> io::Result<()> {
        match DirBuilder::new().mode(DATA_MODE).create(path) {
            Err(cause) if cause.kind() != ErrorKind::AlreadyExists => return Err(cause),
            _ => sync_directory(directory_of(path))?,
        }

        let directory = local_file::to_read(local_file::Links::Refused).open(path)?;
        if directory.metadata()?.uid() != owner.user {
            fchown(&directory, Some(owner.user), Some(owner.group))?;
        }
        directory.set_permissions(Permissions::from_mode(DATA_MODE))
    }

    fn probe(
        &self,
        directory: PathBuf,
        label: DiskLabel,
        time: Duration,
    ) -> BoxFuture<'static, DiskCondition> {
        Box::pin(async move { crate::probe::test(&directory, Some(label), time).await })
    }

    /// Starts `node` as a child process that exits when this process does.
    fn start(&self, directory: &Path, node: &MachineNode) -> io::Result<Box<dyn NodeProcess>> {
        let id = node.name.id.to_string();
        let parent = std::process::id().to_string();
        let arguments = [
            "node",
            node.name.role.word(),
            "--node",
            &id,
            "--end-with-parent",
            &parent,
            "--machine",
        ];
        let arguments = [&arguments.map(OsString::from)[..], &[directory.into()]].concat();

        // Only the nodes of a local test cluster have a home directory of their own.
        if let Some(home) = &node.home {
            let home = directory.join(home);
            return LinuxProcess::start(|stdin| crate::local::start(&home, &arguments, stdin));
        }
        start_self(&arguments)
    }

    fn start_mirror(
        &self,
        directory: &Path,
        root: dfs_client::InodeId,
    ) -> io::Result<Box<dyn NodeProcess>> {
        let root = root.to_string();
        let parent = std::process::id().to_string();
        let arguments = ["serve", "--mirror", &root, "--end-with-parent", &parent, "--dir"];
        start_self(&[&arguments.map(OsString::from)[..], &[directory.into()]].concat())
    }
}

/// Starts a child that runs the same build as this process.
///
/// Uses `/proc/self/exe`, because a package upgrade may have replaced the program's file, and a
/// restart after a crash must not upgrade a node.
fn start_self(arguments: &[OsString]) -> io::Result<Box<dyn NodeProcess>> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(PROGRAM).args(arguments);

    // Do not pass on settings from the environment, or systemd's variables for the service.
    let is_for_service = |name: &OsString| {
        ["DFS_", "NOTIFY_", "WATCHDOG_"]
            .iter()
            .any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
    };
    for name in std::env::vars_os().map(|(name, _)| name).filter(is_for_service) {
        command.env_remove(name);
    }

    // Give the child its own process group, so that Ctrl-C reaches it only once, through the
    // service.
    LinuxProcess::start(|stdin| command.process_group(0).current_dir("/").stdin(stdin).spawn())
}

/// A child of the service.
struct LinuxProcess {
    child: Child,
    heartbeats: HeartbeatReceiver,
}

impl LinuxProcess {
    /// Calls `spawn` with the standard input that the child must get.
    fn start(spawn: impl FnOnce(Stdio) -> io::Result<Child>) -> io::Result<Box<dyn NodeProcess>> {
        let (heartbeats, stdin) = HeartbeatReceiver::open()?;
        Ok(Box::new(LinuxProcess { child: spawn(stdin)?, heartbeats }))
    }
}

impl NodeProcess for LinuxProcess {
    fn exit(&mut self) -> Option<String> {
        match self.child.try_wait() {
            Ok(status) => status.map(|status| status.to_string()),
            Err(cause) => Some(cause.to_string()),
        }
    }

    fn take_heartbeat(&mut self) -> bool {
        self.heartbeats.take()
    }

    fn terminate(&mut self) {
        // The child has not been reaped, so no other process has its id.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
    }
}

/// Returns the physical disks that back a device in sysfs.
///
/// Follows partitions, logical volumes, RAID and encryption (Documentation/ABI/stable/sysfs-block
/// in Linux).
fn whole_disks(device: &Path) -> BTreeSet<PathBuf> {
    let device = device.canonicalize().unwrap_or_else(|_| device.to_owned());
    if device.join("partition").exists() {
        return whole_disks(directory_of(&device));
    }

    // `slaves` lists the devices below a logical one. A device without any is a physical disk.
    let lower_devices = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    let disks: BTreeSet<PathBuf> =
        lower_devices.flat_map(|entry| whole_disks(&entry.path())).collect();
    if disks.is_empty() { [device].into() } else { disks }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_and_volumes_lead_to_their_disks() {
        // Build a fake sysfs, in which the logical volume `dm-0` spans partitions of two disks.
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
        // A device that sysfs does not list counts as a disk of its own.
        assert_eq!(whole_disks(&device("0:42")), [device("0:42")].into());
    }
}
