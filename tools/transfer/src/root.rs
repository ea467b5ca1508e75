//! Detects that the root of a tree was removed, replaced or unmounted during a transfer.
//!
//! Scans and copies work by path. To them, the directory under an unmounted disk looks like a tree
//! whose files were all deleted.

use crate::exclusion::Exclusions;
use crate::side::Side;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::{blocking, unescape_mount_path};
use dfs_client::{ClientError, FileTarget, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::ListEntry;
use dfs_transport::world::World;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The root directory of one side, as the transfer first found it.
pub struct RootGuard<'a> {
    side: &'a Side,
    /// Absent if there is nothing to compare, as for the top directory of a cluster.
    identity: Cell<Option<RootIdentity>>,
    /// True for an implicit or missing target in a cluster, until a file is stored in it.
    ///
    /// Such a root disappears when the transfer removes its last entry, and appears as another
    /// inode with the next one.
    is_provisional: Cell<bool>,
    /// Keeps a local root open, so that its inode number neither changes nor is reused.
    _directory: Option<File>,
    /// The mount points below a local root that are not excluded, as paths of entries.
    mount_points: BTreeSet<NameBytes>,
}

/// Distinguishes a directory from another one that later has the same path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RootIdentity {
    Local { device: u64, inode: u64 },
    Stored(InodeId),
}

impl From<Metadata> for RootIdentity {
    fn from(metadata: Metadata) -> RootIdentity {
        RootIdentity::Local { device: metadata.dev(), inode: metadata.ino() }
    }
}

impl<'a> RootGuard<'a> {
    /// Remembers the current root of `side`. Fails if its cluster is unavailable.
    pub async fn new(
        world: &World,
        side: &'a Side,
        exclusions: &Exclusions,
    ) -> Result<RootGuard<'a>, Failure> {
        let directory = match side {
            Side::Local(local) => File::open(local.root.join(".")).ok(),
            Side::Cluster(_) => None,
        };
        let identity = identify_if_visible(world, side).await?.flatten();

        let mut mount_points = mount_points(side);
        mount_points.retain(|path| !exclusions.covers(path));
        Ok(RootGuard {
            side,
            identity: Cell::new(identity),
            is_provisional: Cell::new(false),
            _directory: directory,
            mount_points,
        })
    }

    /// Like [`RootGuard::new`], for the tree that a transfer changes.
    pub async fn of_target(
        world: &World,
        side: &'a Side,
        exclusions: &Exclusions,
    ) -> Result<RootGuard<'a>, Failure> {
        let guard = RootGuard::new(world, side, exclusions).await?;
        let Side::Cluster(cluster) = side else { return Ok(guard) };

        let is_provisional = match guard.identity.get() {
            Some(RootIdentity::Stored(inode)) => matches!(
                cluster.tree.find(FileTarget::Inode(inode)).await,
                Ok(Some(ListEntry::Directory(root))) if !root.is_kept
            ),
            _ => !cluster.prefix.is_empty(),
        };
        guard.is_provisional.set(is_provisional);
        Ok(guard)
    }

    /// Pins a provisional root to its current inode, because the stored file now keeps it alive.
    ///
    /// Fails like [`RootGuard::check`].
    pub async fn handle_file_stored(&self, world: &World) -> Result<(), Failure> {
        if !self.is_provisional.replace(false) {
            return Ok(());
        }
        let Some(current) = identify_if_visible(world, self.side).await? else { return Ok(()) };

        let known = self.identity.replace(current);
        (current.is_some() && (current == known || self.was_emptied(known).await?))
            .ok_or_else(|| self.loss())
    }

    /// Fails if the root's path no longer leads to the same directory.
    pub async fn check(&self, world: &World) -> Result<(), Failure> {
        let known = self.identity.get();
        let is_intact = known.is_none()
            || identify(world, self.side).await? == known
            || (self.is_provisional.get() && self.was_emptied(known).await?);
        if is_intact { Ok(()) } else { Err(self.loss()) }
    }

    /// Returns true if a former root did not exist, or has disappeared with its last entry.
    async fn was_emptied(&self, root: Option<RootIdentity>) -> Result<bool, Failure> {
        let (Side::Cluster(cluster), Some(RootIdentity::Stored(inode))) = (self.side, root) else {
            return Ok(true);
        };

        // An emptied directory is in the trash if it had attributes.
        match cluster.tree.find(FileTarget::Inode(inode)).await {
            Ok(Some(ListEntry::Directory(root))) => Ok(root.entries == 0 && !root.is_kept),
            Ok(_) | Err(ClientError::NotFound { .. }) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    fn loss(&self) -> Failure {
        let side = self.side;
        let (kind, cause) = match side {
            Side::Local(_) => (FailureKind::LocalFile, "unmounted, moved or removed"),
            Side::Cluster(_) => (FailureKind::NotFound, "moved or removed"),
        };
        Failure::new(kind, format_args!("{side} was {cause} during the transfer"))
            .hint("the copy is incomplete; bring the directory back, and run the command again")
    }

    /// Fails like [`RootGuard::check`], and also if a file system below the root was unmounted.
    pub async fn check_with_mounts(&self, world: &World) -> Result<(), Failure> {
        self.check(world).await?;

        let current = mount_points(self.side);
        let Some(path) = self.mount_points.difference(&current).next() else { return Ok(()) };
        let message = format!("{path} in {} was unmounted during the transfer", self.side);
        Err(Failure::local(message)
            .hint("the copy may be incomplete; mount it or exclude it, and run the command again"))
    }
}

/// Like [`identify`], but returns `None` if the user may write into the root without looking at it.
async fn identify_if_visible(
    world: &World,
    side: &Side,
) -> Result<Option<Option<RootIdentity>>, Failure> {
    match identify(world, side).await {
        Err(failure) if failure.kind != FailureKind::Unavailable => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the identity of the directory that has the root's path now, if there is one.
async fn identify(world: &World, side: &Side) -> Result<Option<RootIdentity>, Failure> {
    match side {
        Side::Local(local) => {
            let root = local.root.clone();
            blocking(world, move || root.metadata().ok().map(RootIdentity::from)).await
        }
        Side::Cluster(cluster) if cluster.prefix.is_empty() => Ok(None),
        Side::Cluster(cluster) => {
            match cluster.tree.find(cluster.name(&NameBytes::default())?).await {
                Ok(Some(ListEntry::Directory(root))) => Ok(Some(RootIdentity::Stored(root.inode))),
                Ok(_) | Err(ClientError::NotFound { .. }) => Ok(None),
                Err(error) => Err(error.into()),
            }
        }
    }
}

/// Returns the mount points below a local root, as paths of entries. See proc_pid_mountinfo(5).
fn mount_points(side: &Side) -> BTreeSet<NameBytes> {
    const MOUNT_POINT_FIELD: usize = 4;

    let Side::Local(local) = side else { return BTreeSet::new() };
    let Ok(root) = local.root.canonicalize() else { return BTreeSet::new() };

    let entry_path = |line: &[u8]| {
        let path = unescape_mount_path(line.split(|byte| *byte == b' ').nth(MOUNT_POINT_FIELD)?);
        let below = path.strip_prefix(&root).ok().filter(|below| *below != Path::new(""))?;
        Some(NameBytes::concat(&[below.as_os_str().as_bytes(), b"/"]))
    };
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    table.split(|byte| *byte == b'\n').filter_map(entry_path).collect()
}
