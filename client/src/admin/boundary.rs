//! Finds out which directory's boundary a refused move would have crossed.
//!
//! The cluster refuses all such moves with `Refusal::CrossesMark`, which names no cause.

use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{ListEntry, RootInfo};

/// The reason why a file or directory cannot move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrossedBoundary {
    /// The directory that the move would enter or leave.
    pub directory: FileName,
    /// Whether the move would enter or leave it.
    pub direction: CrossingDirection,
    /// Why the directory has a boundary.
    pub kind: BoundaryKind,
    /// What cannot cross the boundary.
    pub item: CrossingItem,
}

/// The direction in which a move crosses a directory's boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrossingDirection {
    /// The directory contains only the new name.
    Into,
    /// The directory contains only the old name.
    OutOf,
}

/// Why a directory has a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundaryKind {
    /// It has snapshots or a schedule, or its last snapshot is still being freed.
    Snapshots,
    /// It is the source or the target of a mirror.
    Mirror,
    /// It is a bucket.
    Bucket,
    /// It has a quota, or counts against a user's quota.
    Quota,
    /// It has grants.
    Grants,
}

/// What cannot cross a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrossingItem {
    /// A directory, whatever it contains.
    Directory,
    /// A directory, because it contains a file with several names.
    DirectoryWithLinks,
    /// A file with several names.
    LinkedFile,
}

impl Client {
    /// Explains why the cluster refused to move `from` to `to` with `Refusal::CrossesMark`.
    ///
    /// Returns `None` if the cause is gone, or if the caller may not see it.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn find_crossed_boundary(
        &self,
        from: &FileName,
        to: &FileName,
    ) -> Result<Option<CrossedBoundary>, ClientError> {
        let Some(entry) = self.tree().find(from.clone()).await? else { return Ok(None) };
        let is_directory = matches!(entry, ListEntry::Directory(_));

        let exits = ancestors_without(from, to).map(|name| (name, CrossingDirection::OutOf));
        let entrances = ancestors_without(to, from).map(|name| (name, CrossingDirection::Into));
        let crossings: Vec<_> = exits.chain(entrances).collect();

        // Look for snapshots first, as the cluster does: they stop every directory.
        let roots = self.tree().snapshot_roots().await?;
        for (directory, direction) in crossings.iter().cloned() {
            let kind = match roots.iter().find(|root| root.directory[..] == *directory.as_bytes()) {
                Some(RootInfo { has_mirror: true, .. }) => BoundaryKind::Mirror,
                Some(_) => BoundaryKind::Snapshots,
                None => continue,
            };
            let item =
                if is_directory { CrossingItem::Directory } else { CrossingItem::LinkedFile };
            return Ok(Some(CrossedBoundary { directory, direction, kind, item }));
        }

        // The other boundaries stop only hard links. Skip a directory that the move would have
        // created, or that the caller may not inspect.
        let item =
            if is_directory { CrossingItem::DirectoryWithLinks } else { CrossingItem::LinkedFile };
        for (directory, direction) in crossings {
            match self.boundary_of(&directory).await {
                Ok(Some(kind)) => {
                    return Ok(Some(CrossedBoundary { directory, direction, kind, item }));
                }
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns the kind of boundary of a directory without snapshots, if it has one.
    async fn boundary_of(&self, directory: &FileName) -> Result<Option<BoundaryKind>, ClientError> {
        let reply = self.tree().usage(directory.clone()).await?;
        let inode = reply.usage.inode;

        // Exactly the directories with a boundary track their unnamed data.
        Ok(if reply.usage.unnamed.is_none() {
            None
        } else if reply.quotas.iter().any(|quota| quota.inode == inode) {
            Some(BoundaryKind::Quota)
        } else if self.buckets().list().await?.iter().any(|bucket| bucket.directory == inode) {
            Some(BoundaryKind::Bucket)
        } else {
            Some(BoundaryKind::Grants)
        })
    }
}

/// Returns the directories above `name` that are not above `other`, the nearest first.
fn ancestors_without(name: &FileName, other: &FileName) -> impl Iterator<Item = FileName> {
    let path = name.as_bytes();
    let slashes = (0..path.len()).rev().filter(move |index| path[*index] == b'/');
    slashes
        .take_while(move |slash| !other.as_bytes().starts_with(&path[..=*slash]))
        .filter_map(move |slash| FileName::new(&path[..slash]).ok())
}
