//! Executes calls: through the kernel of a mount, or with the plain client.

use super::call::{Call, Interface, Reply, components};
use super::kernel::Kernel;
use crate::check::verdict::AnyError;
use crate::cluster::User;
use dfs_client::{ClientError, FileName, ReaderSource, Replace, UploadRequest};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{ExchangeNames, FileAttributes, ListEntry, ListLevel, MoveName};
use dfs_mount::{Errno, FileSystem, MountError, MountSettings};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How long [`Call::Kill`] waits for the mount's running write-backs.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Two mounts and a plain client for one directory of the cluster.
pub struct Interfaces<'w> {
    root: FileName,
    /// The user behind each interface, indexed by [`Interface`].
    users: [&'w User; 3],
    /// The kernel of each mount, indexed by [`Interface`].
    kernels: [Mutex<Kernel>; 2],
}

impl<'w> Interfaces<'w> {
    /// Creates the directory `root`, and mounts it on the machines of the first two users.
    pub async fn start(users: [&'w User; 3], root: FileName) -> Result<Interfaces<'w>, AnyError> {
        // The third user runs the plain client.
        users[2]
            .client()
            .tree()
            .make_directory(root.clone(), FileAttributes::from(FileTime(0)))
            .await?;
        let kernels = [mount(users[0], &root).await?.into(), mount(users[1], &root).await?.into()];
        Ok(Interfaces { root, users, kernels })
    }

    /// Makes a call through an interface, in the process of that interface's user.
    pub async fn execute(&self, interface: Interface, call: &Call) -> Result<Reply, Errno> {
        let user = self.users[interface as usize];
        let execute = async {
            // Only the plain client has no kernel.
            let Some(kernel) = self.kernels.get(interface as usize) else {
                return execute_with_client(user, &self.root, call).await.map_err(errno);
            };

            let mut kernel = kernel.lock().await;
            match call {
                Call::Kill => self.kill_and_remount(user, &mut kernel).await,
                _ => kernel.execute(call).await,
            }
        };

        user.process().run(Box::pin(execute)).await
    }

    /// Replaces a mount with a new one, without unmounting it cleanly.
    async fn kill_and_remount(&self, user: &User, kernel: &mut Kernel) -> Result<Reply, Errno> {
        let new_kernel = mount(user, &self.root).await.map_err(|_| Errno::IO)?;

        // Wait for running write-backs, because a commit in flight could take effect at any later
        // time.
        let deadline = Instant::now() + STORE_TIMEOUT;
        while kernel.files().is_storing() {
            if Instant::now() >= deadline {
                return Err(Errno::IO);
            }
            sleep(Duration::from_millis(10)).await;
        }

        *kernel = new_kernel;
        Ok(Reply::Done)
    }

    /// Returns true if a mount has dropped changes. Skips mounts that are busy with a call.
    pub fn has_lost_changes(&self) -> bool {
        self.kernels
            .iter()
            .any(|kernel| kernel.try_lock().is_ok_and(|kernel| kernel.files().losses() > 0))
    }
}

/// Makes a call with the client library, as the equivalent command-line tool would.
pub(super) async fn execute_with_client(
    user: &User,
    root: &FileName,
    call: &Call,
) -> Result<Reply, ClientError> {
    let client = user.client();
    let tree = user.client().tree();
    let name = |path| {
        FileName::new(components(path).fold(root.to_string(), |parent, name| parent + "/" + name))
    };
    let attributes = FileAttributes::from(FileTime(0));

    match call {
        Call::MakeDirectory(path) => drop(tree.make_new_directory(name(path)?, attributes).await?),
        Call::RemoveDirectory(path) => {
            tree.remove_directory(name(path)?, IfNotEmpty::Fail, None).await?
        }
        Call::Unlink(path) => drop(tree.delete(name(path)?, None).await?),
        Call::Rename(from, to) => {
            let from = name(from)?.into();
            let to = name(to)?.into();
            tree.rename(MoveName { from, to, replaces: true, expected: None }).await?;
        }
        Call::Exchange(first, second) => {
            let paths = [name(first)?.into(), name(second)?.into()];
            tree.exchange(ExchangeNames { paths, expected: None }).await?;
        }
        Call::Link(from, to) => {
            drop(tree.link(tree.stat(name(from)?).await?.inode, name(to)?, IfExists::Fail).await?)
        }
        Call::Identify(path) => return Ok(Reply::Inode(tree.stat(name(path)?).await?.inode.0)),
        Call::ReadFile(path) => {
            return Ok(Reply::Bytes(client.get(&name(path)?.to_string()).await?.into()));
        }
        Call::AppendFile(path, bytes) => {
            drop(client.append(&name(path)?.to_string(), &bytes[..]).await?)
        }
        Call::WriteFile(path, bytes) => {
            let request = UploadRequest {
                replace: Replace::Any,
                ..UploadRequest::new(name(path)?, attributes)
            };
            client.upload(ReaderSource(&bytes[..]), request).await?;
        }
        Call::List(path) => {
            let request = ListLevel {
                start: InodeId::ROOT,
                prefix: name(path)?.prefix(),
                after: None,
                limit: 100,
            };
            let base_name = |entry: ListEntry| {
                entry.text().to_string()[request.prefix.len()..].trim_end_matches('/').to_owned()
            };

            let names = tree.list_level_page(&request).await?.entries.into_iter().map(base_name);
            return Ok(Reply::Names(names.filter(|name| !name.is_empty()).collect()));
        }
        Call::ChangeDirectory(path) if path == "/" => {}
        _ => panic!("the plain client cannot {call}"),
    }

    Ok(Reply::Done)
}

/// Mounts the directory `root` on a user's machine, and returns the simulated kernel.
pub async fn mount(user: &User, root: &FileName) -> Result<Kernel, MountError> {
    mount_with(user, mount_settings(root)).await
}

/// Like [`mount`], with any settings.
pub async fn mount_with(user: &User, settings: MountSettings) -> Result<Kernel, MountError> {
    // Give the mount its own scope, so that its failure affects neither the user's process nor the
    // next mount.
    let world = user.world().with_scope(user.world().scope.with_new_owner());
    Ok(Kernel::new(FileSystem::start(&world, user.client().clone(), settings).await?))
}

/// Returns the settings of a simulated mount of the directory `root`.
pub fn mount_settings(root: &FileName) -> MountSettings {
    MountSettings {
        source: String::new(),
        prefix: Some(root.clone()),
        is_read_only: false,
        allows_others: false,
        is_personal: false,
        label: "simulated".to_owned(),
        delegations: Some(dfs_mount::DelegationMode::NewFiles),
        rescue_directory: None,
        reserves_snapshots_name: false,
        is_synchronous: false,
        refuses_programs: false,
        number_width: dfs_mount::NumberWidth::Bits64,
        uses_leases: true,
        // No temporary files are needed, because the programs' dirty data fits in memory.
        temporary_directory: "/nonexistent".into(),
        // Keep the cache tiny, so that the mount evicts many inodes that the kernel still
        // references.
        inode_cache_bytes: 32 * 1024,
        buffer_bytes: 96 * 1024 * 1024,
        block_cache_bytes: dfs_mount::BLOCK_CACHE_BYTES,
        timeout: Duration::from_secs(30),
    }
}

/// Converts a client error to the error number that a mount would return.
pub(super) fn errno(error: ClientError) -> Errno {
    match error {
        ClientError::NotFound { .. } | ClientError::Refused(Refusal::NotFound) => Errno::NOENT,
        ClientError::NameExists { .. } => Errno::EXIST,
        ClientError::Refused(Refusal::DirectoryNotEmpty) => Errno::NOTEMPTY,
        error => {
            tracing::info!(%error, "a call of the plain client fails");
            Errno::IO
        }
    }
}
