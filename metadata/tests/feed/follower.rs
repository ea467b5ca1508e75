//! A copy of a tree that only the feed keeps up to date. The simulator includes this file too.

use dfs_core::model::{ChangeKind, FeedItem, FileEvent};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use std::collections::BTreeMap;

/// The inode of each path, with the last commit of a file. A directory's path ends with a slash.
pub type TreeCopy = BTreeMap<NameBytes, (InodeId, Option<CommitNumber>)>;

/// Applies an event to a copy of the tree below `directory`.
///
/// Returns false if a directory has arrived with unknown contents, so that it must be listed.
pub fn apply_event(tree: &mut TreeCopy, directory: &[u8], event: &FileEvent) -> bool {
    let mut take = |path: &NameBytes| {
        let is_below = |name: &NameBytes| path.ends_with(b"/") && name.starts_with(path);
        Vec::from_iter(tree.extract_if(.., |name, _| name == path || is_below(name)))
    };
    let value = match (event.kind, event.item) {
        (ChangeKind::Deleted, _) => {
            take(&event.path);
            return true;
        }
        (ChangeKind::VersionDeleted | ChangeKind::AttributesChanged, _) | (_, None) => return true,
        (_, Some(FeedItem::File(file))) => (file.inode, Some(file.commit)),
        (_, Some(FeedItem::Directory { inode, .. })) => (inode, None),
    };

    if let Some(from) = &event.from {
        for (name, value) in take(from) {
            tree.insert(NameBytes::concat(&[&event.path, &name[from.len()..]]), value);
        }
    }
    tree.insert(event.path.clone(), value);
    tree.retain(|name, _| name.starts_with(directory) && name.len() > directory.len());

    let was_known = event.from.as_ref().is_some_and(|from| from.starts_with(directory));
    was_known || !event.moves_tree()
}
