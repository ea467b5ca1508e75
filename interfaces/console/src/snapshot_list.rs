//! Finds the snapshots that contain a directory: its own, and those of the directories above it.

use crate::listing::{Place, may_see_past, prefix};
use crate::session::Viewer;
use dfs_client::{Client, ClientError, ErrorKind, FileName, NameBytes, Right, Tree};
use dfs_core::wire::metadata::{RootInfo, SNAPSHOTS_DIRECTORY, SNAPSHOTTERS, SnapshotInfo};
use futures_util::{StreamExt, stream};
use std::cmp::Reverse;

/// The number of snapshots that are searched for the directory at a time.
const SEARCHES_AT_ONCE: usize = 8;

/// The snapshots that contain one directory.
#[derive(Default)]
pub struct SnapshotList {
    /// The directories at or above it that have snapshots or a schedule.
    pub roots: Vec<RootInfo>,
    /// The newest comes first.
    pub snapshots: Vec<FoundSnapshot>,
    /// True if the viewer may take another.
    pub may_take: bool,
}

pub struct FoundSnapshot {
    pub info: SnapshotInfo,
    /// The directory of which it was taken; `None` for the root.
    pub root: Option<FileName>,
    /// The path of the listed directory in it.
    pub path: FileName,
}

/// Returns the directories with snapshots into which the viewer may look.
pub async fn roots(tree: &Tree, viewer: &Viewer) -> Result<Vec<RootInfo>, ClientError> {
    let mut roots = Vec::new();
    for root in tree.snapshot_roots().await? {
        let directory = FileName::new(&root.directory).ok();
        if viewer.is_admin || may_see_past(tree, directory.as_ref()).await? {
            roots.push(root);
        }
    }
    Ok(roots)
}

impl SnapshotList {
    pub async fn fetch(
        client: &Client,
        viewer: &Viewer,
        directory: Option<&FileName>,
        place: &Place,
    ) -> Result<SnapshotList, ClientError> {
        let tree = client.tree();
        let mut list = SnapshotList::default();
        let mut candidates = Vec::new();
        let own_prefix = prefix(directory);

        for root_info in tree.snapshot_roots().await? {
            let root = FileName::new(&root_info.directory).ok();
            let root_prefix = prefix(root.as_ref());
            let Some(part) = own_prefix.strip_prefix(&root_prefix[..]) else { continue };

            for info in client.snapshots(root.clone()).list().await? {
                let path = NameBytes::concat(&[
                    &root_prefix,
                    SNAPSHOTS_DIRECTORY.as_bytes(),
                    b"/",
                    info.name.as_bytes(),
                    b"/",
                    part,
                ]);
                candidates.push(FoundSnapshot {
                    path: FileName::new(path.without_slash())?,
                    root: root.clone(),
                    info,
                });
            }
            list.roots.push(root_info);
        }

        // A snapshot can be older than the directory, and the viewer may lack the right to its past.
        let search = |snapshot: FoundSnapshot| async move {
            (tree.find(snapshot.path.clone()).await, snapshot)
        };
        let mut results = stream::iter(candidates).map(search).buffered(SEARCHES_AT_ONCE);
        while let Some((found, snapshot)) = results.next().await {
            match found {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => {}
                found => list.snapshots.extend(found?.map(|_| snapshot)),
            }
        }
        list.snapshots.sort_by_key(|snapshot| Reverse(snapshot.info.number));

        let may_manage = place.entry.is_some() && place.rights.has(Right::Manage);
        list.may_take = may_manage && (viewer.is_admin || viewer.is_in(SNAPSHOTTERS));
        Ok(list)
    }
}
